//! The errors that a node returns for a request.

use cluster::NodeId;
use serde::{Deserialize, Serialize};

/// The error of a failed request. Each variant documents whether the request may have taken effect.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Error {
    /// This node is not the leader. The request had no effect and never will.
    #[error("not the leader ({}); nothing was done", known(*leader))]
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// The leader accepted the command, but lost leadership before the command was committed. The command may or may
    /// not take effect.
    #[error("the leader was deposed; the command may have taken effect, or may still do so")]
    Deposed,
    /// The command's session is not open, or the client has already abandoned the command. This attempt had no effect
    /// and never will, but an earlier attempt may have been applied.
    #[error("the session has ended; this attempt did nothing, an earlier one may have")]
    SessionExpired,
    /// The leader has too many pending requests. The request had no effect and never will.
    #[error("the leader has too many pending requests; nothing was done")]
    Overloaded,
    /// The command exceeds the size limit, or could not be decoded after it was encoded. The request had no effect and
    /// never will.
    #[error("{}; nothing was done", too_large(*bytes, *limit))]
    TooLarge {
        /// The size of the command in bytes, or `usize::MAX` if the command could not be encoded or decoded.
        bytes: usize,
        /// The maximum size, in bytes.
        limit: usize,
    },
    /// The leader is transferring leadership or getting itself re-elected. The request had no effect and never will.
    /// Retry at `to`.
    #[error("the leader is handing over to {to}; nothing was done")]
    Transferring {
        /// The target of the transfer, or the leader itself during a re-election.
        to: NodeId,
    },
    /// The request refers to a node that is not a suitable member. The request had no effect and never will.
    ///
    /// This error is returned in the following cases:
    ///
    /// - The target of a transfer is not a voter, or no target is given and there is no other voter.
    /// - A change names a node that is not a member, or that is missing from the configuration.
    /// - A node outside the configuration receives a follower read.
    #[error("there is no such member; nothing was done")]
    NoSuchMember,
    /// The leadership transfer did not complete in time. The old leader, a third node or no node may be the leader. The
    /// transfer may still complete.
    #[error("the leadership transfer timed out; it may still complete")]
    NotTransferred,
    /// Another membership change is in progress, or the leader cannot rule that out because it has not committed an
    /// entry in its term yet. The request had no effect and never will, and can be retried.
    #[error("another membership change is in progress; nothing was done")]
    ChangeInProgress,
    /// A new voter did not respond, or did not catch up within the allowed number of rounds (§4.2.1 of the thesis).
    ///
    /// This error is also returned if the responsive voters would not form a majority after the change, because the
    /// cluster could then neither serve requests nor undo the change. The request had no effect and never will.
    #[error("too few of the proposed voters are reachable and caught up; nothing was done")]
    NotCaughtUp,
    /// A node does not have the role that the change requires. For example, a node to be added as a learner is a voter,
    /// or a node to be replaced is not a voter. The request had no effect and never will.
    #[error("the node does not have the role that this change requires; nothing was done")]
    UnfitMember,
    /// The change would leave no voter. The request had no effect and never will.
    #[error("the change would leave no voter; nothing was done")]
    LastVoter,
    /// The request is not valid for a witness, or would result in too many witnesses. The request had no effect and
    /// never will.
    #[error("{0}; nothing was done")]
    Witness(WitnessRefusal),
    /// [`StateMachine::query`](crate::StateMachine::query) panicked. The request had no effect, and the node keeps
    /// running.
    #[error("the state machine panicked during the query; nothing was done")]
    QueryPanicked,
}

/// The reason for rejecting a request that involves a [witness](crate::Kind::Witness).
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum WitnessRefusal {
    /// The node is a witness. A witness stores no commands, so it can neither answer queries nor become the leader.
    #[error("{node} is a witness, which neither answers queries nor leads")]
    NoReplica {
        /// The witness.
        node: NodeId,
    },
    /// The change would make more than half of a voter set witnesses, so a majority might contain no full replica.
    #[error("{witnesses} of {voters} voters would be witnesses, expected at most half")]
    TooMany {
        /// The number of witnesses after the change.
        witnesses: usize,
        /// The number of voters after the change.
        voters: usize,
    },
    /// The change would turn a full replica into a witness, or a witness into a full replica, on the same disk.
    ///
    /// Either the node is currently configured as the other kind, or its disk records that it was. A change that adds
    /// the node as a voter or learner fails as soon as the node reports its kind, before any entry is appended. To
    /// change a node's kind, remove the node, wipe its disk and add it again.
    #[error(
        "{node} cannot switch between witness and full replica on the same disk: remove it, empty its directory, and add it again"
    )]
    OtherKind {
        /// The node whose kind does not match.
        node: NodeId,
    },
}

fn too_large(bytes: usize, limit: usize) -> String {
    match bytes {
        usize::MAX => "the command could not be encoded and decoded".to_owned(),
        _ => format!("a command of {bytes} bytes exceeds the limit of {limit}"),
    }
}

fn known(leader: Option<NodeId>) -> String {
    leader
        .map_or_else(|| "no leader is known".to_owned(), |leader| format!("the leader is {leader}"))
}
