//! The protocol's state machine, and the requests, messages and records that it handles.
//!
//! These items are for code that drives nodes directly, such as a simulation or a new runtime. Applications use
//! [`Client`](crate::Client) instead.

pub use crate::error::{Error, WitnessRefusal};
pub use crate::id::{Position, Round, Sequence, SessionId};
pub use crate::log::entries::{Entries, EntriesIter};
pub use crate::log::entry::{Entry, Payload};
pub use crate::membership::configuration::Step;
pub use crate::membership::identity::{BootId, DiskId, Identity, NodeMetadata};
pub use crate::membership::kind::Kind;
pub use crate::message::{Append, Appended, Install, Installed, Message, ReadTag};
pub use crate::node::Raft;
pub use crate::record::{Checkpoint, Record};
pub use crate::request::{Completed, Reply, Request, Response, Submission};
pub use crate::snapshot::{Chunk, SnapshotId};
