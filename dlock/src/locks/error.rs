//! The errors of the lock client.

use std::time::Duration;

use cluster::call::ConnectionErrors;
use cluster::{NoAnswer, TooLong};

use crate::Error;

/// The error returned by a call on `Locks`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LockError {
    /// The service rejected the request. The inner error gives the reason and the effect.
    #[error(transparent)]
    Refused(Error),
    /// No node accepted the request, or a read received no reply. The request had no effect and will have none later.
    #[error("no node took the request{}; it had no effect{obstacles}", cluster::call::within(*waited))]
    Unavailable {
        /// The time spent retrying.
        waited: Duration,
        /// The connection errors of the nodes that were unreachable when the call failed.
        obstacles: ConnectionErrors,
    },
    /// A node may have accepted the request, but no reply arrived. The request may have taken effect, or may still do
    /// so. Any lock that it acquired expires after its TTL.
    #[error("no answer within {waited:?}; the effect of the request is unknown{obstacles}")]
    Unknown {
        /// The time spent waiting for a reply.
        waited: Duration,
        /// The connection errors of the nodes that were unreachable when the call failed.
        obstacles: ConnectionErrors,
    },
    /// The request or its reply exceeds the connection's frame limit (`cluster::net::Limits::frame_max`), because of a
    /// long name or a long list of locks. The request is known to have had no effect only if the request itself was too
    /// long.
    #[error(transparent)]
    TooLong(TooLong),
    /// The node's reply does not match the request, because the node is faulty or runs a different version. The request
    /// may have taken effect. Any lock that it acquired expires after its TTL.
    #[error("the node's reply does not match the request; the effect of the request is unknown")]
    Mismatch,
}

impl LockError {
    /// Returns `true` if the request has not taken effect and never will. This includes an attempt that timed out in
    /// the queue or was cancelled, because such an attempt holds no lock.
    pub fn is_without_effect(&self) -> bool {
        match self {
            Self::Refused(error) => !matches!(error, Error::Unknown | Error::NotHandedOver),
            Self::Unavailable { .. } => true,
            Self::TooLong(error) => NoAnswer::from(*error).is_without_effect(),
            Self::Unknown { .. } | Self::Mismatch => false,
        }
    }
}

impl From<Error> for LockError {
    fn from(error: Error) -> Self {
        Self::Refused(error)
    }
}
