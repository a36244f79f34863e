//! The roster, which is a versioned list of nodes and their addresses.
//!
//! An entry from a process's own configuration has version 0. Each change of an entry increments its version, and a
//! merge keeps the greater entry. Merging is commutative and idempotent, so servers that exchange their changes in any
//! order converge. The roster needs no consensus, because it decides only who can be reached, and never who votes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::net::address::Address;
use crate::{InvalidConfig, Members, NodeId};

/// The maximum number of entries, including those of forgotten nodes.
const ENTRIES_MAX: usize = 4 * Members::MAX;
/// A recovery raises the versions of the lost nodes by more than this. No series of ordinary changes does.
pub(crate) const RECOVERY_LEAP: u64 = 1 << 20;

/// Returns `true` if a recovery lies between two versions of an entry.
pub(crate) fn is_recovery(earlier: u64, later: u64) -> bool {
    later.saturating_sub(earlier) > RECOVERY_LEAP
}

/// The entry of a node. The order of the fields determines which of two concurrent changes wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) version: u64,
    /// A forgotten node keeps its entry, so that an older list cannot bring the node back.
    pub(crate) is_forgotten: bool,
    pub(crate) address: Address,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Roster(BTreeMap<NodeId, Entry>);

impl Roster {
    /// Creates a roster of entries with version 0.
    pub(crate) fn configured(nodes: impl IntoIterator<Item = (NodeId, Address)>) -> Self {
        let entry = |address| Entry { version: 0, is_forgotten: false, address };
        Self(nodes.into_iter().map(|(id, address)| (id, entry(address))).collect())
    }

    /// Like [`configured`](Self::configured), but fails if two nodes have the same id or address.
    pub(crate) fn checked(nodes: Vec<(NodeId, Address)>) -> Result<Self, InvalidConfig> {
        if !nodes.is_empty() {
            Members::new(nodes.iter().map(|(id, _)| *id))?;
        }
        for (index, (id, address)) in nodes.iter().enumerate() {
            if let Some((other, _)) = nodes[..index].iter().find(|it| it.1 == *address) {
                let both = format!("{address} for {other} and {id}");
                return Err(InvalidConfig::new("nodes", both, "a distinct address for each node"));
            }
        }
        Ok(Self::configured(nodes))
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<&Entry> {
        self.0.get(&id)
    }

    pub(crate) fn insert(&mut self, id: NodeId, entry: Entry) {
        self.0.insert(id, entry);
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (NodeId, &Entry)> {
        self.0.iter().map(|(id, entry)| (*id, entry))
    }

    /// Returns the nodes that are not forgotten, in ascending order.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (NodeId, Address)> {
        let listed = self.entries().filter(|(_, entry)| !entry.is_forgotten);
        listed.map(|(id, entry)| (id, entry.address.clone()))
    }

    /// Returns the address of `id`, unless the node is unknown or forgotten.
    pub(crate) fn address(&self, id: NodeId) -> Option<&Address> {
        self.get(id).filter(|entry| !entry.is_forgotten).map(|entry| &entry.address)
    }

    /// Returns `true` if the roster has the address `sender`, but has no record of the address `other`. A client that was
    /// given both may have addresses of two clusters. A client behind a proxy finds neither.
    pub(crate) fn disowns(&self, sender: &Address, other: &Address) -> bool {
        let has = |address: &Address| self.0.values().any(|entry| entry.address == *address);
        has(sender) && !has(other)
    }

    pub(crate) fn is_forgotten(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(|entry| entry.is_forgotten)
    }

    /// Returns the version of the entry of `id`, or 0 if there is no entry.
    pub(crate) fn version(&self, id: NodeId) -> u64 {
        self.get(id).map_or(0, |entry| entry.version)
    }

    /// Returns `true` if a recovery has declared `id` lost since its entry had `version`. The id may be in use again.
    pub(crate) fn has_lost_since(&self, id: NodeId, version: u64) -> bool {
        is_recovery(version, self.version(id))
    }

    /// Returns `true` if a recovery has declared `sender` lost since it stored `theirs`. Its changes belong to another
    /// history, which may have forgotten a survivor.
    pub(crate) fn outlives(&self, sender: NodeId, theirs: &Self) -> bool {
        self.has_lost_since(sender, theirs.version(sender))
    }

    /// Returns the ids of the nodes. The local node `here` is included even if it is forgotten.
    pub(crate) fn members(&self, here: Option<NodeId>) -> Result<Members, InvalidConfig> {
        if self.0.len() > ENTRIES_MAX {
            let expected = format!("at most {ENTRIES_MAX}, including forgotten nodes");
            return Err(InvalidConfig::new("nodes", self.0.len(), expected));
        }
        Members::new(self.nodes().map(|(id, _)| id).filter(|&id| Some(id) != here).chain(here))
    }

    pub(crate) fn has_changes(&self) -> bool {
        self.0.values().any(|entry| entry.version > 0)
    }

    /// Returns the entries that servers replicate. Configured entries stay local, because each server may reach a peer
    /// at a different address.
    pub(crate) fn changes(&self) -> Self {
        let mut changes = self.clone();
        changes.0.retain(|_, entry| entry.version > 0);
        changes
    }

    /// Returns the entries of the ids that a recovery has ever declared lost.
    pub(crate) fn ever_lost(&self) -> Self {
        let mut lost = self.clone();
        lost.0.retain(|&id, _| self.has_lost_since(id, 0));
        lost
    }

    /// Changes the entry of `id`. Does nothing if an earlier change had the same result.
    pub(crate) fn change(&mut self, id: NodeId, address: Address, is_forgotten: bool) {
        let entry = Entry { version: self.version(id), is_forgotten, address };
        if entry.version == 0 || self.get(id) != Some(&entry) {
            self.insert(id, Entry { version: entry.version.saturating_add(1), ..entry });
        }
    }

    /// Adds the unknown nodes and the later changes of `other`.
    pub(crate) fn merged(mut self, other: &Self) -> Self {
        for (id, entry) in other.entries() {
            if self.get(id).is_none_or(|own| entry.version > 0 && entry > own) {
                self.insert(id, entry.clone());
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use proptest::prelude::*;

    use super::*;

    fn rosters() -> impl Strategy<Value = Roster> {
        prop::collection::vec((1..4u32, 1..4u16, any::<bool>()), 0..6).prop_map(|changes| {
            let mut roster = Roster::default();
            for (id, port, is_forgotten) in changes {
                let address = SocketAddr::from(([127, 0, 0, 1], port)).into();
                roster.change(NodeId::new(id), address, is_forgotten);
            }
            roster
        })
    }

    proptest! {
        #[test]
        fn concurrent_changes_converge_in_any_order(a in rosters(), b in rosters(), c in rosters()) {
            let all = a.clone().merged(&b).merged(&c);
            prop_assert_eq!(&all, &c.merged(&b.merged(&a)));
            prop_assert_eq!(&all, &all.clone().merged(&a));
        }
    }

    #[test]
    fn forgotten_nodes_count_towards_the_size_limit() {
        let mut roster = Roster::default();
        for id in 1..=4098 {
            roster.change(NodeId::new(id), "db:1".parse().unwrap(), id > 1);
            assert!(id < 4095 || roster.members(None).is_ok() == (id <= 4096), "{id}");
        }
    }
}
