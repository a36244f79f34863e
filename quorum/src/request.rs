//! Client requests, their replies, and the events reported to the application.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{Access, NodeId};
use serde::{Deserialize, Serialize};

use crate::config::Guarantee;
use crate::error::Error;
use crate::keyspace::cell::{Condition, KEEP_EXPIRY};
use crate::keyspace::siblings::Context;
use crate::level::Level;
use crate::version::{Incarnation, Key, Value, Version, stored};

/// A client request. Any node accepts a request and acts as its coordinator.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// Reads the value of `key`.
    Get {
        /// The key to read.
        key: Key,
        /// The number of replicas that must reply. Defaults to the store's R.
        read_quorum: Option<usize>,
    },
    /// Stores `value` under `key`.
    Put {
        /// The key to write.
        key: Key,
        /// The value to store.
        value: Value,
        /// The number of replicas that must store the value. Defaults to the store's W.
        write_quorum: Option<usize>,
    },
    /// Deletes `key`.
    Delete {
        /// The key to delete.
        key: Key,
        /// The number of replicas that must store the deletion. Defaults to the store's W.
        write_quorum: Option<usize>,
    },
    /// Returns the status of the node that receives the request.
    Status,
    /// Reads the value of `key` at the given consistency level.
    Read {
        /// The key to read.
        key: Key,
        /// The consistency level, which determines the replicas that must reply.
        level: Level,
    },
    /// Writes or deletes `key`, with an optional consistency level, time to live and condition.
    Write {
        /// The key to write.
        key: Key,
        /// The value to store, or `None` to delete the key.
        value: Option<Value>,
        /// The consistency level of the write. Defaults to the store's W.
        level: Option<Level>,
        /// The time until the key expires, measured by the coordinator's clock. `None` means that the key never
        /// expires.
        time_to_live: Option<Duration>,
        /// The condition under which the write takes effect. With a condition, `key` names a [CAS register](Key::cell).
        /// If the condition does not hold, the reply is a [`Reply::Value`] with the register's current value.
        condition: Option<Condition>,
    },
    /// Lists the keys that have values. The reply is a [`Reply::Value`] that [`Keys`](crate::Keys) decodes.
    ///
    /// If reads are at least [`Guarantee::Regular`], the listing includes every key that existed throughout the scan,
    /// and no key that was absent throughout, except a deleted key with siblings whose replicas still differ.
    List {
        /// The prefix of the keys to list. An empty prefix matches all keys.
        prefix: Key,
        /// The key after which the listing starts, or `None` to start at the first key.
        after: Option<Key>,
        /// The maximum number of keys to examine. Recently deleted keys count towards this limit.
        max: usize,
    },
    /// Writes or deletes a [key with siblings](Key::siblings), replacing the values that the client has read.
    ///
    /// In contrast, a plain write to such a key replaces no sibling, and a plain deletion removes all siblings.
    Replace {
        /// The key to write.
        key: Key,
        /// The value to store, or `None` to only delete the siblings that were read.
        value: Option<Value>,
        /// The causal context returned by the client's read.
        context: Context,
        /// The consistency level of the write. Defaults to the store's W.
        level: Option<Level>,
        /// The time until the value expires. `None` means that the value never expires.
        time_to_live: Option<Duration>,
    },
    /// Queries or changes the set of nodes that hold data. The reply is a [`Reply::Value`] that
    /// [`LayoutStatus`](crate::LayoutStatus) decodes.
    Layout {
        /// The new set of nodes, or `None` for a query. The reply is sent once these nodes hold the data.
        change: Option<Vec<NodeId>>,
        /// New [weights](crate::Layout::weight) for some of the nodes.
        weights: BTreeMap<NodeId, u32>,
        /// Whether to only report how much data would move, without changing the layout.
        is_preview: bool,
    },
    /// Returns the storage usage of the node that receives the request. The reply is a [`Reply::Value`] that
    /// [`Usage`](crate::Usage) decodes.
    Usage,
}

impl Request {
    pub(crate) fn access(&self) -> Access {
        match self {
            Self::Get { .. }
            | Self::Read { .. }
            | Self::List { .. }
            | Self::Status
            | Self::Usage
            | Self::Layout { change: None, .. }
            | Self::Layout { is_preview: true, .. } => Access::Read,
            Self::Put { .. } | Self::Delete { .. } | Self::Write { .. } | Self::Replace { .. } => {
                Access::Write
            }
            Self::Layout { .. } => Access::Admin,
        }
    }

    /// Returns the size of the key, if the request stores a value.
    pub(crate) fn stored_key_bytes(&self) -> Option<usize> {
        match self {
            Self::Put { key, .. }
            | Self::Write { key, value: Some(_), .. }
            | Self::Replace { key, value: Some(_), .. } => Some(key.as_str().len()),
            _ => None,
        }
    }

    /// Creates a read that uses the store's R.
    pub fn get(key: impl Into<Key>) -> Self {
        Self::Get { key: key.into(), read_quorum: None }
    }

    /// Creates a write that uses the store's W.
    pub fn put(key: impl Into<Key>, value: impl Into<Value>) -> Self {
        Self::Put { key: key.into(), value: value.into(), write_quorum: None }
    }

    /// Creates a deletion that uses the store's W.
    pub fn delete(key: impl Into<Key>) -> Self {
        Self::Delete { key: key.into(), write_quorum: None }
    }

    /// Creates a write to the [key with siblings](Key::siblings) called `name`. The write replaces the values that were
    /// read with `context`.
    pub fn replace(name: impl AsRef<str>, value: impl Into<Value>, context: Context) -> Self {
        let (key, value) = (Key::siblings(name), Some(value.into()));
        Self::Replace { key, value, context, level: None, time_to_live: None }
    }

    /// Creates a request that moves the data to `nodes` without changing their weights. With `None`, the request only
    /// queries the layout.
    pub fn layout(nodes: Option<Vec<NodeId>>) -> Self {
        Self::Layout { change: nodes, weights: BTreeMap::new(), is_preview: false }
    }

    /// Sets the consistency level of a read or write. Other requests are returned unchanged.
    #[must_use]
    pub fn at(self, level: Level) -> Self {
        match (self, level) {
            // Prefer the variants that nodes of every release understand.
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
            (write @ (Self::Put { .. } | Self::Delete { .. }), level) => {
                write.into_write().at(level)
            }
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

    /// Sets the time to live of a write. Other requests are returned unchanged.
    ///
    /// Reads of an expiring key are at most [`Regular`](Guarantee::Regular), because expiry depends on the nodes'
    /// clocks.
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

    /// Turns a write into a conditional write to a [CAS register](Key::cell). Other requests are returned unchanged.
    ///
    /// If the condition does not hold, the reply is a [`Reply::Value`] with the register's current value.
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

    /// Makes a write to a [CAS register](Key::cell) keep the expiry time of the value that it replaces, even if that time
    /// has passed. This overrides an earlier [`expiring`](Self::expiring). Other requests are returned unchanged.
    #[must_use]
    pub fn keeping_expiry(self) -> Self {
        match &self {
            Self::Put { key, .. } | Self::Write { key, .. } if key.is_cell() => {
                self.expiring(KEEP_EXPIRY)
            }
            _ => self,
        }
    }

    /// Converts `Put` and `Delete` to the more general `Write`. Other requests are returned unchanged.
    fn into_write(self) -> Self {
        let (key, value, quorum) = match self {
            Self::Put { key, value, write_quorum } => (key, Some(value), write_quorum),
            Self::Delete { key, write_quorum } => (key, None, write_quorum),
            other => return other,
        };
        let level = quorum.map(Level::Replicas);
        Self::Write { key, value, level, time_to_live: None, condition: None }
    }
}

/// The result of a client request.
pub type Response = Result<Reply, Error>;

/// The reply to a successful request. Reads and writes include the consistency guarantee that they provide.
///
/// This is the wire format. [`Answer`](crate::Answer) has a variant for each kind of result.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    /// The reply to [`Request::Get`] and [`Request::Read`]. For a key with siblings, the value encodes
    /// [`Siblings`](crate::Siblings).
    ///
    /// Also the reply to [`Request::List`] (the value encodes [`Keys`](crate::Keys)), [`Request::Layout`] and
    /// [`Request::Usage`].
    Value {
        /// The stored value, or `None` if the key was deleted, has expired or was never written.
        #[serde(with = "stored")]
        value: Option<Value>,
        /// The version of the write that was read. It is [`Version::ZERO`] if the key was never written, or if its
        /// tombstone has been collected.
        version: Version,
        /// The consistency guarantee of this read.
        guarantee: Guarantee,
    },
    /// The reply to [`Request::Put`], [`Request::Delete`], [`Request::Write`] and [`Request::Replace`]. The write is
    /// durable on a write quorum.
    Written {
        /// The version of the write.
        version: Version,
        /// The consistency guarantee of this write.
        guarantee: Guarantee,
    },
    /// The reply to [`Request::Status`].
    Status(Status),
}

/// The status of a node.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct Status {
    /// The node's id.
    pub node: NodeId,
    /// The node's incarnation, which increases by one at each boot.
    pub incarnation: Incarnation,
    /// The number of keys for which the node stores a value.
    pub keys: usize,
    /// The number of keys for which the node stores a tombstone.
    pub tombstones: usize,
    /// The number of hints that the node stores for other nodes.
    pub hints: usize,
    /// The number of hints dropped for lack of space since the node booted.
    pub hints_dropped: u64,
    /// All nodes in ascending order, including this node, each with a flag that is `true` if this node considers it
    /// live. The flag is `false` for a node that is still rebuilding after losing its disk.
    pub live: Vec<(NodeId, bool)>,
    /// The consistency guarantee of the store's default quorums.
    pub guarantee: Guarantee,
}

impl Status {
    /// Returns `true` if the node counts towards quorums. Otherwise the node has lost its disk and is rebuilding.
    pub fn is_whole(&self) -> bool {
        self.live.contains(&(self.node, true))
    }
}

/// An event reported to the application that embeds a node.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Event {
    /// A node has been silent for too long. Writes are still sent to the node, but it is not expected to reply.
    Suspected {
        /// The suspected node.
        node: NodeId,
    },
    /// A suspected node has replied.
    Recovered {
        /// The node that replied.
        node: NodeId,
    },
    /// Every hint for a node has been replayed.
    HintsDrained {
        /// The node that received the hints.
        node: NodeId,
    },
    /// A hint was dropped for lack of space. The replica will lack this write until the key is read or written again.
    HintDropped {
        /// The replica that the hint was for.
        node: NodeId,
        /// The key of the write.
        key: Key,
    },
}

/// A page of keys in sorted order: the reply to [`Request::List`](crate::Request::List).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Keys {
    /// The keys in this page. A page may be empty even if more pages follow.
    pub keys: Vec<Key>,
    /// The key after which the next page starts, or `None` if this is the last page.
    pub next: Option<Key>,
}
