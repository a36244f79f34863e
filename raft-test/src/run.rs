//! The record of a simulation.

use cluster::{NodeId, Timestamp};
use raft::LogIndex;

use crate::script::Step;
use crate::text::Text;

/// The history and the coverage of a simulation.
#[derive(Default)]
pub(crate) struct Run {
    pub(crate) calls: Vec<Call>,
    pub(crate) faults: usize,
    pub(crate) installs: usize,
    pub(crate) retries: usize,
}

/// A completed call.
pub(crate) struct Call {
    /// The position of the command or query in the script.
    pub(crate) step: usize,
    pub(crate) invoked: Timestamp,
    pub(crate) returned: Timestamp,
    /// The node that replied.
    pub(crate) node: NodeId,
    /// The log index, if the call is a command.
    pub(crate) index: Option<LogIndex>,
    pub(crate) result: Text,
}

impl Call {
    /// Returns the call's step with the index that the cluster assigned.
    pub(crate) fn executed<C: Clone, Q: Clone>(&self, steps: &[Step<C, Q>]) -> Step<C, Q> {
        Step { index: self.index.unwrap_or(LogIndex::ZERO), op: steps[self.step].op.clone() }
    }
}
