//! Tests of snapshots and log compaction (§7 of the paper, chapter 5 of the thesis) on a manually driven cluster.

use std::assert_matches;

use raft::{Config, Error, Identity, Install, Installed, LogIndex, Message, Record, Term};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, Wire};
use crate::messages::{append, at, matched};
use crate::sim_cluster::{HEARTBEAT, config, plain};

/// Configures a snapshot every five entries, no retained entries behind it, and chunks of eight bytes.
pub(crate) fn small(config: Config<Journal>) -> Config<Journal> {
    config.with_snapshot_every(5).with_keep_behind(0).with_lag_max(40).with_chunk_bytes(8)
}

/// Returns three nodes led by `n1`. The nodes in `connected` have applied `count` values, and the others are disconnected.
pub(crate) fn led(config: Config<Journal>, connected: &[u32], count: u64) -> ManualCluster {
    let mut cluster = ManualCluster::led(3, config);
    write(&mut cluster, connected, 1..=count);
    if connected.len() < 3 {
        // Wait until the leader stops retaining entries for the disconnected node.
        cluster.heartbeats(1, connected, 20);
    }
    cluster
}

/// Returns three nodes led by `n1`, of which `n3` has missed 23 values and needs a snapshot.
pub(crate) fn with_n3_behind(config: Config<Journal>) -> ManualCluster {
    led(small(config), &[1, 2], 23)
}

pub(crate) fn write(
    cluster: &mut ManualCluster,
    connected: &[u32],
    values: std::ops::RangeInclusive<u64>,
) {
    cluster.replicate(1, values, connected);
    cluster.heartbeats(1, connected, 2);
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
    let cluster = led(small(config()), &[1, 2, 3], 13);
    for id in [1, 2, 3] {
        let node = cluster.node(id);
        assert_eq!(node.base(), at(1, 10), "n{id}");
        assert_eq!(node.snapshot_index(), LogIndex::new(10));
        assert_eq!(node.entries(LogIndex::ZERO, usize::MAX).count(), 4);
        assert_eq!(node.entry(LogIndex::new(10)), None);
        assert_eq!(cluster.values(id), (1..=13).collect::<Vec<_>>());
        let records = cluster.records(id);
        assert_matches!(&records[0], Record::Checkpoint(it) if it.position == at(1, 10));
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
        let mut cluster = ManualCluster::new(3, small(config.clone()));
        cluster.drops_percent = drops_percent;
        cluster.elect(1, &[2, 3]);
        write(&mut cluster, &[1, 2, 3], 1..=13);
        cluster.crash_all(&[1, 2, 3]);
        for id in [1, 2, 3] {
            cluster.restart(id);
            let node = cluster.node(id);
            assert_eq!((node.base(), node.commit_index()), (at(1, 10), LogIndex::new(10)));
            assert_eq!(node.applied_index(), LogIndex::new(10));
            assert_eq!((node.last_index(), node.term()), (LogIndex::new(14), Term::new(1)));
            assert_eq!(cluster.values(id), (1..=9).collect::<Vec<_>>());
        }
        cluster.elect(2, &[1, 3]);
        cluster.heartbeats(2, &[1, 2, 3], 2);
        assert_eq!(cluster.values(1), (1..=13).collect::<Vec<_>>());
    }
}

/// A node that crashes between any two records of a snapshot recovers every entry that it acknowledged, whether or not
/// older records were discarded.
pub(crate) fn crashes_between_records(config: Config<Journal>) {
    for drops_percent in [0, 100] {
        for surviving in 0..30 {
            let mut cluster = ManualCluster::new(3, small(config.clone()));
            cluster.drops_percent = drops_percent;
            cluster.elect(1, &[2, 3]);
            write(&mut cluster, &[1, 2, 3], 1..=7);
            // The following entries and the snapshot up to index 10 are written but not synced.
            cluster.instant_disks = false;
            let acknowledged = cluster.node(2).last_index();
            write(&mut cluster, &[1, 2], 8..=8);
            cluster.write_all(1, 9..=13);
            for _ in 0..4 {
                cluster.tick_after(1, HEARTBEAT);
                cluster.settle(&[1, 2, 3]);
                for id in [1, 3] {
                    cluster.sync(id);
                }
                cluster.settle(&[1, 2, 3]);
            }
            assert_eq!(cluster.node(2).applied_index(), LogIndex::new(14));
            cluster.crash(2, surviving);
            cluster.restart(2);
            assert!(cluster.is_up(2), "no boot with {surviving} unsynced records");
            assert!(cluster.node(2).last_index() >= acknowledged);
            cluster.instant_disks = true;
            for id in [1, 2, 3] {
                cluster.sync(id);
            }
            cluster.heartbeats(1, &[1, 2, 3], 4);
            assert_eq!(cluster.values(2), (1..=13).collect::<Vec<_>>(), "{surviving}");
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
    let mut cluster = led(small(config), &[1, 2, 3], 13);
    assert_eq!(cluster.node(2).base(), at(1, 10));
    let all: Vec<(u64, u64)> = std::iter::once((1, 0)).chain((1..=14).map(|it| (1, it))).collect();
    for (prev, count, reached) in [(0, 0, 10), (3, 2, 10), (3, 7, 10), (3, 9, 12), (8, 7, 15)] {
        let prev_term = u64::from(prev > 0);
        let list = &all[prev as usize..prev as usize + count];
        cluster.inject(1, 2, append(1, at(prev_term, prev), list, 14));
        assert_eq!(cluster.last_appended(), (1, matched(reached)), "{count} after i{prev}");
    }
    assert_eq!(cluster.node(2).last_index(), LogIndex::new(15));
    cluster.assert_safe();
}

#[test]
fn openraft_511_append_below_the_snapshot_is_acknowledged() {
    acknowledged_below(config());
}

/// No correct leader sends entries that contradict a snapshot.
#[test]
fn an_append_that_contradicts_the_snapshot_is_dropped() {
    let mut cluster = led(small(config()), &[1, 2, 3], 13);
    cluster.wires.clear();
    cluster.inject(1, 2, append(1, at(0, 0), &[(1, 0); 9], 14));
    assert_eq!(cluster.last_appended(), (1, matched(10)));
    cluster.wires.clear();
    let mut list = [(1, 5); 12];
    (list[9].0, list[10].0, list[11].0) = (2, 2, 2);
    cluster.inject(1, 2, append(2, at(0, 0), &list, 14));
    assert!(cluster.wires.is_empty(), "{:?}", cluster.wires);
    assert_eq!(cluster.gauge(2, "messages dropped"), 1);
}

/// "The leader must occasionally send snapshots to followers that lag behind" (§7). Each chunk is acknowledged, and
/// only a few are in flight.
#[test]
fn etcd_9000_lagging_follower_receives_the_snapshot_in_chunks() {
    let mut cluster = with_n3_behind(config());
    assert!(cluster.values(3).is_empty(), "it was away");
    let mut parts = 0;
    cluster.tick_after(1, HEARTBEAT);
    while !cluster.wires.is_empty() {
        parts += usize::from(install(&cluster.wires[0]).is_some());
        let under_way = cluster.wires.iter().filter_map(install);
        assert!(under_way.map(|it| it.chunk.len()).sum::<usize>() <= 4 * 8, "too far ahead");
        cluster.deliver(0);
    }
    cluster.heartbeats(1, &[1, 2, 3], 3);
    assert!(parts >= 4, "{parts}");
    assert_eq!(cluster.values(3), cluster.values(1));
    assert_eq!(cluster.node(3).base(), cluster.node(1).base());
    assert_eq!(cluster.gauge(3, "snapshots installed"), 1);
}

/// Delivers messages until `n3` has received `parts` chunks of an incomplete snapshot, and then drops all pending
/// messages. Returns the number of bytes that the leader knows `n3` to have.
pub(crate) fn interrupt_transfer(cluster: &mut ManualCluster, parts: usize) -> u64 {
    let mut held = 0;
    let mut seen = 0;
    // The leader must first discover that entries are missing. Replies are delivered before further chunks.
    for _ in 0..3 {
        cluster.tick_after(1, HEARTBEAT);
        let next = |wires: &[Wire]| {
            let answer = wires.iter().position(|wire| wire.from == 3);
            answer.or_else(|| wires.iter().position(|wire| wire.to != 2))
        };
        while seen < parts
            && let Some(place) = next(&cluster.wires)
        {
            seen +=
                usize::from(install(&cluster.wires[place]).is_some_and(|it| !it.chunk.is_empty()));
            if let Message::Installed { outcome: Installed::Holds(bytes), .. } =
                cluster.wires[place].message
            {
                held = bytes.max(held);
            }
            cluster.deliver(place);
        }
    }
    cluster.wires.clear();
    assert!(held > 0 && cluster.gauge(3, "snapshots installed") == 0, "{held} bytes");
    held
}

/// The chunks that the follower has already acknowledged are not resent.
#[test]
fn transfer_resumes_at_the_followers_offset_after_a_lost_chunk() {
    only_missing_chunks_are_resent(config());
}

pub(crate) fn only_missing_chunks_are_resent(config: Config<Journal>) {
    let mut cluster = with_n3_behind(config);
    let held = interrupt_transfer(&mut cluster, 3);
    let mut offsets = Vec::new();
    for _ in 0..3 {
        cluster.tick_after(1, HEARTBEAT);
        while !cluster.wires.is_empty() {
            offsets.extend(install(&cluster.wires[0]).map(|install| install.offset));
            cluster.deliver(0);
        }
    }
    assert!(!offsets.is_empty() && offsets.iter().all(|&it| it >= held), "{held}: {offsets:?}");
    assert_eq!(cluster.values(3), cluster.values(1));
}

/// A former leader installs a snapshot that replaces its pending entries. Every pending request must receive an error.
#[test]
fn former_leader_that_installs_a_snapshot_fails_its_pending_requests() {
    let mut cluster = led(small(config()), &[1, 2, 3], 7);
    let asked: Vec<_> = (100..105).map(|value| cluster.write(1, value)).collect();
    let read = cluster.read(1);
    cluster.wires.clear();
    cluster.elect(2, &[3]);
    cluster.replicate(2, 8..=60, &[2, 3]);
    cluster.heartbeats(2, &[2, 3], 20);
    cluster.heartbeats(2, &[1, 2, 3], 10);
    assert_eq!(cluster.gauge(1, "snapshots installed"), 1);
    assert_eq!(cluster.values(1), (1..=60).collect::<Vec<_>>());
    for request in asked {
        cluster.assert_failed(request, Error::Deposed);
    }
    assert_matches!(cluster.answer(read), Some(Err(Error::NotLeader { .. })));
}

/// Chunks that are merely delayed are not resent, regardless of the number of heartbeats in the meantime.
#[test]
fn chunks_in_flight_are_not_resent() {
    let mut cluster = with_n3_behind(config());
    let (mut parts, mut bytes) = (Vec::new(), 0);
    while cluster.gauge(3, "snapshots installed") == 0 {
        // Several read rounds and heartbeats occur during the delivery of each message.
        for _ in 0..3 {
            cluster.read(1);
            cluster.tick_after(1, HEARTBEAT);
            cluster.wires.retain(|wire| wire.involves(3));
        }
        let next = cluster.wires.iter().position(|wire| wire.to == 3).expect("a part");
        if let Some(install) = install(&cluster.wires[next]).filter(|it| !it.chunk.is_empty()) {
            parts.push(install.offset);
            bytes = install.id.bytes;
        }
        cluster.deliver(next);
        cluster.deliver_all(|wire| wire.from == 3);
    }
    assert_eq!(parts, (0..bytes).step_by(8).collect::<Vec<_>>());
}

#[test]
fn duplicate_and_reordered_chunks_are_harmless() {
    let mut cluster = with_n3_behind(config());
    interrupt_transfer(&mut cluster, 2);
    cluster.tick_after(1, HEARTBEAT);
    let mut late = Vec::new();
    for _ in 0..40 {
        if cluster.wires.is_empty() {
            cluster.tick_after(1, HEARTBEAT);
        }
        // Deliver in reverse order, and keep each chunk to deliver it again later.
        let wire = cluster.wires.last().cloned().expect("something is under way");
        cluster.deliver(cluster.wires.len() - 1);
        if install(&wire).is_some() {
            late.push(wire);
        }
    }
    for Wire { from, to, message } in late {
        cluster.inject(from, to, message);
    }
    cluster.heartbeats(1, &[1, 2, 3], 8);
    assert_eq!(cluster.values(3), cluster.values(1));
    assert_eq!(cluster.gauge(3, "snapshots begun to install"), 1);
}

#[test]
fn snapshot_transfer_starts_over_after_the_follower_restarts() {
    let mut cluster = with_n3_behind(config());
    interrupt_transfer(&mut cluster, 3);
    cluster.reboot(3);
    cluster.heartbeats(1, &[1, 2, 3], 8);
    assert_eq!(cluster.values(3), cluster.values(1));
}

/// All nodes take identical snapshots, so a new leader can resume the old leader's transfer.
#[test]
fn new_leader_resumes_the_transfer_of_the_same_snapshot() {
    let mut cluster = with_n3_behind(config());
    let held = interrupt_transfer(&mut cluster, 4);
    cluster.crash(1, 0);
    cluster.elect(2, &[3]);
    let mut beginnings = 0;
    for _ in 0..6 {
        cluster.tick_after(2, HEARTBEAT);
        while !cluster.wires.is_empty() {
            let early = install(&cluster.wires[0]).filter(|it| it.offset < held);
            beginnings += usize::from(early.is_some());
            cluster.deliver(0);
        }
    }
    cluster.assert_safe();
    assert_eq!(cluster.values(3), cluster.values(2));
    assert_eq!(cluster.gauge(3, "snapshots begun to install"), 1);
    assert!(beginnings <= 1, "expected only a probe, but {beginnings} chunks were repeated");
}

/// A follower discards a partial snapshot if another leader still has the entries and sends those instead.
#[test]
fn partial_snapshot_is_discarded_when_entries_arrive_instead() {
    let mut cluster = with_n3_behind(config());
    interrupt_transfer(&mut cluster, 3);
    assert!(cluster.gauge(3, "snapshot bytes arrived") > 0);
    let mut donor = led(small(config()).with_keep_behind(99).with_lag_max(99), &[1, 2], 23);
    donor.tick_after(1, HEARTBEAT);
    while let Some(place) = donor.wires.iter().position(|wire| wire.to == 3) {
        let Wire { from, to, message } = donor.wires[place].clone();
        cluster.inject(from, to, message);
        let answer = cluster.wires.iter().rposition(|wire| wire.from == 3).expect("an answer");
        let answer = cluster.wires.remove(answer);
        donor.wires.remove(place);
        donor.inject(answer.from, answer.to, answer.message);
    }
    assert_eq!(cluster.commit(3), 24);
    assert_eq!(cluster.gauge(3, "snapshot bytes arrived"), 0);
}

/// A different snapshot starts a new transfer.
#[test]
fn chunks_of_two_snapshots_are_not_mixed() {
    let mut cluster = with_n3_behind(config());
    interrupt_transfer(&mut cluster, 3);
    write(&mut cluster, &[1, 2], 24..=34);
    cluster.crash(1, 0);
    cluster.elect(2, &[3]);
    cluster.heartbeats(2, &[2, 3], 8);
    assert_eq!(cluster.values(3), (1..=34).collect::<Vec<_>>());
    assert_eq!(cluster.gauge(3, "snapshots begun to install"), 2);
    assert_eq!(cluster.gauge(3, "snapshots unreadable"), 0);
}

/// A snapshot whose contents do not match its id is dropped, counted and sent again.
pub(crate) fn damaged(config: Config<Journal>) {
    let mut cluster = with_n3_behind(config);
    let mut damage = 2;
    for _ in 0..8 {
        cluster.tick_after(1, HEARTBEAT);
        while !cluster.wires.is_empty() {
            if let Message::Install(install) = &mut cluster.wires[0].message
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
            cluster.deliver(0);
            cluster.assert_safe();
        }
    }
    assert_eq!(damage, 0);
    assert_eq!(cluster.values(3), cluster.values(1));
    assert!(cluster.gauge(3, "snapshots unreadable") > 0);
}

#[test]
fn a_damaged_snapshot_is_refused_and_sent_again() {
    damaged(config());
}

/// Intercepts and returns all chunks of the snapshot that `n1` sends to `n3`.
pub(crate) fn captured(cluster: &mut ManualCluster) -> Vec<Install> {
    let mut parts: Vec<Install> = Vec::new();
    for _ in 0..60 {
        cluster.tick_after(1, HEARTBEAT);
        while let Some(place) = cluster.wires.iter().position(|wire| wire.to != 2) {
            let wire = cluster.wires[place].clone();
            match install(&wire) {
                Some(part) => {
                    cluster.wires.remove(place);
                    let is_next = parts.last().is_none_or(|last| last.offset < part.offset);
                    if is_next && !part.chunk.is_empty() {
                        parts.push(part.clone());
                    }
                    let bytes = part.offset + part.chunk.len() as u64;
                    if bytes < part.id.bytes {
                        let (term, round, id) = (part.term, part.round, part.id);
                        let (outcome, by) = (Installed::Holds(bytes), Identity::default());
                        cluster.inject(3, 1, Message::Installed { term, round, id, outcome, by });
                    }
                }
                None => cluster.deliver(place),
            }
        }
    }
    parts
}

/// Figure 13: "If existing log entry has same index and term as snapshot's last included entry, retain log entries
/// following it", and otherwise "discard the entire log".
pub(crate) fn conflicts(config: Config<Journal>) {
    let parts = captured(&mut led(small(config.clone()), &[1, 2], 13));
    let position = parts[0].id.position;
    assert_eq!(position, at(1, 10));
    for (term_there, kept) in [(1, 12), (2, 10)] {
        let mut cluster = ManualCluster::new(3, config.clone());
        // The entries at indexes 10 to 12 have the term `term_there`.
        let mut list = vec![(1, 7); 9];
        list.extend([(term_there, 8); 3]);
        cluster.inject(2, 1, append(term_there, at(0, 0), &list, 0));
        for part in &parts {
            let term = Term::new(5);
            cluster.inject(3, 1, Message::Install(Install { term, ..part.clone() }));
        }
        assert_eq!(cluster.last_appended(), (5, matched(10)));
        let node = cluster.node(1);
        assert_eq!((node.base(), node.commit_index()), (position, LogIndex::new(10)));
        assert_eq!(node.last_index(), LogIndex::new(kept), "{term_there} at i10");
        assert_eq!(cluster.values(1), (1..=9).collect::<Vec<_>>());
        cluster.reboot(1);
        let node = cluster.node(1);
        assert_eq!((node.base(), node.last_index()), (position, LogIndex::new(kept)));
        assert_eq!(cluster.values(1), (1..=9).collect::<Vec<_>>());
    }
}

#[test]
fn figure_13_install_discards_a_conflicting_log_but_keeps_a_matching_one() {
    conflicts(config());
}

/// A snapshot that covers only committed entries is acknowledged like an append, and is not installed.
#[test]
fn outdated_snapshot_is_acknowledged_without_being_installed() {
    let mut cluster = led(small(plain()), &[1, 2], 13);
    let parts = captured(&mut cluster);
    write(&mut cluster, &[1, 2], 14..=23);
    let before = cluster.node(2).base();
    cluster.inject(1, 2, Message::Install(parts[0].clone()));
    assert_eq!(cluster.last_appended(), (1, matched(10)));
    assert_eq!(cluster.node(2).base(), before);
    assert_eq!(cluster.gauge(2, "snapshots begun to install"), 0);
}

/// A follower acknowledges a snapshot only once the snapshot is durable.
pub(crate) fn durable_first(config: Config<Journal>) {
    let parts = captured(&mut led(small(config.clone()), &[1, 2], 13));
    let mut cluster = ManualCluster::new(3, config);
    cluster.inject(3, 1, append(1, at(0, 0), &[], 0));
    cluster.instant_disks = false;
    cluster.wires.clear();
    for part in &parts {
        cluster.inject(3, 1, Message::Install(part.clone()));
    }
    let acknowledged = |cluster: &ManualCluster| {
        let is = |wire: &Wire| matches!(wire.message, Message::Appended { .. });
        cluster.wires.iter().any(is)
    };
    assert!(!acknowledged(&cluster));
    cluster.sync(1);
    assert!(acknowledged(&cluster));
    assert_eq!(cluster.last_appended(), (1, matched(10)));
}

#[test]
fn a_snapshot_is_acknowledged_once_it_is_durable() {
    durable_first(config());
}
