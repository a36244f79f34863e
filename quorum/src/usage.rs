//! A node's storage usage by keyspace.

use serde::{Deserialize, Serialize};

use crate::keyspace::Keyspace;

/// A node's storage usage, as returned for [`Request::Usage`](crate::Request::Usage).
///
/// With on-disk storage, the sizes are briefly too high after a restart or an overwrite, until the node has looked up the
/// replaced entries.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Usage {
    /// The fraction of all keys that the layout places on the node, from 0 to 1.
    pub share: f64,
    /// The size of each keyspace on the node.
    pub keyspaces: Vec<(Keyspace, Size)>,
    /// The node's entries larger than 16 KiB, grouped by size class, largest first.
    pub large: Vec<LargeEntries>,
}

/// The entries of one size class.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LargeEntries {
    /// The number of entries in the class.
    pub count: usize,
    /// The upper bound of the class, a power of two. Each entry, including its key, is larger than half this size and
    /// at most this size.
    pub bytes_max: usize,
}

/// The number and total size of a set of entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Size {
    /// The number of keys with a value. Deleted CAS registers and keys with siblings also count, because they keep
    /// their versions.
    pub keys: usize,
    /// The number of tombstones that have not been collected yet.
    pub tombstones: usize,
    /// The total size of the keys and values.
    pub bytes: usize,
}

impl Usage {
    /// Estimates the size of `keyspace` in the whole store from the usage of some nodes, counting each key once.
    ///
    /// The result is exact if `nodes` covers all nodes, the replicas agree, and no data is moving.
    pub fn of_store(nodes: &[Self], keyspace: Keyspace) -> Size {
        let copies: f64 = nodes.iter().map(|node| node.share).sum();
        let sizes = nodes.iter().flat_map(|node| &node.keyspaces).filter(|it| it.0 == keyspace);
        let once = |of: fn(&Size) -> usize| {
            let all: usize = sizes.clone().map(|(_, size)| of(size)).sum();
            if copies > 0.0 { (all as f64 / copies).round() as usize } else { 0 }
        };
        Size {
            keys: once(|size| size.keys),
            tombstones: once(|size| size.tombstones),
            bytes: once(|size| size.bytes),
        }
    }
}
