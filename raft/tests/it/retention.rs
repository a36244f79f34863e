//! Tests of the log entries that a leader retains for a lagging follower, on a manually driven cluster.

use raft::{Config, LogIndex};

use crate::journal::Journal;
use crate::manual_cluster::n;
use crate::sim_cluster::config;
use crate::snapshots::{HEARTBEAT, gauge, heartbeats, led, small, values, write};

/// While a follower installs a snapshot, the leader keeps accepting writes and taking snapshots. The follower must not
/// need a second snapshot afterwards (hashicorp/raft#212, braft#423).
pub(crate) fn no_loop(config: Config<Journal>) {
    let config = small(config).with_lag_max(1_000);
    let mut table = led(config, &[1, 2], 23);
    let mut value = 24;
    table.tick_after(n(1), HEARTBEAT);
    for step in 0..400 {
        if gauge(&table, 3, "snapshots installed") > 0 && table.wires.is_empty() {
            break;
        }
        // The leader accepts a write for every second message, so it takes a new snapshot every few chunks.
        let Some(place) = table.wires.iter().position(|wire| wire.to == n(3) || wire.from == n(3))
        else {
            table.tick_after(n(1), HEARTBEAT);
            continue;
        };
        table.deliver(place);
        if step % 2 == 0 {
            table.write(n(1), value);
            value += 1;
        }
        while let Some(place) =
            table.wires.iter().position(|wire| wire.to != n(3) && wire.from != n(3))
        {
            table.deliver(place);
        }
    }
    assert!(table.node(n(1)).snapshot_index() > LogIndex::new(25), "it took more snapshots");
    heartbeats(&mut table, 1, &[1, 2, 3], 4);
    assert_eq!(values(&table, 3), values(&table, 1));
    assert_eq!(gauge(&table, 3, "snapshots begun to install"), 1, "no loop");
    assert_eq!(gauge(&table, 3, "snapshots installed"), 1);
}

#[test]
fn follower_needs_only_one_snapshot_despite_continuous_writes() {
    no_loop(config());
}

/// The leader retains at most `lag_max` entries for a follower, and none once the follower stops responding.
#[test]
fn the_log_kept_for_a_follower_is_bounded() {
    let config = small(config()).with_lag_max(15);
    let mut table = led(config.clone(), &[1, 2], 3);
    heartbeats(&mut table, 1, &[1, 2, 3], 3);
    write(&mut table, &[1, 2], 4..=12);
    assert_eq!(table.node(n(1)).base().index.get(), 4, "n3's match index");
    write(&mut table, &[1, 2], 13..=40);
    assert_eq!(table.node(n(1)).base().index.get(), 40 - 15, "not more than lag_max");
    heartbeats(&mut table, 1, &[1, 2], 20);
    assert_eq!(table.node(n(1)).base().index.get(), 40, "n3 does not answer");
    assert_eq!(table.node(n(2)).base().index.get(), 40, "followers retain nothing");
}

/// A follower does not respond while it restores a snapshot. The leader retains the following entries for an extra
/// period that depends on the snapshot's size.
#[test]
fn log_is_retained_while_a_follower_restores_a_snapshot() {
    let mut table = led(small(config()), &[1, 2], 23);
    let base = table.node(n(1)).base();
    table.tick_after(n(1), HEARTBEAT);
    while gauge(&table, 3, "snapshots installed") == 0 {
        let place = table.wires.iter().position(|wire| wire.from == n(3) || wire.to == n(3));
        table.deliver(place.expect("a part is under way"));
    }
    table.wires.retain(|wire| wire.from != n(3));
    write(&mut table, &[1, 2], 24..=40);
    heartbeats(&mut table, 1, &[1, 2], 18);
    assert_eq!(table.node(n(1)).base(), base, "20 heartbeats");
    heartbeats(&mut table, 1, &[1, 2], 1);
    assert!(table.node(n(1)).base() > base);
}

/// A follower within `keep_behind` entries needs no snapshot.
#[test]
fn slightly_lagging_follower_catches_up_without_a_snapshot() {
    let config = small(config()).with_keep_behind(8).with_lag_max(8);
    let mut table = led(config, &[1, 2, 3], 8);
    write(&mut table, &[1, 2], 9..=14);
    assert_eq!(table.node(n(1)).base().index.get(), 7);
    heartbeats(&mut table, 1, &[1, 2, 3], 3);
    assert_eq!(values(&table, 3), values(&table, 1));
    assert_eq!(gauge(&table, 3, "snapshots begun to install"), 0);
}
