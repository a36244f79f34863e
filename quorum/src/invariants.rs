//! Invariants over the nodes' states, checked after every step and at the end of a run.
//!
//! A [`Monitor`] observes the replicas during a run, and is cheap when nothing has changed. [`converged`] checks the
//! replicas after faults have stopped and repair has finished.

mod steps;

use std::collections::BTreeMap;

use cluster::{NodeId, PersistCount};

#[doc(hidden)]
pub use self::steps::StepMonitor;
use crate::config::Versioning;
use crate::keyspace::Keyspace;
use crate::layout::Stage;
use crate::node::Replica;
use crate::storage::found::Slot;
use crate::storage::record::Record;
use crate::version::{Entry, Key, Version};

/// A violated invariant: a state that a correct run cannot reach.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{guarantee}: {what}")]
pub struct Violation {
    /// The name of the violated invariant.
    pub guarantee: &'static str,
    /// A description of the violation.
    pub what: String,
}

/// Checks the invariants of the replicas during one run.
///
/// In each state:
///
/// 1. A node holds only keys and promises for which it is a replica. No entry has version zero, and a promise is higher
///    than the entry's version.
/// 2. A node stays within its hint limits, and stores no hint for itself.
///
/// Across successive states:
///
/// 3. A version of a key has the same value on all nodes and in all hints, until the value expires.
/// 4. A running replica's version of a key never decreases. Only tombstones are dropped, and no older version appears
///    afterwards, except for a key whose versions are timestamps.
/// 5. After a crash, a replica's version of a key is at least the version that was durable.
/// 6. A node never reuses an incarnation that was durable, because operation ids and versions may contain it.
/// 7. A replica of a cell accepts no ballot below its promise. It may fetch such a version from another replica.
#[derive(Clone, Debug, Default)]
pub struct Monitor {
    values: BTreeMap<(Key, Version), Entry>,
    nodes: BTreeMap<NodeId, Seen>,
}

/// The last observed state of one node.
#[derive(Clone, Debug, Default)]
struct Seen {
    seed: u64,
    /// The last durable incarnation.
    incarnation: u32,
    revision: u64,
    hints: u64,
    /// The node's layout stage. When the stage changes, the node may drop the keys that moved to other nodes.
    stage: Option<Stage>,
    durable: PersistCount,
    keys: BTreeMap<Key, History>,
    /// The promised ballot of each cell that has one.
    promises: BTreeMap<Key, Version>,
}

/// The observed versions of one key on one node.
#[derive(Clone, Debug)]
struct History {
    last: Held,
    /// The highest version that must survive a crash.
    durable: Held,
    /// The versions whose records are not yet known to be durable, in log order.
    pending: Vec<(PersistCount, Held)>,
}

/// A version that a node has held.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Held {
    version: Version,
    /// Whether the version is a tombstone, which the node may drop.
    is_deleted: bool,
}

impl Held {
    const NEVER: Self = Self { version: Version::ZERO, is_deleted: false };

    fn of(entry: &Entry) -> Self {
        Self { version: entry.version, is_deleted: entry.is_tombstone() }
    }

    /// Returns `true` if this is a tombstone that `replica` may have dropped because all replicas had it.
    fn is_collected(self, replica: &Replica) -> bool {
        self.is_deleted && self.version.counter() <= replica.parts.replica.collected().counter
    }
}

impl History {
    fn from(held: Held) -> Self {
        Self { last: held, durable: held, pending: Vec::new() }
    }

    fn settle(&mut self, durable: PersistCount) {
        let settled = self.pending.partition_point(|&(record, _)| record <= durable);
        for (_, held) in self.pending.drain(..settled) {
            self.durable = self.durable.max(held);
        }
    }
}

/// Checks that `recovered`, a node booted from all records that `replica` has written, has lost no state.
///
/// # Errors
/// Returns the first difference between the two nodes.
pub fn recovers(replica: &Replica, recovered: &Replica) -> Result<(), Violation> {
    let broken = |what| Err(Violation { guarantee: "recovery from the disk", what });
    let id = replica.id();
    if recovered.common.incarnation <= replica.common.incarnation {
        let (lives, comes_up) = (replica.common.incarnation, recovered.common.incarnation);
        return broken(format!("{id} runs as {lives:?}, but would restart as {comes_up:?}"));
    }
    // The progress of an unfinished rebuild.
    let lacks = |replica: &Replica| {
        let records = replica.parts.rebuilder.records();
        records.filter(|records| records.last() != Some(&Record::Whole))
    };
    let (lives, comes_up) = (lacks(replica), lacks(recovered));
    if lives != comes_up {
        return broken(format!("{id} has rebuild state {lives:?}, but would recover {comes_up:?}"));
    }
    if let Some((lives, comes_up)) = difference(all_entries(replica), all_entries(recovered)) {
        return broken(format!("{id} holds {lives:?}, but would recover {comes_up:?}"));
    }
    let (lives, comes_up) = (&replica.common.layouts, &recovered.common.layouts);
    if lives != comes_up {
        return broken(format!("{id} uses {lives:?}, but would recover {comes_up:?}"));
    }
    let (lives, comes_up) =
        (replica.parts.replica.collected(), recovered.parts.replica.collected());
    if lives != comes_up {
        return broken(format!("{id} has dropped {lives:?}, but would recover {comes_up:?}"));
    }
    let promises =
        (replica.parts.replica.promises().records(), recovered.parts.replica.promises().records());
    if let Some((lives, comes_up)) = difference(promises.0, promises.1) {
        return broken(format!("{id} has {lives:?}, but would recover {comes_up:?}"));
    }
    if let Some((lives, comes_up)) = difference(replica.hints().iter(), recovered.hints().iter()) {
        return broken(format!("{id} keeps hint {lives:?}, but would recover {comes_up:?}"));
    }
    Ok(())
}

/// Returns the client entries that `replica` owns, both in memory and in on-disk storage.
fn all_entries(replica: &Replica) -> impl Iterator<Item = (Entry, Key)> {
    let counts = |key: &Key| key.layout_number().is_none() && replica.common.keeps(key);
    let found = replica.storage().after(None).filter(move |(key, _)| counts(key));
    found.map(|(key, found)| (replica.storage().entry(&key, found), key))
}

/// Returns the first pair of items that differ between the two iterators.
fn difference<T: PartialEq>(
    mut some: impl Iterator<Item = T>,
    mut others: impl Iterator<Item = T>,
) -> Option<(Option<T>, Option<T>)> {
    loop {
        match (some.next(), others.next()) {
            (None, None) => return None,
            (one, other) if one == other => {}
            different => return Some(different),
        }
    }
}

impl Monitor {
    /// Creates a monitor that has observed no replicas.
    pub fn new() -> Self {
        Self::default()
    }

    /// Checks the current state of `replica`. Call this after every step that involves the replica.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn observe(&mut self, replica: &Replica) -> Result<(), Violation> {
        let seen = self.nodes.entry(replica.id()).or_default();
        if seen.stage != Some(replica.layouts().stage()) {
            seen.stage = Some(replica.layouts().stage());
            seen.keys.retain(|key, _| replica.common.keeps(key));
        }
        if seen.seed != replica.common.seed {
            seen.reborn(replica)?;
        } else if seen.revision == replica.revision() && seen.hints == replica.hints().revision() {
            seen.take_note(replica);
            return Ok(());
        }
        let since = seen.revision;
        for (key, slot) in replica.storage().in_memory().filter(|(_, slot)| slot.revision > since) {
            // Skip keys that moved away in a layout change and have not been dropped yet.
            if replica.parts.layout.is_layout_changing(&replica.common)
                && !replica.common.keeps(key)
            {
                continue;
            }
            if slot.entry.version.is_zero() || !replica.common.keeps(key) {
                let what = format!("{} holds {:?} of {key}", replica.id(), slot.entry);
                return Err(Violation { guarantee: "placement", what });
            }
            seen.note(replica, key, slot)?;
            note_value(&mut self.values, key, &slot.entry)?;
        }
        seen.check_nothing_vanished(replica)?;
        check_promises(replica)?;
        if seen.hints != replica.hints().revision() {
            check_hints(&mut self.values, replica)?;
        }
        seen.revision = replica.revision();
        seen.hints = replica.hints().revision();
        seen.take_note(replica);
        Ok(())
    }
}

impl Seen {
    /// Records the promises, the durable log position, and the incarnation once it is durable and may be in use.
    fn take_note(&mut self, replica: &Replica) {
        self.promises = own_promises(replica).collect();
        self.durable = replica.common.durable;
        if replica.common.is_named() {
            self.incarnation = replica.common.incarnation.get();
        }
    }

    /// Checks a node that has rebooted. Durable versions must have survived, unless the disk was wiped. Other versions
    /// may have survived.
    fn reborn(&mut self, replica: &Replica) -> Result<(), Violation> {
        if replica.common.is_on_empty_disk() || replica.common.awaits_table {
            *self = Self::default();
        }
        let incarnation = replica.common.incarnation.get();
        if incarnation <= self.incarnation {
            let what = format!("{} booted twice as {:?}", replica.id(), replica.common.incarnation);
            return Err(Violation { guarantee: "incarnations are used once", what });
        }
        for (key, history) in &mut self.keys {
            history.settle(self.durable);
            let held = match replica.storage().find(key) {
                Some(found) => Held::of(&replica.storage().entry(key, found)),
                None if history.last.is_collected(replica) => history.last,
                // The crash undid a write that was made after the tombstone had been dropped.
                None if history.durable.is_collected(replica) => history.durable,
                None => Held::NEVER,
            };
            if held.version < history.durable.version {
                let (id, durable, version) = (replica.id(), history.durable.version, held.version);
                let what =
                    format!("{id} had {durable:?} of {key} on disk, but recovered {version:?}");
                return Err(Violation { guarantee: "durability", what });
            }
            *history = History::from(held);
        }
        self.seed = replica.common.seed;
        self.promises.clear();
        self.revision = 0;
        self.hints = 0;
        self.durable = PersistCount::default();
        Ok(())
    }

    fn note(
        &mut self,
        replica: &Replica,
        key: &Key,
        Slot { entry, persisted, .. }: &Slot,
    ) -> Result<(), Violation> {
        let held = Held::of(entry);
        let history = self.keys.entry(key.clone()).or_insert(History::from(Held::NEVER));
        if held.version < history.last.version {
            // A write that began after the deletion may have an earlier timestamp.
            let has_timestamps = key.keyspace() == Keyspace::Latest
                || key.keyspace() == Keyspace::Register
                    && replica.common.config.versioning() == Versioning::WallClock;
            if !has_timestamps || !history.last.is_collected(replica) {
                let (id, last, version) = (replica.id(), history.last.version, held.version);
                let what = format!("{id} went from {last:?} to {version:?} of {key}");
                return Err(Violation { guarantee: "versions never go back", what });
            }
            *history = History::from(Held::NEVER);
        }
        if let Some(promised) = self.promises.get(key).filter(|&&it| held.version < it)
            && held.version > history.last.version
            && own_promises(replica).any(|it| it.0 == *key)
        {
            let (id, version) = (replica.id(), held.version);
            let what = format!("{id} has promised {promised:?} for {key}, but accepts {version:?}");
            return Err(Violation { guarantee: "promises are kept", what });
        }
        history.last = held;
        history.settle(self.durable);
        history.pending.push((*persisted, held));
        Ok(())
    }

    fn check_nothing_vanished(&self, replica: &Replica) -> Result<(), Violation> {
        let held = replica.storage().keys() + replica.storage().tombstones();
        if replica.storage().is_settled() && held >= self.keys.len() {
            return Ok(());
        }
        let is_gone = |(key, history): &(&Key, &History)| {
            replica.storage().find(key).is_none()
                && !history.last.version.is_zero()
                && !history.last.is_collected(replica)
        };
        let Some((key, _)) = self.keys.iter().find(is_gone) else { return Ok(()) };
        let what = format!("{} has lost its entry for {key}", replica.id());
        Err(Violation { guarantee: "versions never go back", what })
    }
}

/// Returns the promises of `replica`, except for the cells that it has fetched from another replica.
fn own_promises(replica: &Replica) -> impl Iterator<Item = (Key, Version)> {
    replica.parts.replica.promises().records().filter_map(|record| match record {
        Record::Promised { key, ballot } => Some((key, ballot)),
        _ => None,
    })
}

fn check_promises(replica: &Replica) -> Result<(), Violation> {
    let is_settled = !replica.parts.layout.is_layout_changing(&replica.common);
    for record in replica.parts.replica.promises().records() {
        if let Record::Promised { key, ballot } | Record::Inherited { key, ballot } = record
            && (ballot <= replica.storage().version(&key)
                || is_settled && !replica.common.keeps(&key))
        {
            let what = format!("{} keeps the promise {ballot:?} for {key}", replica.id());
            return Err(Violation { guarantee: "placement", what });
        }
    }
    Ok(())
}

fn check_hints(
    values: &mut BTreeMap<(Key, Version), Entry>,
    replica: &Replica,
) -> Result<(), Violation> {
    let (count, max) = (replica.hints().count(), replica.common.config.hints_max());
    if count > max {
        let what = format!("{} keeps {count} hints, may keep {max}", replica.id());
        return Err(Violation { guarantee: "hints are bounded", what });
    }
    let bytes: usize = replica.hints().iter().map(|(_, key, entry)| entry.size(key)).sum();
    let bytes_max = replica.common.config.hint_bytes_max();
    if bytes != replica.hints().bytes() || bytes > bytes_max {
        let counted = replica.hints().bytes();
        let what = format!(
            "{} has hints of {bytes} bytes, counts {counted}, may keep {bytes_max}",
            replica.id()
        );
        return Err(Violation { guarantee: "hints are bounded", what });
    }
    for (to, key, entry) in replica.hints().iter() {
        if to == replica.id() || !replica.common.places(key, to) {
            let what = format!("{} keeps a hint of {key} for {to}", replica.id());
            return Err(Violation { guarantee: "placement", what });
        }
        note_value(values, key, entry)?;
    }
    Ok(())
}

fn note_value(
    values: &mut BTreeMap<(Key, Version), Entry>,
    key: &Key,
    entry: &Entry,
) -> Result<(), Violation> {
    let first = values.entry((key.clone(), entry.version)).or_insert_with(|| entry.clone());
    if is_same(first, entry) {
        return Ok(());
    }
    let what = format!("{key} has {first:?} and {entry:?}");
    Err(Violation { guarantee: "a version has one value", what })
}

/// Returns `true` if both entries come from the same write. Either entry may have dropped an expired value.
fn is_same(one: &Entry, other: &Entry) -> bool {
    let expires = |entry: &Entry| entry.value.as_ref().is_some_and(|it| it.until().is_some());
    let has_one_expired =
        one.value.is_none() && expires(other) || other.value.is_none() && expires(one);
    one.version == other.version && (one.value == other.value || has_one_expired)
}

/// Checks that the replicas of every key hold the same entry. For a deleted key, some replicas may hold no entry.
///
/// Every guarantee implies convergence once faults have stopped, all hints have been replayed, and every key has been
/// read with repair enabled. `replicas` must contain all nodes, and the nodes must be running.
///
/// # Errors
/// Returns the first key whose replicas differ, with the entry of each replica.
pub fn converged<'a>(replicas: impl IntoIterator<Item = &'a Replica>) -> Result<(), String> {
    let by_id: BTreeMap<NodeId, &Replica> =
        replicas.into_iter().map(|replica| (replica.id(), replica)).collect();
    for replica in by_id.values() {
        for (key, _) in replica.storage().after(None) {
            let mut entries = Vec::new();
            for &node in replica.common.placement.replicas(&key) {
                let Some(other) = by_id.get(&node) else {
                    return Err(format!("{node}, a replica of {key}, is not there"));
                };
                entries.push((node, other.entry(&key)));
            }
            let is_deleted = entries.iter().all(|(_, entry)| entry.value.is_none());
            if entries.array_windows().any(|[first, next]| !is_same(&first.1, &next.1))
                && !is_deleted
            {
                return Err(format!("replicas of {key} differ: {entries:?}"));
            }
        }
    }
    Ok(())
}
