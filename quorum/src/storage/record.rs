//! What nodes write to their disks.

use cluster::NodeId;
use serde::{Deserialize, Serialize};

use crate::layout::Layouts;
use crate::repair::tombstones::Collected;
use crate::version::{Entry, Incarnation, Key, Version};

/// What a node appends to its disk.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Record {
    /// The node came up.
    Booted {
        /// For which time.
        incarnation: Incarnation,
    },
    /// The node, as a replica, holds this.
    Stored {
        /// Under which key.
        key: Key,
        /// What.
        entry: Entry,
    },
    /// The node keeps this for another, in place of any earlier hint for that node and key.
    Hinted {
        /// For which node.
        to: NodeId,
        /// Under which key.
        key: Key,
        /// What.
        entry: Entry,
    },
    /// The node no longer keeps a hint.
    HintDone {
        /// For which node.
        to: NodeId,
        /// Under which key.
        key: Key,
    },
    /// From here on the node writes again what it holds, as it holds it then: once all of it is there, what is before
    /// this is not needed any more.
    Again {
        /// For which time it is up.
        incarnation: Incarnation,
    },
    /// The disk was empty: until it is whole, the node counts towards no quorum.
    Emptied,
    /// The disk has what another node held of its keys when it was asked.
    Fetched {
        /// Which node.
        from: NodeId,
        /// Up to this key; all, if that is none.
        upto: Option<Key>,
    },
    /// The disk has all that the node may have acknowledged before it was emptied.
    Whole,
    /// The node, as a replica, accepts nothing below this ballot.
    Promised {
        /// Of which cell.
        key: Key,
        /// Which.
        ballot: Version,
    },
    /// What older records say of entries is in the node's table.
    Spilled {
        /// The id of the table plus the number of its checkpoint, with wrapping.
        table: u64,
    },
    /// The node has dropped tombstones, or keys that other nodes hold now.
    Collected {
        /// Of these keys.
        keys: Vec<Key>,
        /// What replaces all tombstones that are gone.
        collected: Collected,
    },
    /// Which nodes hold data, from here on.
    Layouts(Box<Layouts>),
    /// As [`Record::Promised`], for a promise that the node has fetched together with the cell.
    Inherited {
        /// Of which cell.
        key: Key,
        /// Which.
        ballot: Version,
    },
}
