//! Shrinks a failing case to a smaller case that violates the same guarantee.
//!
//! The shrinker ends the run earlier, removes steps, nodes and clients, and shortens the time between the remaining
//! steps. It keeps a reduction only if the violation still occurs. A large reduction, such as removing a node, changes
//! all later random choices, so it is also tried with several other seeds.

use std::time::Duration;

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::implementation::Implementation;
use crate::run::run_case;
use crate::scenario::case::{Case, Timing};
use crate::scenario::moves::Step;

/// The result of shrinking a case.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The smallest case found. Its `breaks` field names the violated guarantee.
    pub case: Case,
    /// The violation that the shrunk case produces.
    pub violation: Violation,
    /// The number of inputs that nodes handled in the shrunk case.
    pub events: u64,
    /// The number of inputs that nodes handled in the original case.
    pub events_before: u64,
    /// The number of runs that shrinking took.
    pub runs: u32,
}

/// The maximum number of runs for shrinking one case.
const RUNS_MAX: u32 = 1_500;
/// The number of seeds with which a large reduction is tried.
const OTHER_SEEDS: u64 = 12;

/// Selects the violation to shrink: the first violation of a guarantee that `implementation` claims for `case`, or else
/// the first violation.
pub fn gravest<'a>(
    implementation: &Implementation,
    case: &Case,
    violations: &'a [Violation],
) -> Option<&'a Violation> {
    let claims = case.claims(implementation);
    violations.iter().find(|it| claims.contains(&it.guarantee)).or(violations.first())
}

/// Returns the smallest case found that still violates `guarantee`. Returns `None` if `case` does not violate the
/// guarantee, or if its world is not deterministic.
pub fn shrink(
    implementation: &Implementation,
    case: &Case,
    guarantee: Guarantee,
) -> Option<Shrunk> {
    if !case.world.replays() {
        return None;
    }
    let (violation, events) = broken(implementation, case, guarantee)?;
    let case = Case { breaks: Some(guarantee), faults_min: 0, served_min: 0, ..case.clone() };
    let best = Shrunk { case, violation, events, events_before: events, runs: 1 };
    let mut search = Search { implementation, guarantee, best };
    loop {
        let before = search.best.events;
        search.cut_end();
        search.drop_steps();
        search.drop_nodes();
        search.drop_clients();
        search.cut_begin();
        search.squeeze();
        search.usual_timing();
        if search.best.events == before || search.best.runs >= RUNS_MAX {
            return Some(search.best);
        }
    }
}

/// Runs `case`. If it violates `guarantee`, returns the violation and the run's number of events.
fn broken(
    implementation: &Implementation,
    case: &Case,
    guarantee: Guarantee,
) -> Option<(Violation, u64)> {
    let report = run_case(implementation, case, false).ok()?;
    let violation = report.violations.into_iter().find(|it| it.guarantee == guarantee)?;
    Some((violation, report.events))
}

struct Search<'a> {
    implementation: &'a Implementation,
    guarantee: Guarantee,
    best: Shrunk,
}

impl Search<'_> {
    /// Runs `case`, and keeps it as the best case if it violates the guarantee with fewer events, or with the same
    /// number of events and fewer steps.
    fn try_case(&mut self, case: Case) -> bool {
        if case == self.best.case || self.best.runs >= RUNS_MAX {
            return false;
        }
        self.best.runs += 1;
        let Some((violation, events)) = broken(self.implementation, &case, self.guarantee) else {
            return false;
        };
        let size = |case: &Case, events: u64| (events, case.steps.len());
        if size(&case, events) >= size(&self.best.case, self.best.events) {
            return false;
        }
        self.best = Shrunk { case, violation, events, ..self.best.clone() };
        true
    }

    /// Like [`Search::try_case`], but also tries other seeds.
    fn try_seeds(&mut self, case: Case) -> bool {
        let seed = case.seed;
        let others = (0..OTHER_SEEDS).map(|other| seed.wrapping_add(other));
        others.into_iter().any(|seed| self.try_case(Case { seed, ..case.clone() }))
    }

    fn cut_end(&mut self) {
        let case = self.best.case.clone();
        self.try_case(Case { recovery: false, ..case.clone() });
        self.try_case(Case { core_first: false, recovery: false, ..case.clone() });
        self.try_case(Case { operator: false, ..case });
        for eighths in [1, 2, 4, 6, 7] {
            let case = self.best.case.clone();
            let span = case.span * eighths / 8;
            let steps = case.steps.iter().filter(|step| step.at <= span).cloned().collect();
            if self.try_case(Case { span, steps, core_first: false, recovery: false, ..case }) {
                break;
            }
        }
    }

    /// Removes ranges of consecutive steps, halving the range length down to single steps.
    fn drop_steps(&mut self) {
        let mut len = self.best.case.steps.len();
        while len > 0 {
            let mut from = 0;
            while from < self.best.case.steps.len() {
                let case = self.best.case.clone();
                let mut steps = case.steps.clone();
                steps.drain(from..(from + len).min(steps.len()));
                if !self.try_case(Case { steps, ..case }) {
                    from += len;
                }
            }
            len /= 2;
        }
    }

    fn drop_nodes(&mut self) {
        for nodes in 1..self.best.case.nodes {
            let case = self.best.case.clone();
            let fitting = |step: &Step| Step { at: step.at, what: step.what.clone().within(nodes) };
            let steps = case.steps.iter().map(fitting).collect();
            if self.try_seeds(Case { nodes, steps, ..case }) {
                return;
            }
        }
    }

    fn drop_clients(&mut self) {
        for clients in 1..self.best.case.clients {
            let case = self.best.case.clone();
            if self.try_seeds(Case { clients, ..case }) {
                return;
            }
        }
    }

    fn cut_begin(&mut self) {
        for eighths in [0, 1, 2, 4, 6] {
            let case = self.best.case.clone();
            let warm_up = case.warm_up * eighths / 8;
            if self.try_seeds(Case { warm_up, ..case }) {
                return;
            }
        }
    }

    /// Shortens the time between steps.
    fn squeeze(&mut self) {
        for eighths in [1, 2, 4, 6] {
            let case = self.best.case.clone();
            let scaled = |at: Duration| at * eighths / 8;
            let step = |step: &Step| Step { at: scaled(step.at), what: step.what.clone() };
            let steps = case.steps.iter().map(step).collect();
            if self.try_seeds(Case { steps, span: scaled(case.span), ..case }) {
                return;
            }
        }
    }

    fn usual_timing(&mut self) {
        let case = self.best.case.clone();
        self.try_seeds(Case { timing: Timing::default(), ..case });
    }
}
