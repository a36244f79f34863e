//! How much a node holds, by keyspace.

use cluster::encoding;
use serde::{Deserialize, Serialize};

use crate::keyspace::Keyspace;
use crate::version::Value;

/// How much a node holds: what [`Request::Usage`](crate::Request::Usage) is answered.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Usage {
    /// What part of all keys the layout puts there: from 0 to 1.
    pub share: f64,
    /// Of each keyspace.
    pub keyspaces: Vec<(Keyspace, Size)>,
    /// Its entries of more than 16 KiB by size class, the largest first.
    pub large: Vec<LargeEntries>,
}

/// The entries of one size class.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LargeEntries {
    /// How many there are.
    pub count: usize,
    /// A power of two. Each has at most so many bytes with its key, and more than half as many.
    pub bytes_max: usize,
}

/// How many entries there are, and how large they are.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Size {
    /// Keys with a value. A cell or a key of siblings counts even when it is deleted: it keeps its versions.
    pub keys: usize,
    /// Deletions that are not collected yet.
    pub tombstones: usize,
    /// Keys and values together.
    pub bytes: usize,
}

impl Usage {
    /// What a store holds in `keyspace`, each key counted once, by what some of its nodes hold. That is exact where they
    /// are all its nodes, their replicas agree and no data moves, and else an estimate.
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

impl TryFrom<&Value> for Usage {
    /// What is wrong with it.
    type Error = String;

    fn try_from(value: &Value) -> Result<Self, String> {
        encoding::read(value.as_bytes())
    }
}
