//! Log compaction: the size of a node's log depends on its live data, not on the total ever written.

use std::time::Duration;

use cluster::{Effect, EffectsOf, Input, Node, Now, Timestamp, WallTime};
use quorum::{Config, Entry, Incarnation, Key, Message, OpId, Record, Replica, Request, Version};

use crate::rig::{Rig, boot, entry, gauge, n};
use crate::wire::{all, dropping, sent_to};

/// The smallest permitted value of `stale_bytes_max`.
const STALE_MAX: usize = 1 << 10;

fn config() -> Config {
    Config::default().with_stale_bytes_max(STALE_MAX)
}

/// Returns a 128-byte value that is unique to `number`.
fn value(number: usize) -> Vec<u8> {
    number.to_be_bytes().repeat(16)
}

fn bytes(records: &[Record]) -> usize {
    let size = |record: &Record| match record {
        Record::Stored { key, entry } | Record::Hinted { key, entry, .. } => {
            key.as_str().len() + entry.value.as_ref().map_or(0, |value| value.as_bytes().len())
        }
        _ => 0,
    };
    records.iter().map(size).sum()
}

#[test]
fn overwritten_values_are_dropped_from_the_log() {
    let mut rig = Rig::new(config(), 3);
    rig.done(n(1), Request::put("written once", "value"));
    rig.done(n(1), Request::put("deleted", "value"));
    rig.done(n(1), Request::delete("deleted"));
    let needed = 20 * (value(0).len() + 8);
    for number in 0..5_000 {
        let key = format!("key {}", number % 20);
        rig.done(n(1), Request::put(key.as_str(), value(number).as_slice()));
        let held = bytes(rig.disk(n(2)));
        assert!(held < 4 * needed + 2 * STALE_MAX, "{held} bytes after {number} writes");
    }
    let before = rig.node(n(2)).incarnation();
    rig.power_cycle();
    assert_eq!(rig.read(n(3), "written once", all), "value");
    assert_eq!(rig.read(n(3), "deleted", all).0, None);
    for number in 4_980..5_000 {
        let seen = rig.read(n(2), &format!("key {}", number % 20), all);
        assert_eq!(seen.0.expect("written").as_bytes(), value(number));
    }
    assert_eq!(Some(rig.node(n(2)).incarnation()), before.next());
    assert_eq!(rig.violation, None);
}

/// A store drops a prefix of the obsolete records, but not always all of them. Pending hints are rewritten too, and
/// delivered hints must not reappear.
#[test]
fn node_recovers_the_same_state_however_many_obsolete_records_were_dropped() {
    let mut rig = Rig::new(config(), 3);
    for is_away in [true, false, true] {
        for number in 0..100 {
            let key = format!("key {}", number % 10);
            rig.request(n(1), Request::put(key.as_str(), value(number).as_slice()));
            rig.run(Duration::from_millis(10), dropping(|it| is_away && it.to == n(3)));
        }
    }
    rig.run(Duration::from_secs(1), dropping(sent_to(n(3))));
    let node = rig.node(n(1));
    assert_eq!(node.hint_count(), 10);
    let disks: Vec<_> = rig.disks(n(1)).collect();
    assert!(disks.len() > 300, "only {} records are obsolete", disks.len());
    for records in disks {
        let again = boot(&config(), 3, records).expect("a valid log");
        assert!(again.entries().eq(node.entries()), "from {:?} on", records[0]);
        assert_eq!(again.hint_count(), node.hint_count());
        assert_eq!(Some(again.incarnation()), node.incarnation().next());
    }
    rig.reboot(n(1));
    rig.run(Duration::from_secs(2), all);
    assert_eq!(rig.node(n(1)).hint_count(), 0);
    assert_eq!(quorum::invariants::converged(rig.nodes()), Ok(()));
    assert_eq!(rig.violation, None);
}

/// A compaction that has started completes even if the node receives no more writes.
#[test]
fn compaction_completes_on_an_idle_node() {
    let mut rig = Rig::new(config().with_stale_bytes_max(100 << 10), 3);
    for number in 0..3_000 {
        let key = format!("key {}", number % 1_000);
        rig.done(n(1), Request::put(key.as_str(), value(number).as_slice()));
        let begins = |record: &Record| matches!(record, Record::Again { .. });
        if rig.disk(n(2)).iter().rev().take(2).any(begins) {
            let before = rig.disk(n(2)).len();
            rig.run(Duration::from_secs(1), all);
            assert!(rig.disk(n(2)).len() < before / 2 + 100, "{before} records");
            return;
        }
    }
    panic!("no compaction started");
}

/// Boots a node from these records, and returns the keys of the hints that it sends to live peers.
fn hinted(config: &Config, records: &[Record]) -> Vec<Key> {
    let mut out = EffectsOf::<Replica>::new();
    let mut node = boot(config, 3, records).expect("a valid log");
    let now = Now { monotonic: Timestamp::from_millis(1_000), wall: WallTime::from_nanos(0) };
    node.handle(now, Input::Timer, &mut out);
    let hints = out.drain().filter_map(|effect| match effect {
        Effect::Send { message: Message::Hint { key, .. }, .. } => Some(key),
        _ => None,
    });
    hints.collect()
}

/// After the hint limit is lowered, the same hints are kept whether or not the log was compacted in between.
#[test]
fn dropped_hints_do_not_displace_kept_hints_after_a_restart() {
    let op = OpId { incarnation: Incarnation::new(1), count: 1 };
    let entry = Entry { version: Version::new(1, n(1), op), value: Some("value".into()) };
    let hint = |key: &str| Record::Hinted { to: n(2), key: key.into(), entry: entry.clone() };
    let incarnation = Incarnation::new(1);
    let mut records = vec![Record::Booted { incarnation }];
    records.extend(["e", "d", "c", "b", "a"].map(hint));
    let config = Config::default().with_hints_max(2);
    let kept = hinted(&config, &records);
    assert_eq!(kept, [Key::from("a"), Key::from("b")]);
    records.push(Record::Again { incarnation });
    records.extend(["a", "b"].map(hint));
    for cut in 0..=6 {
        assert_eq!(hinted(&config, &records[cut..]), kept, "from {cut} on");
    }
}

/// Each record has about 100 bytes. There are 200 live records, and the allowance covers 100 more.
#[test]
fn compaction_starts_at_its_threshold_and_runs_twice_as_fast_as_the_writes() {
    let config = config().with_stale_bytes_max(10_000);
    let mut records = Rig::new(config.clone(), 3).disk(n(1)).to_vec();
    for key in (100..200).map(|key| Key::from(key.to_string())) {
        records.push(Record::Stored { key: key.clone(), entry: entry(1, 49) });
        records.push(Record::Hinted { to: n(3), key, entry: entry(1, 49) });
    }
    let mut rig = Rig::new(config, 3);
    rig.replace_disk(n(1), records);
    let mut lengths = Vec::new();
    for counter in 2..800 {
        rig.store("100", entry(counter, 49));
        lengths.push(rig.disk(n(1)).len());
        assert!((rig.gauge(n(1), "log-bytes") as usize / 100).abs_diff(rig.disk(n(1)).len()) < 8);
    }
    let start = lengths.windows(2).position(|it| it[1] > it[0] + 1).expect("a start");
    let end = lengths.windows(2).position(|it| it[1] < it[0]).expect("an end");
    assert!((290..305).contains(&start) && (95..105).contains(&(end - start)), "{start}..{end}");
}

#[test]
fn idle_node_spreads_a_compaction_over_several_probe_intervals() {
    let mut rig = Rig::new(config(), 3);
    for count in 0..201 {
        rig.store(format!("{:02}", count % 100), entry(1 + count, 10_000));
    }
    let is_done = |_: &u32| {
        rig.pass(Duration::from_millis(100));
        rig.disk(n(1)).len() < 110
    };
    assert_eq!((1..10).find(is_done), Some(4), "a megabyte at 256 KiB per interval");
}

#[test]
fn boot_refuses_invalid_ballots_and_drops_hints_beyond_the_limits() {
    let booted = Record::Booted { incarnation: Incarnation::new(1) };
    for record in [
        Record::Again { incarnation: Incarnation::new(2) },
        Record::Promised { key: Key::cell("key"), ballot: Version::ZERO },
    ] {
        assert_eq!(boot(&config(), 3, &[booted.clone(), record]).expect_err("corrupt").position, 1);
    }
    let hint = |to, key: &str, bytes| Record::Hinted {
        to: n(to),
        key: key.into(),
        entry: entry(1, bytes),
    };
    let records = [booted, hint(1, "a", 9), hint(2, "b", 9), hint(2, "c", 10), hint(2, "d", 9)];
    for (config, kept) in [
        (config().with_entry_bytes_max(10), 2),
        (config().with_hint_bytes_max(31), 3),
        (config().with_hint_bytes_max(30), 2),
        (config().with_hints_max(1), 1),
    ] {
        let node = boot(&config, 3, &records).expect("a valid log");
        assert_eq!((gauge(&node, "hints"), gauge(&node, "hints-dropped")), (kept, 4 - kept));
    }
}
