//! The requests and replies that a service adds to those of the Raft core.

use std::time::Duration;

use cluster::Extended;
use serde::{Deserialize, Serialize};

use crate::{LogIndex, ReadLevel, backup};

/// A request that only a [`Service`](crate::Service) handles, for the query type `Q`. It fails with an ordinary
/// [`Error`](crate::Error).
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ServiceRequest<Q> {
    /// Return the commands that this node applied after the given index. If there are none yet, the node waits for up
    /// to half a second. The reply is [`ServiceReply::Applied`] or [`ServiceReply::Compacted`].
    Watch(LogIndex),
    /// Perform a linearizable read. The reply is [`ServiceReply::Answer`].
    ReadIndexed(Q),
    /// Perform a step of a backup.
    Backup(backup::Request),
    /// Perform a read that the node may abandon after `timeout`.
    #[doc(hidden)]
    TimedRead { level: ReadLevel, is_indexed: bool, timeout: Duration, query: Q },
}

/// The reply to a [`ServiceRequest`], for the command type `C` and the answer type `A`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ServiceReply<C, A> {
    /// All commands that were applied after the requested index and up to the given index, in order.
    Applied(Vec<Applied<C>>, LogIndex),
    /// This node can only return the commands after the given index.
    Compacted(LogIndex),
    /// The answer to a query, which reflects exactly the commands up to the given index.
    Answer(LogIndex, A),
    /// The result of a step of a backup.
    Backup(backup::Reply),
}

impl<C, A> ServiceReply<C, A> {
    pub(crate) fn wrap<R>(self) -> Extended<R, Self> {
        Extended::Extension(self)
    }
}

/// A command that the state machine has applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Applied<C> {
    /// The command's log index. Indexes ascend, but not every index has a command.
    pub index: LogIndex,
    /// The command.
    pub command: C,
}
