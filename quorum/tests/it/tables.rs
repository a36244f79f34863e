//! Nodes with on-disk storage.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use cluster::{Node, NodeId, Rng};
use quorum::invariants::converged;
use quorum::{Config, Key, Keyspace, LargeEntries, Record, Request, Table, Tables, Usage};

use crate::replies::{list, listed};
use crate::rig::{Rig, boot, entry, n};
use crate::wire::all;

pub(crate) type Rows = BTreeMap<Vec<u8>, Bytes>;
type Batch = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// A simulated storage engine that loses a random suffix of its unsynced writes in a crash.
#[derive(Clone)]
pub(crate) struct Fragile(Arc<Mutex<(Rng, ByNode)>>);

type ByNode = BTreeMap<NodeId, Arc<Fallible>>;

/// One simulated table: its durable, readable rows and its pending batches.
#[derive(Default)]
struct Fallible {
    disk: Mutex<(Rows, VecDeque<Batch>)>,
    reads: Mutex<Reads>,
}

/// The keys that a node has announced for prefetching, and the keys that it has read.
#[derive(Default)]
struct Reads {
    announced: Vec<Vec<u8>>,
    done: Vec<Vec<u8>>,
    /// The total size of the rows read by lookups and scans.
    bytes: usize,
}

fn apply(batch: Batch, rows: &mut Rows) {
    for (key, row) in batch {
        match row {
            Some(row) => drop(rows.insert(key, row.into())),
            None => drop(rows.remove(&key)),
        }
    }
}

impl Fragile {
    pub(crate) fn seeded(seed: u64) -> Self {
        Self(Arc::new(Mutex::new((Rng::from_seed(seed), BTreeMap::new()))))
    }

    /// Returns the total number of durable rows on all nodes.
    pub(crate) fn rows(&self) -> usize {
        lock(&self.0).1.values().map(|table| lock(&table.disk).0.len()).sum()
    }

    /// Returns the durable rows of `node`.
    pub(crate) fn copy(&self, node: NodeId) -> Rows {
        lock(&lock(&self.0).1[&node].disk).0.clone()
    }

    /// Replaces the table of `node`, which is down, with `rows`.
    pub(crate) fn put_back(&self, node: NodeId, rows: Rows) {
        *lock(&lock(&self.0).1.entry(node).or_default().disk) = (rows, VecDeque::new());
    }

    /// Returns the total size of the durable rows on all nodes.
    fn bytes(&self) -> usize {
        lock(&self.0)
            .1
            .values()
            .map(|table| lock(&table.disk).0.values().map(Bytes::len).sum::<usize>())
            .sum()
    }

    /// Returns the reads of `node` since the last call.
    fn take_reads(&self, node: NodeId) -> Reads {
        std::mem::take(&mut lock(&lock(&self.0).1[&node].reads))
    }
}

impl Tables for Fragile {
    fn open(&self, node: NodeId) -> io::Result<Arc<dyn Table>> {
        let mut all = lock(&self.0);
        let (rng, tables) = &mut *all;
        let table = tables.entry(node).or_default();
        let mut disk = lock(&table.disk);
        let (safe, pending) = &mut *disk;
        let left = rng.index(pending.len() + 1);
        pending.drain(..left).for_each(|batch| apply(batch, safe));
        pending.clear();
        drop(disk);
        Ok(Arc::clone(table) as _)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Table for Fallible {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        lock(&self.reads).done.push(key.to_vec());
        let row = lock(&self.disk).0.get(key).cloned();
        lock(&self.reads).bytes += row.as_ref().map_or(0, Bytes::len);
        row
    }

    fn prefetch(&self, keys: &mut dyn Iterator<Item = Vec<u8>>) {
        lock(&self.reads).announced.extend(keys);
    }

    fn from(&self, first: Bound<&[u8]>) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + '_> {
        let disk = lock(&self.disk);
        let rows = disk.0.range::<[u8], _>((first, Bound::Unbounded));
        let rows: Vec<_> = rows.map(|(key, row)| (key.clone().into(), row.clone())).collect();
        Box::new(rows.into_iter().inspect(|(_, row)| lock(&self.reads).bytes += row.len()))
    }

    fn write(&self, rows: Batch) {
        lock(&self.disk).1.push_back(rows);
    }

    fn is_busy(&self) -> bool {
        lock(&self.disk).1.len() > 2
    }

    fn persist(&self) {}

    /// Makes one pending batch durable per call.
    fn is_safe(&self) -> bool {
        let (rows, pending) = &mut *lock(&self.disk);
        pending.pop_front().into_iter().for_each(|batch| apply(batch, rows));
        pending.is_empty()
    }

    fn clear(&self) {
        let (rows, pending) = &mut *lock(&self.disk);
        rows.clear();
        pending.clear();
    }
}

/// Configures on-disk storage with room for only a few entries in memory.
pub(crate) fn small(config: Config, tables: &Fragile) -> Config {
    config.with_tables(tables.clone()).with_memory_max(2 << 10).with_stale_bytes_max(1 << 10)
}

/// A node starts serving before it has looked up all keys of its log in the table, so it may count keys twice for a
/// while.
#[test]
fn node_starts_before_it_has_looked_up_all_logged_keys_in_the_database() {
    const KEYS: usize = 6_000;
    let tables = Fragile::seeded(1);
    let config = Config::default().with_tables(tables.clone()).with_memory_max(2 << 20);
    let mut rig = Rig::new(config, 3);
    let puts = |value: &str, keys: std::ops::Range<usize>| {
        keys.map(|key| Request::put(format!("key {key}"), value)).collect::<Vec<_>>()
    };
    // Most keys are spilled to the tables. Some are then overwritten, so they are in the logs too.
    for (value, count) in [("old", KEYS), ("new", 3_500)] {
        for from in (0..count).step_by(100) {
            rig.requests(n(1), puts(value, from..from + 100));
            rig.deliver(all);
        }
    }
    assert!(tables.rows() > 3 * 3_500, "{} rows", tables.rows());
    let restart = |rig: &mut Rig| {
        rig.reboot(n(2));
        let counted = rig.gauge(n(2), "keys");
        assert!(counted > KEYS as u64, "{counted} keys: no lookup was deferred");
    };
    restart(&mut rig);
    rig.run(Duration::from_secs(2), all);
    assert_eq!(rig.gauge(n(2), "keys"), KEYS as u64);
    restart(&mut rig);
    for key in (0..KEYS).step_by(3) {
        rig.request(n(2), Request::delete(format!("key {key}")));
    }
    rig.run(Duration::from_secs(3), all);
    assert_eq!(rig.violation, None);
    for node in [1, 2, 3] {
        assert_eq!(rig.gauge(n(node), "keys"), KEYS as u64 * 2 / 3, "node {node}");
    }
    assert_eq!(rig.read(n(2), "key 1", all), "new");
    assert_eq!(rig.read(n(2), "key 3", all).0, None);
}

#[test]
fn entries_moved_from_memory_to_disk_remain_readable() {
    let tables = Fragile::seeded(1);
    let mut rig = Rig::new(small(Config::default(), &tables), 3);
    let value = |key: usize| format!("value {key}").repeat(5);
    for key in 0..1_000 {
        rig.done(n(1), Request::put(format!("key {key:03}"), value(key)));
    }
    for key in (0..1_000).step_by(3) {
        rig.done(n(2), Request::delete(format!("key {key:03}")));
    }
    for key in (1..1_000).step_by(3) {
        rig.done(n(3), Request::put(format!("key {key:03}"), value(0)));
    }
    let in_memory = rig.node(n(1)).entries().count();
    assert!(in_memory < 100, "{in_memory} entries are in memory");
    assert!(tables.rows() > 2_000, "{} rows", tables.rows());

    for node in [1, 2, 3] {
        assert_eq!(rig.gauge(n(node), "keys"), 666);
        rig.reboot(n(node));
        let records = rig.disk(n(node)).len();
        assert!(records < 200, "{records} records are read at the start");
        assert_eq!(rig.gauge(n(node), "keys"), 666, "after a crash");
    }
    rig.deliver(all);
    for key in 0..1_000 {
        let seen = rig.read(n(1 + key as u32 % 3), &format!("key {key:03}"), all);
        let expected = [None, Some(value(0)), Some(value(key))][key % 3].clone();
        assert_eq!(seen.0, expected.map(Into::into), "key {key}");
    }
    let keys = listed(&rig.done(n(2), list("key 1", 1_000)));
    let expected = (100..200).filter(|key| key % 3 != 0).map(|key| format!("key {key:03}"));
    assert_eq!(keys, expected.map(Key::from).collect::<Vec<_>>());
    assert_eq!(converged(rig.nodes()), Ok(()));
    assert_eq!(rig.violation, None);

    // Deleted keys are eventually removed from the tables too.
    rig.run(Duration::from_secs(5), all);
    for _ in 0..100 {
        rig.done(n(1), Request::put("key 001", value(0)));
    }
    rig.run(Duration::from_secs(5), all);
    assert_eq!([1, 2, 3].map(|node| rig.gauge(n(node), "tombstones")), [0; 3]);
    assert!(tables.rows() <= 3 * 667, "{} rows", tables.rows());
}

/// The announcement lets the table read the rows concurrently.
#[test]
fn replica_prefetches_exactly_the_rows_that_a_batch_reads() {
    let tables = Fragile::seeded(1);
    let mut rig = Rig::new(small(Config::default(), &tables), 3);
    let name = |key: usize| format!("key {key:03}");
    // The last key is overwritten repeatedly, so it stays in memory and is never read from the table.
    for key in (0..600).flat_map(|key| [key, 600]) {
        rig.done(n(1), Request::put(name(key), "value".repeat(10)));
    }
    let gets = (0..20).chain([600]).map(|key| Request::get(name(key)));
    let puts = (20..40).map(|key| Request::put(name(key), ""));
    for requests in [gets.collect::<Vec<_>>(), puts.collect()] {
        tables.take_reads(n(2));
        rig.requests(n(1), requests);
        rig.deliver(all);
        let Reads { announced, done, .. } = tables.take_reads(n(2));
        assert_eq!(announced.len(), 20);
        assert_eq!(announced, done);
    }
}

/// A value size above the threshold for large entries.
const LARGE: usize = 20_000;

#[test]
fn large_values_are_loaded_by_gets_but_not_by_listing_repair_or_writes() {
    let tables = Fragile::seeded(1);
    let mut rig = Rig::new(small(Config::default(), &tables), 3);
    let name = |key: usize| format!("key {key:02}");
    for key in 0..50 {
        rig.done(n(1), Request::put(name(key), "v".repeat(LARGE)));
    }
    rig.run(Duration::from_secs(5), all);
    let bytes_read =
        || [1, 2, 3].map(|node| tables.take_reads(n(node)).bytes).iter().sum::<usize>();
    bytes_read();

    assert_eq!(listed(&rig.done(n(2), list("", 100))).len(), 50);
    assert!((1..LARGE).contains(&bytes_read()), "a listing");
    rig.run(Duration::from_secs(5), all);
    assert!((1..LARGE).contains(&bytes_read()), "anti-entropy");
    rig.done(n(1), Request::put(name(0), "short"));
    rig.done(n(1), Request::delete(name(1)));
    assert!((1..LARGE).contains(&bytes_read()), "writes");
    assert_eq!(rig.read(n(3), &name(2), all).0, Some("v".repeat(LARGE).into()));
    assert!(bytes_read() > LARGE);
}

#[test]
fn values_that_alternate_between_large_and_small_survive_crashes() {
    for seed in 0..20 {
        let (tables, mut rng) = (Fragile::seeded(seed), Rng::from_seed(seed));
        let mut rig = Rig::new(small(Config::default(), &tables), 3);
        let mut expected = BTreeMap::new();
        for step in 0..300 {
            let (node, key) = (n(1 + rng.index(3) as u32), format!("key {}", rng.index(20)));
            match rng.index(10) {
                0 => {
                    rig.reboot(node);
                    rig.run(Duration::from_millis(500), all);
                }
                1 | 2 => {
                    expected.remove(&key);
                    rig.done(node, Request::delete(key));
                }
                3 | 4 => {
                    let value = expected.get(&key).cloned().map(Into::into);
                    assert!(rig.read(node, &key, all).0 == value, "seed {seed}, step {step}");
                }
                kind => {
                    let value = format!("{step:04}").repeat(if kind < 8 { LARGE / 4 } else { 1 });
                    expected.insert(key.clone(), value.clone());
                    rig.done(node, Request::put(key, value));
                }
            }
        }
        rig.run(Duration::from_secs(10), all);
        let count = expected.values().filter(|value| value.len() == LARGE).count();
        for node in rig.nodes() {
            let Usage { large, .. } = node.usage();
            assert_eq!(large, [LargeEntries { count, bytes_max: 32 << 10 }], "seed {seed}");
        }
        assert_eq!((converged(rig.nodes()), &rig.violation), (Ok(()), &None), "seed {seed}");

        // Writes to another key spill the deletions to the tables, which must then drop the deleted values.
        expected.keys().for_each(|key| drop(rig.done(n(1), Request::delete(key.as_str()))));
        (0..100).for_each(|_| drop(rig.done(n(1), Request::put("other", "value"))));
        rig.run(Duration::from_secs(10), all);
        assert!(tables.bytes() < LARGE, "seed {seed}: {} bytes", tables.bytes());
    }
}

#[test]
fn large_values_of_each_keyspace_are_listed_and_rebuilt_after_a_wipe() {
    let mut rig = Rig::new(small(Config::default(), &Fragile::seeded(1)), 3);
    let all_keys = |keyspace: Keyspace| (0..70).map(move |key| keyspace.key(format!("{key:02}")));
    for key in Keyspace::ALL.iter().copied().flat_map(all_keys) {
        rig.done(n(1), Request::put(key, "v".repeat(LARGE)));
    }
    rig.wipe(n(2));
    rig.run(Duration::from_secs(10), all);
    for &keyspace in Keyspace::ALL {
        let listed = rig.list_all(n(2), &keyspace.key(""), 100);
        assert_eq!(listed, all_keys(keyspace).collect::<Vec<_>>());
        for key in listed {
            let value = rig.node(n(2)).entry(&key).value.expect("a value");
            assert!(value.as_bytes().len() >= LARGE, "{key}");
        }
    }
}

#[test]
fn expired_values_are_removed_from_on_disk_storage() {
    let tables = Fragile::seeded(6);
    let mut rig = Rig::new(small(Config::default(), &tables), 3);
    for key in 0..300 {
        let put = Request::put(format!("key {key}"), "value").expiring(Duration::from_secs(10));
        rig.done(n(1), put);
    }
    assert!(tables.rows() > 800, "{} rows", tables.rows());
    rig.run(Duration::from_secs(90), all);
    assert_eq!([1, 2, 3].map(|node| rig.gauge(n(node), "keys")), [0; 3]);
    assert_eq!(rig.violation, None);
}

#[test]
fn wiped_node_rebuilds_its_on_disk_storage() {
    let mut rig = Rig::new(small(Config::default(), &Fragile::seeded(2)), 3);
    rig.fill(500, "value", all);
    // The table survives the wipe, but it must not be used, because it could belong to another node.
    rig.wipe(n(2));
    assert_eq!(rig.gauge(n(2), "keys"), 0);
    rig.run(Duration::from_secs(3), all);
    assert_eq!(rig.gauge(n(2), "keys"), 500);
    assert_eq!(converged(rig.nodes()), Ok(()));
}

#[test]
fn node_rebuilds_with_a_mismatched_database_and_refuses_to_boot_without_one() {
    let config = small(Config::default(), &Fragile::seeded(3));
    let mut rig = Rig::new(config.clone(), 3);
    rig.fill(100, "value", all);
    let records = rig.disk(n(1)).to_vec();
    assert!(boot(&config, 3, &records).expect("startup").is_whole());
    let other = small(Config::default(), &Fragile::seeded(4));
    let rebuilding = boot(&other, 3, &records).expect("the others have copies");
    assert!(!rebuilding.is_whole());
    let refused =
        boot(&Config::default(), 3, &records).expect_err("the table is missing").to_string();
    assert!(refused.contains("expected table"), "{refused}");
}

/// The store previously ran without on-disk storage.
#[test]
fn on_disk_storage_can_be_enabled_on_an_existing_store() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.fill(300, "value", all);
    let replica = boot(&small(Config::default(), &Fragile::seeded(5)), 3, rig.disk(n(1)));
    let gauges = replica.expect("startup").gauges();
    assert!(gauges.contains(&("keys", 300)), "{gauges:?}");
}

/// Uses the production set-up: nodes on threads, with their logs and tables in one directory.
#[cfg(feature = "tables")]
#[test]
fn on_disk_tables_keep_their_data_across_a_restart() {
    use cluster::Members;
    use cluster::store::journals_in;
    use cluster::threads::{Options, Threads};
    use quorum::{Replica, Store, tables_in};

    const KEYS: usize = 2_000;
    let directory = tempfile::tempdir().expect("a directory");
    let value = |key: usize| format!("value {key}").repeat(100);
    let start = || {
        let tables = tables_in(directory.path().join("tables"), 16 << 20);
        let config = Config::default().with_tables(tables).with_memory_max(256 << 10);
        // On a busy machine, 2,000 concurrent requests take longer than the default timeout.
        let config = config.with_timeout(Duration::from_secs(20));
        let journals = journals_in(directory.path());
        let members = Members::first(3).expect("a cluster");
        let threads: Threads<Replica> =
            Threads::start_on(config, members, Options::default(), journals).expect("startup");
        let store = Store::new(threads.caller(), Duration::from_secs(30));
        (threads, store)
    };
    let (threads, store) = start();
    let written: Vec<_> =
        (0..KEYS).map(|key| store.put(format!("key {key}"), value(key))).collect();
    for call in written {
        call.wait().expect("the write succeeds");
    }
    drop(store);
    threads.shutdown();

    let (threads, store) = start();
    let read: Vec<_> = (0..KEYS).map(|key| store.get(format!("key {key}"))).collect();
    for (key, call) in read.into_iter().enumerate() {
        assert_eq!(call.wait().expect("a read").value, Some(value(key).into()), "key {key}");
    }
    drop(store);
    threads.shutdown();
    assert!(directory.path().join("tables/n1").is_dir());
}

/// Each entry takes about 1,000 bytes of memory. The table is busy from its third batch onwards.
#[test]
fn spill_starts_at_half_the_memory_limit_and_waits_for_a_busy_table_until_memory_is_full() {
    let config = Config::default().with_tables(Fragile::seeded(1)).with_memory_max(1_000_000);
    let (mut rig, mut start) = (Rig::new(config, 3), None);
    let end = (1..2_000).find(|&count| {
        rig.store(format!("{count:04}"), entry(1, 796));
        if rig.disk(n(1)).iter().rev().take(3).any(|it| matches!(it, Record::Again { .. })) {
            start.get_or_insert(count);
        }
        rig.disk(n(1)).len() < count
    });
    assert!(matches!((start, end), (Some(495..=505), Some(1_005..=1_030))), "{start:?}..{end:?}");
    rig.pass(Duration::from_millis(100));
    assert!((495..=535).contains(&rig.node(n(1)).entries().count()));
}

#[test]
fn repeated_lookups_are_cached_only_for_small_entries() {
    let tables = Fragile::seeded(1);
    let mut rig = Rig::new(small(Config::default(), &tables), 3);
    let long = "k".repeat(1_025);
    let cases = [("a", 1_023, true), ("b", 1_024, false), (&long, 0, false), ("c", 5_000, false)];
    for (key, bytes, _) in cases {
        rig.store(key, entry(1, bytes));
        rig.pass(Duration::from_secs(2));
    }
    for (key, bytes, is_cached) in cases {
        rig.entry(n(1), key);
        tables.take_reads(n(1));
        assert_eq!(rig.entry(n(1), key), entry(1, bytes));
        assert_eq!(tables.take_reads(n(1)).done.is_empty(), is_cached, "{bytes} bytes");
    }
}
