//! A call under way, as its caller holds it, and why it may fail.

use std::time::Duration;

use cluster::call::ConnectionErrors;

use crate::WitnessRefusal;

/// Why a call brought no result. Each variant says what became of it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// No node served it before its deadline: no leader was found, or none could reach a majority. It had no effect and never
    /// will. So ends every read and status that is not answered in time, since it cannot have one.
    ///
    /// So ends at once, too, a write with a command that could not be read back once written
    /// ([`StateMachine::Command`](crate::StateMachine::Command)), and over the network a read with such a query or answer,
    /// and a command or query that the node cannot decode, such as a variant that its build does not have.
    /// [`ConnectionErrors::request`] names its type and the likely cause, and to ask again is in vain.
    #[error("{}", unserved(*waited, obstacles))]
    Unavailable {
        /// How long it tried.
        waited: Duration,
        /// Which nodes could not be reached at its end, and why.
        obstacles: ConnectionErrors,
    },
    /// There is too much under way, of this handle or at the leader. It had no effect and never will:
    /// wait for some of it before asking again.
    #[error("too many calls are under way; nothing was done")]
    Overloaded,
    /// The command is larger than the cluster takes ([`Config::with_entry_bytes_max`]), or the command or query
    /// than a connection does (`cluster::net::Limits::frame_max`). It had no effect and never will.
    ///
    /// [`Config::with_entry_bytes_max`]: crate::Config::with_entry_bytes_max
    #[error("{}; nothing was done", unsent_request(*bytes, *limit))]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The largest size.
        limit: usize,
    },
    /// The answer is larger than a connection takes (`cluster::net::Limits::frame_max`). A read brings nothing then,
    /// however often it is asked; a write has had its effect, and its output is not to be had.
    #[error("{}; a write had its effect", unsent_answer(*bytes, *limit))]
    AnswerTooLarge {
        /// Its length, encoded; `usize::MAX` if it could not be read back once written.
        bytes: usize,
        /// The greatest length.
        limit: usize,
    },
    /// There is no such member to hand over to, to change the part of, or to read at as a follower.
    /// Nothing was done.
    #[error("there is no such member; nothing was done")]
    NoSuchMember,
    /// A node that was to vote did not catch up with the log, or was not heard of; or those that would vote and are
    /// heard of would be no majority. Nothing was done. If the new one is up and the state is large, see
    /// [`Config::with_lag_max`](crate::Config::with_lag_max).
    #[error("too few of the nodes that would vote are heard of and caught up; nothing was done")]
    NotCaughtUp,
    /// A node has not the part that a change supposes, see [`Error::UnfitMember`]. Nothing was done.
    ///
    /// [`Error::UnfitMember`]: crate::Error::UnfitMember
    #[error("a node has not the part that the change supposes; nothing was done")]
    UnfitMember,
    /// The change would leave no voter. Nothing was done.
    #[error("nobody would vote; nothing was done")]
    LastVoter,
    /// It is not for witnesses, or there would be too many. Nothing was done.
    #[error("{0}; nothing was done")]
    Witness(WitnessRefusal),
    /// [`StateMachine::query`](crate::StateMachine::query) panicked at the node that was asked, which goes on.
    /// Nothing was done.
    #[error("the state machine panicked at the query; nothing was done")]
    QueryPanicked,
    /// A leader may have taken it, and what became of it was not to be learnt before its deadline; or
    /// its session ended before that. It may have had an effect, or may have one yet.
    #[error("a leader may have taken the call, which had no answer within {waited:?}{obstacles}")]
    Unknown {
        /// How long it tried.
        waited: Duration,
        /// Which nodes could not be reached at its end, and why.
        obstacles: ConnectionErrors,
    },
}

impl CallError {
    /// Whether it is certain that the call had no effect, and will never have one.
    pub fn nothing_done(&self) -> bool {
        match self {
            Self::Unavailable { .. }
            | Self::Overloaded
            | Self::TooLarge { .. }
            | Self::NoSuchMember
            | Self::NotCaughtUp
            | Self::UnfitMember
            | Self::LastVoter
            | Self::Witness(_)
            | Self::QueryPanicked => true,
            Self::Unknown { .. } | Self::AnswerTooLarge { .. } => false,
        }
    }
}

fn unsent_request(bytes: usize, limit: usize) -> String {
    match bytes {
        usize::MAX => "the leader cannot encode the command, or decode it again".to_owned(),
        _ => format!("{bytes} bytes were to be sent, where {limit} is the limit"),
    }
}

fn unsent_answer(bytes: usize, limit: usize) -> String {
    match bytes {
        usize::MAX => {
            "an answer that this client cannot decode (the node may run another build)".to_owned()
        }
        _ => format!("an answer of {bytes} bytes, where {limit} is the limit"),
    }
}

fn unserved(waited: Duration, obstacles: &ConnectionErrors) -> String {
    match obstacles.request() {
        Some(why) => format!("the call was refused: {why}; nothing was done"),
        None => {
            format!("nobody could serve the call within {waited:?}; nothing was done{obstacles}")
        }
    }
}

/// A call under way: see [`cluster::call::Call`]. Its deadline is kept for a caller that waits: an abandoned call may stay
/// under way for longer.
pub type Call<T> = cluster::call::Call<Result<T, CallError>>;
