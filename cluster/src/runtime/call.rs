//! Client calls to a cluster. A call can be made from any thread, and can block or be awaited in any async runtime.
//!
//! ```text
//!  Caller ── send ──▶ PendingCall ── request ──▶ a node's inbox, or a connection
//!     ▲                 │ ▲                         │
//!     │                 │ └─────── outcome ◀────────┘ on the thread that has it
//!   Call ◀─── wakes ────┘
//!                       └── backoff, a silent node, the deadline: TimerThread, which wakes it again
//! ```
//! A call makes progress whether or not its caller is waiting: the thread that receives an outcome runs the next step.
//! Backoff and timeouts are timers on a [`TimerThread`], which all calls of a [`Caller`] and its clones share. Calls
//! need no async runtime and never block each other.
//!
//! To build a client for a protocol, use a [`RoutedRequest`], or implement [`Operation`] to prepare each attempt and
//! interpret the responses. [`Call::run`] runs a future that sends several requests.

mod caller;
mod connection_errors;
mod operation;
mod pending_call;
mod preferred_node;
mod retry_state;
mod several;

use std::time::Duration;

pub use caller::{Caller, RoutedReply, RoutedRequest};
#[doc(hidden)]
pub use calls::AlarmKey;
#[doc(inline)]
pub use calls::{Alarm, Call, Running, TimerThread, spawn};
pub use connection_errors::ConnectionErrors;
pub use operation::{Attempt, Operation, Prepared, RetryDecision};
pub use preferred_node::PreferredNode;
#[doc(hidden)]
pub use retry_state::RetryState;

#[doc(hidden)]
#[allow(deprecated, reason = "kept for backward compatibility")]
pub use crate::compat::call::{
    Alarmed, Courier, Favourite, Found, Heard, Obstacles, Question, Search,
};
use crate::{NoAnswer, TooLong};

/// The error returned when a call receives no response.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CallError {
    /// No node accepted the request before the deadline. The request had no effect, and never will.
    #[error("no node took the request{}; it had no effect{obstacles}", within(*waited))]
    Unavailable {
        /// The time spent on the call.
        waited: Duration,
        /// The connection errors of the nodes that were unreachable when the call ended.
        obstacles: ConnectionErrors,
    },
    /// A node may have accepted the request, but no response arrived. The request may have taken effect, or may still
    /// take effect.
    #[error("no answer within {waited:?}; the effect of the request is unknown{obstacles}")]
    Unknown {
        /// The time spent on the call.
        waited: Duration,
        /// The connection errors of the nodes that were unreachable when the call ended.
        obstacles: ConnectionErrors,
    },
    /// The request or the response exceeds the connection's size limit. An oversized request has no effect, but a
    /// request with an oversized response may have taken effect.
    #[error(transparent)]
    TooLong(#[from] TooLong),
}

/// Describes the time that a call has waited, unless the call has failed at once.
#[doc(hidden)]
pub fn within(waited: Duration) -> String {
    if waited < Duration::from_millis(1) { String::new() } else { format!(" within {waited:?}") }
}

impl CallError {
    /// Converts the failure of a single attempt into a call error.
    pub(crate) fn of(why: NoAnswer, waited: Duration, obstacles: ConnectionErrors) -> Self {
        match why {
            NoAnswer::Unreachable => Self::new(false, waited, obstacles),
            NoAnswer::Lost => Self::new(true, waited, obstacles),
            NoAnswer::TooLong(what) => match why.missing_role() {
                Some(role) => Self::new(false, waited, ConnectionErrors::denied(role)),
                None => what.into(),
            },
        }
    }

    /// Returns the error for a call without a response. `doubtful` is `true` if the request may have taken effect.
    fn new(doubtful: bool, waited: Duration, obstacles: ConnectionErrors) -> Self {
        match doubtful {
            true => Self::Unknown { waited, obstacles },
            false => Self::Unavailable { waited, obstacles },
        }
    }
}
