//! Request errors and their effect on the stored data.

use serde::{Deserialize, Serialize};

/// The reason why a request failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum Error {
    /// Too few of the key's replicas are believed live, or too few [agree on the time](Self::is_clock_drift). The error
    /// is returned without waiting for the timeout. Nothing was written.
    ///
    /// A node that is [excluded](ErrorKind::Excluded) also returns this variant.
    #[error("{}; nothing was written", unavailable(*live, *needed))]
    Unavailable {
        /// The number of replicas that the coordinator believes live. If enough are live but some are rebuilding, this
        /// counts only the replicas that are in sync. See [`Replica::is_whole`](crate::Replica::is_whole).
        live: usize,
        /// The number of replicas required.
        needed: usize,
    },
    /// The write was sent, but too few replicas acknowledged it in time.
    ///
    /// The write may have taken effect, or may take effect later: replicas that received it keep it, and the
    /// coordinator keeps hints for the others. It may even overwrite a later acknowledged write that did not observe
    /// it. A read that returns a different value does not prove that the write failed.
    #[error("{acked} of {needed} replicas acknowledged the write in time; its effect is unknown")]
    Unknown {
        /// The number of replicas that acknowledged the write.
        acked: usize,
        /// The number of replicas required.
        needed: usize,
    },
    /// Too few replicas replied in time to a read, or to the version query of a write. The request wrote no new value,
    /// but a read may have copied an existing value to more replicas.
    #[error("{replied} of {needed} replicas answered in time; nothing was written")]
    TimedOut {
        /// The number of replicas that replied, or that are known to hold the version that the read would return.
        replied: usize,
        /// The number of replicas required.
        needed: usize,
    },
    /// The requested quorum is zero or exceeds the number of replicas. Nothing was done.
    #[error("a quorum of {asked} was asked for, expected between 1 and {replication}")]
    InvalidQuorum {
        /// The requested quorum.
        asked: usize,
        /// The number of replicas of each key.
        replication: usize,
    },
    /// The node has reached its limit of concurrent operations. Nothing was done.
    #[error("the node is overloaded with {operations} operations in progress; nothing was done")]
    Overloaded {
        /// The number of operations in progress.
        operations: usize,
    },
    /// The key and its value exceed the [size limit](crate::Config::with_entry_bytes_max). If both fields are zero, the
    /// key is [reserved](ErrorKind::ReservedKey) instead. Nothing was done.
    #[error("{}; nothing was done", too_large(*bytes, *limit))]
    TooLarge {
        /// The combined size of the key and the value, in bytes.
        bytes: usize,
        /// The size limit, in bytes.
        limit: usize,
    },
}

/// The cause of an [`Error`].
///
/// `Error` is exhaustive, so newer causes share a variant with older causes. Match on [`Error::kind`] to distinguish
/// them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Too few of the key's replicas are live.
    Unavailable,
    /// The node's clock is too far from those of the key's replicas.
    ClockDrift,
    /// Too few replicas acknowledged a write in time. It may still take effect.
    Unknown,
    /// Too few replicas replied in time.
    TimedOut,
    /// The requested quorum is zero or exceeds the number of replicas.
    InvalidQuorum,
    /// The node has too many operations in progress.
    Overloaded,
    /// The key and its value exceed the size limit.
    TooLarge,
    /// The store reserves the key for its own use.
    ReservedKey,
    /// The node rejects reads and writes, because its peers refuse it, for example after its removal. Another node may serve them.
    Excluded,
}

/// The reason for [`Error::EXCLUDED`].
pub(crate) const EXCLUDED: &str = "the node rejects requests, because a peer does not list it or has other settings, and no \
    majority replies: stop the node if it was removed or replaced, or correct the options that differ";

fn unavailable(live: usize, needed: usize) -> String {
    if (Error::Unavailable { live, needed }) == Error::EXCLUDED {
        return EXCLUDED.to_owned();
    }
    if live < needed {
        return format!("{live} of the key's replicas are live, {needed} are needed");
    }
    format!(
        "the node's clock differs too much from those of the key's replicas, {needed} must agree: check their time service"
    )
}

fn too_large(bytes: usize, limit: usize) -> String {
    match (bytes, limit) {
        (0, 0) => "the store reserves the key for its own use".into(),
        _ => format!("the key and its value have {bytes} bytes, expected at most {limit}"),
    }
}

impl Error {
    /// The encoding of [`ErrorKind::Excluded`]. No key has this many replicas.
    pub(crate) const EXCLUDED: Self = Self::Unavailable { live: 0, needed: u32::MAX as usize };

    /// The encoding of [`ErrorKind::ReservedKey`]. An entry that is too large has at least one byte.
    pub(crate) const RESERVED_KEY: Self = Self::TooLarge { bytes: 0, limit: 0 };

    /// Returns the cause of the error.
    pub fn kind(self) -> ErrorKind {
        match self {
            Self::EXCLUDED => ErrorKind::Excluded,
            Self::Unavailable { .. } if self.is_clock_drift() => ErrorKind::ClockDrift,
            Self::Unavailable { .. } => ErrorKind::Unavailable,
            Self::Unknown { .. } => ErrorKind::Unknown,
            Self::TimedOut { .. } => ErrorKind::TimedOut,
            Self::InvalidQuorum { .. } => ErrorKind::InvalidQuorum,
            Self::Overloaded { .. } => ErrorKind::Overloaded,
            Self::RESERVED_KEY => ErrorKind::ReservedKey,
            Self::TooLarge { .. } => ErrorKind::TooLarge,
        }
    }

    /// Returns `true` if enough replicas are live, but the node's clock is [too
    /// far](crate::Config::with_clock_drift_max) from their clocks. Another node may be able to serve the write.
    pub fn is_clock_drift(self) -> bool {
        matches!(self, Self::Unavailable { live, needed } if live >= needed)
    }

    /// Returns `true` if a write that failed with this error has had no effect and never will.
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
