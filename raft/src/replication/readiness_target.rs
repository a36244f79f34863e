//! The point in the log at which a node has caught up.

use crate::{LogIndex, Term};

/// The index that a node must commit, and the term of the leader that named it. The index is fixed, so that the
/// readiness of a node under load does not flap.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadinessTarget {
    pub(super) term: Term,
    pub(super) index: LogIndex,
}

impl ReadinessTarget {
    /// The target of a node that has been the leader.
    pub(crate) const REACHED: Self = Self { term: Term::ZERO, index: LogIndex::ZERO };
}
