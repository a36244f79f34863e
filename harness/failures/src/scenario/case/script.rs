//! Scripts: test cases whose steps can also send single requests and deliver single messages.

use std::time::Duration;

use crate::scenario::case::Case;
use crate::scenario::manual::Manual;
use crate::scenario::moves::{Move, Step};

/// A [`Case`] whose steps may include [manual actions](Manual). See [`Script::from_toml`] for the file format.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct Script {
    /// The parameters of the run. The steps of this case are ignored.
    pub base: Case,
    /// The actions in chronological order, each with its time since the start of the fault phase.
    pub steps: Vec<(Duration, Action)>,
}

/// The action of one step of a script.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Action {
    /// Injects or repairs a fault.
    Move(Move),
    /// Controls a client or a message.
    Manual(Manual),
}

impl Script {
    /// Returns the case that has the script's moves and none of its manual actions.
    pub fn to_case(&self) -> Case {
        let step = |(at, action): &(Duration, Action)| match action {
            Action::Move(what) => Some(Step { at: *at, what: what.clone() }),
            Action::Manual(_) => None,
        };
        Case { steps: self.steps.iter().filter_map(step).collect(), ..self.base.clone() }
    }
}

impl From<Case> for Script {
    fn from(mut base: Case) -> Self {
        let steps = base.steps.drain(..).map(|step| (step.at, Action::Move(step.what))).collect();
        Self { base, steps }
    }
}
