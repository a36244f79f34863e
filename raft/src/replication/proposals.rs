//! A leader's pending proposals, and a follower's pending acknowledgement.

use std::collections::VecDeque;

use cluster::encoding::Readable;
use cluster::{NodeId, RequestId};

use crate::{LogIndex, Round};

/// The commands that a leader has proposed and not applied.
#[derive(Clone, Default)]
pub(crate) struct Proposals {
    /// The pending requests with the indexes of their entries, in ascending order. Empty unless this node is the
    /// leader.
    pub(crate) requests: VecDeque<(LogIndex, RequestId)>,
    /// The total size of the pending commands, in bytes.
    pub(crate) pending: usize,
    /// The total size of the commands proposed since the last flush, in bytes.
    pub(crate) unsaved: usize,
    /// Detects commands that could not be decoded from disk or by a follower.
    pub(crate) readable: Readable,
}

/// The acknowledgement that a follower sends to its leader at the end of a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ack {
    pub(crate) to: NodeId,
    /// The greatest index that an append of this batch verified.
    pub(crate) matched: LogIndex,
    /// The latest round of this batch.
    pub(crate) round: Round,
}
