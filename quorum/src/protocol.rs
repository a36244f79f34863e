//! The messages and records of a [`Replica`](crate::Replica), and its encoded replies.
//!
//! These items are for code that drives nodes directly, such as a simulation or a new runtime. Applications use
//! [`Store`](crate::Store) instead.

pub use crate::message::Message;
pub use crate::request::{Event, Reply, Response};
pub use crate::storage::record::{Collected, Record};
pub use crate::version::{Entry, Incarnation, OpId};
