//! Compares [`Storage`] with a map, while writes, removals and crashes interrupt the steps of its spills.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use cluster::{NodeId, Rng};

use super::table::{Table, Tables};
use super::*;
use crate::version::{Incarnation, OpId};

const NODE: NodeId = NodeId::new(1);

type Batch = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// A table whose writes become visible and durable only in [`flush`](Self::flush).
#[derive(Default)]
struct Disk {
    rows: Mutex<BTreeMap<Bytes, Bytes>>,
    pending: Mutex<VecDeque<Batch>>,
}

impl Disk {
    /// Applies the oldest pending batch.
    fn flush(&self) {
        let mut rows = self.rows.lock().unwrap();
        for (key, row) in self.pending.lock().unwrap().pop_front().unwrap_or_default() {
            rows.remove(&key[..]);
            rows.extend(row.map(|row| (key.into(), row.into())));
        }
    }
}

impl Tables for Arc<Disk> {
    fn open(&self, _: NodeId) -> io::Result<Arc<dyn Table>> {
        self.pending.lock().unwrap().clear();
        Ok(self.clone())
    }
}

impl Table for Disk {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.rows.lock().unwrap().get(key).cloned()
    }

    fn from(&self, first: Bound<&[u8]>) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + '_> {
        let rows = self.rows.lock().unwrap();
        let rows = rows.range::<[u8], _>((first, Bound::Unbounded));
        Box::new(Vec::from_iter(rows.map(|(key, row)| (key.clone(), row.clone()))).into_iter())
    }

    fn write(&self, rows: Batch) {
        self.pending.lock().unwrap().push_back(rows);
    }

    fn is_busy(&self) -> bool {
        false
    }

    fn persist(&self) {}

    fn is_safe(&self) -> bool {
        self.pending.lock().unwrap().is_empty()
    }

    fn clear(&self) {
        self.rows.lock().unwrap().clear();
    }
}

/// The next step of a spill. The number is that of the spill's first record.
#[derive(Default)]
enum Step {
    #[default]
    Begin,
    Spill(PersistCount, Option<Key>),
    Sync(PersistCount),
    Leave(PersistCount),
}

#[derive(Default)]
struct Node {
    storage: Storage,
    disk: Arc<Disk>,
    /// The changes that a restart replays. `None` is a removal.
    log: Vec<(PersistCount, Key, Option<Entry>)>,
    records: u64,
    step: Step,
}

impl Node {
    fn next_record(&mut self) -> PersistCount {
        self.records += 1;
        PersistCount(self.records)
    }

    fn change(&mut self, record: PersistCount, key: Key, entry: Option<Entry>) {
        self.log.push((record, key.clone(), entry.clone()));
        match entry {
            Some(entry) => self.storage.put(key, entry, record),
            None => self.storage.remove(&key, record),
        }
    }

    fn restart(&mut self) {
        (self.storage, self.step) = Default::default();
        let create = || Spilled::create(&self.disk, NODE, 1, false).unwrap();
        self.storage.open(Spilled::open(&self.disk, NODE).unwrap().unwrap_or_else(create));
        for (_, key, entry) in std::mem::take(&mut self.log) {
            self.change(PersistCount::default(), key, entry);
        }
    }

    fn advance_spill(&mut self) {
        self.step = match std::mem::take(&mut self.step) {
            Step::Begin => Step::Spill(self.next_record(), None),
            Step::Spill(first, last) => match self.storage.spill(last.as_ref(), first, 1).0 {
                None => {
                    self.storage.finish_spilling(first);
                    Step::Sync(first)
                }
                last => Step::Spill(first, last),
            },
            Step::Sync(first) if !self.disk.is_safe() => {
                self.disk.flush();
                Step::Sync(first)
            }
            Step::Sync(first) => {
                self.log.retain(|(record, ..)| *record >= first);
                self.storage.settle_table(first);
                Step::Leave(first)
            }
            Step::Leave(first) => {
                assert_eq!(self.storage.leave_to_table(None, first), None);
                assert!(self.storage.in_memory().all(|(_, slot)| slot.persisted >= first));
                Step::Begin
            }
        };
    }
}

/// Returns a tombstone, or a value that is small, too long for the lookup cache, or stored apart from its header.
fn draw_entry(count: u64, rng: &mut Rng) -> Entry {
    let version = Version::new(count, NODE, OpId { incarnation: Incarnation::new(1), count });
    let length = [None, None, Some(1), Some(7), Some(2_000), Some(17_000)][rng.index(6)];
    Entry { version, value: length.map(|it| Value::from(&vec![count as u8; it][..])) }
}

#[test]
fn entries_and_totals_match_a_map_throughout_spills_and_restarts() {
    for seed in 0..500 {
        let (mut rng, mut node) = (Rng::from_seed(seed), Node::default());
        let mut model = BTreeMap::new();
        node.restart();
        for count in 1..200 {
            let key = Key::from(rng.below(3).to_string());
            match rng.below(24) {
                0 => node.restart(),
                1 => node.storage.settle_rows(1),
                2 => node.disk.flush(),
                kind @ 3..11 => {
                    let entry = (kind > 5).then(|| draw_entry(count, &mut rng));
                    model.remove(&key);
                    model.extend(entry.clone().map(|it| (key.clone(), it)));
                    let record = node.next_record();
                    node.change(record, key.clone(), entry);
                }
                _ => node.advance_spill(),
            }
            let storage = &node.storage;
            let found = storage.find(&key).map(|it| storage.entry(&key, it));
            assert!(found.as_ref() == model.get(&key), "seed {seed}, step {count}: {key:?}");
            let listed = storage.after(None).map(|(key, it)| (key, it.header.version));
            let expected = model.iter().map(|(key, it)| (key.clone(), it.version));
            assert!(listed.eq(expected), "seed {seed}, step {count}: the listing");
            if storage.is_settled() {
                let mut totals = Totals::default();
                model.iter().for_each(|(key, it)| totals.add(key, Row::of(key, it)));
                assert_eq!(storage.totals, totals, "seed {seed}, step {count}");
            }
        }
    }
}
