//! The requests and replies for records and sessions. `Update` is also stored in the log, so its encoding is fixed.

use std::collections::BTreeSet;
use std::num::NonZeroU8;
use std::time::Duration;

use cluster::{Access, Extended, NodeId};
use raft::{Chunk, Term, backup};
use serde::{Deserialize, Serialize};

use crate::{Owner, Request, Resource, Response};

/// The maximum time for which the leader delays its reply to a poll.
pub(crate) const POLL_HOLD: Duration = Duration::from_millis(500);

/// Returns the channel on which `client` receives topics.
pub(crate) fn channel_of(client: u64) -> Option<NonZeroU8> {
    NonZeroU8::new(client as u8)
}

/// Returns the last topic of a write that concerns only the clients of `channel`. A leader of 7e28fff treats it like
/// any other topic, and notifies all clients.
pub(crate) fn channel_marker(channel: NonZeroU8) -> u64 {
    u64::from_le_bytes(*b"\0channel") | u64::from(channel.get())
}

pub(crate) type ServiceRequest = Extended<Request, RecordRequest>;
/// Errors of the log, such as redirects, use the released `Response` for both kinds of request.
pub(crate) type ServiceResponse = Extended<Response, RecordReply>;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RecordRequest {
    /// Tests whether a node supports records. Every node that can decode the request replies with `Done`.
    Probe,
    /// Enables records, unless they are enabled. `probed` must contain every node of the configuration.
    Enable {
        probed: BTreeSet<NodeId>,
    },
    Update(Update),
    Lookup(Lookup),
    /// Waits for the topics that were published after `cursor`, and shows that `client` is connected.
    Poll {
        client: u64,
        cursor: Option<Cursor>,
    },
    /// A step of a backup, which does not require records to be enabled.
    Backup(backup::Request),
}

impl RecordRequest {
    pub(super) fn access(&self) -> Access {
        match self {
            // Every client sends this form when it connects. It only tests whether records are enabled.
            Self::Enable { probed } if probed.is_empty() => Access::Read,
            Self::Probe | Self::Lookup(_) | Self::Poll { .. } => Access::Read,
            Self::Enable { .. } | Self::Update(_) => Access::Write,
            Self::Backup(_) => Access::Admin,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Update {
    /// The first update in every log. Earlier releases cannot read the log from this entry on.
    Enable,
    Write {
        writes: Vec<RecordWrite>,
        topics: Vec<u64>,
    },
    /// Opens a session. A session without a client is a timer.
    Open {
        ttl: Duration,
        client: Option<u64>,
    },
    Renew(u64),
    Close(u64),
}

/// The wire form of `backend::Write`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RecordWrite {
    pub(crate) name: Resource,
    pub(crate) expected: u64,
    pub(crate) bytes: Chunk,
    pub(crate) holders: Vec<u64>,
}

impl RecordWrite {
    pub fn new(name: Resource, expected: u64, bytes: Chunk, holders: Vec<u64>) -> Self {
        Self { name, expected, bytes, holders }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Lookup {
    Records(Vec<Resource>),
    Names { after: Resource, limit: usize },
    Sessions(Vec<u64>),
}

/// A position in the sequence of topics that one leader has published.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cursor {
    pub(super) term: Term,
    pub(super) position: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RecordReply {
    Done,
    /// The new version, or `None` if a record did not have its expected version.
    Written(Option<u64>),
    Opened(u64),
    /// Whether the session was still open.
    Renewed(bool),
    /// The version and contents of each record that exists.
    Records(Vec<Option<(u64, Chunk)>>),
    Names(Vec<Resource>),
    /// The remaining time of each open session, and whether its client is connected.
    Sessions(Vec<Option<(Duration, bool)>>),
    /// `topics` is `None` if the client may have missed some.
    Polled {
        cursor: Cursor,
        topics: Option<Vec<u64>>,
    },
    Refused(Refusal),
    Backup(backup::Reply),
}

/// The reason why a request had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    #[error("the first dlock:// client of a cluster must reach all of its nodes")]
    NotEnabled,
    #[error("{0}")]
    Invalid(String),
    #[error("the cluster is full: {0}")]
    Full(String),
    #[error("{:?} is held by {:?}, which uses --nodes or `Locks`", name.as_str(), owner.as_str())]
    HeldInTable { name: Resource, owner: Owner },
}
