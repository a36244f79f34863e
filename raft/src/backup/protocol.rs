//! The requests and replies that transfer a backup from a node to a client.

use cluster::Node;
use serde::{Deserialize, Serialize};

use super::error::Error;
use crate::{Chunk, Position};

/// The description of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Manifest {
    /// The kind of service, such as `raft` or `dlock`.
    pub kind: String,
    /// The position of the last entry that the backup includes.
    pub position: Position,
    /// The leader's wall clock when the backup began, in seconds since the Unix epoch.
    pub taken_at: u64,
}

/// A step of a download. Every request may be resent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Request {
    /// Captures the leader's state as an *export*. The later requests must go to the same node.
    Begin,
    /// Returns the next bytes of an export.
    Read {
        /// The id of the export.
        export: u64,
        /// The number of bytes that the client has received.
        offset: u64,
    },
    /// Discards an export.
    Close {
        /// The id of the export.
        export: u64,
    },
}

/// The reply to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Reply {
    /// The node has captured its state.
    Begun {
        /// The id of the export.
        export: u64,
        /// The description of the state.
        manifest: Manifest,
    },
    /// The bytes at the requested offset.
    Data(Chunk),
    /// No bytes are ready yet. The client repeats the request.
    Later,
    /// The requested offset is the end of the state.
    End,
    /// The export is discarded.
    Closed,
    /// The node has no such export, because the export has expired, or the node has restarted or installed a snapshot.
    Gone,
    /// The node cannot serve the request, for the given reason.
    Refused(String),
}

/// A node that serves backups.
pub trait Source: Node {
    /// Wraps `request` in the node's request type.
    fn backup_request(request: Request) -> Self::Request;

    /// Unwraps the response to such a request.
    ///
    /// # Errors
    /// Returns [`Error::Refused`] for any other response.
    fn backup_reply(response: Self::Response) -> Result<Reply, Error>;

    /// Plants `bug` in the node's exports.
    #[cfg(feature = "mutants")]
    fn plant_backup_bug(&mut self, _bug: super::mutants::Bug) {}
}

impl Manifest {
    pub(crate) fn new(kind: &str, position: Position, now: cluster::Now) -> Self {
        let taken_at = std::time::Duration::from_nanos(now.wall.as_nanos()).as_secs();
        Self { kind: kind.to_owned(), position, taken_at }
    }
}
