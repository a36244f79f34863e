//! A storage engine for simulated `quorum` nodes. It keeps its data in memory, and may lose unflushed writes in a
//! crash, like a disk.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use cluster::{NodeId, Rng};
use quorum::{Table, Tables};

type Batch = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// The storage engines of all nodes in one cluster.
pub(crate) struct SimulatedTables {
    tables: Mutex<BTreeMap<NodeId, Arc<SimulatedTable>>>,
    /// The generator that selects the number of pending writes that survive a crash.
    rng: Mutex<Rng>,
}

#[derive(Default)]
struct SimulatedTable(Mutex<Contents>);

#[derive(Clone, Default)]
pub(crate) struct Contents {
    /// The rows that are durable and can be read.
    rows: BTreeMap<Vec<u8>, Bytes>,
    pending: VecDeque<Batch>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Contents {
    /// Makes up to `count` pending batches durable.
    fn flush(&mut self, count: usize) {
        for (key, row) in self.pending.drain(..count.min(self.pending.len())).flatten() {
            match row {
                Some(row) => self.rows.insert(key, row.into()),
                None => self.rows.remove(&key),
            };
        }
    }
}

impl SimulatedTables {
    pub(crate) fn seeded(seed: u64) -> Self {
        Self { tables: Mutex::default(), rng: Mutex::new(Rng::from_seed(seed)) }
    }

    /// Returns a copy of the stored data of `node`.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn snapshot(&self, node: NodeId) -> Contents {
        lock(&lock(&self.tables).entry(node).or_default().0).clone()
    }

    /// Replaces the stored data of `node`, which must be down, with an earlier snapshot.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn restore(&self, node: NodeId, snapshot: Contents) {
        lock(&self.tables).insert(node, Arc::new(SimulatedTable(Mutex::new(snapshot))));
    }
}

impl Tables for SimulatedTables {
    fn open(&self, node: NodeId) -> io::Result<Arc<dyn Table>> {
        let mut tables = lock(&self.tables);
        let table = tables.entry(node).or_default();
        let mut contents = lock(&table.0);
        // The node is still running, and the suite is booting a copy from all of its writes to compare the two.
        if Arc::strong_count(table) > 1 {
            let mut copy = contents.clone();
            copy.flush(usize::MAX);
            return Ok(Arc::new(SimulatedTable(Mutex::new(copy))));
        }
        let survivors = lock(&self.rng).index(contents.pending.len() + 1);
        contents.flush(survivors);
        contents.pending.clear();
        Ok(Arc::clone(table) as _)
    }
}

impl Table for SimulatedTable {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        lock(&self.0).rows.get(key).cloned()
    }

    fn from(&self, first: Bound<&[u8]>) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + '_> {
        let contents = lock(&self.0);
        let rows = contents.rows.range::<[u8], _>((first, Bound::Unbounded));
        let rows: Vec<_> = rows.map(|(key, row)| (key.clone().into(), row.clone())).collect();
        Box::new(rows.into_iter())
    }

    fn write(&self, rows: Batch) {
        lock(&self.0).pending.push_back(rows);
    }

    fn is_busy(&self) -> bool {
        lock(&self.0).pending.len() > 2
    }

    fn persist(&self) {}

    /// Each call makes one more batch durable.
    fn is_safe(&self) -> bool {
        let mut contents = lock(&self.0);
        contents.flush(1);
        contents.pending.is_empty()
    }

    fn clear(&self) {
        *lock(&self.0) = Contents::default();
    }
}
