//! Tests of the log entries that a leader retains for a lagging follower, on a manually driven cluster.

use raft::{Config, LogIndex};

use crate::journal::Journal;
use crate::sim_cluster::{HEARTBEAT, config};
use crate::snapshots::{led, small, with_n3_behind, write};

/// While a follower installs a snapshot, the leader keeps accepting writes and taking snapshots. The follower must not
/// need a second snapshot afterwards (hashicorp/raft#212, braft#423).
pub(crate) fn one_snapshot_suffices(config: Config<Journal>) {
    let config = small(config).with_lag_max(1_000);
    let mut cluster = led(config, &[1, 2], 23);
    let mut value = 24;
    cluster.tick_after(1, HEARTBEAT);
    for step in 0..400 {
        if cluster.gauge(3, "snapshots installed") > 0 && cluster.wires.is_empty() {
            break;
        }
        // The leader accepts a write for every second message, so it takes a new snapshot every few chunks.
        let Some(place) = cluster.wires.iter().position(|wire| wire.involves(3)) else {
            cluster.tick_after(1, HEARTBEAT);
            continue;
        };
        cluster.deliver(place);
        if step % 2 == 0 {
            cluster.write(1, value);
            value += 1;
        }
        cluster.deliver_all(|wire| !wire.involves(3));
    }
    assert!(cluster.node(1).snapshot_index() > LogIndex::new(25), "it took more snapshots");
    cluster.heartbeats(1, &[1, 2, 3], 4);
    assert_eq!(cluster.values(3), cluster.values(1));
    assert_eq!(cluster.gauge(3, "snapshots begun to install"), 1, "no loop");
    assert_eq!(cluster.gauge(3, "snapshots installed"), 1);
}

#[test]
fn follower_needs_only_one_snapshot_despite_continuous_writes() {
    one_snapshot_suffices(config());
}

/// The leader retains at most `lag_max` entries for a follower, and none once the follower stops responding.
#[test]
fn the_log_kept_for_a_follower_is_bounded() {
    let config = small(config()).with_lag_max(15);
    let mut cluster = led(config.clone(), &[1, 2], 3);
    cluster.heartbeats(1, &[1, 2, 3], 3);
    write(&mut cluster, &[1, 2], 4..=12);
    assert_eq!(cluster.node(1).base().index.get(), 4, "n3's match index");
    write(&mut cluster, &[1, 2], 13..=40);
    assert_eq!(cluster.node(1).base().index.get(), 40 - 15, "not more than lag_max");
    cluster.heartbeats(1, &[1, 2], 20);
    assert_eq!(cluster.node(1).base().index.get(), 40, "n3 does not answer");
    assert_eq!(cluster.node(2).base().index.get(), 40, "followers retain nothing");
}

/// A follower does not respond while it restores a snapshot. The leader retains the following entries for an extra
/// period that depends on the snapshot's size.
#[test]
fn log_is_retained_while_a_follower_restores_a_snapshot() {
    let mut cluster = with_n3_behind(config());
    let base = cluster.node(1).base();
    cluster.tick_after(1, HEARTBEAT);
    while cluster.gauge(3, "snapshots installed") == 0 {
        cluster.deliver_first(|wire| wire.involves(3));
    }
    cluster.wires.retain(|wire| wire.from != 3);
    write(&mut cluster, &[1, 2], 24..=40);
    cluster.heartbeats(1, &[1, 2], 18);
    assert_eq!(cluster.node(1).base(), base, "20 heartbeats");
    cluster.heartbeats(1, &[1, 2], 1);
    assert!(cluster.node(1).base() > base);
}

/// A follower within `keep_behind` entries needs no snapshot.
#[test]
fn slightly_lagging_follower_catches_up_without_a_snapshot() {
    let config = small(config()).with_keep_behind(8).with_lag_max(8);
    let mut cluster = led(config, &[1, 2, 3], 8);
    write(&mut cluster, &[1, 2], 9..=14);
    assert_eq!(cluster.node(1).base().index.get(), 7);
    cluster.heartbeats(1, &[1, 2, 3], 3);
    assert_eq!(cluster.values(3), cluster.values(1));
    assert_eq!(cluster.gauge(3, "snapshots begun to install"), 0);
}
