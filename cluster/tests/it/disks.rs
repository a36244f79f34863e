//! Tests simulated disks that are slow, stalled, full, torn, corrupted or wiped.

use std::time::Duration;

use cluster::sim::{Options, Sim, Stepped};
use cluster::{Cluster, Damage, DiskFault, Fault, NoAnswer, NodeState, Timestamp};

use crate::scribe::{Answer, Ask, Config, Note, Scribe, configured, done, n, pass, sim};
use crate::support::{disk, inject, reboot};

fn heard(sim: &Sim<Scribe>, node: u32) -> Vec<Note> {
    sim.node(n(node)).expect("up").heard.iter().map(|(_, note)| *note).collect()
}

const STALLED: DiskFault = DiskFault { stalled: true, ..SOUND };
const FULL: DiskFault = DiskFault { full: true, ..SOUND };
const TORN: DiskFault = DiskFault { torn: true, ..SOUND };
const SOUND: DiskFault =
    DiskFault { slow: Duration::ZERO, stalled: false, full: false, torn: false };

#[test]
fn slow_disk_delays_only_gated_effects() {
    for (seed, sync) in (0..50).flat_map(|seed| [(seed, 0), (seed, 100)]) {
        let sync = Duration::ZERO..=Duration::from_micros(sync);
        let mut sim = configured(2, Config::default(), Options { sync, ..Options::seeded(seed) });
        let slow = Duration::from_millis(100);
        disk(&mut sim, 1, DiskFault { slow, ..SOUND });
        let asked = sim.now();
        sim.submit(n(1), Ask::Append(1));
        assert!(pass(&mut sim, 100).is_empty(), "seed {seed}");
        assert_eq!(heard(&sim, 2), [Note::Soon(1)], "the network is unaffected");
        // The node keeps running too, and answers requests that do not depend on the disk.
        sim.submit(n(1), Ask::Count);
        let ends = pass(&mut sim, 20);
        assert!(ends.iter().any(|it| it.outcome == Ok(Answer::Done)), "seed {seed}");
        assert!(ends.iter().any(|it| it.outcome == Ok(Answer::Count(1))), "seed {seed}");
        assert_eq!(heard(&sim, 2), [Note::Soon(1), Note::Safe(1)]);
        disk(&mut sim, 1, SOUND);
        let sound = sim.now();
        done(&mut sim, 1, Ask::Append(2));
        assert!(sim.now().since(sound) < sound.since(asked) / 10);
    }
}

/// A write whose sync is still in progress is lost, and its request fails with `NoAnswer::Lost`.
#[test]
fn power_loss_discards_unsynced_writes_on_a_slow_disk() {
    for seed in 0..50 {
        let mut sim = sim(1, seed);
        done(&mut sim, 1, Ask::Append(1));
        disk(&mut sim, 1, DiskFault { slow: Duration::from_secs(1), ..SOUND });
        let lost = sim.submit(n(1), Ask::Append(2));
        assert!(pass(&mut sim, 500).is_empty());
        inject(&mut sim, Fault::PowerLoss);
        let ends = pass(&mut sim, 2_000);
        assert_eq!((ends[0].request, &ends[0].outcome), (lost, &Err(NoAnswer::Lost)));
        inject(&mut sim, Fault::Restart { node: n(1) });
        assert_eq!(sim.node(n(1)).expect("up").written, [1]);
    }
}

#[test]
fn stalled_disk_blocks_only_gated_effects() {
    for seed in 0..50 {
        // Include a sync time of zero, because an instantaneous disk must stall too.
        let sync = Duration::ZERO..=Duration::from_micros(if seed % 2 == 0 { 0 } else { 300 });
        let mut sim = configured(2, Config::default(), Options { sync, ..Options::seeded(seed) });
        disk(&mut sim, 1, STALLED);
        sim.submit(n(1), Ask::Append(1));
        sim.submit(n(1), Ask::Append(2));
        assert!(pass(&mut sim, 10_000).is_empty(), "seed {seed}");
        let mut soon = heard(&sim, 2);
        soon.sort_by_key(|note| format!("{note:?}"));
        assert_eq!(soon, [Note::Soon(1), Note::Soon(2)], "seed {seed}");
        assert!(sim.durable(n(1)).is_empty());
        disk(&mut sim, 1, SOUND);
        assert_eq!(pass(&mut sim, 5).len(), 2, "seed {seed}");
        assert_eq!((heard(&sim, 2).len(), sim.durable(n(1)).len()), (4, 2));
        done(&mut sim, 1, Ask::Append(3));
    }
}

/// The node learns of the sync after both the disk and the process have resumed, in either order.
#[test]
fn stalled_sync_completes_after_disk_and_process_resume() {
    for seed in 0..50 {
        let mut sim = sim(1, seed);
        disk(&mut sim, 1, STALLED);
        sim.submit(n(1), Ask::Append(1));
        pass(&mut sim, 5);
        inject(&mut sim, Fault::Pause { node: n(1) });
        if seed % 2 == 0 {
            disk(&mut sim, 1, SOUND);
            pass(&mut sim, 5);
            assert_eq!(sim.durable(n(1)), [1], "the sync completes during the pause");
            inject(&mut sim, Fault::Resume { node: n(1) });
        } else {
            inject(&mut sim, Fault::Resume { node: n(1) });
            assert!(pass(&mut sim, 5).is_empty());
            disk(&mut sim, 1, SOUND);
        }
        assert_eq!(pass(&mut sim, 5).len(), 1, "seed {seed}");
        done(&mut sim, 1, Ask::Append(2));
    }
}

/// A stalled sync does not carry over to the next incarnation.
#[test]
fn crash_discards_a_stalled_sync() {
    for seed in 0..50 {
        let mut sim = sim(1, seed);
        disk(&mut sim, 1, STALLED);
        sim.submit(n(1), Ask::Append(1));
        pass(&mut sim, 5);
        inject(&mut sim, Fault::PowerLoss);
        inject(&mut sim, Fault::Restart { node: n(1) });
        if seed % 2 == 0 {
            // No sync is pending, so healing the disk makes nothing durable.
            disk(&mut sim, 1, SOUND);
            pass(&mut sim, 5);
            assert!(sim.durable(n(1)).is_empty());
            disk(&mut sim, 1, STALLED);
        }
        let waits = sim.submit(n(1), Ask::Append(2));
        let ends = pass(&mut sim, 5);
        assert!(ends.iter().all(|it| it.request != waits), "still stalled");
        disk(&mut sim, 1, SOUND);
        assert_eq!(pass(&mut sim, 5).len(), 1);
        assert_eq!(sim.durable(n(1)), [2], "seed {seed}");
    }
}

/// The sync of a crashed process becomes due on the stalled disk before the node restarts.
#[test]
fn sync_pending_at_a_power_loss_does_not_complete_after_the_restart() {
    for seed in 0..50 {
        let mut sim = sim(1, seed);
        disk(&mut sim, 1, STALLED);
        sim.submit(n(1), Ask::Append(1));
        // For some seeds, this stops between the write and the end of its sync.
        sim.poll(sim.now() + Duration::from_micros(20 * seed));
        inject(&mut sim, Fault::PowerLoss);
        pass(&mut sim, 5);
        inject(&mut sim, Fault::Restart { node: n(1) });
        disk(&mut sim, 1, SOUND);
        done(&mut sim, 1, Ask::Append(2));
        assert_eq!(sim.durable(n(1)), [2], "seed {seed}");
    }
}

#[test]
fn write_to_a_full_disk_crashes_the_node() {
    for seed in 0..50 {
        let mut sim = sim(2, seed);
        done(&mut sim, 1, Ask::Append(1));
        disk(&mut sim, 1, FULL);
        done(&mut sim, 1, Ask::Flood { to: n(2), count: 1 });
        for _ in 0..3 {
            sim.submit(n(1), Ask::Append(2));
            assert_eq!(pass(&mut sim, 5)[0].outcome, Err(NoAnswer::Lost), "seed {seed}");
            assert_eq!(sim.state(n(1)), NodeState::Down);
            assert_eq!(sim.durable(n(1)), [1], "nothing of that record is written");
            assert_eq!(sim.refusal(n(1)), None, "a crash is not a boot failure");
            inject(&mut sim, Fault::Restart { node: n(1) });
            assert_eq!(sim.node(n(1)).expect("it boots").written, [1]);
        }
        disk(&mut sim, 1, SOUND);
        done(&mut sim, 1, Ask::Append(3));
        assert_eq!(sim.durable(n(1)), [1, 3]);
        let told = heard(&sim, 2);
        assert!(!told.contains(&Note::Soon(2)), "no effect follows the failed write: {told:?}");
    }
}

/// A torn record is truncated at boot and is excluded from all record counts.
#[test]
fn torn_tail_is_truncated() {
    let (mut torn, mut whole) = (0, 0);
    for seed in 0..200 {
        let mut sim = sim(1, seed);
        done(&mut sim, 1, Ask::Append(1));
        disk(&mut sim, 1, TORN);
        sim.submit(n(1), Ask::Append(2));
        while sim.node(n(1)).is_some_and(|it| it.written.len() < 2) {
            assert_ne!(sim.step(Timestamp::MAX), Stepped::Idle);
        }
        let power = seed % 2 == 0;
        inject(&mut sim, if power { Fault::PowerLoss } else { Fault::Crash { node: n(1) } });
        let was_torn = sim.is_torn(n(1));
        torn += u32::from(was_torn);
        let kept = sim.durable(n(1)).to_vec();
        assert!(!(was_torn && kept.len() == 2), "a torn record is not kept");
        assert!(!(power && kept.len() == 2), "a power loss discards the unsynced record");
        whole += u32::from(kept.len() == 2);
        inject(&mut sim, Fault::Restart { node: n(1) });
        assert_eq!(sim.node(n(1)).expect("it boots").written, kept, "seed {seed}");
        assert!(!sim.is_torn(n(1)));
        pass(&mut sim, 5); // wait for the request to complete
        // Record counts must start from the surviving records, or the assertions in `Scribe` fail.
        done(&mut sim, 1, Ask::Append(3));
        let all = [&kept[..], &[3]].concat();
        assert_eq!(sim.durable(n(1)), all);
        reboot(&mut sim, 1);
        assert_eq!(sim.node(n(1)).expect("it boots").written, all);
    }
    assert!(torn > 40 && whole > 20, "{torn} torn, {whole} whole");
}

/// Writes three records, applies `damage` to the record at `at_ppm`, and returns the result of a reboot.
fn rotten(at_ppm: u32, damage: Damage) -> Result<Vec<u64>, String> {
    let mut sim = sim(1, 1);
    for value in [10, 11, 12] {
        done(&mut sim, 1, Ask::Append(value));
    }
    inject(&mut sim, Fault::Rot { node: n(1), at_ppm, damage });
    assert_eq!(sim.node(n(1)).expect("up").written, [10, 11, 12], "a running node is unaffected");
    reboot(&mut sim, 1);
    match sim.refusal(n(1)).map(ToString::to_string) {
        Some(refusal) => {
            assert_eq!(sim.state(n(1)), NodeState::Down);
            assert_eq!(sim.durable(n(1)).len(), 3, "nothing is thrown away");
            inject(&mut sim, Fault::Restart { node: n(1) });
            assert!(sim.node(n(1)).is_none(), "the next boot fails too");
            Err(refusal)
        }
        None => Ok(sim.node(n(1)).expect("up").written.clone()),
    }
}

#[track_caller]
fn check(at_ppm: u32, damage: Damage, expected: Result<&[u64], &str>) {
    let expected = expected.map(<[u64]>::to_vec).map_err(str::to_owned);
    assert_eq!(rotten(at_ppm, damage), expected);
}

#[test]
fn corruption_before_intact_records_fails_the_boot() {
    check(
        0,
        Damage::Flip,
        Err("record 0 on the disk of n1: its checksum does not match, though sound records \
             follow, expected a match"),
    );
    check(
        500_000,
        Damage::Lost,
        Err("record 1 on the disk of n1: it is missing, though sound records follow, expected \
             none to be missing"),
    );
    check(
        999_999,
        Damage::Misdirected,
        Err("record 1 on the disk of n1: it carries another record's number, expected its own"),
    );
}

/// The store does not record its durable position separately; see [`Damage`].
#[test]
fn corrupt_last_record_is_treated_as_a_torn_write() {
    check(1_000_000, Damage::Flip, Ok(&[10, 11]));
    check(1_000_000, Damage::Lost, Ok(&[10, 11]));
    check(
        1_000_000,
        Damage::Misdirected,
        Err("record 2 on the disk of n1: it carries another record's number, expected its own"),
    );
}

/// Corruption of the last record becomes detectable after more records are appended.
#[test]
fn corruption_is_detected_once_records_follow_it() {
    let mut sim = sim(1, 1);
    let rot = Fault::Rot { node: n(1), at_ppm: 1_000_000, damage: Damage::Flip };
    inject(&mut sim, rot.clone());
    done(&mut sim, 1, Ask::Append(10));
    inject(&mut sim, rot);
    done(&mut sim, 1, Ask::Append(11));
    reboot(&mut sim, 1);
    assert_eq!(sim.refusal(n(1)).expect("refused").position, 0);
    inject(&mut sim, Fault::Wipe { node: n(1) });
    inject(&mut sim, Fault::Restart { node: n(1) });
    assert_eq!(sim.refusal(n(1)), None, "a new disk helps");
    done(&mut sim, 1, Ask::Append(12));
}

#[test]
fn all_damaged_records_at_the_tail_are_truncated() {
    let mut sim = sim(1, 1);
    for value in [10, 11, 12] {
        done(&mut sim, 1, Ask::Append(value));
    }
    for (at_ppm, damage) in [(1_000_000, Damage::Flip), (500_000, Damage::Lost)] {
        inject(&mut sim, Fault::Rot { node: n(1), at_ppm, damage });
    }
    reboot(&mut sim, 1);
    assert_eq!(sim.node(n(1)).expect("it boots").written, [10]);
    done(&mut sim, 1, Ask::Append(13));
    reboot(&mut sim, 1);
    assert_eq!(sim.node(n(1)).expect("it boots").written, [10, 13]);
}

#[test]
fn wiped_node_restarts_with_an_empty_disk() {
    for down in [false, true] {
        let mut sim = sim(2, 1);
        done(&mut sim, 1, Ask::Append(1));
        let lost = sim.submit(n(1), Ask::Ignore);
        pass(&mut sim, 5);
        if down {
            inject(&mut sim, Fault::Crash { node: n(1) });
        }
        inject(&mut sim, Fault::Wipe { node: n(1) });
        assert_eq!(sim.state(n(1)), NodeState::Down);
        let ends = pass(&mut sim, 5);
        assert_eq!((ends[0].request, &ends[0].outcome), (lost, &Err(NoAnswer::Lost)));
        assert!(sim.durable(n(1)).is_empty());
        inject(&mut sim, Fault::Restart { node: n(1) });
        assert!(sim.node(n(1)).expect("it boots").written.is_empty());
        done(&mut sim, 1, Ask::Append(2));
        assert_eq!(sim.durable(n(1)), [2]);
    }
}

/// The disk discards forgotten records, counted from boot, but may keep the last few. The remaining records keep their
/// order through damage and crashes.
#[test]
fn records_marked_obsolete_are_discarded_from_the_disk() {
    let mut sim = sim(1, 4);
    (1..=20).for_each(|value| done(&mut sim, 1, Ask::Append(value)));
    done(&mut sim, 1, Ask::Forget(19));
    assert_eq!(sim.durable(n(1)), [17, 18, 19, 20]);
    let recovered = sim.recovered(n(1)).expect("up").expect("sound");
    assert_eq!((sim.forgotten(n(1)), recovered.written), (16, vec![17, 18, 19, 20]));
    done(&mut sim, 1, Ask::Forget(2));
    done(&mut sim, 1, Ask::Forget(0));
    assert_eq!(sim.durable(n(1)), [17, 18, 19, 20], "discarded records do not return");
    reboot(&mut sim, 1);
    pass(&mut sim, 10);
    assert_eq!(sim.node(n(1)).expect("up").written, [17, 18, 19, 20]);
    (21..=32).for_each(|value| done(&mut sim, 1, Ask::Append(value)));
    // Keep the fifth record since boot. All older records are discarded, including those from before the boot.
    done(&mut sim, 1, Ask::Forget(5));
    assert_eq!(sim.durable(n(1)), [25, 26, 27, 28, 29, 30, 31, 32]);
    done(&mut sim, 1, Ask::Forget(99));
    assert_eq!(sim.durable(n(1)), [0u64; 0], "the count is clamped to the existing records");
    done(&mut sim, 1, Ask::Append(33));
    assert_eq!(sim.node(n(1)).expect("up").durable.0, 13, "the count continues");
    done(&mut sim, 1, Ask::Append(34));
    inject(&mut sim, Fault::Rot { node: n(1), at_ppm: 0, damage: Damage::Flip });
    reboot(&mut sim, 1);
    let refusal = sim.refusal(n(1)).expect("sound records follow");
    assert_eq!(refusal.position, 0);
}
