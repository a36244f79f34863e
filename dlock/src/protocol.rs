//! The lock table of the replicated service, and the requests and commands that it handles.
//!
//! These items are for code that drives nodes directly, such as a simulation or a new runtime. Applications use
//! `connect` instead.

pub use crate::error::Error;
pub use crate::id::{Arrival, AttemptId, LogTime};
pub use crate::message::{Action, Command, Event, Grant, Reply, Request, Response};
pub use crate::table::state_machine::TableSnapshot;
pub use crate::table::{Change, LockTable, Outcome, Output, Query, WaitEnd};
// The failure suite sends these requests.
#[doc(hidden)]
pub use crate::service::protocol::{
    Cursor, Lookup, RecordReply, RecordRequest, RecordWrite, Refusal, Update,
};
