//! The interface of a running cluster, as used by clients and the harness.

use serde::{Deserialize, Serialize};

use crate::{Access, Fault, NodeId, RequestId, Standing, Timestamp, Unsupported};

/// A running cluster of any implementation, in any runtime.
///
/// The runtimes in this crate implement this trait for every [`Node`](crate::Node). Other systems implement it
/// directly. The trait is object-safe, so a single collection can hold different implementations.
///
/// Virtual time advances only inside [`poll`](Cluster::poll), whereas real time advances continuously. In both cases, a
/// caller that keeps polling sees every completion.
pub trait Cluster {
    /// The type of client requests.
    type Request;
    /// The type of responses to clients.
    type Response;

    /// Returns all nodes in ascending order, including nodes that are down.
    fn members(&self) -> &[NodeId];

    /// Returns the true time since the cluster started, which clock faults do not affect.
    fn now(&self) -> Timestamp;

    /// Submits `request` to `node`.
    ///
    /// At most one [`Completion`] with the returned id follows. There is none if the node stays paused or never
    /// responds, so callers should set a deadline and treat a missing completion as an unknown outcome.
    fn submit(&mut self, node: NodeId, request: Self::Request) -> RequestId;

    /// Waits for the next completion. Returns `None` if the true time reaches `until` first.
    fn poll(&mut self, until: Timestamp) -> Option<Completion<Self::Response>>;

    /// Returns the current state of `node`.
    fn state(&mut self, node: NodeId) -> NodeState;

    /// Injects or heals a fault, with immediate effect.
    ///
    /// # Errors
    /// Returns [`Unsupported`], and changes nothing, if this implementation does not support the fault.
    fn inject(&mut self, fault: &Fault) -> Result<(), Unsupported>;
}

/// The result of a completed request.
#[derive(Clone, Debug)]
pub struct Completion<P> {
    /// The id of the request.
    pub request: RequestId,
    /// The true time at which the client observed the completion, which is after any effect that the request had.
    pub at: Timestamp,
    /// The response, or the reason why there is no response.
    pub outcome: Result<P, NoAnswer>,
}

/// The reason why the runtime has no response from a node. A rejection by the node itself is a response, not a
/// `NoAnswer`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum NoAnswer {
    /// The node was down when the request arrived. The request had no effect, and never will.
    #[error("the node is down; the request had no effect")]
    Unreachable,
    /// The node went down before responding. The request may have taken effect, or may still take effect.
    #[error("the node went down before it answered; the request may have had an effect")]
    Lost,
    /// The request or the response exceeds the size limit, the receiver could not decode it, or the client lacks a
    /// role. A retry would fail in the same way.
    #[error(transparent)]
    TooLong(#[from] TooLong),
}

/// The cause of a [`NoAnswer`]. Unlike `NoAnswer`, this enum can gain variants.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
pub enum NoAnswerKind {
    /// The node was down when the request arrived.
    Unreachable,
    /// The node went down before responding.
    Lost,
    /// The request exceeds the connection's size limit.
    RequestTooLarge,
    /// The response exceeds the connection's size limit.
    ResponseTooLarge,
    /// The node could not decode the request, probably because it runs another build.
    UndecodableRequest,
    /// The client could not decode the response, probably because the node runs another build.
    UndecodableResponse,
    /// The client lacks [a role](NoAnswer::missing_role) that the request needs.
    Denied,
}

/// The size with which a [`TooLong::Request`] reports a missing role. Its limit is then the code of the role.
const DENIED: usize = 0;

fn missing_role(bytes: usize, limit: usize) -> Option<Access> {
    Access::ALL.get(limit).copied().filter(|_| bytes == DENIED)
}

impl NoAnswer {
    #[cfg(feature = "net")]
    pub(crate) fn denied(role: Access) -> Self {
        TooLong::Request { bytes: DENIED, limit: role as usize }.into()
    }

    /// Returns the role that the client lacks, if the node rejected the request for that reason.
    pub fn missing_role(self) -> Option<Access> {
        let Self::TooLong(TooLong::Request { bytes, limit }) = self else { return None };
        missing_role(bytes, limit)
    }

    /// Returns the cause of the error.
    pub fn kind(self) -> NoAnswerKind {
        match self {
            Self::Unreachable => NoAnswerKind::Unreachable,
            Self::Lost => NoAnswerKind::Lost,
            Self::TooLong(_) if self.missing_role().is_some() => NoAnswerKind::Denied,
            Self::TooLong(TooLong::UNREADABLE_REQUEST) => NoAnswerKind::UndecodableRequest,
            Self::TooLong(TooLong::UNREADABLE_ANSWER) => NoAnswerKind::UndecodableResponse,
            Self::TooLong(TooLong::Request { .. }) => NoAnswerKind::RequestTooLarge,
            Self::TooLong(TooLong::Answer { .. }) => NoAnswerKind::ResponseTooLarge,
        }
    }

    /// Returns `true` if the request had no effect and never will.
    pub fn is_without_effect(self) -> bool {
        matches!(self, Self::Unreachable | Self::TooLong(TooLong::Request { .. }))
    }
}

/// A request or response that exceeds the connection's size limit, or that the receiver could not decode. Use
/// [`NoAnswer::kind`] to distinguish the two: on the wire, a decoding failure has a size of [`usize::MAX`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum TooLong {
    /// The request could not be transmitted. It had no effect, and never will.
    #[error("{}; it had no effect", untransmitted("a request", *bytes, *limit))]
    Request {
        /// The encoded size of the request.
        bytes: usize,
        /// The maximum size, in bytes.
        limit: usize,
    },
    /// The response could not be transmitted. The node has processed the request.
    #[error("{}; the request had its effect", untransmitted("an answer", *bytes, *limit))]
    Answer {
        /// The encoded size of the response.
        bytes: usize,
        /// The maximum size, in bytes.
        limit: usize,
    },
}

impl TooLong {
    /// A request that the receiver could not decode.
    pub const UNREADABLE_REQUEST: Self = Self::Request { bytes: usize::MAX, limit: usize::MAX };
    /// A response that the receiver could not decode.
    pub const UNREADABLE_ANSWER: Self = Self::Answer { bytes: usize::MAX, limit: usize::MAX };
}

fn untransmitted(what: &str, bytes: usize, limit: usize) -> String {
    if let Some(role) = missing_role(bytes, limit) {
        return role.denial();
    }
    match bytes {
        usize::MAX => {
            format!("{what} that cannot be decoded (the other side may run another build)")
        }
        _ => format!("{what} of {bytes} bytes, where {limit} is the limit"),
    }
}

/// The externally visible state of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// The node is running, and reports this role, epoch and leader.
    Up(Standing),
    /// The node is suspended, as if by SIGSTOP. It keeps its state but processes nothing.
    Paused,
    /// The node has crashed or refused to start.
    Down,
}

impl NodeState {
    /// Returns the role, epoch and leader that the node reports, if the node is running.
    pub fn standing(self) -> Option<Standing> {
        match self {
            Self::Up(standing) => Some(standing),
            Self::Paused | Self::Down => None,
        }
    }

    /// Returns `true` if the node is running and acts as leader.
    pub fn leads(self) -> bool {
        self.standing().is_some_and(|standing| standing.role == Role::Leader)
    }
}

/// An event that a node emitted to the embedding application.
#[derive(Clone, Debug)]
pub struct Emitted<E> {
    /// The true time of the event.
    pub at: Timestamp,
    /// The node that emitted the event.
    pub node: NodeId,
    /// The emitted event.
    pub event: E,
}

/// The role of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Tries to become leader.
    Candidate,
    /// Acts as leader.
    Leader,
    /// A peer in a leaderless protocol.
    Replica,
}

/// A number that grows with every change of leader: bully's epoch, Raft's term.
///
/// Prints as `e3`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Epoch(u64);

crate::impl_number!(Epoch(u64), "e{}");

impl Epoch {
    /// The epoch before the first election.
    pub const ZERO: Self = Self(0);

    /// Returns the next epoch, saturating at the maximum.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}
