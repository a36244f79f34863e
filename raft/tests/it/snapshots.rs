//! Tests of snapshots and log compaction (§7 of the paper, chapter 5 of the thesis) on a manually driven cluster.

use std::time::Duration;

use raft::{Config, Error, Identity, Install, Installed, LogIndex, Message, Record, Request, Term};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, Wire, n};
use crate::paper::{append, at, last_appended, matched, table};
use crate::sim_cluster::{config, plain};

pub(crate) const HEARTBEAT: Duration = Duration::from_millis(50);

/// Configures a snapshot every five entries, no retained entries behind it, and chunks of eight bytes.
pub(crate) fn small(config: Config<Journal>) -> Config<Journal> {
    config.with_snapshot_every(5).with_keep_behind(0).with_lag_max(40).with_chunk_bytes(8)
}

/// Returns three nodes led by `n1`. The nodes in `there` have applied `count` values, and the others are disconnected.
pub(crate) fn led(config: Config<Journal>, there: &[u32], count: u64) -> ManualCluster {
    let mut table = table(3, config);
    table.elect(1, &[2, 3]);
    write(&mut table, there, 1..=count);
    if there.len() < 3 {
        // Wait until the leader stops retaining entries for the disconnected node.
        heartbeats(&mut table, 1, there, 20);
    }
    table
}

pub(crate) fn write(
    table: &mut ManualCluster,
    there: &[u32],
    values: std::ops::RangeInclusive<u64>,
) {
    for value in values {
        table.write(n(1), value);
        table.settle(there);
    }
    heartbeats(table, 1, there, 2);
}

pub(crate) fn heartbeats(table: &mut ManualCluster, leader: u32, there: &[u32], count: usize) {
    for _ in 0..count {
        table.tick_after(n(leader), HEARTBEAT);
        table.settle(there);
    }
    table.assert_safe();
}

pub(crate) fn values(table: &ManualCluster, id: u32) -> &[u64] {
    &table.node(n(id)).machine().values
}

pub(crate) fn gauge(table: &ManualCluster, id: u32, name: &str) -> u64 {
    let gauges = cluster::Node::gauges(table.node(n(id)));
    gauges.into_iter().find(|(it, _)| *it == name).expect("a gauge").1
}

pub(crate) fn install(wire: &Wire) -> Option<&Install> {
    match &wire.message {
        Message::Install(install) => Some(install),
        _ => None,
    }
}

/// "Each server takes snapshots independently, covering just the committed entries in its log" (§7).
#[test]
fn section_7_each_node_discards_the_entries_its_snapshot_covers() {
    let table = led(small(config()), &[1, 2, 3], 13);
    for id in [1, 2, 3] {
        let node = table.node(n(id));
        assert_eq!(node.base(), at(1, 10), "n{id}");
        assert_eq!(node.snapshot_index(), LogIndex::new(10));
        assert_eq!(node.entries(LogIndex::ZERO, usize::MAX).count(), 4);
        assert_eq!(node.entry(LogIndex::new(10)), None);
        assert_eq!(values(&table, id), (1..=13).collect::<Vec<_>>());
        let records = table.records(n(id));
        assert!(matches!(&records[0], Record::Checkpoint(it) if it.position == at(1, 10)));
        assert!(records.len() < 30, "n{id}: {} records", records.len());
    }
}

/// A restart restores the state machine, the applied index and the log consistently. The commit index is not persisted,
/// so the node learns of commits after the snapshot from a leader.
#[test]
fn section_7_a_restart_begins_at_the_snapshot() {
    restarts(config());
}

pub(crate) fn restarts(config: Config<Journal>) {
    for drops_percent in [0, 50, 100] {
        let mut table = table(3, small(config.clone()));
        table.drops_percent = drops_percent;
        table.elect(1, &[2, 3]);
        write(&mut table, &[1, 2, 3], 1..=13);
        for id in [1, 2, 3] {
            table.crash(n(id), 0);
        }
        for id in [1, 2, 3] {
            table.restart(n(id));
            let node = table.node(n(id));
            assert_eq!((node.base(), node.commit_index()), (at(1, 10), LogIndex::new(10)));
            assert_eq!(node.applied_index(), LogIndex::new(10));
            assert_eq!((node.last_index(), node.term()), (LogIndex::new(14), Term::new(1)));
            assert_eq!(values(&table, id), (1..=9).collect::<Vec<_>>());
        }
        table.elect(2, &[1, 3]);
        heartbeats(&mut table, 2, &[1, 2, 3], 2);
        assert_eq!(values(&table, 1), (1..=13).collect::<Vec<_>>());
    }
}

/// A node that crashes between any two records of a snapshot recovers every entry that it acknowledged, whether or not
/// older records were discarded.
pub(crate) fn crashes_between_records(config: Config<Journal>) {
    for drops_percent in [0, 100] {
        for lucky in 0..30 {
            let mut table = table(3, small(config.clone()));
            table.drops_percent = drops_percent;
            table.elect(1, &[2, 3]);
            write(&mut table, &[1, 2, 3], 1..=7);
            // The following entries and the snapshot up to index 10 are written but not synced.
            table.instant_disks = false;
            let acknowledged = table.node(n(2)).last_index();
            write(&mut table, &[1, 2], 8..=8);
            for value in 9..=13 {
                table.write(n(1), value);
            }
            for _ in 0..4 {
                table.tick_after(n(1), HEARTBEAT);
                table.settle(&[1, 2, 3]);
                for id in [1, 3] {
                    table.sync(n(id));
                }
                table.settle(&[1, 2, 3]);
            }
            assert_eq!(table.node(n(2)).applied_index(), LogIndex::new(14));
            table.crash(n(2), lucky);
            table.restart(n(2));
            assert!(table.is_up(n(2)), "no boot with {lucky} unsynced records");
            assert!(table.node(n(2)).last_index() >= acknowledged);
            table.instant_disks = true;
            for id in [1, 2, 3] {
                table.sync(n(id));
            }
            heartbeats(&mut table, 1, &[1, 2, 3], 4);
            assert_eq!(values(&table, 2), (1..=13).collect::<Vec<_>>(), "{lucky}");
        }
    }
}

#[test]
fn a_crash_at_any_point_of_a_snapshot_is_harmless() {
    crashes_between_records(config());
}

/// An append that starts before the snapshot is acknowledged up to its last entry, or up to the snapshot if that is
/// later.
pub(crate) fn acknowledged_below(config: Config<Journal>) {
    let mut table = led(small(config), &[1, 2, 3], 13);
    assert_eq!(table.node(n(2)).base(), at(1, 10));
    let all: Vec<(u64, u64)> = std::iter::once((1, 0)).chain((1..=14).map(|it| (1, it))).collect();
    for (prev, count, reached) in [(0, 0, 10), (3, 2, 10), (3, 7, 10), (3, 9, 12), (8, 7, 15)] {
        let prev_term = u64::from(prev > 0);
        let list = &all[prev as usize..prev as usize + count];
        table.inject(n(1), n(2), append(1, at(prev_term, prev), list, 14));
        assert_eq!(last_appended(&table), (1, matched(reached)), "{count} after i{prev}");
    }
    assert_eq!(table.node(n(2)).last_index(), LogIndex::new(15));
    table.assert_safe();
}

#[test]
fn openraft_511_append_below_the_snapshot_is_acknowledged() {
    acknowledged_below(config());
}

/// No correct leader sends entries that contradict a snapshot.
#[test]
fn an_append_that_contradicts_the_snapshot_is_dropped() {
    let mut table = led(small(config()), &[1, 2, 3], 13);
    table.wires.clear();
    table.inject(n(1), n(2), append(1, at(0, 0), &[(1, 0); 9], 14));
    assert_eq!(last_appended(&table), (1, matched(10)));
    table.wires.clear();
    let mut list = [(1, 5); 12];
    (list[9].0, list[10].0, list[11].0) = (2, 2, 2);
    table.inject(n(1), n(2), append(2, at(0, 0), &list, 14));
    assert!(table.wires.is_empty(), "{:?}", table.wires);
    assert_eq!(gauge(&table, 2, "messages dropped"), 1);
}

/// "The leader must occasionally send snapshots to followers that lag behind" (§7). Each chunk is acknowledged, and
/// only a few are in flight.
#[test]
fn etcd_9000_lagging_follower_receives_the_snapshot_in_chunks() {
    let mut table = led(small(config()), &[1, 2], 23);
    assert_eq!(values(&table, 3), [], "it was away");
    let mut parts = 0;
    table.tick_after(n(1), HEARTBEAT);
    while !table.wires.is_empty() {
        parts += usize::from(install(&table.wires[0]).is_some());
        let under_way = table.wires.iter().filter_map(install);
        assert!(under_way.map(|it| it.chunk.len()).sum::<usize>() <= 4 * 8, "too far ahead");
        table.deliver(0);
    }
    heartbeats(&mut table, 1, &[1, 2, 3], 3);
    assert!(parts >= 4, "{parts}");
    assert_eq!(values(&table, 3), values(&table, 1));
    assert_eq!(table.node(n(3)).base(), table.node(n(1)).base());
    assert_eq!(gauge(&table, 3, "snapshots installed"), 1);
}

/// Delivers messages until `n3` has received `parts` chunks of an incomplete snapshot, and then drops all pending
/// messages. Returns the number of bytes that the leader knows `n3` to have.
pub(crate) fn half(table: &mut ManualCluster, parts: usize) -> u64 {
    let mut held = 0;
    let mut seen = 0;
    // The leader must first discover that entries are missing. Replies are delivered before further chunks.
    for _ in 0..3 {
        table.tick_after(n(1), HEARTBEAT);
        let next = |wires: &[Wire]| {
            let answer = wires.iter().position(|wire| wire.from == n(3));
            answer.or_else(|| wires.iter().position(|wire| wire.to != n(2)))
        };
        while seen < parts
            && let Some(place) = next(&table.wires)
        {
            seen +=
                usize::from(install(&table.wires[place]).is_some_and(|it| !it.chunk.is_empty()));
            if let Message::Installed { outcome: Installed::Holds(bytes), .. } =
                table.wires[place].message
            {
                held = bytes.max(held);
            }
            table.deliver(place);
        }
    }
    table.wires.clear();
    assert!(held > 0 && gauge(table, 3, "snapshots installed") == 0, "{held} bytes");
    held
}

/// The chunks that the follower has already acknowledged are not resent.
#[test]
fn transfer_resumes_at_the_followers_offset_after_a_lost_chunk() {
    only_what_is_lacking(config());
}

pub(crate) fn only_what_is_lacking(config: Config<Journal>) {
    let mut table = led(small(config), &[1, 2], 23);
    let held = half(&mut table, 3);
    let mut offsets = Vec::new();
    for _ in 0..3 {
        table.tick_after(n(1), HEARTBEAT);
        while !table.wires.is_empty() {
            offsets.extend(install(&table.wires[0]).map(|install| install.offset));
            table.deliver(0);
        }
    }
    assert!(!offsets.is_empty() && offsets.iter().all(|&it| it >= held), "{held}: {offsets:?}");
    assert_eq!(values(&table, 3), values(&table, 1));
}

/// A former leader installs a snapshot that replaces its pending entries. Every pending request must receive an error.
#[test]
fn former_leader_that_installs_a_snapshot_fails_its_pending_requests() {
    let mut table = led(small(config()), &[1, 2, 3], 7);
    let asked: Vec<_> = (100..105).map(|value| table.write(n(1), value)).collect();
    let read = table.ask(n(1), Request::Read(()));
    table.wires.clear();
    table.elect(2, &[3]);
    for value in 8..=60 {
        table.write(n(2), value);
        table.settle(&[2, 3]);
    }
    heartbeats(&mut table, 2, &[2, 3], 20);
    heartbeats(&mut table, 2, &[1, 2, 3], 10);
    assert_eq!(gauge(&table, 1, "snapshots installed"), 1);
    assert_eq!(values(&table, 1), (1..=60).collect::<Vec<_>>());
    for request in asked {
        assert!(matches!(table.answer(request), Some(Err(Error::Deposed))));
    }
    assert!(matches!(table.answer(read), Some(Err(Error::NotLeader { .. }))));
}

/// Chunks that are merely delayed are not resent, regardless of the number of heartbeats in the meantime.
#[test]
fn chunks_in_flight_are_not_resent() {
    let mut table = led(small(config()), &[1, 2], 23);
    let (mut parts, mut bytes) = (Vec::new(), 0);
    while gauge(&table, 3, "snapshots installed") == 0 {
        // Several read rounds and heartbeats occur during the delivery of each message.
        for _ in 0..3 {
            table.ask(n(1), Request::Read(()));
            table.tick_after(n(1), HEARTBEAT);
            table.wires.retain(|wire| [wire.from, wire.to].contains(&n(3)));
        }
        let next = table.wires.iter().position(|wire| wire.to == n(3)).expect("a part");
        if let Some(install) = install(&table.wires[next]).filter(|it| !it.chunk.is_empty()) {
            parts.push(install.offset);
            bytes = install.id.bytes;
        }
        table.deliver(next);
        while let Some(answer) = table.wires.iter().position(|wire| wire.from == n(3)) {
            table.deliver(answer);
        }
    }
    assert_eq!(parts, (0..bytes).step_by(8).collect::<Vec<_>>());
}

#[test]
fn duplicate_and_reordered_chunks_are_harmless() {
    let mut table = led(small(config()), &[1, 2], 23);
    half(&mut table, 2);
    table.tick_after(n(1), HEARTBEAT);
    let mut late = Vec::new();
    for _ in 0..40 {
        if table.wires.is_empty() {
            table.tick_after(n(1), HEARTBEAT);
        }
        // Deliver in reverse order, and keep each chunk to deliver it again later.
        let wire = table.wires.last().cloned().expect("something is under way");
        table.deliver(table.wires.len() - 1);
        if install(&wire).is_some() {
            late.push(wire);
        }
    }
    for Wire { from, to, message } in late {
        table.inject(from, to, message);
    }
    heartbeats(&mut table, 1, &[1, 2, 3], 8);
    assert_eq!(values(&table, 3), values(&table, 1));
    assert_eq!(gauge(&table, 3, "snapshots begun to install"), 1);
}

#[test]
fn transfer_starts_over_after_the_follower_restarts() {
    let mut table = led(small(config()), &[1, 2], 23);
    half(&mut table, 3);
    table.crash(n(3), 0);
    table.restart(n(3));
    heartbeats(&mut table, 1, &[1, 2, 3], 8);
    assert_eq!(values(&table, 3), values(&table, 1));
}

/// All nodes take identical snapshots, so a new leader can resume the old leader's transfer.
#[test]
fn new_leader_resumes_the_transfer_of_the_same_snapshot() {
    let mut table = led(small(config()), &[1, 2], 23);
    let held = half(&mut table, 4);
    table.crash(n(1), 0);
    table.elect(2, &[3]);
    let mut beginnings = 0;
    for _ in 0..6 {
        table.tick_after(n(2), HEARTBEAT);
        while !table.wires.is_empty() {
            let early = install(&table.wires[0]).filter(|it| it.offset < held);
            beginnings += usize::from(early.is_some());
            table.deliver(0);
        }
    }
    table.assert_safe();
    assert_eq!(values(&table, 3), values(&table, 2));
    assert_eq!(gauge(&table, 3, "snapshots begun to install"), 1);
    assert!(beginnings <= 1, "expected only a probe, but {beginnings} chunks were repeated");
}

/// A follower discards a partial snapshot if another leader still has the entries and sends those instead.
#[test]
fn partial_snapshot_is_discarded_when_entries_arrive_instead() {
    let mut table = led(small(config()), &[1, 2], 23);
    half(&mut table, 3);
    assert!(gauge(&table, 3, "snapshot bytes arrived") > 0);
    let mut donor = led(small(config()).with_keep_behind(99).with_lag_max(99), &[1, 2], 23);
    donor.tick_after(n(1), HEARTBEAT);
    while let Some(place) = donor.wires.iter().position(|wire| wire.to == n(3)) {
        let Wire { from, to, message } = donor.wires[place].clone();
        table.inject(from, to, message);
        let answer = table.wires.iter().rposition(|wire| wire.from == n(3)).expect("an answer");
        let answer = table.wires.remove(answer);
        donor.wires.remove(place);
        donor.inject(answer.from, answer.to, answer.message);
    }
    assert_eq!(table.commit(3), 24);
    assert_eq!(gauge(&table, 3, "snapshot bytes arrived"), 0);
}

/// A different snapshot starts a new transfer.
#[test]
fn chunks_of_two_snapshots_are_not_mixed() {
    let mut table = led(small(config()), &[1, 2], 23);
    half(&mut table, 3);
    write(&mut table, &[1, 2], 24..=34);
    table.crash(n(1), 0);
    table.elect(2, &[3]);
    heartbeats(&mut table, 2, &[2, 3], 8);
    assert_eq!(values(&table, 3), (1..=34).collect::<Vec<_>>());
    assert_eq!(gauge(&table, 3, "snapshots begun to install"), 2);
    assert_eq!(gauge(&table, 3, "snapshots unreadable"), 0);
}

/// A snapshot whose contents do not match its id is dropped, counted and sent again.
pub(crate) fn damaged(config: Config<Journal>) {
    let mut table = led(small(config), &[1, 2], 23);
    let mut damage = 2;
    for _ in 0..8 {
        table.tick_after(n(1), HEARTBEAT);
        while !table.wires.is_empty() {
            if let Message::Install(install) = &mut table.wires[0].message
                && install.offset > 20
                && !install.chunk.is_empty()
                && damage > 0
            {
                damage -= 1;
                let mut bytes = install.chunk.to_vec();
                // The byte still decodes, but to a different number.
                bytes[0] ^= 1;
                install.chunk = bytes.into();
            }
            table.deliver(0);
            table.assert_safe();
        }
    }
    assert_eq!(damage, 0);
    assert_eq!(values(&table, 3), values(&table, 1));
    assert!(gauge(&table, 3, "snapshots unreadable") > 0);
}

#[test]
fn a_damaged_snapshot_is_refused_and_sent_again() {
    damaged(config());
}

/// Intercepts and returns all chunks of the snapshot that `n1` sends to `n3`.
pub(crate) fn captured(table: &mut ManualCluster) -> Vec<Install> {
    let mut parts: Vec<Install> = Vec::new();
    for _ in 0..60 {
        table.tick_after(n(1), HEARTBEAT);
        while let Some(place) = table.wires.iter().position(|wire| wire.to != n(2)) {
            let wire = table.wires[place].clone();
            match install(&wire) {
                Some(part) => {
                    table.wires.remove(place);
                    let is_next = parts.last().is_none_or(|last| last.offset < part.offset);
                    if is_next && !part.chunk.is_empty() {
                        parts.push(part.clone());
                    }
                    let bytes = part.offset + part.chunk.len() as u64;
                    if bytes < part.id.bytes {
                        let (term, round, id) = (part.term, part.round, part.id);
                        let outcome = Installed::Holds(bytes);
                        table.inject(
                            n(3),
                            n(1),
                            Message::Installed {
                                term,
                                round,
                                id,
                                outcome,
                                by: Identity::default(),
                            },
                        );
                    }
                }
                None => table.deliver(place),
            }
        }
    }
    parts
}

/// Figure 13: "If existing log entry has same index and term as snapshot's last included entry, retain log entries
/// following it", and otherwise "discard the entire log".
pub(crate) fn conflicts(config: Config<Journal>) {
    let mut donor = led(small(config.clone()), &[1, 2], 13);
    let parts = captured(&mut donor);
    let position = parts[0].id.position;
    assert_eq!(position, at(1, 10));
    for (term_there, kept) in [(1, 12), (2, 10)] {
        let mut table = table(3, config.clone());
        // The entries at indexes 10 to 12 have the term `term_there`.
        let mut list = vec![(1, 7); 9];
        list.extend([(term_there, 8); 3]);
        table.inject(n(2), n(1), append(term_there, at(0, 0), &list, 0));
        for part in &parts {
            let term = Term::new(5);
            table.inject(n(3), n(1), Message::Install(Install { term, ..part.clone() }));
        }
        assert_eq!(last_appended(&table), (5, matched(10)));
        let node = table.node(n(1));
        assert_eq!((node.base(), node.commit_index()), (position, LogIndex::new(10)));
        assert_eq!(node.last_index(), LogIndex::new(kept), "{term_there} at i10");
        assert_eq!(values(&table, 1), (1..=9).collect::<Vec<_>>());
        table.crash(n(1), 0);
        table.restart(n(1));
        let node = table.node(n(1));
        assert_eq!((node.base(), node.last_index()), (position, LogIndex::new(kept)));
        assert_eq!(values(&table, 1), (1..=9).collect::<Vec<_>>());
    }
}

#[test]
fn figure_13_install_discards_a_conflicting_log_but_keeps_a_matching_one() {
    conflicts(config());
}

/// A snapshot that covers only committed entries is acknowledged like an append, and is not installed.
#[test]
fn outdated_snapshot_is_acknowledged_without_being_installed() {
    let mut table = led(small(plain()), &[1, 2], 13);
    let parts = captured(&mut table);
    write(&mut table, &[1, 2], 14..=23);
    let before = table.node(n(2)).base();
    table.inject(n(1), n(2), Message::Install(parts[0].clone()));
    assert_eq!(last_appended(&table), (1, matched(10)));
    assert_eq!(table.node(n(2)).base(), before);
    assert_eq!(gauge(&table, 2, "snapshots begun to install"), 0);
}

/// A follower acknowledges a snapshot only once the snapshot is durable.
pub(crate) fn durable_first(config: Config<Journal>) {
    let mut donor = led(small(config.clone()), &[1, 2], 13);
    let parts = captured(&mut donor);
    let mut table = table(3, config);
    table.inject(n(3), n(1), append(1, at(0, 0), &[], 0));
    table.instant_disks = false;
    table.wires.clear();
    for part in &parts {
        table.inject(n(3), n(1), Message::Install(part.clone()));
    }
    let acknowledged = |table: &ManualCluster| {
        let is = |wire: &Wire| matches!(wire.message, Message::Appended { .. });
        table.wires.iter().any(is)
    };
    assert!(!acknowledged(&table));
    table.sync(n(1));
    assert!(acknowledged(&table));
    assert_eq!(last_appended(&table), (1, matched(10)));
}

#[test]
fn a_snapshot_is_acknowledged_once_it_is_durable() {
    durable_first(config());
}
