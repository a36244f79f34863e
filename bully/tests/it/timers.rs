//! Tests of when a single node campaigns, and of what it counts.

use std::assert_matches;
use std::ops::Range;
use std::time::Duration;

use bully::{Config, Message, REST_TIMEOUTS, Request, View};
use cluster::{DISK_REPLACED, Input, Node, Role};

use crate::solo::{START, Solo, canvass, e, heartbeat, now, r, sent};
use crate::support::{TIMEOUT, millis, n};

// The random delays of the default configuration, in microseconds.
const JITTER: Range<u128> = 1..18_751;
const BACKOFF: Range<u128> = 75_000..300_001;
const AFTER_TIMEOUT: Range<u128> = 300_001..318_751;

#[track_caller]
fn assert_wakes(solo: &Solo, micros: Range<u128>) {
    let delay = solo.node.deadline().unwrap().since(solo.now);
    assert!(micros.contains(&delay.as_micros()), "{delay:?}");
}

fn beat(round: u64) -> Message {
    Message::Heartbeat { epoch: e(1), round: r(round) }
}

fn ballot(epoch: u64) -> Message {
    Message::Ballot { epoch: e(epoch), round: r(1), released: None }
}

fn release(epoch: u64, successor: Option<u32>) -> Message {
    Message::Release { epoch: e(epoch), successor: successor.map(n) }
}

fn election() -> Message {
    Message::Election { epoch: e(1), round: r(1) }
}

/// Returns n2 of three nodes after it has received `messages`.
fn after(messages: &[(u32, Message)]) -> Solo {
    let mut solo = Solo::guarded(2, 3);
    for &(from, message) in messages {
        solo.hear(from, message);
    }
    solo
}

#[test]
fn voter_gives_other_candidates_time_before_it_campaigns() {
    assert_wakes(&after(&[(3, beat(1)), (3, release(1, None))]), JITTER);
    assert_wakes(&after(&[(3, beat(1)), (3, release(1, Some(1)))]), AFTER_TIMEOUT);
    assert_wakes(&after(&[(3, ballot(1)), (3, release(2, None))]), AFTER_TIMEOUT);
    let abandoned = after(&[(3, ballot(1)), (3, release(1, None))]);
    assert_wakes(&abandoned, BACKOFF);
    assert_eq!(abandoned.gauge("campaigns"), 0);

    let mut solo = after(&[]);
    let (_, Message::Election { round, .. }) = sent(&solo.turn(Input::Timer))[0] else { panic!() };
    for (from, stale) in [(1, 1), (3, 1), (3, 2)] {
        solo.hear(from, Message::Answer { epoch: e(0), round });
        assert_eq!(solo.gauge("messages out of date"), stale);
    }
    assert_wakes(&solo, AFTER_TIMEOUT);
    let round = canvass(&solo.wait(TIMEOUT * 2));
    solo.hear(1, Message::Canvassed { epoch: e(0), round, view: View::Free });
    solo.hear(3, ballot(1));
    assert_wakes(&solo, AFTER_TIMEOUT);
}

#[test]
fn gauges_count_campaigns_votes_and_ignored_messages() {
    let (epoch, round) = (e(1), r(1));
    let stale = [
        beat(1),
        ballot(1),
        Message::Heartbeat { epoch: e(0), round },
        Message::Ack { epoch, round },
        Message::Refuse { epoch, round },
        Message::Grant { epoch, round },
        Message::Canvassed { epoch, round, view: View::Free },
    ];
    for message in stale {
        let solo = after(&[(3, beat(1)), (3, message)]);
        assert_eq!(solo.gauge("messages out of date"), 1, "{message:?}");
    }
    for (messages, gauge, count) in [
        (&[(3, ballot(1)), (3, ballot(2))][..], "grants", 2),
        (&[(3, ballot(1)), (1, ballot(1)), (1, ballot(2))], "requests for votes refused", 2),
        (&[(3, election()), (3, ballot(1 << 62))], "messages dropped", 1),
        (&[(3, beat(1)), (3, release(1, Some(2)))], "campaigns", 1),
        (&[(3, ballot(1)), (3, release(1, None)), (1, election())], "campaigns", 1),
    ] {
        assert_eq!(after(messages).gauge(gauge), count, "{messages:?}");
    }
}

#[test]
fn former_leader_waits_according_to_why_it_stepped_down() {
    let counts = |solo: &Solo| ["reigns", "leases lost", "abdications"].map(|it| solo.gauge(it));
    let (mut lapsed, lease) = (Solo::leader(), Config::default().lease());
    let left = [START, START + lease].map(|at| lapsed.node.lease_left(now(at)));
    assert_eq!(left, [Some(lease), None]);
    lapsed.wait(lease);
    assert_wakes(&lapsed, BACKOFF);
    assert_eq!(counts(&lapsed), [1, 1, 0]);

    let mut resigned = Solo::leader();
    resigned.ask(Request::Resign).unwrap();
    resigned.now += TIMEOUT * REST_TIMEOUTS - millis(1);
    assert_eq!(resigned.replies(1, election()), []);
    resigned.now += millis(1);
    assert_matches!(resigned.replies(1, election())[0], Message::Answer { .. });
    assert_eq!(counts(&resigned), [1, 0, 0]);

    let (mut solo, epoch) = (after(&[]), e(1));
    solo.turn(Input::Timer);
    let round = canvass(&solo.wait(millis(75)));
    let effects = solo.hear(1, Message::Canvassed { epoch: e(0), round, view: View::Free });
    solo.sync();
    solo.hear(3, Message::Grant { epoch, round: crate::solo::ballot(&effects).unwrap().1 });
    let round = heartbeat(&solo.wait(millis(50))).unwrap();
    solo.hear(1, Message::Ack { epoch, round });
    solo.now += lease - millis(50);
    solo.hear(3, Message::Challenge { epoch, round });
    assert!(solo.acts(), "the vote of n3 has just expired");
    solo.hear(3, Message::Ack { epoch, round });
    solo.hear(3, Message::Challenge { epoch, round });
    assert_wakes(&solo, AFTER_TIMEOUT);
    assert_eq!(counts(&solo), [1, 0, 1]);
}

#[test]
fn delay_between_failed_challenges_doubles_twice() {
    let mut solo = Solo::boot(&Config::default().with_settle(millis(5_000)), 3, 3, &[]);
    let (mut last, mut delays) = (START, Vec::new());
    for round in 0..1_300 {
        solo.hear(1, beat(round));
        if solo.gauge("campaigns") > delays.len() as u64 {
            delays.push(solo.now.since(last).as_secs());
            last = solo.now;
        }
        solo.now += millis(50);
    }
    assert_eq!(delays, [5, 5, 10, 20, 20]);
}

#[test]
fn challenger_counts_only_voters_that_the_leader_can_release() {
    let bound = |to, epoch| View::Bound { to: n(to), epoch: e(epoch) };
    let leads = |epoch| View::Leads { epoch: e(epoch) };
    for (view, challenges) in
        [(View::Free, 1), (bound(1, 1), 1), (bound(1, 2), 0), (bound(3, 1), 0), (leads(2), 0)]
    {
        let mut solo = Solo::boot(&Config::default().with_settle(Duration::ZERO), 5, 5, &[]);
        let Message::Canvass { epoch, round } = solo.replies(1, beat(1))[1] else { panic!() };
        solo.hear(1, Message::Canvassed { epoch, round, view: leads(1) });
        assert_eq!(solo.replies(2, Message::Canvassed { epoch, round: r(0), view }), []);
        assert_eq!(solo.replies(2, Message::Canvassed { epoch, round, view }).len(), challenges);
        // The challenge becomes a regular campaign when the leader goes silent.
        assert_eq!(solo.node.standing(now(solo.now)).role, Role::Follower);
        solo.wait(TIMEOUT);
        assert_eq!(solo.node.standing(now(solo.now)).role, Role::Candidate);
    }
}

#[test]
fn node_on_a_replaced_disk_asks_until_all_have_replied_and_then_waits_for_a_timeout() {
    let mut solo = after(&[]);
    solo.node.on_disk_replaced(now(START), &mut solo.out);
    let (epoch, round, view) = (e(7), canvass(&solo.turn(Input::Timer)), View::Booted);
    let (question, reply) =
        (Message::Canvass { epoch, round }, Message::Canvassed { epoch, round, view });
    assert_eq!(solo.replies(1, question), [reply]);
    solo.hear(1, reply);
    solo.hear(3, Message::Canvassed { epoch, round: r(0), view });
    assert_eq!([DISK_REPLACED, "messages dropped"].map(|it| solo.gauge(it)), [1, 1]);
    assert_eq!(sent(&solo.wait(millis(50))), [(n(3), question)]);
    solo.hear(3, reply);
    assert_eq!((solo.node.promised(), solo.node.deadline()), (epoch, Some(solo.now + TIMEOUT)));

    for mut solo in [solo, Solo::boot(&Config::textbook(), 2, 3, &[])] {
        solo.node.on_disk_replaced(now(solo.now), &mut solo.out);
        assert_eq!(solo.node.problem(), None);
    }
}

/// A client may still act on the lease.
#[test]
fn leader_that_learns_of_its_replaced_disk_does_not_release_the_voters() {
    let mut solo = Solo::leader();
    solo.node.on_disk_replaced(now(solo.now), &mut solo.out);
    let messages = sent(&solo.turn(Input::Timer));
    assert!(!solo.acts() && !messages.is_empty());
    assert!(messages.iter().all(|it| matches!(it.1, Message::Canvass { .. })), "{messages:?}");
}
