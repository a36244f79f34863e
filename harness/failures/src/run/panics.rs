//! Turns a panic during a run into a failure of that run.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{NoRun, Report};
use crate::checkers::guarantee::{Guarantee, Violation};
use crate::implementation::Implementation;

/// The start of the reason in [`Report::vacuous`], which is a string in the released API.
const PREFIX: &str = "the run panicked";

/// Returns the result of `run`. If it panics, returns a report that violates a claim.
pub(super) fn report(
    implementation: &Implementation,
    seed: u64,
    run: impl FnOnce() -> Result<Report, NoRun>,
) -> Result<Report, NoRun> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let message = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or_else(|| panic.downcast_ref().copied());
        let what = format!("{PREFIX}: {}", message.unwrap_or("no message"));
        let claims = implementation.claims;
        let claim = claims.iter().find(|&&it| it == Guarantee::Availability).or(claims.first());
        let violations =
            Vec::from_iter(claim.map(|&guarantee| Violation { guarantee, what: what.clone() }));
        // This also fails a scenario in which no claim applies.
        Ok(Report { seed, violations, vacuous: Some(what), ..Report::default() })
    })
}

/// Returns `true` if a panic is the reason `why` a run is vacuous.
pub(crate) fn is_panic(why: &str) -> bool {
    why.starts_with(PREFIX)
}
