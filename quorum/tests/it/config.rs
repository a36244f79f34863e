//! Validation of configurations, and the guarantees of valid configurations.

use std::time::Duration;

use cluster::{Members, Node};
use quorum::{Config, Guarantee, Level, Repair, Replica, Versioning};

use crate::datacentres::east_and_west;
use crate::tables::Fragile;

#[track_caller]
fn check(config: Config, expected: &str) {
    let members = Members::first(3).expect("a cluster");
    let result = Replica::validate(&config, &members);
    let said = result.map_or_else(|invalid| invalid.to_string(), |()| "fine".into());
    assert_eq!(said, expected);
}

#[test]
fn invalid_setting_is_rejected_with_its_name() {
    let config = Config::default;
    check(config(), "fine");
    check(config().with_quorums(3, 1, 1), "fine");
    let n = "between 1 and 3 (at most the nodes of the cluster, and 64)";
    check(
        config().with_replication(4),
        "replication is 4, expected at most 3, the number of nodes: correct the options, so that the node lists all its \
         peers or joins them",
    );
    check(config().with_replication(0), &format!("replication is 0, expected {n}"));
    let q = "between 1 and 3 (at most the replication)";
    check(config().with_read_quorum(0), &format!("read_quorum is 0, expected {q}"));
    check(config().with_read_quorum(4), &format!("read_quorum is 4, expected {q}"));
    check(config().with_write_quorum(0), &format!("write_quorum is 0, expected {q}"));
    check(config().with_write_quorum(4), &format!("write_quorum is 4, expected {q}"));
    check(
        config().with_virtual_nodes(0),
        "virtual_nodes is 0, expected between 1 and 4096 (at most 4096)",
    );
    check(config().with_hint_replay_batch(0), "hint_replay_batch is 0, expected at least 1");
    check(config().with_operations_max(0), "operations_max is 0, expected at least 1");
    // A record that is too large for the log would stop the node.
    check(config().with_entry_bytes_max(Config::ENTRY_BYTES_MAX), "fine");
    check(
        config().with_entry_bytes_max(256 << 20),
        "entry_bytes_max is 268435456, expected between 0 and 268435200 (at most the capacity of a log record)",
    );
    check(config().with_timeout(Duration::ZERO), "timeout is 0ns, expected at least 1µs");
    check(
        config().with_suspect_after(Duration::from_millis(1)),
        "suspect_after is 1ms, expected at least the probe interval, 100ms",
    );
}

#[test]
fn guarantee_follows_from_quorums_versioning_and_repair() {
    let of = |(n, r, w), versioning, repair| {
        let config = Config::default().with_quorums(n, r, w);
        config.with_versioning(versioning).with_repair(repair).guarantee()
    };
    use {Guarantee::*, Repair::*, Versioning::*};
    for repair in [WriteBack, Background, Off] {
        assert_eq!(of((3, 1, 2), Tagged, repair), Convergent);
        assert_eq!(of((3, 2, 2), WallClock, repair), Convergent);
    }
    assert_eq!(of((3, 2, 2), Tagged, Off), Regular);
    assert_eq!(of((3, 2, 2), Tagged, Background), Regular);
    assert_eq!(of((3, 2, 2), Tagged, WriteBack), Linearizable);
    assert_eq!(of((3, 1, 3), Tagged, WriteBack), Linearizable);
    assert!(Convergent < Regular && Regular < Linearizable);
    // A write to 1 of 3 replicas overlaps every read of 3, and a read of 1 overlaps every write to 3. They do not
    // overlap each other, so neither may claim the stronger guarantee.
    let all = Config::default().with_quorums(3, 3, 3);
    assert_eq!(all.read_guarantee(1), Convergent);
    assert_eq!(all.write_guarantee(1), Convergent);
    assert_eq!(all.write_guarantee(3), Linearizable);
}

#[test]
fn peers_must_agree_only_on_the_settings_that_affect_quorums() {
    let settings = |config| Replica::settings(&config, &Members::first(6).expect("a cluster"));
    let config = Config::default;
    for (other, agrees) in [
        (config().with_levels(Level::Quorum, Level::EachQuorum), true),
        (config().with_levels(Level::LocalQuorum, Level::Quorum).with_hints_max(1), true),
        (config().with_replication(4), false),
        (config().with_read_quorum(3), false),
        (config().with_write_quorum(3), false),
        (config().with_virtual_nodes(3), false),
        (config().with_entry_bytes_max(3), false),
        (config().with_versioning(Versioning::WallClock), false),
    ] {
        assert_eq!(settings(other.clone()) == settings(config()), agrees, "{other:?}");
    }
    let local = config().with_levels(Level::LocalOne, Level::All);
    assert_eq!(settings(local.clone()).get("read-quorum"), Some("1"));
    let two = settings(local.with_datacentres(east_and_west()));
    assert_eq!(two.get("replication"), Some("3 in east, 3 in west"));
    assert_eq!(two.get("read-quorum"), Some("local-one"));
}

#[test]
fn changed_member_list_may_differ_from_the_datacentres() {
    let (config, members) = (Config::default(), Members::first(2).expect("a cluster"));
    assert!(Replica::validate_changed(&config, &members).is_err());
    let config = config.with_datacentres(east_and_west());
    assert!(Replica::validate(&config, &members).is_err());
    assert!(Replica::validate_changed(&config, &members).is_ok());
}

#[test]
fn default_limits_and_their_bounds() {
    let config = Config::default();
    assert_eq!(config.hint_window(), Duration::from_secs(10_800));
    assert_eq!(config.anti_entropy_interval(), Duration::from_secs(1));
    assert_eq!((config.memory_max(), config.stale_bytes_max()), (256 << 20, 64 << 20));
    check(config.clone().with_suspect_after(config.probe_interval()), "fine");
    check(config.with_stale_bytes_max(1023), "stale_bytes_max is 1023, expected at least 1024");
}

#[test]
fn configurations_are_equal_only_with_the_same_storage_engine() {
    let [one, other] = [1, 1].map(|seed| Config::default().with_tables(Fragile::seeded(seed)));
    assert!(one == one.clone() && one != other);
}
