//! What must hold of the nodes' states at every moment, and at the end of a run.
//!
//! A [`Monitor`] is shown replicas as a run goes on; it costs little when nothing has changed.
//! [`converged`] judges them once faults have stopped and repair is done.

use std::collections::BTreeMap;

use cluster::{NodeId, PersistCount};

use crate::keyspace::Keyspace;
use crate::layout::Stage;
use crate::node::Replica;
use crate::repair::rebuild::Rebuild;
use crate::storage::Slot;
use crate::storage::record::Record;
use crate::version::{Entry, Key, Version};

/// A state that no right run can reach.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{guarantee}: {what}")]
pub struct Violation {
    /// Which invariant is broken.
    pub guarantee: &'static str,
    /// Where, and how.
    pub what: String,
}

/// Watches the replicas of one run.
///
/// It checks, of one state:
/// 1. a node holds only keys that it is a replica of, none with version zero;
/// 2. it keeps no more hints than it may, and none for itself;
///
/// and of successive states:
///
/// 3. a version of a key has one value, on all nodes and in all hints, until it expires;
/// 4. a replica's version of a key never goes back while it runs; only tombstones are dropped, and after that no version
///    comes that is older, but for a key in `latest`;
/// 5. nor does it, across a crash, to less than what was durable;
/// 6. an incarnation that was durable, so that things were named by it, is never a node's again.
#[derive(Clone, Debug, Default)]
pub struct Monitor {
    values: BTreeMap<(Key, Version), Entry>,
    nodes: BTreeMap<NodeId, Seen>,
}

/// What was last seen of one node.
#[derive(Clone, Debug, Default)]
struct Seen {
    life: u64,
    /// The last one that was durable.
    incarnation: u32,
    revision: u64,
    hints: u64,
    /// By which layout it places keys: what it has lost may go.
    stage: Option<Stage>,
    durable: PersistCount,
    keys: BTreeMap<Key, History>,
}

/// What was seen of one key on one node.
#[derive(Clone, Debug)]
struct History {
    last: Held,
    /// The greatest version that any crash must leave.
    durable: Held,
    /// Versions in records that were not known to be durable, ascending by record.
    pending: Vec<(PersistCount, Held)>,
}

/// A version that a node has held.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Held {
    version: Version,
    /// Whether it is a tombstone, which may be dropped.
    is_deleted: bool,
}

impl Held {
    const NEVER: Self = Self { version: Version::ZERO, is_deleted: false };

    fn of(entry: &Entry) -> Self {
        Self { version: entry.version, is_deleted: entry.is_tombstone() }
    }

    /// Whether `replica` may hold nothing in its place, because all had this deletion.
    fn is_collected(self, replica: &Replica) -> bool {
        self.is_deleted && self.version.counter() <= replica.tombstones.collected.counter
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

/// Whether `recovered`, a node that came up from all that `replica` has written, has forgotten nothing.
///
/// # Errors
/// The first thing that it has forgotten.
pub fn recovers(replica: &Replica, recovered: &Replica) -> Result<(), Violation> {
    let broken = |what| Err(Violation { guarantee: "recovery from the disk", what });
    let id = replica.id;
    if recovered.incarnation <= replica.incarnation {
        let (lives, comes_up) = (replica.incarnation, recovered.incarnation);
        return broken(format!("{id} is up as {lives:?}, and would come up as {comes_up:?}"));
    }
    // What it still has to hear since its disk was emptied.
    let lacks = |replica: &Replica| {
        let records = replica.rebuild.as_ref().map(Rebuild::records);
        records.filter(|records| records.last() != Some(&Record::Whole))
    };
    let (lives, comes_up) = (lacks(replica), lacks(recovered));
    if lives != comes_up {
        return broken(format!("{id} lacks {lives:?}, and would come up lacking {comes_up:?}"));
    }
    if let Some((lives, comes_up)) = difference(all_entries(replica), all_entries(recovered)) {
        return broken(format!("{id} holds {lives:?}, and would come up with {comes_up:?}"));
    }
    let (lives, comes_up) = (&replica.layouts, &recovered.layouts);
    if lives != comes_up {
        return broken(format!("{id} goes by {lives:?}, and would come up with {comes_up:?}"));
    }
    let (lives, comes_up) = (&replica.tombstones.collected, &recovered.tombstones.collected);
    if lives != comes_up {
        return broken(format!("{id} has dropped {lives:?}, and would come up with {comes_up:?}"));
    }
    let promises = (replica.cells.records(), recovered.cells.records());
    if let Some((lives, comes_up)) = difference(promises.0, promises.1) {
        return broken(format!("{id} has {lives:?}, and would come up with {comes_up:?}"));
    }
    if let Some((lives, comes_up)) = difference(replica.hints.iter(), recovered.hints.iter()) {
        return broken(format!("{id} keeps hint {lives:?}, and would come up with {comes_up:?}"));
    }
    Ok(())
}

/// Returns the entries of `replica` that count, in memory and in its table.
fn all_entries(replica: &Replica) -> impl Iterator<Item = (Entry, Key)> {
    let counts = |key: &Key| key.layout_number().is_none() && replica.keeps(key);
    let found = replica.storage.after(None).filter(move |(key, _)| counts(key));
    found.map(|(key, found)| (replica.storage.entry(&key, found), key))
}

/// The first pair that is none.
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
    /// One that has seen nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Looks at `replica` as it is now. Show each one after every step that concerned it.
    ///
    /// # Errors
    /// The first invariant found broken.
    pub fn observe(&mut self, replica: &Replica) -> Result<(), Violation> {
        let seen = self.nodes.entry(replica.id).or_default();
        if seen.stage != Some(replica.layouts.stage()) {
            seen.stage = Some(replica.layouts.stage());
            seen.keys.retain(|key, _| replica.keeps(key));
        }
        if seen.life != replica.life {
            seen.reborn(replica)?;
        } else if seen.revision == replica.revision() && seen.hints == replica.hints.revision() {
            seen.take_note(replica);
            return Ok(());
        }
        let since = seen.revision;
        for (key, slot) in replica.storage.in_memory().filter(|(_, slot)| slot.revision > since) {
            // What it has lost by a change of the layout, and not dropped yet.
            if replica.is_layout_changing() && !replica.keeps(key) {
                continue;
            }
            if slot.entry.version.is_zero() || !replica.keeps(key) {
                let what = format!("{} holds {:?} of {key}", replica.id, slot.entry);
                return Err(Violation { guarantee: "placement", what });
            }
            seen.note(replica, key, slot)?;
            note_value(&mut self.values, key, &slot.entry)?;
        }
        seen.check_nothing_vanished(replica)?;
        if seen.hints != replica.hints.revision() {
            check_hints(&mut self.values, replica)?;
        }
        seen.revision = replica.revision();
        seen.hints = replica.hints.revision();
        seen.take_note(replica);
        Ok(())
    }
}

impl Seen {
    /// What is durable, and what things may be named by therefore.
    fn take_note(&mut self, replica: &Replica) {
        self.durable = replica.durable;
        if replica.is_named() {
            self.incarnation = replica.incarnation.get();
        }
    }

    /// The node has booted: what was durable must be there, the rest may be; nothing, if the disk was emptied.
    fn reborn(&mut self, replica: &Replica) -> Result<(), Violation> {
        if replica.is_on_empty_disk() {
            *self = Self::default();
        }
        let incarnation = replica.incarnation.get();
        if incarnation <= self.incarnation {
            let what = format!("{} booted twice as {:?}", replica.id, replica.incarnation);
            return Err(Violation { guarantee: "incarnations are used once", what });
        }
        for (key, history) in &mut self.keys {
            history.settle(self.durable);
            let held = match replica.storage.find(key) {
                Some(found) => Held::of(&replica.storage.entry(key, found)),
                None if history.last.is_collected(replica) => history.last,
                // The crash has undone what was written after the tombstone had gone.
                None if history.durable.is_collected(replica) => history.durable,
                None => Held::NEVER,
            };
            if held.version < history.durable.version {
                let (id, durable, version) = (replica.id, history.durable.version, held.version);
                let what =
                    format!("{id} had {durable:?} of {key} on disk, came up with {version:?}");
                return Err(Violation { guarantee: "durability", what });
            }
            *history = History::from(held);
        }
        self.life = replica.life;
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
            // A write that began after the deletion may have an earlier stamp, until it is stamped again.
            if key.keyspace() != Keyspace::Latest || !history.last.is_collected(replica) {
                let (id, last, version) = (replica.id, history.last.version, held.version);
                let what = format!("{id} went from {last:?} to {version:?} of {key}");
                return Err(Violation { guarantee: "versions never go back", what });
            }
            *history = History::from(Held::NEVER);
        }
        history.last = held;
        history.settle(self.durable);
        history.pending.push((*persisted, held));
        Ok(())
    }

    fn check_nothing_vanished(&self, replica: &Replica) -> Result<(), Violation> {
        let held = replica.storage.keys() + replica.storage.tombstones();
        if replica.storage.is_settled() && held >= self.keys.len() {
            return Ok(());
        }
        let is_gone = |(key, history): &(&Key, &History)| {
            replica.storage.find(key).is_none()
                && !history.last.version.is_zero()
                && !history.last.is_collected(replica)
        };
        let Some((key, _)) = self.keys.iter().find(is_gone) else { return Ok(()) };
        let what = format!("{} holds nothing of {key} any more", replica.id);
        Err(Violation { guarantee: "versions never go back", what })
    }
}

fn check_hints(
    values: &mut BTreeMap<(Key, Version), Entry>,
    replica: &Replica,
) -> Result<(), Violation> {
    let (count, max) = (replica.hints.count(), replica.config.hints_max());
    if count > max {
        let what = format!("{} keeps {count} hints, may keep {max}", replica.id);
        return Err(Violation { guarantee: "hints are bounded", what });
    }
    let bytes: usize = replica.hints.iter().map(|(_, key, entry)| entry.size(key)).sum();
    let bytes_max = replica.config.hint_bytes_max();
    if bytes != replica.hints.bytes() || bytes > bytes_max {
        let counted = replica.hints.bytes();
        let what = format!(
            "{} has hints of {bytes} bytes, counts {counted}, may keep {bytes_max}",
            replica.id
        );
        return Err(Violation { guarantee: "hints are bounded", what });
    }
    for (to, key, entry) in replica.hints.iter() {
        if to == replica.id || !replica.places(key, to) {
            let what = format!("{} keeps a hint of {key} for {to}", replica.id);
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

/// Whether both are of one write: one of them may have dropped a value that expired.
fn is_same(one: &Entry, other: &Entry) -> bool {
    let expires = |entry: &Entry| entry.value.as_ref().is_some_and(|it| it.until().is_some());
    let has_one_expired =
        one.value.is_none() && expires(other) || other.value.is_none() && expires(one);
    one.version == other.version && (one.value == other.value || has_one_expired)
}

/// Whether, of every key that any of `replicas` holds, all replicas hold the same. Of a deleted one, some may hold nothing.
///
/// That is what every guarantee promises once faults have stopped, all hints are replayed and every
/// key has been read with repair on. Show all nodes, up and running.
///
/// # Errors
/// The first key found that differs, and what each of its replicas holds.
pub fn converged<'a>(replicas: impl IntoIterator<Item = &'a Replica>) -> Result<(), String> {
    let by_id: BTreeMap<NodeId, &Replica> =
        replicas.into_iter().map(|replica| (replica.id, replica)).collect();
    for replica in by_id.values() {
        for (key, _) in replica.storage.after(None) {
            let mut entries = Vec::new();
            for &node in replica.placement.replicas(&key) {
                let Some(other) = by_id.get(&node) else {
                    return Err(format!("{node}, a replica of {key}, is not there"));
                };
                entries.push((node, other.entry(&key)));
            }
            let is_deleted = entries.iter().all(|(_, entry)| entry.value.is_none());
            if entries.windows(2).any(|pair| !is_same(&pair[0].1, &pair[1].1)) && !is_deleted {
                return Err(format!("replicas of {key} differ: {entries:?}"));
            }
        }
    }
    Ok(())
}
