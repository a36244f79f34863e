//! The protocol's state machines, and the requests, messages and records that they handle.
//!
//! These items are for code that drives nodes directly, such as a simulation or a new runtime. Applications use
//! [`Candidate`](crate::Candidate) instead.

pub use crate::elector::Elector;
pub use crate::elector::protocol::{CANDIDATES_MAX, CandidateReply, CandidateRequest};
pub use crate::error::Error;
pub use crate::message::{Answer, Message, Record, Request, Response, Round, View};
pub use crate::node::{Bully, REST_TIMEOUTS};
pub use crate::reconfigurable::protocol::{VoterMessage, VoterRecord, VoterReply, VoterRequest};
pub use crate::reconfigurable::{Reconfigurable, ReconfigurableConfig};
