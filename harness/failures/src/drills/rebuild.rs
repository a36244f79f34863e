//! A simulated drill that checks availability during and after the documented wait of a `quorum` rebuild.

use super::store::Outcome;
use super::{Drill, Setup};
use crate::implementation::World;
use crate::implementations;
use crate::run::run_case;
use crate::scenario::case::Case;
use crate::suite::{Verdict, verdict_of};

pub(super) const DRILL: Drill = Drill {
    name: "rebuild-waits",
    implementation: "quorum",
    world: World::Sim,
    procedure: rebuild_waits,
};

/// The store may be unavailable while n1 waits for n2. After the crash of n3, it must be available, which requires n1.
const CASE: &str = r#"
    nodes = 3
    span = "10s"
    step = [
        { at = "500ms", do = "crash", node = 2 },
        { at = "600ms", do = "wipe", node = 1 },
        { at = "700ms", do = "restart", node = 1 },
        { at = "4s", do = "restart", node = 2 },
        { at = "6s", do = "crash", node = 3 },
    ]
"#;

/// The minimum number of served calls. A correct store serves about 850, and a store that stays unavailable about 400.
///
/// The verdict for the second store must be a violation and not vacuous, because vacuous real-time runs are retried.
const SERVED_MIN: usize = 600;

/// Runs [`CASE`] with the clients and checkers of the scenarios.
fn rebuild_waits(setup: &Setup) -> Outcome {
    let store = implementations::quorum::with(setup.quorum.clone());
    let case = Case::from_toml(CASE).expect("the case is valid");
    let case = Case { seed: setup.seed, served_min: SERVED_MIN, ..case };
    let report = run_case(&store, &case, false).map_err(|error| error.to_string())?;
    match verdict_of(report, store.claims) {
        Verdict::Judged { broken, .. } if broken.is_empty() => Ok(()),
        Verdict::Judged { broken, .. } => {
            let broken = broken.iter().map(|it| format!("{} is broken: {}", it.guarantee, it.what));
            Err(Vec::from_iter(broken).join("; "))
        }
        Verdict::Vacuous { why, .. } | Verdict::CannotTake { why } => Err(why),
    }
}
