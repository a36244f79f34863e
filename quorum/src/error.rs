//! Why a request was not done, and what that means for the data.

use serde::{Deserialize, Serialize};

/// Why a request has no other answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum Error {
    /// Too few of the key's replicas are believed live, or [agree on the time](Self::is_clock_drift). Said at once;
    /// nothing was written.
    #[error("{}; nothing was written", unavailable(*live, *needed))]
    Unavailable {
        /// Replicas believed live by the node that was asked; if they would do, those that are also whole: see
        /// [`Replica::is_whole`](crate::Replica::is_whole).
        live: usize,
        /// Replicas needed.
        needed: usize,
    },
    /// A write was sent out and too few replicas acknowledged it in time. It may have taken effect,
    /// or may yet: replicas that have it keep it, and hints for the others are kept. So it may even replace
    /// what was acknowledged later, of a write that had not seen it. A read that returns something else settles nothing.
    #[error("{acked} of {needed} replicas acknowledged the write in time; its effect is unknown")]
    Unknown {
        /// Replicas that acknowledged it.
        acked: usize,
        /// Replicas needed.
        needed: usize,
    },
    /// Too few replicas answered in time: of a read, or of a write that was still asking for the
    /// largest version. The request wrote nothing of its own; a read may have copied what another
    /// had written to more replicas.
    #[error("{replied} of {needed} replicas answered in time; nothing was written")]
    TimedOut {
        /// Replicas that answered, or that are known to have what the read would return.
        replied: usize,
        /// Replicas needed.
        needed: usize,
    },
    /// The request names a quorum of none, or of more replicas than there are. Nothing was done.
    #[error("a quorum of {asked} was asked for, expected between 1 and {replication}")]
    InvalidQuorum {
        /// What was asked for.
        asked: usize,
        /// How many replicas a key has.
        replication: usize,
    },
    /// The node coordinates as many operations as it may. Nothing was done.
    #[error("the node coordinates {operations} operations, as many as it may; nothing was done")]
    Overloaded {
        /// How many it coordinates.
        operations: usize,
    },
    /// The key and its value are larger than [they may be](crate::Config::with_entry_bytes_max). Nothing was done.
    #[error("the key and its value have {bytes} bytes, expected at most {limit}; nothing was done")]
    TooLarge {
        /// How large they are together.
        bytes: usize,
        /// How large they may be.
        limit: usize,
    },
}

/// The cause of an [`Error`].
///
/// `Error` is exhaustive, so newer causes share a variant with older ones. Match on [`Error::kind`] to tell them apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Too few of the key's replicas are live.
    Unavailable,
    /// The node's clock is too far from those of the key's replicas.
    ClockDrift,
    /// Too few replicas acknowledged a write in time. It may still take effect.
    Unknown,
    /// Too few replicas answered in time.
    TimedOut,
    /// The request names an impossible quorum.
    InvalidQuorum,
    /// The node has too many operations in progress.
    Overloaded,
    /// The key and its value exceed the size limit.
    TooLarge,
    /// The store reserves the key for its own use.
    ReservedKey,
}

fn unavailable(live: usize, needed: usize) -> String {
    if live < needed {
        return format!("{live} of the key's replicas are live, {needed} are needed");
    }
    format!(
        "the node's clock differs too much from those of the key's replicas, {needed} must agree: check their time service"
    )
}

impl Error {
    /// Returns the cause of the error.
    pub fn kind(self) -> ErrorKind {
        match self {
            Self::Unavailable { .. } if self.is_clock_drift() => ErrorKind::ClockDrift,
            Self::Unavailable { .. } => ErrorKind::Unavailable,
            Self::Unknown { .. } => ErrorKind::Unknown,
            Self::TimedOut { .. } => ErrorKind::TimedOut,
            Self::InvalidQuorum { .. } => ErrorKind::InvalidQuorum,
            Self::Overloaded { .. } => ErrorKind::Overloaded,
            Self::TooLarge { limit: 0, .. } => ErrorKind::ReservedKey,
            Self::TooLarge { .. } => ErrorKind::TooLarge,
        }
    }

    /// Whether enough replicas are live, but the node's clock is [too far](crate::Config::with_clock_drift_max) from
    /// theirs. Another node may serve the write.
    pub fn is_clock_drift(self) -> bool {
        matches!(self, Self::Unavailable { live, needed } if live >= needed)
    }

    /// Whether a write that ended so has had no effect and never will.
    pub fn is_without_effect(self) -> bool {
        match self {
            Self::Unavailable { .. }
            | Self::TimedOut { .. }
            | Self::InvalidQuorum { .. }
            | Self::Overloaded { .. }
            | Self::TooLarge { .. } => true,
            Self::Unknown { .. } => false,
        }
    }
}
