//! Tests with large commands. Batches of them must stay within the size limits of records and messages.

use raft::{Error, Image, LogIndex, Message, Position, Record, Reply, Request, StateMachine, Term};

use crate::journal::HEAVY;
use crate::manual_cluster::{ManualCluster, n};
use crate::paper::{entries, table};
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
    for lucky in 0.. {
        let mut table = table(1, plain().with_snapshot_every(50));
        table.replace_disk(n(1), disk(190));
        table.instant_disks = false;
        table.tick(n(1));
        while table.gauge(n(1), "snapshots taken") == 0 {
            table.sync(n(1));
        }
        let written = table.written(n(1));
        let rest = |record: &&Record<u64>| matches!(record, Record::Rest(_));
        assert_eq!(table.records(n(1)).iter().filter(rest).count(), 2, "of 141 MiB");
        table.crash(n(1), lucky);
        let is_last = table.written(n(1)) == written;
        table.restart(n(1));
        let node = table.node(n(1));
        assert_eq!(node.snapshot_index(), LogIndex::new(if is_last { 50 } else { 0 }));
        assert_eq!(node.last_index(), LogIndex::new(191), "{lucky} records");
        table.instant_disks = true;
        table.sync(n(1));
        table.tick(n(1));
        let values = &table.node(n(1)).machine().values;
        assert_eq!(*values, (HEAVY..HEAVY + 190).collect::<Vec<_>>());
        if is_last {
            break;
        }
    }
}

/// n1 requests pre-votes, and n2 has the longer log. The catch-up entries must fit into one append.
#[test]
fn catch_up_entries_respect_the_append_size_limit() {
    let mut table = table(3, config());
    table.replace_disk(n(2), disk(10));
    let (term, last) = (Term::new(1), Position::ZERO);
    table.inject(n(1), n(2), Message::PreVote { term, last, agrees: last });
    let lent = table.wires.iter().find_map(|wire| match &wire.message {
        Message::Lent { entries, .. } => Some(entries.len()),
        _ => None,
    });
    assert_eq!(lent, Some(4));
}

/// Catch-up may exceed the append limit if fewer entries would not improve the pre-candidate's log. It is skipped if
/// the entries would not fit into one record.
#[test]
fn catch_up_is_skipped_if_it_exceeds_the_record_size_limit() {
    let mut table = table(3, config());
    table.replace_disk(n(2), disk(80));
    let (term, last) = (Term::new(1), Position { term: Term::new(1), index: LogIndex::new(70) });
    table.inject(n(1), n(2), Message::PreVote { term, last, agrees: Position::ZERO });
    assert!(table.wires.iter().all(|wire| !matches!(wire.message, Message::Lent { .. })));
}

/// Uncommitted entries are limited in bytes (in etcd#10167, a leader without a majority accepted unlimited proposals).
/// A single command is accepted regardless of that limit.
#[test]
fn etcd_10167_leader_limits_the_bytes_of_uncommitted_entries() {
    let mut table = table(3, plain().with_pending_bytes_max(3 << 20));
    table.elect(1, &[2, 3]);
    let requests: Vec<_> = (0..4).map(|value| table.write(n(1), HEAVY + value)).collect();
    assert!(matches!(table.answer(requests[3]), Some(Err(Error::Overloaded))));
    table.settle(&[1, 2, 3]);
    assert!(matches!(table.answer(requests[2]), Some(Ok(Reply::Written { .. }))));
    let mut narrow = crate::paper::table(3, plain().with_pending_bytes_max(1));
    narrow.elect(1, &[2, 3]);
    let large = narrow.write(n(1), HEAVY);
    narrow.settle(&[1, 2, 3]);
    assert!(matches!(narrow.answer(large), Some(Ok(Reply::Written { .. }))));
}

/// A few large entries use as much memory as many small entries (dragonboat#128).
#[test]
fn dragonboat_128_log_retained_for_followers_is_bounded_in_bytes() {
    let config = plain().with_snapshot_every(5).with_kept_bytes_max(12 << 20);
    let mut table = table(3, config);
    table.elect(1, &[2, 3]);
    for value in 0..48 {
        table.write(n(1), HEAVY + value);
        table.settle(&[1, 2, 3]);
    }
    table.tick(n(1));
    for id in 1..=3 {
        let base = table.node(n(id)).base().index.get();
        assert!((30..=40).contains(&base), "the log of n{id} starts after {base}");
    }
}

fn committed(table: &mut ManualCluster, from: u64) -> usize {
    let request = Request::Committed { from: LogIndex::new(from), max: usize::MAX };
    let asked = table.ask(n(1), request);
    match table.answer(asked) {
        Some(Ok(Reply::Committed(entries))) => entries.len(),
        answer => panic!("{answer:?}"),
    }
}

/// A client must not be able to make a node encode its whole log in one response.
#[test]
fn committed_entries_are_returned_in_bounded_pages() {
    let mut table = table(1, plain());
    table.replace_disk(n(1), disk(10));
    table.tick(n(1));
    assert_eq!(committed(&mut table, 0), 4);
    assert_eq!(committed(&mut table, 9), 3, "two, and the no-op");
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
