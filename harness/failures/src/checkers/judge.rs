//! Finds the violations in a history.
//!
//! Each submodule checks a few guarantees. The checkers use only the clients' observations and their timestamps, so
//! they apply equally to every implementation and every runtime. Violations that are visible only in the nodes'
//! internal state are detected by each pattern's invariants, which the simulator checks after every step.

mod elections;
mod locks;
pub(crate) mod registers;
mod service;

use crate::checkers::guarantee::Violation;
use crate::checkers::history::History;
use crate::implementation::{Implementation, Workload};

/// Returns the violations in `history` of the guarantees that `implementation` claims or disclaims. If a checker could
/// not reach a verdict, also returns the reason.
pub fn judge(
    history: &History,
    implementation: &Implementation,
) -> (Vec<Violation>, Option<String>) {
    let (mut violations, undecided) = match implementation.workload {
        Workload::Elections => (elections::judge(&history.calls), None),
        Workload::Locks => (locks::judge(history), None),
        Workload::Registers => registers::judge(history),
    };
    violations.extend(service::judge(history));
    violations.retain(|violation| implementation.judges(violation.guarantee));
    (violations, undecided)
}
