//! Client requests, replies, and the events and completions that a node reports to an application.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use cluster::NodeId;
use serde::{Deserialize, Serialize};

use crate::{
    Change, Configuration, Entries, Error, LogIndex, Sequence, SessionId, StateMachine, Status,
    Term,
};

/// A client's request to a node.
#[derive(Serialize, Deserialize)]
#[serde(bound(
    serialize = "S::Command: Serialize, S::Query: Serialize",
    deserialize = "S::Command: Deserialize<'de>, S::Query: Deserialize<'de>"
))]
pub enum Request<S: StateMachine> {
    /// Replicate a command, apply it, and return its output.
    Write(S::Command),
    /// Open a session.
    Open,
    /// Like [`Request::Write`], but the command is applied at most once, even if it is resent.
    Submit(Submission<S::Command>),
    /// Close a session. Closing a session that has already ended has no effect.
    Close(SessionId),
    /// Perform a linearizable read, which reflects every write that completed before the request. The leader serves it
    /// without a log entry (§8, and §6.4 of the thesis, "ReadIndex").
    Read(S::Query),
    /// Read this node's current state, which may be arbitrarily stale.
    ReadLocal(S::Query),
    /// Read with the given consistency level.
    ReadAt(ReadLevel, S::Query),
    /// Transfer leadership, for example before shutting down the leader. The leader rejects commands during the
    /// transfer.
    Transfer {
        /// The new leader, or `None` for the most up-to-date follower.
        to: Option<NodeId>,
    },
    /// Change the voters and learners (§6; chapter 4 of the thesis). Only one change can be in progress at a time. New
    /// voters catch up first, while the cluster continues to serve.
    Change(Change),
    /// Return entries that this node knows to be committed. The node may lag behind the leader. Compacted entries are
    /// omitted, so check the index of the first returned entry.
    Committed {
        /// The first index to return.
        from: LogIndex,
        /// The maximum number of entries. A reply is also limited to the size of one append, so a client may need
        /// further requests.
        max: usize,
    },
    /// Return this node's status.
    Status,
}

/// The consistency level of a read, which also determines its cost.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadLevel {
    /// Linearizable. The leader confirms its leadership with a majority (§6.4 of the thesis, "ReadIndex"). Equivalent
    /// to [`Request::Read`].
    Index,
    /// Linearizable while clock drift stays within the bound set by [`Config::with_lease`].
    ///
    /// The leader answers immediately while it holds a lease, and otherwise falls back to `Index` (§6.4.1 of the
    /// thesis). A leader on a machine that was suspended may briefly return stale values after it resumes.
    ///
    /// [`Config::with_lease`]: crate::Config::with_lease
    Lease,
    /// Linearizable, on any node. A follower requests a read index from the leader, waits until it has applied that
    /// index, and answers from its own state (§6.4 of the thesis). On the leader, this is equivalent to `Index`.
    Follower,
    /// The node's current state, which may be arbitrarily stale. Equivalent to [`Request::ReadLocal`].
    Local,
}

/// The reply to a successful request.
#[derive(Serialize, Deserialize)]
#[serde(bound(
    serialize = "S::Command: Serialize, S::Output: Serialize, S::Answer: Serialize",
    deserialize = "S::Command: Deserialize<'de>, S::Output: Deserialize<'de>, S::Answer: Deserialize<'de>"
))]
pub enum Reply<S: StateMachine> {
    /// The command is committed and applied.
    Written {
        /// The command's log index.
        index: LogIndex,
        /// The command's output.
        output: S::Output,
    },
    /// The session is open.
    Opened(SessionId),
    /// The session is closed.
    Closed,
    /// The answer to a query, linearizable or local.
    Answer(S::Answer),
    /// Committed entries, in order, without a gap.
    Committed(Entries<S::Command>),
    /// The target of the transfer has become the leader, or already was the leader.
    Transferred {
        /// The leader.
        to: NodeId,
    },
    /// The node's status.
    Status(Box<Status>),
    /// The membership change is complete, and its configuration is committed.
    Changed {
        /// The configuration's log index.
        index: LogIndex,
        /// The new configuration.
        configuration: Arc<Configuration>,
    },
}

/// A command in a session.
#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submission<C> {
    /// The session that the command belongs to.
    pub session: SessionId,
    /// The command's sequence number, which must be unique within the session. Commands may arrive out of order.
    pub sequence: Sequence,
    /// The lowest sequence number that the client is still waiting for. The client never resends a lower number.
    pub unanswered: Sequence,
    /// The command to apply.
    pub command: C,
}

/// A node's response to a request.
pub type Response<S> = Result<Reply<S>, Error>;

/// An event that a node reports to the application that embeds it.
#[derive(Clone, Debug, Hash, PartialEq, Eq)]
pub enum Event {
    /// This node has become the leader.
    ElectedLeader {
        /// The term in which it was elected.
        term: Term,
    },
    /// This node has stopped being the leader.
    SteppedDown {
        /// The term in which it was the leader.
        term: Term,
    },
    /// This node has learned of a new leader.
    Follows {
        /// The leader.
        leader: NodeId,
        /// The leader's term.
        term: Term,
    },
    /// This node has taken a snapshot, and the snapshot is durable.
    SnapshotTaken {
        /// The last index that the snapshot covers.
        upto: LogIndex,
    },
    /// This node skipped a snapshot, because the trial encoding or decoding before the snapshot failed.
    ///
    /// The cause is in the state machine or in a command output. See [`Image`](crate::Image) for the types that the
    /// format cannot represent. The node tries again when the next snapshot is due. Until then the log grows, but
    /// nothing is lost, and a release with corrected types can replay the log.
    SnapshotUnreadable {
        /// The last index that the snapshot would have covered.
        upto: LogIndex,
    },
    /// This node has restored its state machine from a snapshot that the leader sent.
    SnapshotInstalled {
        /// The last index that the snapshot covers.
        upto: LogIndex,
    },
    /// This node cannot restore a snapshot that the leader sent, so it cannot catch up. The leader retries with
    /// increasing backoff until an operator fixes the cause.
    SnapshotRefused {
        /// The last index that the snapshot covers.
        upto: LogIndex,
        /// A human-readable description of the problem.
        reason: Arc<str>,
    },
}

/// The result of a request to the core, or of applying a log entry. See
/// [`Raft::take_completed`](crate::Raft::take_completed).
pub enum Completed<S: StateMachine> {
    /// A command was applied on this node.
    Applied {
        /// The command's log index.
        index: LogIndex,
        /// The request that proposed the command, if this node received it during its current leadership.
        request: Option<cluster::RequestId>,
        /// The command's output.
        output: S::Output,
    },
    /// A session was opened on this node.
    Opened {
        /// The id of the session.
        session: SessionId,
        /// The request that opened the session, if this node received it during its current leadership.
        request: Option<cluster::RequestId>,
    },
    /// A session was closed on this node, at its client's request.
    Closed {
        /// The request that closed the session, if this node received it during its current leadership.
        request: Option<cluster::RequestId>,
    },
    /// A duplicate command in a session was detected, and was not applied again.
    Repeated {
        /// The log index at which the command was first applied.
        index: LogIndex,
        /// The request that proposed the duplicate, if this node received it during its current leadership.
        request: Option<cluster::RequestId>,
        /// The command's original output.
        output: S::Output,
    },
    /// The state machine was replaced by a snapshot. No completions are reported for the entries that the snapshot
    /// skipped.
    Restored {
        /// The last index that the snapshot covers.
        upto: LogIndex,
    },
    /// The state machine is up to date enough to be queried for this read.
    Readable {
        /// The request that was passed to [`Raft::read_index`](crate::Raft::read_index).
        request: cluster::RequestId,
    },
    /// A leadership transfer has completed.
    Transferred {
        /// The request that was passed to [`Raft::transfer`](crate::Raft::transfer).
        request: cluster::RequestId,
        /// The leader.
        to: NodeId,
    },
    /// A configuration is committed.
    Changed {
        /// The configuration's log index.
        index: LogIndex,
        /// The request that this entry completes, if this node received it during its current leadership.
        request: Option<cluster::RequestId>,
        /// The new configuration.
        configuration: Arc<Configuration>,
    },
    /// A request has failed.
    Failed {
        /// The failed request.
        request: cluster::RequestId,
        /// The error, which also indicates whether the request may have taken effect.
        error: Error,
    },
}

// These impls are manual because derives would put bounds on `S` itself, not only on its associated types.

impl<S: StateMachine> Clone for Request<S> {
    fn clone(&self) -> Self {
        match self {
            Self::Write(command) => Self::Write(command.clone()),
            Self::Open => Self::Open,
            Self::Submit(submission) => Self::Submit(submission.clone()),
            Self::Close(session) => Self::Close(*session),
            Self::Read(query) => Self::Read(query.clone()),
            Self::ReadLocal(query) => Self::ReadLocal(query.clone()),
            Self::ReadAt(level, query) => Self::ReadAt(*level, query.clone()),
            Self::Transfer { to } => Self::Transfer { to: *to },
            Self::Change(change) => Self::Change(change.clone()),
            Self::Committed { from, max } => Self::Committed { from: *from, max: *max },
            Self::Status => Self::Status,
        }
    }
}

impl<S: StateMachine> fmt::Debug for Request<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write(command) => f.debug_tuple("Write").field(command).finish(),
            Self::Open => f.write_str("Open"),
            Self::Submit(submission) => f.debug_tuple("Submit").field(submission).finish(),
            Self::Close(session) => f.debug_tuple("Close").field(session).finish(),
            Self::Read(query) => f.debug_tuple("Read").field(query).finish(),
            Self::ReadLocal(query) => f.debug_tuple("ReadLocal").field(query).finish(),
            Self::ReadAt(level, query) => {
                f.debug_tuple("ReadAt").field(level).field(query).finish()
            }
            Self::Transfer { to } => f.debug_struct("Transfer").field("to", to).finish(),
            Self::Change(change) => f.debug_tuple("Change").field(change).finish(),
            Self::Committed { from, max } => {
                f.debug_struct("Committed").field("from", from).field("max", max).finish()
            }
            Self::Status => f.write_str("Status"),
        }
    }
}

impl<S: StateMachine> Hash for Request<S> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        std::mem::discriminant(self).hash(state);
        match self {
            Self::Write(command) => command.hash(state),
            Self::Open | Self::Status => {}
            Self::Submit(submission) => submission.hash(state),
            Self::Close(session) => session.hash(state),
            Self::Read(query) | Self::ReadLocal(query) => query.hash(state),
            Self::ReadAt(level, query) => (level, query).hash(state),
            Self::Transfer { to } => to.hash(state),
            Self::Change(change) => change.hash(state),
            Self::Committed { from, max } => (from, max).hash(state),
        }
    }
}

impl<S: StateMachine> Clone for Reply<S> {
    fn clone(&self) -> Self {
        match self {
            Self::Written { index, output } => {
                Self::Written { index: *index, output: output.clone() }
            }
            Self::Opened(session) => Self::Opened(*session),
            Self::Closed => Self::Closed,
            Self::Answer(answer) => Self::Answer(answer.clone()),
            Self::Committed(entries) => Self::Committed(entries.clone()),
            Self::Transferred { to } => Self::Transferred { to: *to },
            Self::Status(status) => Self::Status(status.clone()),
            Self::Changed { index, configuration } => {
                Self::Changed { index: *index, configuration: Arc::clone(configuration) }
            }
        }
    }
}

impl<S: StateMachine> fmt::Debug for Reply<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Written { index, output } => {
                f.debug_struct("Written").field("index", index).field("output", output).finish()
            }
            Self::Opened(session) => f.debug_tuple("Opened").field(session).finish(),
            Self::Closed => f.write_str("Closed"),
            Self::Answer(answer) => f.debug_tuple("Answer").field(answer).finish(),
            Self::Committed(entries) => f.debug_tuple("Committed").field(entries).finish(),
            Self::Transferred { to } => f.debug_struct("Transferred").field("to", to).finish(),
            Self::Status(status) => f.debug_tuple("Status").field(status).finish(),
            Self::Changed { index, configuration } => f
                .debug_struct("Changed")
                .field("index", index)
                .field("configuration", configuration)
                .finish(),
        }
    }
}

impl<S: StateMachine> Clone for Completed<S> {
    fn clone(&self) -> Self {
        match self {
            Self::Applied { index, request, output } => {
                Self::Applied { index: *index, request: *request, output: output.clone() }
            }
            Self::Opened { session, request } => {
                Self::Opened { session: *session, request: *request }
            }
            Self::Closed { request } => Self::Closed { request: *request },
            Self::Repeated { index, request, output } => {
                Self::Repeated { index: *index, request: *request, output: output.clone() }
            }
            Self::Restored { upto } => Self::Restored { upto: *upto },
            Self::Readable { request } => Self::Readable { request: *request },
            Self::Transferred { request, to } => Self::Transferred { request: *request, to: *to },
            Self::Changed { index, request, configuration } => Self::Changed {
                index: *index,
                request: *request,
                configuration: Arc::clone(configuration),
            },
            Self::Failed { request, error } => Self::Failed { request: *request, error: *error },
        }
    }
}

impl<S: StateMachine> fmt::Debug for Completed<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Applied { index, request, output } => f
                .debug_struct("Applied")
                .field("index", index)
                .field("request", request)
                .field("output", output)
                .finish(),
            Self::Opened { session, request } => f
                .debug_struct("Opened")
                .field("session", session)
                .field("request", request)
                .finish(),
            Self::Closed { request } => f.debug_struct("Closed").field("request", request).finish(),
            Self::Repeated { index, request, output } => f
                .debug_struct("Repeated")
                .field("index", index)
                .field("request", request)
                .field("output", output)
                .finish(),
            Self::Restored { upto } => f.debug_struct("Restored").field("upto", upto).finish(),
            Self::Readable { request } => {
                f.debug_struct("Readable").field("request", request).finish()
            }
            Self::Transferred { request, to } => {
                f.debug_struct("Transferred").field("request", request).field("to", to).finish()
            }
            Self::Changed { index, request, configuration } => f
                .debug_struct("Changed")
                .field("index", index)
                .field("request", request)
                .field("configuration", configuration)
                .finish(),
            Self::Failed { request, error } => {
                f.debug_struct("Failed").field("request", request).field("error", error).finish()
            }
        }
    }
}
