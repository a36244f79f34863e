//! Tests host and link faults in the threaded runtime.

use std::assert_matches;
use std::time::{Duration, Instant};

use cluster::threads::{Refusal, Threads};
use cluster::{ClockFault, Cluster, Fault, LinkFault, NoAnswer, NodeState};

use crate::scribe::{Answer, Ask, Config, News, Scribe, eventually, n};
use crate::support::{NONE, all, inject, reboot};
use crate::threads_calls::{LONG, gauge, outcome_of, start};

#[track_caller]
fn flood(cluster: &Threads<Scribe>, from: u32, to: u32, count: u64) {
    let ask = Ask::Flood { to: n(to), count };
    assert_eq!(cluster.caller().call(n(from), ask, LONG).wait(), Ok(Answer::Done));
}

#[track_caller]
fn numbers(cluster: &Threads<Scribe>, node: u32) -> Vec<u64> {
    match cluster.caller().call(n(node), Ask::Heard, LONG).wait() {
        Ok(Answer::Heard(numbers)) => numbers,
        other => panic!("{other:?}"),
    }
}

#[test]
fn restarted_node_recovers_its_records() {
    let mut cluster = start(2, Config::default());
    let client = cluster.caller();
    for value in 0..10 {
        assert_eq!(client.call(n(1), Ask::Append(value), LONG).wait(), Ok(Answer::Done));
    }
    let ignored = cluster.submit(n(1), Ask::Ignore);
    inject(&mut cluster, Fault::Crash { node: n(1) });
    let refused = cluster.submit(n(1), Ask::Append(10));
    assert_eq!(cluster.state(n(1)), NodeState::Down);
    assert_eq!(outcome_of(&mut cluster, ignored), Err(NoAnswer::Lost));
    assert_eq!(outcome_of(&mut cluster, refused), Err(NoAnswer::Unreachable));
    inject(&mut cluster, Fault::Restart { node: n(1) });
    inject(&mut cluster, Fault::Restart { node: n(1) });
    assert_eq!(client.call(n(1), Ask::Count, LONG).wait(), Ok(Answer::Count(10)));
    inject(&mut cluster, Fault::PowerLoss);
    assert_eq!(cluster.state(n(2)), NodeState::Down);
    for node in [n(1), n(2)] {
        inject(&mut cluster, Fault::Restart { node });
    }
    assert_eq!(client.call(n(1), Ask::Append(10), LONG).wait(), Ok(Answer::Done));
    assert_eq!(client.call(n(1), Ask::Count, LONG).wait(), Ok(Answer::Count(11)));
    assert_eq!(client.call(n(2), Ask::Count, LONG).wait(), Ok(Answer::Count(0)));
    cluster.shutdown();
}

#[test]
fn node_that_rejects_its_records_stays_down() {
    let mut cluster = start(1, Config { poison: Some(13), ..Config::default() });
    assert_eq!(cluster.caller().call(n(1), Ask::Append(13), LONG).wait(), Ok(Answer::Done));
    assert_eq!(cluster.refusal(n(1)), None);
    reboot(&mut cluster, 1);
    assert_eq!(cluster.state(n(1)), NodeState::Down);
    assert_matches!(cluster.refusal(n(1)), Some(Refusal::Records(it)) if it.position == 0);
    cluster.shutdown();
}

#[test]
fn paused_node_handles_held_inputs_after_resuming() {
    let mut cluster = start(2, Config::default());
    inject(&mut cluster, Fault::Pause { node: n(2) });
    flood(&cluster, 1, 2, 100);
    let held = cluster.submit(n(2), Ask::Heard);
    assert!(cluster.poll(cluster.now() + Duration::from_millis(30)).is_none());
    assert_eq!(cluster.state(n(2)), NodeState::Paused);
    inject(&mut cluster, Fault::Resume { node: n(2) });
    assert_eq!(outcome_of(&mut cluster, held), Ok(Answer::Heard(all(100))));
    // A crash discards the held inputs.
    inject(&mut cluster, Fault::Pause { node: n(2) });
    flood(&cluster, 1, 2, 5);
    let lost = cluster.submit(n(2), Ask::Heard);
    inject(&mut cluster, Fault::Crash { node: n(2) });
    assert_eq!(outcome_of(&mut cluster, lost), Err(NoAnswer::Lost));
    inject(&mut cluster, Fault::Restart { node: n(2) });
    inject(&mut cluster, Fault::Pause { node: n(2) });
    inject(&mut cluster, Fault::Resume { node: n(2) });
    assert_eq!(numbers(&cluster, 2), NONE);
    cluster.shutdown();
}

#[test]
fn a_deadline_that_passed_in_a_pause_is_handled_at_once() {
    let mut cluster = start(1, Config::default());
    let client = cluster.caller();
    let ask = Ask::RingIn(Some(Duration::from_millis(10)));
    // The pause must take effect before the deadline, or the test proves nothing.
    assert_eq!(client.call(n(1), ask, LONG).wait(), Ok(Answer::Done));
    inject(&mut cluster, Fault::Pause { node: n(1) });
    assert!(cluster.poll(cluster.now() + Duration::from_millis(20)).is_none());
    assert!(cluster.gauges(n(1)).is_none());
    inject(&mut cluster, Fault::Resume { node: n(1) });
    eventually("the timer fires", || gauge(&cluster, 1, "rings") == 1);
    cluster.shutdown();
}

#[test]
fn links_preserve_order_without_faults() {
    let cluster = start(2, Config::default());
    flood(&cluster, 1, 2, 10_000);
    eventually("all messages arrive", || gauge(&cluster, 2, "heard") == 10_000);
    assert_eq!(numbers(&cluster, 2), all(10_000));
    cluster.shutdown();
}

#[test]
fn link_cuts_and_partitions_accumulate_until_healed() {
    let mut cluster = start(3, Config::default());
    inject(&mut cluster, Fault::Cut { from: vec![n(1)], to: vec![n(1), n(2)] });
    inject(&mut cluster, Fault::Partition { groups: vec![vec![n(1), n(2)], vec![n(3)]] });
    for (from, to) in [(1, 2), (1, 3), (3, 1), (2, 3), (3, 2)] {
        flood(&cluster, from, to, 3);
    }
    flood(&cluster, 2, 1, 3);
    flood(&cluster, 1, 1, 3);
    // A flood's messages are delivered before its response, so any missing message has been dropped.
    assert_eq!(numbers(&cluster, 1).len(), 6, "from n2, and from itself");
    assert_eq!((numbers(&cluster, 2), numbers(&cluster, 3)), (vec![], vec![]));
    inject(&mut cluster, Fault::Heal);
    for (from, to) in [(1, 2), (3, 2), (1, 3)] {
        flood(&cluster, from, to, 3);
    }
    assert_eq!((numbers(&cluster, 2).len(), numbers(&cluster, 3).len()), (6, 3));
    cluster.shutdown();
}

#[test]
fn link_faults_drop_and_duplicate_messages() {
    let mut cluster = start(2, Config::default());
    inject(&mut cluster, Fault::Links(LinkFault { loss_ppm: 500_000, ..LinkFault::default() }));
    flood(&cluster, 1, 2, 10_000);
    let heard = numbers(&cluster, 2).len();
    assert!((4_500..5_500).contains(&heard), "{heard}");
    let twice = LinkFault { duplicate_ppm: 1_000_000, ..LinkFault::default() };
    inject(&mut cluster, Fault::Links(twice));
    flood(&cluster, 1, 2, 100);
    assert_eq!(numbers(&cluster, 2).len(), heard + 200);
    inject(&mut cluster, Fault::Links(LinkFault::default()));
    flood(&cluster, 1, 2, 100);
    assert_eq!(numbers(&cluster, 2).split_off(heard + 200), all(100));
    cluster.shutdown();
}

#[test]
fn delayed_messages_are_overtaken_and_none_is_lost() {
    let mut cluster = start(2, Config::default());
    let delay_max = Duration::from_millis(10);
    let some = LinkFault { delay_ppm: 500_000, delay_max, ..LinkFault::default() };
    inject(&mut cluster, Fault::Links(some));
    flood(&cluster, 1, 2, 100);
    eventually("all messages arrive", || numbers(&cluster, 2).len() == 100);
    let mut heard = numbers(&cluster, 2);
    assert!(!heard.is_sorted(), "half of them wait for up to 10 ms");
    heard.sort_unstable();
    assert_eq!(heard, all(100));
    cluster.shutdown();
}

/// A host wakes up for a delayed message even if no other mail arrives.
#[test]
fn delayed_messages_wake_an_idle_receiver() {
    let mut cluster = start(2, Config::default());
    let delay_max = Duration::from_millis(20);
    let all_of_them = LinkFault { delay_ppm: 1_000_000, delay_max, ..LinkFault::default() };
    inject(&mut cluster, Fault::Links(all_of_them));
    let events = cluster.subscribe();
    flood(&cluster, 1, 2, 10);
    let deadline = Instant::now() + LONG;
    for _ in 0..10 {
        while !matches!(events.recv_deadline(deadline).expect("an event").event, News::Heard(_)) {}
    }
    cluster.shutdown();
}

#[test]
fn link_faults_do_not_affect_messages_to_self() {
    let mut cluster = start(2, Config::default());
    inject(&mut cluster, Fault::Links(LinkFault { loss_ppm: 1_000_000, ..LinkFault::default() }));
    flood(&cluster, 1, 1, 20);
    flood(&cluster, 1, 2, 20);
    assert_eq!((numbers(&cluster, 1), numbers(&cluster, 2)), (all(20), vec![]));
    cluster.shutdown();
}

#[test]
fn slow_clock_delays_timers_in_proportion_to_its_drift() {
    let mut cluster = start(1, Config::default());
    let slow = ClockFault { drift_ppm: -500_000, jump_nanos: i64::MIN };
    inject(&mut cluster, Fault::Clock { node: n(1), clock: slow });
    let asked = cluster.now();
    let ask = Ask::RingIn(Some(Duration::from_millis(20)));
    assert_eq!(cluster.caller().call(n(1), ask, LONG).wait(), Ok(Answer::Done));
    eventually("the timer fires", || gauge(&cluster, 1, "rings") == 1);
    assert!(cluster.now().since(asked) >= Duration::from_millis(39), "at half speed");
    cluster.shutdown();
}

#[test]
fn invalid_fault_is_rejected_without_effect() {
    let mut cluster = start(2, Config::default());
    let node = n(9);
    for fault in [
        Fault::Crash { node },
        Fault::Cut { from: vec![n(1), n(2)], to: vec![n(1), n(2), node] },
        Fault::Partition { groups: vec![vec![n(1)], vec![n(2), node]] },
        Fault::Partition { groups: vec![vec![n(1)], vec![n(2), n(1)]] },
    ] {
        cluster.inject(&fault).expect_err("an invalid fault");
    }
    flood(&cluster, 1, 2, 3);
    assert_eq!(numbers(&cluster, 2), all(3));
    cluster.shutdown();
}
