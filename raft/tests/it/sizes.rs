//! Tests with large commands. Batches of them must stay within the size limits of records and messages.

use raft::{Error, Image, LogIndex, Message, Position, Record, Reply, Request, StateMachine, Term};

use crate::journal::HEAVY;
use crate::manual_cluster::ManualCluster;
use crate::messages::{entries, pre_vote};
use crate::sim_cluster::{config, plain};

/// Returns a record with `count` entries of term 1, each with a nominal size of 1 MiB.
fn heavy(count: u64) -> Record<u64> {
    Record::Entries(entries(0, &(0..count).map(|value| (1, HEAVY + value)).collect::<Vec<_>>()))
}

/// Returns the records of a disk that holds `count` such entries.
fn disk(count: u64) -> Vec<Record<u64>> {
    vec![Record::Ballot { term: Term::new(1), vote: None }, heavy(count)]
}

/// When a long log is committed at once, as after a boot, the checkpoint of the first snapshot carries almost the whole
/// log and spans several records. A crash after any of these records must lose nothing.
#[test]
fn checkpoint_that_spans_several_records_survives_a_crash() {
    for surviving in 0.. {
        let mut cluster = ManualCluster::new(1, plain().with_snapshot_every(50));
        cluster.replace_disk(1, disk(190));
        cluster.instant_disks = false;
        cluster.tick(1);
        while cluster.gauge(1, "snapshots taken") == 0 {
            cluster.sync(1);
        }
        let written = cluster.written(1);
        let rest = |record: &&Record<u64>| matches!(record, Record::Rest(_));
        assert_eq!(cluster.records(1).iter().filter(rest).count(), 2, "of 141 MiB");
        cluster.crash(1, surviving);
        let is_last = cluster.written(1) == written;
        cluster.restart(1);
        let node = cluster.node(1);
        assert_eq!(node.snapshot_index(), LogIndex::new(if is_last { 50 } else { 0 }));
        assert_eq!(node.last_index(), LogIndex::new(191), "{surviving} records");
        cluster.instant_disks = true;
        cluster.sync(1);
        cluster.tick(1);
        let values = cluster.values(1);
        assert_eq!(*values, (HEAVY..HEAVY + 190).collect::<Vec<_>>());
        if is_last {
            break;
        }
    }
}

/// n1 requests pre-votes, and n2 has the longer log. The catch-up entries must fit into one append.
#[test]
fn catch_up_entries_respect_the_append_size_limit() {
    let mut cluster = ManualCluster::new(3, config());
    cluster.replace_disk(2, disk(10));
    cluster.inject(1, 2, pre_vote(1, Position::ZERO));
    let lent = cluster.wires.iter().find_map(|wire| match &wire.message {
        Message::Lent { entries, .. } => Some(entries.len()),
        _ => None,
    });
    assert_eq!(lent, Some(4));
}

/// Catch-up may exceed the append limit if fewer entries would not improve the pre-candidate's log. It is skipped if
/// the entries would not fit into one record.
#[test]
fn catch_up_is_skipped_if_it_exceeds_the_record_size_limit() {
    let mut cluster = ManualCluster::new(3, config());
    cluster.replace_disk(2, disk(80));
    let (term, last) = (Term::new(1), Position { term: Term::new(1), index: LogIndex::new(70) });
    cluster.inject(1, 2, Message::PreVote { term, last, agrees: Position::ZERO });
    assert!(cluster.wires.iter().all(|wire| !matches!(wire.message, Message::Lent { .. })));
}

/// Uncommitted entries are limited in bytes (in etcd#10167, a leader without a majority accepted unlimited proposals).
/// A single command is accepted regardless of that limit.
#[test]
fn etcd_10167_leader_limits_the_bytes_of_uncommitted_entries() {
    let mut cluster = ManualCluster::led(3, plain().with_pending_bytes_max(3 << 20));
    let requests: Vec<_> = (0..4).map(|value| cluster.write(1, HEAVY + value)).collect();
    cluster.assert_failed(requests[3], Error::Overloaded);
    cluster.settle(&[1, 2, 3]);
    cluster.assert_written(requests[2]);
    let mut narrow = ManualCluster::led(3, plain().with_pending_bytes_max(1));
    narrow.assert_commits(1, HEAVY, &[1, 2, 3]);
}

/// A few large entries use as much memory as many small entries (dragonboat#128).
#[test]
fn dragonboat_128_log_retained_for_followers_is_bounded_in_bytes() {
    let config = plain().with_snapshot_every(5).with_kept_bytes_max(12 << 20);
    let mut cluster = ManualCluster::led(3, config);
    cluster.replicate(1, HEAVY..HEAVY + 48, &[1, 2, 3]);
    cluster.tick(1);
    for id in 1..=3 {
        let base = cluster.node(id).base().index.get();
        assert!((30..=40).contains(&base), "the log of n{id} starts after {base}");
    }
}

fn committed(cluster: &mut ManualCluster, from: u64) -> usize {
    let request = Request::Committed { from: LogIndex::new(from), max: usize::MAX };
    let asked = cluster.ask(1, request);
    match cluster.answer(asked) {
        Some(Ok(Reply::Committed(entries))) => entries.len(),
        answer => panic!("{answer:?}"),
    }
}

/// A client must not be able to make a node encode its whole log in one response.
#[test]
fn committed_entries_are_returned_in_bounded_pages() {
    let mut cluster = ManualCluster::new(1, plain());
    cluster.replace_disk(1, disk(10));
    cluster.tick(1);
    assert_eq!(committed(&mut cluster, 0), 4);
    assert_eq!(committed(&mut cluster, 9), 3, "two, and the no-op");
}

/// A state machine that does not override `size_of`.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Plain;

impl StateMachine for Plain {
    type Command = (String, Vec<String>);
    type Output = ();
    type Query = ();
    type Answer = ();
    type Snapshot = Image<Self>;

    fn apply(&mut self, _: LogIndex, _: &Self::Command) {}

    fn query(&self, (): &()) {}
}

#[test]
fn default_size_of_includes_heap_data() {
    let command = ("sky".to_owned(), vec!["b".repeat(100), "l".repeat(1_000)]);
    assert!((1_103..1_120).contains(&Plain::size_of(&command)));
}
