//! Tests crashes between effects, and disk faults, in the threaded runtime.

use std::time::{Duration, Instant};

use cluster::threads::{Refusal, Threads};
use cluster::{Cluster, Damage, DiskFault, Fault, NoAnswer, NodeState};

use crate::scribe::{Answer, Ask, Config, Scribe, eventually, n};
use crate::support::{disk, inject, reboot};
use crate::threads_calls::{LONG, count, gauge, outcome_of, start, try_append};

fn append(cluster: &Threads<Scribe>, value: u64) {
    assert_eq!(cluster.caller().call(n(1), Ask::Append(value), LONG).wait(), Ok(Answer::Done));
}

/// An append has seven effects: the record, two messages to each of two peers, the response and the event. The record
/// is durable immediately, so no effect is delayed.
#[test]
fn node_can_crash_after_each_effect_of_a_batch() {
    for effects in 0..=7_u32 {
        let mut cluster = start(3, Config::default());
        inject(&mut cluster, Fault::CrashAfter { node: n(1), effects });
        let answered = try_append(&mut cluster, 7);
        let expected = if effects >= 6 { Ok(Answer::Done) } else { Err(NoAnswer::Lost) };
        assert_eq!(answered, expected, "{effects} effects");
        assert_eq!(cluster.state(n(1)), NodeState::Down, "{effects} effects");
        // The messages reached the peers' inboxes before the node crashed.
        let heard = |node| gauge(&cluster, node, "heard") as u32;
        assert_eq!(heard(2) + heard(3), effects.clamp(1, 5) - 1, "{effects} effects");
        inject(&mut cluster, Fault::Restart { node: n(1) });
        assert_eq!(count(&cluster), u64::from(effects > 0), "{effects} effects");
        append(&cluster, 8);
        cluster.shutdown();
    }
}

#[test]
fn restart_cancels_a_scheduled_crash() {
    let mut cluster = start(1, Config::default());
    inject(&mut cluster, Fault::CrashAfter { node: n(1), effects: 0 });
    inject(&mut cluster, Fault::Restart { node: n(1) });
    append(&cluster, 1);
    inject(&mut cluster, Fault::CrashAfter { node: n(1), effects: 0 });
    reboot(&mut cluster, 1);
    append(&cluster, 2);
    cluster.shutdown();
}

#[test]
fn slow_disk_delays_only_gated_effects() {
    let mut cluster = start(2, Config::default());
    let slow = Duration::from_millis(200);
    disk(&mut cluster, 1, DiskFault { slow, ..DiskFault::default() });
    let asked = Instant::now();
    let id = cluster.submit(n(1), Ask::Append(1));
    assert_eq!(count(&cluster), 1, "an ungated response is not delayed");
    eventually("the ungated message arrives", || gauge(&cluster, 2, "heard") >= 1);
    assert_eq!(outcome_of(&mut cluster, id), Ok(Answer::Done));
    assert!(asked.elapsed() >= slow, "{:?}", asked.elapsed());
    eventually("the gated message arrives", || gauge(&cluster, 2, "heard") == 2);
    cluster.shutdown();
}

#[test]
fn stalled_disk_blocks_only_gated_effects() {
    let mut cluster = start(2, Config::default());
    disk(&mut cluster, 1, DiskFault { stalled: true, ..DiskFault::default() });
    cluster.submit(n(1), Ask::Append(1));
    cluster.submit(n(1), Ask::Append(2));
    eventually("the ungated messages arrive", || gauge(&cluster, 2, "heard") == 2);
    assert!(cluster.poll(cluster.now() + Duration::from_millis(30)).is_none());
    assert_eq!(gauge(&cluster, 2, "heard"), 2);
    // A paused node learns of the completed sync when it resumes.
    inject(&mut cluster, Fault::Pause { node: n(1) });
    disk(&mut cluster, 1, DiskFault::default());
    assert!(cluster.poll(cluster.now() + Duration::from_millis(30)).is_none());
    inject(&mut cluster, Fault::Resume { node: n(1) });
    for _ in 0..2 {
        let end = cluster.poll(cluster.now() + LONG).expect("an answer");
        assert_eq!(end.outcome, Ok(Answer::Done));
    }
    eventually("the gated messages arrive", || gauge(&cluster, 2, "heard") == 4);
    append(&cluster, 3);
    cluster.shutdown();
}

#[test]
fn power_loss_discards_unsynced_records() {
    let mut cluster = start(1, Config::default());
    append(&cluster, 1);
    disk(&mut cluster, 1, DiskFault { stalled: true, ..DiskFault::default() });
    let lost = cluster.submit(n(1), Ask::Append(2));
    assert_eq!(count(&cluster), 2, "written, not durable");
    inject(&mut cluster, Fault::PowerLoss);
    assert_eq!(outcome_of(&mut cluster, lost), Err(NoAnswer::Lost));
    disk(&mut cluster, 1, DiskFault::default());
    inject(&mut cluster, Fault::Restart { node: n(1) });
    assert_eq!(count(&cluster), 1);
    append(&cluster, 3);
    assert_eq!(count(&cluster), 2);
    cluster.shutdown();
}

#[test]
fn write_to_a_full_disk_crashes_the_node() {
    let mut cluster = start(1, Config::default());
    append(&cluster, 1);
    disk(&mut cluster, 1, DiskFault { full: true, ..DiskFault::default() });
    for _ in 0..3 {
        assert_eq!(count(&cluster), 1);
        assert_eq!(try_append(&mut cluster, 2), Err(NoAnswer::Lost));
        assert_eq!(cluster.state(n(1)), NodeState::Down);
        let why = cluster.refusal(n(1)).expect("the disk failure is recorded");
        assert!(why.to_string().contains("the disk is full"), "{why}");
        let told = cluster.caller().call(n(1), Ask::Count, LONG).wait().expect_err("it is down");
        assert!(told.to_string().ends_with(&format!("; n1: {why}")), "{told}");
        assert_eq!(cluster.restart(n(1)), Ok(()));
    }
    disk(&mut cluster, 1, DiskFault::default());
    append(&cluster, 3);
    assert_eq!(count(&cluster), 2);
    cluster.shutdown();
}

#[test]
fn corruption_fails_the_boot_until_the_disk_is_wiped() {
    let mut cluster = start(1, Config::default());
    (1..=3).for_each(|value| append(&cluster, value));
    inject(&mut cluster, Fault::Rot { node: n(1), at_ppm: 500_000, damage: Damage::Lost });
    assert_eq!(count(&cluster), 3, "a running node is unaffected");
    inject(&mut cluster, Fault::Crash { node: n(1) });
    let refusal = cluster.restart(n(1)).err();
    assert_eq!(cluster.state(n(1)), NodeState::Down);
    assert_eq!(cluster.refusal(n(1)), refusal);
    match refusal {
        Some(Refusal::Records(corrupt)) => assert_eq!(corrupt.position, 1),
        other => panic!("{other:?}"),
    }
    inject(&mut cluster, Fault::Wipe { node: n(1) });
    inject(&mut cluster, Fault::Restart { node: n(1) });
    assert_eq!(count(&cluster), 0);
    append(&cluster, 4);
    assert_eq!(cluster.refusal(n(1)), None);
    inject(&mut cluster, Fault::Wipe { node: n(1) });
    assert_eq!(cluster.state(n(1)), NodeState::Down, "a wipe crashes the node");
    cluster.shutdown();
}
