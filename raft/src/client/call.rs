//! A pending call and its errors.

use std::time::Duration;

use cluster::call::ConnectionErrors;

use crate::WitnessRefusal;

/// The error of a failed call. Each variant documents whether the call may have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// No node served the call before its deadline, because no leader was found or no leader could reach a majority.
    /// The call had no effect and never will. Reads and status requests have no effects, so they always fail with this
    /// error when they time out.
    ///
    /// This error is also returned immediately in the following cases:
    ///
    /// - A write's command cannot be decoded after it has been encoded (see
    ///   [`StateMachine::Command`](crate::StateMachine::Command)).
    /// - The same is true of the query or answer of a read over the network.
    /// - A remote node cannot decode the command or query, for example because its build lacks a variant.
    ///
    /// In these cases the [kind](Self::kind) is [`CallErrorKind::Undecodable`], and retrying does not help.
    /// [`ConnectionErrors::request`] names the type and the likely cause.
    #[error("{}", unserved(*waited, obstacles))]
    Unavailable {
        /// The time spent on the call.
        waited: Duration,
        /// The connection errors of the nodes that were unreachable when the call ended.
        obstacles: ConnectionErrors,
    },
    /// This handle or the leader has too many pending calls. The call had no effect and never will. Wait for some calls
    /// to complete before retrying.
    #[error("too many calls are in flight; nothing was done")]
    Overloaded,
    /// The command exceeds the cluster's limit ([`Config::with_entry_bytes_max`]), or the command or query exceeds the
    /// connection's limit (`cluster::net::Limits::frame_max`). The call had no effect and never will.
    ///
    /// [`Config::with_entry_bytes_max`]: crate::Config::with_entry_bytes_max
    #[error("{}; nothing was done", unsent_request(*bytes, *limit))]
    TooLarge {
        /// The size of the command or query, in bytes.
        bytes: usize,
        /// The maximum size, in bytes.
        limit: usize,
    },
    /// The reply exceeds the connection's limit (`cluster::net::Limits::frame_max`). Retrying a read does not help. A
    /// write has taken effect, but its output cannot be retrieved.
    #[error("{}; if the call was a write, it took effect", unsent_answer(*bytes, *limit))]
    AnswerTooLarge {
        /// The encoded size of the reply in bytes, or `usize::MAX` if the reply could not be decoded.
        bytes: usize,
        /// The maximum size, in bytes.
        limit: usize,
    },
    /// The node named by a transfer, a membership change or a follower read is not a member. The call had no effect.
    #[error("there is no such member; nothing was done")]
    NoSuchMember,
    /// A new voter did not catch up with the log or did not respond, or the responsive voters would not form a majority
    /// after the change. The call had no effect. If the new voter is running and the state is large, see
    /// [`Config::with_lag_max`](crate::Config::with_lag_max).
    #[error("too few of the proposed voters are reachable and caught up; nothing was done")]
    NotCaughtUp,
    /// A node does not have the role that the change requires (see [`Error::UnfitMember`]). The call had no effect.
    ///
    /// [`Error::UnfitMember`]: crate::Error::UnfitMember
    #[error("the node does not have the role that this change requires; nothing was done")]
    UnfitMember,
    /// The change would leave no voter. The call had no effect.
    #[error("the change would leave no voter; nothing was done")]
    LastVoter,
    /// The request is not valid for a witness, or would result in too many witnesses. The call had no effect.
    #[error("{0}; nothing was done")]
    Witness(WitnessRefusal),
    /// [`StateMachine::query`](crate::StateMachine::query) panicked on the node that served the read. The node keeps
    /// running, and the call had no effect.
    #[error("the state machine panicked during the query; nothing was done")]
    QueryPanicked,
    /// A leader may have accepted the call, but the deadline passed or the session expired before the outcome was
    /// known. The call may have taken effect, or may still do so.
    #[error("a leader may have taken the call, but no reply arrived within {waited:?}{obstacles}")]
    Unknown {
        /// The time spent on the call.
        waited: Duration,
        /// The connection errors of the nodes that were unreachable when the call ended.
        obstacles: ConnectionErrors,
    },
}

/// The cause of a [`CallError`].
///
/// `CallError` is exhaustive, so newer causes share a variant with older causes. Match on [`CallError::kind`] to
/// distinguish them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CallErrorKind {
    /// No node served the call before its deadline. A retry may succeed.
    Unavailable,
    /// The request, or the answer to a read, cannot be encoded or decoded. Retrying does not help.
    Undecodable,
    /// Too many calls are pending. A retry may succeed.
    Overloaded,
    /// The command or query exceeds a size limit.
    TooLarge,
    /// The reply exceeds the size limit. A write has taken effect.
    AnswerTooLarge,
    /// The reply cannot be decoded. A write has taken effect.
    UndecodableAnswer,
    /// The named node is not a member.
    NoSuchMember,
    /// Too few of the proposed voters are reachable and caught up.
    NotCaughtUp,
    /// A node does not have the role that the change requires.
    UnfitMember,
    /// The change would leave no voter.
    LastVoter,
    /// The request is not valid for a witness, or would result in too many witnesses.
    Witness,
    /// The state machine panicked during the query.
    QueryPanicked,
    /// The call may have taken effect, or may still do so.
    Unknown,
    /// The client [lacks a role](ConnectionErrors::missing_role). Retrying does not help.
    Denied,
}

impl CallError {
    /// Returns the cause of the error.
    pub fn kind(&self) -> CallErrorKind {
        match self {
            Self::Unavailable { obstacles, .. } if obstacles.request().is_some() => {
                CallErrorKind::Undecodable
            }
            Self::Unavailable { obstacles, .. } if obstacles.missing_role().is_some() => {
                CallErrorKind::Denied
            }
            Self::TooLarge { bytes: usize::MAX, .. } => CallErrorKind::Undecodable,
            Self::AnswerTooLarge { bytes: usize::MAX, .. } => CallErrorKind::UndecodableAnswer,
            Self::Unavailable { .. } => CallErrorKind::Unavailable,
            Self::Overloaded => CallErrorKind::Overloaded,
            Self::TooLarge { .. } => CallErrorKind::TooLarge,
            Self::AnswerTooLarge { .. } => CallErrorKind::AnswerTooLarge,
            Self::NoSuchMember => CallErrorKind::NoSuchMember,
            Self::NotCaughtUp => CallErrorKind::NotCaughtUp,
            Self::UnfitMember => CallErrorKind::UnfitMember,
            Self::LastVoter => CallErrorKind::LastVoter,
            Self::Witness(_) => CallErrorKind::Witness,
            Self::QueryPanicked => CallErrorKind::QueryPanicked,
            Self::Unknown { .. } => CallErrorKind::Unknown,
        }
    }

    /// Returns `true` if the call has not taken effect and never will.
    pub fn is_without_effect(&self) -> bool {
        !matches!(self, Self::Unknown { .. } | Self::AnswerTooLarge { .. })
    }

    /// The name of [`is_without_effect`](Self::is_without_effect) in earlier releases.
    #[deprecated(note = "renamed to `is_without_effect`")]
    pub fn nothing_done(&self) -> bool {
        self.is_without_effect()
    }
}

fn unsent_request(bytes: usize, limit: usize) -> String {
    match bytes {
        usize::MAX => "the leader cannot encode and decode the command".to_owned(),
        _ => format!("a request of {bytes} bytes exceeds the limit of {limit}"),
    }
}

fn unsent_answer(bytes: usize, limit: usize) -> String {
    match bytes {
        usize::MAX => {
            "an answer that this client cannot decode (the node may run another build)".to_owned()
        }
        _ => format!("an answer of {bytes} bytes exceeds the limit of {limit}"),
    }
}

fn unserved(waited: Duration, obstacles: &ConnectionErrors) -> String {
    match obstacles.request() {
        Some(why) => format!("the call was refused: {why}; nothing was done"),
        None if obstacles.missing_role().is_some() => {
            format!("the call was refused{obstacles}; nothing was done")
        }
        None => {
            let within = cluster::call::within(waited);
            format!("no node could serve the call{within}; nothing was done{obstacles}")
        }
    }
}

/// A pending call (see [`cluster::call::Call`]). The deadline applies while the caller waits. An abandoned call may
/// stay in flight for longer.
pub type Call<T> = cluster::call::Call<Result<T, CallError>>;

#[cfg(test)]
mod tests {
    use super::CallErrorKind as Kind;
    use super::*;

    #[test]
    fn error_kind_distinguishes_causes_that_share_a_variant() {
        let (waited, obstacles, limit) = (Duration::ZERO, ConnectionErrors::default, 1);
        let witnesses = WitnessRefusal::TooMany { witnesses: 2, voters: 3 };
        for (error, kind) in [
            (CallError::Unavailable { waited, obstacles: obstacles() }, Kind::Unavailable),
            (CallError::Unknown { waited, obstacles: obstacles() }, Kind::Unknown),
            (CallError::TooLarge { bytes: 2, limit }, Kind::TooLarge),
            (CallError::TooLarge { bytes: usize::MAX, limit }, Kind::Undecodable),
            (CallError::AnswerTooLarge { bytes: 2, limit }, Kind::AnswerTooLarge),
            (CallError::AnswerTooLarge { bytes: usize::MAX, limit }, Kind::UndecodableAnswer),
            (CallError::Overloaded, Kind::Overloaded),
            (CallError::NoSuchMember, Kind::NoSuchMember),
            (CallError::NotCaughtUp, Kind::NotCaughtUp),
            (CallError::UnfitMember, Kind::UnfitMember),
            (CallError::LastVoter, Kind::LastVoter),
            (CallError::Witness(witnesses), Kind::Witness),
            (CallError::QueryPanicked, Kind::QueryPanicked),
        ] {
            assert_eq!(error.kind(), kind, "{error:?}");
        }
    }
}
