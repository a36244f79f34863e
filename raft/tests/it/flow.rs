//! Tests of flow control: the limits on appends and bytes in flight, and recovery from lost messages.

use std::assert_matches;
use std::time::Duration;

use cluster::{Cluster, LinkFault};
use raft::{Change, Config, Error, Reply, Request};

use crate::journal::Journal;
use crate::manual_cluster::ManualCluster;
use crate::sim_cluster::{SECOND, SimCluster, config};

/// Limits an append to three commands and the window to eight. A `Journal` command has eight bytes.
fn small(config: Config<Journal>) -> Config<Journal> {
    config.with_append_bytes_max(24).with_inflight_bytes_max(64)
}

fn written(cluster: &ManualCluster, id: u32) -> usize {
    cluster.node(id).last_index().get() as usize - 1
}

#[test]
fn a_command_that_is_too_large_is_refused() {
    let mut cluster = ManualCluster::led(3, config().with_entry_bytes_max(7));
    let request = cluster.write(1, 10);
    cluster.assert_failed(request, Error::TooLarge { bytes: 8, limit: 7 });
    assert_eq!(written(&cluster, 1), 0);
    assert!(cluster.wires.is_empty(), "nothing was done");
}

#[test]
fn appends_and_windows_are_bounded_by_bytes() {
    let mut cluster = ManualCluster::led(3, small(config()));
    cluster.write_all(1, 1..=50);
    // The window holds exactly eight entries of eight bytes.
    assert_eq!(cluster.appends_to(2), [1; 8]);
    cluster.wires.clear();
    cluster.tick(1);
    // The window is full, so the heartbeat is an empty append.
    assert_eq!(cluster.appends_to(2), [0]);
    assert_eq!(cluster.appends_to(3), [0]);
    // The followers reject the heartbeat. The leader sends one probe, and then the rest in appends of three entries.
    let mut largest = 0;
    while !cluster.wires.is_empty() {
        let (two, three) = (cluster.appends_to(2), cluster.appends_to(3));
        largest = largest.max(two.iter().copied().max().unwrap_or(0));
        assert!(two.iter().sum::<usize>() <= 10 && three.iter().sum::<usize>() <= 10);
        cluster.deliver(0);
    }
    assert_eq!(largest, 3);
    assert_eq!((written(&cluster, 2), written(&cluster, 3)), (50, 50));
    assert_eq!(cluster.commit(1), 51);
}

/// An entry cannot be split, so one entry is always allowed regardless of its size.
#[test]
fn in_flight_window_smaller_than_an_entry_allows_one_entry_at_a_time() {
    let mut cluster =
        ManualCluster::led(3, config().with_append_bytes_max(1).with_inflight_bytes_max(1));
    cluster.write_all(1, 1..=5);
    assert_eq!(cluster.appends_to(2), [1]);
    cluster.settle(&[1, 2, 3]);
    assert_eq!(cluster.commit(1), 6);
}

/// A common mistake is to let lost appends occupy the window forever.
#[test]
fn lost_appends_do_not_block_the_window() {
    windows_open_again(config());
}

pub(crate) fn windows_open_again(config: Config<Journal>) {
    let mut cluster = ManualCluster::led(3, small(config));
    for round in 1..=20 {
        cluster.write_all(1, (1..=8).map(|value| round * 10 + value));
        // All appends are lost, and so is the following probe.
        cluster.wires.clear();
        cluster.tick(1);
        cluster.wires.clear();
        cluster.beat(1, &[2, 3], Duration::from_millis(100));
        assert_eq!(written(&cluster, 2), 8 * round as usize, "round {round}");
        assert_eq!(cluster.commit(1), 1 + 8 * round);
    }
}

/// The window also reopens if the appends arrive but their acknowledgements are lost.
#[test]
fn lost_acknowledgements_do_not_block_the_window() {
    let mut cluster = ManualCluster::led(3, small(config()));
    for round in 1..=20 {
        cluster.write_all(1, (1..=8).map(|value| round * 10 + value));
        cluster.deliver_all(|wire| wire.to != 1);
        cluster.wires.clear();
        cluster.beat(1, &[2, 3], Duration::from_millis(100));
        assert_eq!(cluster.commit(1), 1 + 8 * round);
    }
}

/// hashicorp/raft#541 and #612: a follower on a lossy link received heartbeats but no entries. Here the follower must
/// keep up while the link is lossy, with windows of 2 and 1000.
#[test]
fn follower_on_a_lossy_link_does_not_starve() {
    for seed in 0..10 {
        for window in [2, 1000] {
            let config = config().with_inflight_max(window).with_entries_max(16);
            let mut cluster = SimCluster::new(3, config, seed);
            cluster.await_leader();
            cluster.inject(&cluster::Fault::Links(LinkFault {
                loss_ppm: 100_000,
                duplicate_ppm: 50_000,
                delay_ppm: 300_000,
                delay_max: Duration::from_millis(30),
            }));
            let mut value = 0;
            for _ in 0..200 {
                if let Some(leader) = cluster.leader() {
                    for _ in 0..10 {
                        value += 1;
                        cluster.submit(leader, value);
                    }
                }
                cluster.run(Duration::from_millis(10));
            }
            let last_index = |id| cluster.node(id).last_index().get();
            let ends: Vec<u64> = cluster.members().into_iter().map(last_index).collect();
            let (least, most) = (ends.iter().min().unwrap(), ends.iter().max().unwrap());
            // The lag is less than 200 ms worth of writes.
            assert!(most - least < 200, "seed {seed}, window {window}: {least} of {most}");
            cluster.inject(&cluster::Fault::Links(LinkFault::default()));
            let healed = cluster.sim.now();
            let journal = cluster.await_convergence();
            let took = cluster.sim.now().since(healed);
            assert!(took < SECOND, "seed {seed}, window {window}: {took:?}");
            assert!(journal.len() > 1_000, "only {} were written", journal.len());
        }
    }
}

/// An unresponsive follower must not consume leader memory or delay writes. Its removal must not wait for it either, as
/// it did in openraft#1810.
#[test]
fn hung_follower_blocks_neither_writes_nor_its_removal() {
    let mut cluster = SimCluster::new(3, config().with_entries_max(8).with_inflight_max(4), 5);
    cluster.write(1);
    let leader = cluster.await_leader();
    let hung = cluster.others(leader)[0];
    cluster.inject(&cluster::Fault::Pause { node: hung });
    let (before, _) = cluster.sim.messages();
    for value in 2..500 {
        let answer = cluster.ask(leader, Request::Write(value), SECOND);
        assert_matches!(answer, Some(Ok(Ok(Reply::Written { .. }))));
    }
    let (after, _) = cluster.sim.messages();
    // One append and one reply per write, plus four appends to the hung follower, plus heartbeats.
    assert!(after - before < 500 * 2 + 200, "{}", after - before);
    let removed = cluster.ask(leader, Request::Change(Change::Remove(hung)), SECOND);
    assert_matches!(removed, Some(Ok(Ok(Reply::Changed { .. }))));
    for value in 500..600 {
        let answer = cluster.ask(leader, Request::Write(value), SECOND);
        assert_matches!(answer, Some(Ok(Ok(Reply::Written { .. }))));
    }
    let added = cluster.ask(leader, Request::Change(Change::AddVoter(hung)), SECOND / 10);
    assert!(added.is_none(), "it cannot catch up: {added:?}");
    cluster.inject(&cluster::Fault::Resume { node: hung });
    assert_eq!(cluster.await_convergence().len(), 599);
}
