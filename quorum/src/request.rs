//! What clients ask, and what they and applications are told.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::NodeId;
use serde::{Deserialize, Serialize};

use crate::config::Guarantee;
use crate::error::Error;
use crate::expiry::stored;
use crate::keyspace::cell::{Change, Condition};
use crate::keyspace::siblings::Context;
use crate::level::Level;
use crate::version::{Incarnation, Key, Value, Version};

/// What a client asks of any node; that node coordinates it.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// What is stored under `key`?
    Get {
        /// Under which key.
        key: Key,
        /// How many replicas must answer; the store's R if none.
        read_quorum: Option<usize>,
    },
    /// Store `value` under `key`.
    Put {
        /// Under which key.
        key: Key,
        /// What.
        value: Value,
        /// How many replicas must store it; the store's W if none.
        write_quorum: Option<usize>,
    },
    /// Store nothing under `key`.
    Delete {
        /// Under which key.
        key: Key,
        /// How many replicas must store that; the store's W if none.
        write_quorum: Option<usize>,
    },
    /// How is the node asked doing?
    Status,
    /// What is stored under `key`? At a level of its own.
    Read {
        /// Under which key.
        key: Key,
        /// Which replicas must answer.
        level: Level,
    },
    /// Store `value` under `key`, or nothing. At a level of its own, or for a time.
    Write {
        /// Under which key.
        key: Key,
        /// What; none to delete.
        value: Option<Value>,
        /// Which replicas must store it; the store's W if none.
        level: Option<Level>,
        /// After how long the key expires, by the clock of the node that is asked; never if none.
        time_to_live: Option<Duration>,
        /// Only then. Makes `key` the name of a [cell](Key::cell). [`Reply::Value`] is what the cell holds if it was not
        /// written.
        condition: Option<Condition>,
    },
    /// Which keys have values? Answered by a [`Reply::Value`] that [`Keys`](crate::Keys) reads. A key that has one
    /// all the time is there, one that has none all the time is not, if reads are [`Guarantee::Regular`] at least.
    List {
        /// Those that begin so; all, if it is empty.
        prefix: Key,
        /// Those after this one; from the first on, if there is none.
        after: Option<Key>,
        /// How many to look at, at most: those that were deleted lately are among them.
        max: usize,
    },
    /// Store `value` under a [key of siblings](Key::siblings), or nothing, in the place of what its client has read. A plain
    /// write takes the place of nothing, and a deletion that of all there is.
    Replace {
        /// Under which key.
        key: Key,
        /// What; none to delete.
        value: Option<Value>,
        /// What its client has read.
        context: Context,
        /// Which replicas must store it; the store's W if none.
        level: Option<Level>,
        /// After how long the value expires; never if none.
        time_to_live: Option<Duration>,
    },
    /// Which nodes hold the data? Answered by a [`Reply::Value`] that [`LayoutStatus`](crate::LayoutStatus) reads.
    Layout {
        /// These are to, from now on. Answered when they do.
        change: Option<Vec<NodeId>>,
        /// New [weights](crate::Layout::weight) of some of them.
        weights: BTreeMap<NodeId, u32>,
        /// Change nothing, and tell what would move.
        is_preview: bool,
    },
    /// How much does the node asked hold? Answered by a [`Reply::Value`] that [`Usage`](crate::Usage) reads.
    Usage,
}

impl Request {
    /// A read at the store's R.
    pub fn get(key: impl Into<Key>) -> Self {
        Self::Get { key: key.into(), read_quorum: None }
    }

    /// A write at the store's W.
    pub fn put(key: impl Into<Key>, value: impl Into<Value>) -> Self {
        Self::Put { key: key.into(), value: value.into(), write_quorum: None }
    }

    /// A deletion at the store's W.
    pub fn delete(key: impl Into<Key>) -> Self {
        Self::Delete { key: key.into(), write_quorum: None }
    }

    /// A write to the [key of siblings](Key::siblings) of this name, in the place of what was read with `context`.
    pub fn replace(name: impl AsRef<str>, value: impl Into<Value>, context: Context) -> Self {
        let (key, value) = (Key::siblings(name), Some(value.into()));
        Self::Replace { key, value, context, level: None, time_to_live: None }
    }

    /// Has `nodes` hold the data, with the weights that they have; only asks which do, if that is none.
    pub fn layout(nodes: Option<Vec<NodeId>>) -> Self {
        Self::Layout { change: nodes, weights: BTreeMap::new(), is_preview: false }
    }

    /// The same at `level`.
    #[must_use]
    pub fn at(self, level: Level) -> Self {
        match (self, level) {
            // Nodes of all versions know these.
            (Self::Get { key, .. }, Level::Replicas(count)) => {
                Self::Get { key, read_quorum: Some(count) }
            }
            (Self::Put { key, value, .. }, Level::Replicas(count)) => {
                Self::Put { key, value, write_quorum: Some(count) }
            }
            (Self::Delete { key, .. }, Level::Replicas(count)) => {
                Self::Delete { key, write_quorum: Some(count) }
            }
            (Self::Get { key, .. } | Self::Read { key, .. }, level) => Self::Read { key, level },
            (Self::Put { key, value, .. }, level) => Self::Write {
                key,
                value: Some(value),
                level: Some(level),
                time_to_live: None,
                condition: None,
            },
            (Self::Delete { key, .. }, level) => Self::Write {
                key,
                value: None,
                level: Some(level),
                time_to_live: None,
                condition: None,
            },
            (Self::Write { key, value, time_to_live, condition, .. }, level) => {
                Self::Write { key, value, level: Some(level), time_to_live, condition }
            }
            (Self::Replace { key, value, context, time_to_live, .. }, level) => {
                Self::Replace { key, value, context, level: Some(level), time_to_live }
            }
            (other @ (Self::Status | Self::Usage | Self::List { .. } | Self::Layout { .. }), _) => {
                other
            }
        }
    }

    /// The same write, after which the key expires in so long: other requests stay as they are. Reads of the key are
    /// [`Regular`](Guarantee::Regular) at most, since the nodes' clocks tell when it does.
    #[must_use]
    pub fn expiring(self, time_to_live: Duration) -> Self {
        match self.into_write() {
            Self::Write { key, value, level, condition, .. } => {
                Self::Write { key, value, level, time_to_live: Some(time_to_live), condition }
            }
            Self::Replace { key, value, context, level, .. } => {
                Self::Replace { key, value, context, level, time_to_live: Some(time_to_live) }
            }
            other => other,
        }
    }

    /// The same write, if the [cell](Key::cell) is so by then: other requests stay as they are. It is answered by
    /// [`Reply::Value`], what the cell holds, if the condition does not hold.
    #[must_use]
    pub fn only_if(self, condition: Condition) -> Self {
        match self.into_write() {
            Self::Write { key, value, level, time_to_live, .. } => {
                let (key, condition) = (Key::cell(key.as_str()), Some(condition));
                Self::Write { key, value, level, time_to_live, condition }
            }
            other => other,
        }
    }

    /// As the request that has room for more, if it is a write.
    fn into_write(self) -> Self {
        let (key, value, quorum) = match self {
            Self::Put { key, value, write_quorum } => (key, Some(value), write_quorum),
            Self::Delete { key, write_quorum } => (key, None, write_quorum),
            other => return other,
        };
        let level = quorum.map(Level::Replicas);
        Self::Write { key, value, level, time_to_live: None, condition: None }
    }

    /// Whether it reads or writes a [cell](Key::cell).
    pub(crate) fn is_of_cell(&self) -> bool {
        match self {
            Self::Write { key, condition, .. } => key.is_cell() || condition.is_some(),
            Self::Get { key, .. }
            | Self::Read { key, .. }
            | Self::Put { key, .. }
            | Self::Delete { key, .. } => key.is_cell(),
            Self::Status
            | Self::Usage
            | Self::List { .. }
            | Self::Layout { .. }
            | Self::Replace { .. } => false,
        }
    }

    /// Which cell it is of, what is wanted of that, and at which level; none if it is of no key.
    pub(crate) fn into_change(self) -> Option<(Key, Change, Option<Level>)> {
        match self.into_write() {
            Self::Get { key, read_quorum } => {
                Some((key, Change::Read, read_quorum.map(Level::Replicas)))
            }
            Self::Read { key, level } => Some((key, Change::Read, Some(level))),
            Self::Write { key, value, level, time_to_live, condition } => {
                let change = Change::Write { value, condition, time_to_live };
                Some((Key::cell(key.as_str()), change, level))
            }
            _ => None,
        }
    }
}

/// What a client is answered.
pub type Response = Result<Reply, Error>;

/// What was done, and what that is worth.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    /// Answers [`Request::Get`] and [`Request::Read`], of a key of siblings with [`Siblings`](crate::Siblings) as the value;
    /// also [`Request::List`], with [`Keys`](crate::Keys), [`Request::Layout`] and [`Request::Usage`].
    Value {
        /// What is stored; none if it was deleted, has expired or was never written.
        #[serde(with = "stored")]
        value: Option<Value>,
        /// Of which write; [`Version::ZERO`] if it was never written, or deleted and forgotten.
        version: Version,
        /// What the read promises.
        guarantee: Guarantee,
    },
    /// Answers [`Request::Put`], [`Request::Delete`], [`Request::Write`] and [`Request::Replace`]: a write quorum has it on its disks.
    Written {
        /// The version of the write.
        version: Version,
        /// What the write promises.
        guarantee: Guarantee,
    },
    /// Answers [`Request::Status`].
    Status(Status),
}

/// How a node is doing.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct Status {
    /// Which node.
    pub node: NodeId,
    /// Its life: one more than before at each boot.
    pub incarnation: Incarnation,
    /// Keys that it holds a value of.
    pub keys: usize,
    /// Keys that it holds a deletion of.
    pub tombstones: usize,
    /// Hints that it keeps for other nodes.
    pub hints: usize,
    /// Hints that it dropped, for want of room, since it booted.
    pub hints_dropped: u64,
    /// Which nodes it counts on, ascending by node, itself among them: those that it believes live, except
    /// nodes that still lack data after their disks were emptied.
    pub live: Vec<(NodeId, bool)>,
    /// What the store promises at its own quorums.
    pub guarantee: Guarantee,
}

impl Status {
    /// Whether the node counts towards quorums: if not, its disk was emptied, and it fetches what it lacks.
    pub fn is_whole(&self) -> bool {
        self.live.contains(&(self.node, true))
    }
}

/// What the application that embeds a node is told.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Event {
    /// A node has been silent for too long; it is still written to, and no longer counted on.
    Suspected {
        /// Which node.
        node: NodeId,
    },
    /// A suspected node has answered.
    Recovered {
        /// Which node.
        node: NodeId,
    },
    /// Every hint for a node has been replayed.
    HintsDrained {
        /// Which node.
        node: NodeId,
    },
    /// There was no room for a hint: the replica will lack this write until the key is read or
    /// written again.
    HintDropped {
        /// For which node.
        node: NodeId,
        /// Under which key.
        key: Key,
    },
}
