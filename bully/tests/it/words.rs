//! Message-level tests of a single node: its replies, the messages that it drops, and the records that it persists.

use std::assert_matches;
use std::time::Duration;

use bully::{Answer, Bully, Config, Error, Event, Message, Record, Request, Round, View};
use cluster::{Effect, EffectOf, Epoch, Gate, Input, NodeId, RequestId};

use crate::solo::{START, Solo, ballot, canvass, e, heartbeat, r, sent};
use crate::support::{TIMEOUT, millis, n};

#[test]
fn stale_coordinator_is_refused_even_after_a_restart() {
    for config in [Config::default(), Config::textbook()] {
        let mut solo = Solo::boot(&config, 1, 3, &[]);
        solo.hear(3, Message::Coordinator { epoch: e(5), round: r(1) });
        assert_eq!(solo.disk, [Record::Promise { epoch: e(5), to: n(3) }]);
        let mut restarted = Solo::boot(&config, 1, 3, &solo.disk);
        for solo in [&mut solo, &mut restarted] {
            let stale = Message::Coordinator { epoch: e(4), round: r(9) };
            let replies = solo.replies(2, stale);
            assert!(replies.contains(&Message::Refuse { epoch: e(5), round: r(9) }), "{replies:?}");
            assert_ne!(solo.known_leader(), Some(n(2)));
        }
    }
}

#[test]
fn promise_is_durable_before_the_reply_is_sent() {
    let mut solo = Solo::guarded(1, 3);
    let effects = solo.hear(3, Message::Ballot { epoch: e(1), round: r(1), released: None });
    let record = effects.iter().position(|effect| matches!(effect, Effect::Persist(_)));
    let grant = effects.iter().position(|effect| {
        matches!(effect, Effect::Send { message: Message::Grant { .. }, gate: Gate::Durable, .. })
    });
    assert!(record.unwrap() < grant.unwrap());
    for effect in &effects {
        assert!(!matches!(effect, Effect::Send { gate: Gate::Open, .. }));
    }
    // A follower's acknowledgement also waits for the disk, because it promises not to return to an earlier epoch.
    let effects = solo.hear(2, Message::Heartbeat { epoch: e(2), round: r(1) });
    assert!(matches!(
        effects[..],
        [
            Effect::Persist(Record::Promise { .. }),
            Effect::Emit(Event::Follows { .. }),
            Effect::Send { message: Message::Ack { .. }, gate: Gate::Durable, .. },
            ..
        ]
    ));
}

#[test]
fn voter_grants_an_epoch_once_and_ignores_other_candidates_until_timeout() {
    let mut solo = Solo::guarded(1, 5);
    let ask = |epoch, round| Message::Ballot { epoch: e(epoch), round: r(round), released: None };
    assert_eq!(solo.replies(4, ask(3, 1)), [Message::Grant { epoch: e(3), round: r(1) }]);
    assert_eq!(solo.replies(5, ask(3, 2)), [Message::Refuse { epoch: e(3), round: r(2) }]);
    assert_eq!(solo.replies(5, ask(2, 3)), [Message::Refuse { epoch: e(3), round: r(3) }]);
    assert_eq!(solo.replies(5, ask(4, 4)), [], "bound to n4 for a timeout");
    solo.now += TIMEOUT - millis(1);
    assert_eq!(solo.replies(5, ask(4, 5)), []);
    solo.now += millis(1);
    assert!(solo.replies(5, ask(4, 6)).contains(&Message::Grant { epoch: e(4), round: r(6) }));
}

#[test]
fn release_message_frees_only_voters_that_follow_its_sender_in_that_epoch() {
    let bound = || {
        let mut solo = Solo::guarded(1, 5);
        solo.hear(4, Message::Heartbeat { epoch: e(3), round: r(1) });
        solo
    };
    let ask = |released| Message::Ballot { epoch: e(4), round: r(6), released };
    let grant = Message::Grant { epoch: e(4), round: r(6) };
    let mut freed = bound();
    freed.hear(4, Message::Release { epoch: e(3), successor: Some(n(5)) });
    assert_eq!(freed.replies(5, ask(None)), [grant]);
    // The challenger can forward the release in its ballot.
    assert_eq!(bound().replies(5, ask(Some(e(3)))), [grant]);
    let mut held = bound();
    held.hear(3, Message::Release { epoch: e(3), successor: None });
    held.hear(4, Message::Release { epoch: e(2), successor: None });
    assert_eq!(held.replies(5, ask(None)), []);
    assert_eq!(held.replies(5, ask(Some(e(2)))), []);
}

#[test]
fn lease_starts_when_the_acknowledged_round_was_sent() {
    let lease = Config::default().lease();
    let mut solo = Solo::leader();
    let epoch = solo.node.elected_epoch().unwrap();
    let elected_at = solo.now;
    let sent_at = elected_at + millis(50);
    let round = heartbeat(&solo.wait(millis(50))).unwrap();
    // The acknowledgement arrives late and twice, along with acknowledgements of rounds that were never sent.
    solo.now += millis(40);
    for round in [round, round, r(1), Round::new(round.get() + 1_000)] {
        solo.hear(1, Message::Ack { epoch, round });
        solo.hear(2, Message::Ack { epoch: epoch.next(), round });
    }
    solo.now = sent_at + lease - Duration::from_nanos(1);
    assert!(solo.acts());
    let valid_for = Duration::from_nanos(1);
    assert_eq!(solo.ask(Request::Lead), Ok(Answer::Leading { epoch, valid_for }));
    solo.now = sent_at + lease;
    assert!(!solo.acts());
    // The lease expires without any input to the node.
    assert_eq!(solo.known_leader(), None);
    assert_eq!(solo.ask(Request::Lead), Err(Error::NotLeader { leader: None }));
    // The epoch is not released yet, because a client with a slow clock may still act briefly.
    assert_eq!(solo.node.elected_epoch(), Some(epoch));
    solo.wait(millis(1));
    assert_eq!(solo.node.elected_epoch(), None);
}

#[test]
fn resigning_leader_releases_voters_after_its_last_reported_lease_expires() {
    let told = |solo: &mut Solo, request| {
        let Ok(Answer::Leading { valid_for, .. }) = solo.ask(request) else { panic!("it leads") };
        valid_for
    };
    let config = Config::default();
    let mut solo = Solo::leader();
    let epoch = solo.node.elected_epoch().unwrap();
    let valid_for = told(&mut solo, Request::Lead);
    assert_eq!(valid_for, config.lease());
    // On the slowest clock, the lead lasts for one timeout of the fastest clock, plus a tick.
    let ends_at = solo.now + TIMEOUT;
    let resign = Input::Request { id: RequestId::new(0, 2), body: Request::Resign };
    assert!(solo.turn(resign).is_empty());
    // The node remains leader and renews its lease, but grants no lead that expires after `ends_at`.
    while solo.now + millis(50) < ends_at {
        let round = heartbeat(&solo.wait(millis(50))).expect("still the leader");
        solo.hear(2, Message::Ack { epoch, round });
        let left = told(&mut solo, Request::Lead).as_secs_f64();
        let most = (ends_at.since(solo.now)).as_secs_f64() * 0.9 / 1.1;
        assert!((most - 1e-5..=most).contains(&left), "{left} of {most}");
    }
    let last = solo.wait(ends_at.since(solo.now) + Duration::from_micros(2));
    let release = Message::Release { epoch, successor: None };
    assert_eq!(sent(&last)[..2], [(n(1), release), (n(2), release)]);
    let resigned = |effect: &EffectOf<Bully>| match effect {
        Effect::Respond { request, response, .. } => Some((*request, *response)),
        _ => None,
    };
    let answer = (RequestId::new(0, 2), Ok(Answer::Resigned));
    assert_eq!(last.iter().filter_map(resigned).collect::<Vec<_>>(), [answer]);
    assert!(!solo.acts());
}

#[test]
fn leader_yields_only_to_a_higher_node_that_recently_acked() {
    let mut solo = Solo::guarded(2, 3);
    solo.turn(Input::Timer);
    let round = canvass(&solo.wait(millis(75)));
    let free = Message::Canvassed { epoch: e(0), round, view: View::Free };
    let (epoch, round) = ballot(&solo.hear(1, free)).unwrap();
    solo.sync();
    solo.hear(1, Message::Grant { epoch, round });
    assert!(solo.acts());
    let challenge = Message::Challenge { epoch, round: r(5) };
    let ignored = solo.gauge("messages out of date");
    solo.hear(1, challenge);
    solo.hear(3, challenge);
    assert_eq!(solo.gauge("messages out of date"), ignored + 2);
    assert!(solo.acts(), "n1 is lower, and n3 has not acknowledged a round");
    let round = heartbeat(&solo.wait(millis(50))).unwrap();
    solo.hear(3, Message::Ack { epoch, round });
    solo.hear(3, Message::Challenge { epoch: e(0), round: r(6) });
    assert!(solo.acts(), "another epoch");
    let released = solo.replies(3, challenge);
    assert!(!solo.acts());
    let release = Message::Release { epoch, successor: Some(n(3)) };
    assert_eq!(released, [release, release]);
    assert_eq!(solo.replies(3, challenge), [release], "the release is retransmitted");
}

#[test]
fn textbook_higher_node_answers_and_campaigns_itself() {
    let mut solo = Solo::boot(&Config::textbook(), 2, 3, &[]);
    solo.turn(Input::Timer);
    // The node is already a candidate, waiting for n3. It wins on timeout, and then replies as the leader.
    assert_eq!(
        solo.replies(1, Message::Election { epoch: e(0), round: r(4) }),
        [Message::Answer { epoch: e(0), round: r(4) }]
    );
    let won = sent(&solo.wait(millis(75)));
    assert!(matches!(
        won[..],
        [(_, Message::Coordinator { .. }), (_, Message::Coordinator { .. })]
    ));
    assert!(matches!(
        solo.replies(1, Message::Election { epoch: e(0), round: r(5) })[..],
        [Message::Coordinator { .. }]
    ));
}

#[test]
fn textbook_candidate_waits_for_the_coordinator_and_then_retries() {
    let mut solo = Solo::boot(&Config::textbook(), 1, 3, &[]);
    let asked = sent(&solo.turn(Input::Timer));
    let (_, Message::Election { round, .. }) = asked[0] else { panic!("{asked:?}") };
    solo.hear(2, Message::Answer { epoch: e(0), round });
    assert_eq!(sent(&solo.wait(TIMEOUT - millis(1))), []);
    let mut again = Vec::new();
    for _ in 0..100 {
        again.extend(sent(&solo.wait(millis(10))));
        if !again.is_empty() {
            break;
        }
    }
    assert!(again.iter().all(|(_, message)| matches!(message, Message::Election { .. })));
    assert_eq!(again.len(), 2);
}

#[test]
fn stale_answers_do_not_stop_a_candidate() {
    let mut solo = Solo::boot(&Config::textbook(), 2, 3, &[]);
    solo.turn(Input::Timer);
    solo.hear(3, Message::Answer { epoch: e(0), round: r(12) });
    solo.hear(1, Message::Answer { epoch: e(0), round: r(12) });
    solo.wait(millis(75));
    assert!(solo.acts());
}

#[test]
fn invalid_messages_are_dropped_and_counted() {
    let absurd = Epoch::new(u64::MAX);
    let messages = |epoch| {
        [
            Message::Election { epoch, round: r(1) },
            Message::Answer { epoch, round: r(1) },
            Message::Coordinator { epoch, round: r(1) },
            Message::Heartbeat { epoch, round: r(1) },
            Message::Ack { epoch, round: r(1) },
            Message::Refuse { epoch, round: r(1) },
            Message::Canvass { epoch, round: r(1) },
            Message::Canvassed { epoch, round: r(1), view: View::Booted },
            Message::Challenge { epoch, round: r(1) },
            Message::Ballot { epoch, round: r(1), released: Some(absurd) },
            Message::Grant { epoch, round: r(1) },
            Message::Release { epoch, successor: None },
        ]
    };
    let mut solo = Solo::leader();
    let mut dropped = 0;
    for (from, epoch) in [(9, e(9)), (0, e(9)), (3, e(9)), (2, absurd), (1, absurd)] {
        for message in messages(epoch) {
            assert_eq!(sent(&solo.hear(from, message)), []);
            dropped += 1;
            assert_eq!(solo.gauge("messages dropped"), dropped);
        }
    }
    assert!(solo.acts());
    // The same epoch cannot have a second leader.
    let epoch = solo.node.elected_epoch().unwrap();
    solo.hear(2, Message::Heartbeat { epoch, round: r(1) });
    assert!(solo.acts());
    // Messages of guarded mode are dropped in textbook mode.
    let mut textbook = Solo::boot(&Config::textbook(), 3, 3, &[]);
    textbook.turn(Input::Timer);
    for message in &messages(e(1))[6..11] {
        assert_eq!(sent(&textbook.hear(2, *message)), []);
    }
    assert_eq!(textbook.gauge("messages dropped"), 5);
    assert!(textbook.acts());
}

#[test]
fn corrupt_records_prevent_boot() {
    let promise = |epoch, to| Record::Promise { epoch: e(epoch), to: n(to) };
    let refused = |disk: &[Record]| {
        let refusal = Solo::try_boot(&Config::default(), 1, 3, disk).err().unwrap();
        assert_eq!(refusal.node, n(1));
        assert!(refusal.problem.contains("expected"), "{refusal}");
        refusal.position
    };
    assert_eq!(refused(&[promise(1, 1), promise(1, 2)]), 1);
    assert_eq!(refused(&[promise(1, 1), promise(2, 2), promise(1, 1)]), 2);
}

#[test]
fn restarted_voter_does_not_vote_for_one_timeout() {
    let disk = [Record::Promise { epoch: e(3), to: n(2) }];
    let mut solo = Solo::boot(&Config::default(), 1, 3, &disk);
    let ask = |round| Message::Ballot { epoch: e(4), round: r(round), released: Some(e(3)) };
    assert_eq!(solo.replies(3, ask(1)), []);
    assert_eq!(
        solo.replies(3, Message::Canvass { epoch: e(3), round: r(2) }),
        [Message::Canvassed { epoch: e(4), round: r(2), view: View::Booted }]
    );
    solo.now += TIMEOUT;
    assert!(solo.replies(3, ask(3)).contains(&Message::Grant { epoch: e(4), round: r(3) }));
}

/// The last promise supersedes all earlier promises.
#[test]
fn old_promises_are_compacted() {
    let mut solo = Solo::guarded(1, 3);
    let mut dropped = 0;
    for number in 1..=2_500 {
        solo.hear(3, Message::Ballot { epoch: e(number), round: r(number), released: None });
        for effect in solo.sync() {
            if let Effect::Forget { before } = effect {
                dropped = before.0 as usize - 1;
            }
        }
    }
    assert_eq!((solo.disk.len(), dropped), (2_500, 1_999));
    let booted = Solo::boot(&Config::default(), 1, 3, &solo.disk[dropped..]);
    assert_eq!(booted.node.promised(), e(2_500));
}

/// Returns node `id` of a five-node cluster in guarded mode while it collects votes, and the requested epoch.
fn balloting(id: u32) -> (Solo, Epoch) {
    let mut solo = Solo::guarded(id, 5);
    solo.turn(Input::Timer);
    let round = canvass(&solo.wait(millis(75)));
    let free = Message::Canvassed { epoch: e(0), round, view: View::Free };
    let voters: Vec<_> = (1..=5).filter(|&voter| voter != id).take(2).collect();
    assert_eq!(ballot(&solo.hear(voters[0], free)), None, "two of five are no majority");
    solo.hear(voters[0], free);
    let (epoch, _) = ballot(&solo.hear(voters[1], free)).expect("three of five are a majority");
    solo.sync();
    (solo, epoch)
}

#[test]
fn lower_candidate_yields_to_a_higher_candidate() {
    let ask = |epoch| Message::Ballot { epoch, round: r(3), released: None };
    let (mut solo, own) = balloting(3);
    let release = Message::Release { epoch: own, successor: None };
    assert_eq!(solo.replies(2, ask(own.next())), [], "lower");
    let messages = solo.replies(4, ask(own.next()));
    assert!(messages.contains(&release));
    assert!(messages.contains(&Message::Grant { epoch: own.next(), round: r(3) }));
    // Grants for the released epoch do not make the node leader.
    for voter in [1, 2, 5] {
        for round in 0..10 {
            solo.hear(voter, Message::Grant { epoch: own, round: r(round) });
        }
    }
    assert_eq!(solo.node.elected_epoch(), None);
    // The node has promised this epoch to itself, so it cannot grant it. It still releases its voters.
    let (mut solo, own) = balloting(3);
    let refuse = Message::Refuse { epoch: own, round: r(3) };
    assert_eq!(solo.replies(2, ask(own)), [refuse], "lower");
    assert_eq!(solo.replies(4, ask(own)), [refuse, release, release, release, release]);
}

#[test]
fn ballot_fails_on_a_later_epoch_or_when_no_majority_is_possible() {
    let round_of = |solo: &mut Solo| ballot(&solo.wait(millis(50))).unwrap().1;
    let release = |epoch| Message::Release { epoch, successor: None };
    let (mut solo, epoch) = balloting(4);
    let round = round_of(&mut solo);
    for voter in [1, 1, 2] {
        assert_eq!(solo.replies(voter, Message::Refuse { epoch, round }), [], "three are left");
    }
    assert!(solo.replies(3, Message::Refuse { epoch, round }).contains(&release(epoch)));
    let (mut solo, epoch) = balloting(4);
    let round = round_of(&mut solo);
    assert_eq!(solo.replies(1, Message::Refuse { epoch: epoch.next(), round: r(1) }), [], "old");
    let later = Message::Refuse { epoch: epoch.next(), round };
    assert!(solo.replies(1, later).contains(&release(epoch)));
}

#[test]
fn voter_refuses_pre_votes_to_lower_candidates_shortly_after_a_higher_one_asked() {
    let mut solo = Solo::guarded(1, 5);
    let view = |solo: &mut Solo, from| match solo
        .replies(from, Message::Canvass { epoch: e(0), round: r(1) })[..]
    {
        [Message::Canvassed { view, .. }, ..] => view,
        ref other => panic!("{other:?}"),
    };
    assert_eq!(view(&mut solo, 3), View::Free);
    assert_eq!(view(&mut solo, 4), View::Free);
    assert_eq!(view(&mut solo, 3), View::Prefers);
    // The preference expires, because n4 may be unable to win.
    solo.now += TIMEOUT / 4;
    assert_eq!(view(&mut solo, 3), View::Free);
}

#[test]
fn higher_node_challenges_only_after_replies_from_a_majority_including_the_leader() {
    let mut solo = Solo::guarded(5, 5);
    let heartbeat = |round| Message::Heartbeat { epoch: e(1), round: r(round) };
    solo.hear(3, heartbeat(1));
    solo.wait(millis(200));
    solo.hear(3, heartbeat(2));
    assert_eq!(sent(&solo.wait(millis(99))), [], "it lets n3 settle");
    let round = canvass(&solo.wait(millis(1)));
    let canvassed = |view| Message::Canvassed { epoch: e(1), round, view };
    let bound = canvassed(View::Bound { to: n(3), epoch: e(1) });
    for voter in [1, 2, 4] {
        assert_eq!(solo.replies(voter, bound), [], "n3 itself has not answered");
    }
    let challenges = solo.replies(3, canvassed(View::Leads { epoch: e(1) }));
    assert_matches!(challenges[..], [Message::Challenge { epoch, .. }] if epoch == e(1));
    // The challenger follows n3 until n3 steps down. It then requests votes and forwards the release.
    assert_eq!(solo.known_leader(), Some(n(3)));
    let asked = solo.replies(3, Message::Release { epoch: e(1), successor: Some(n(5)) });
    let released = Some(e(1));
    assert!(
        matches!(asked[0], Message::Ballot { released: passed_on, .. } if passed_on == released)
    );
}

#[test]
fn leader_campaigns_again_when_a_follower_has_a_later_epoch() {
    let mut solo = Solo::leader();
    let epoch = solo.node.elected_epoch().unwrap();
    let round = heartbeat(&solo.wait(millis(50))).unwrap();
    let beyond = Epoch::new(epoch.get() + 3);
    solo.hear(1, Message::Refuse { epoch: beyond, round: r(1) });
    solo.hear(1, Message::Refuse { epoch, round });
    assert!(solo.acts(), "refusals of an unknown round or with the same epoch are ignored");
    let messages = solo.replies(1, Message::Refuse { epoch: beyond, round });
    assert!(!solo.acts());
    assert!(messages.contains(&Message::Release { epoch, successor: None }));
    let Some(&Message::Canvass { round, .. }) = messages.last() else { panic!("{messages:?}") };
    let free = Message::Canvassed { epoch: beyond, round, view: View::Free };
    let (again, _) = ballot(&solo.hear(2, free)).unwrap();
    assert_eq!(again, beyond.next());
}

#[test]
fn leader_with_an_expired_lease_can_vote_immediately() {
    let mut solo = Solo::leader();
    let later = Message::Ballot { epoch: e(9), round: r(1), released: None };
    assert_eq!(solo.replies(2, later), [], "it leads");
    solo.now += Config::default().lease();
    // No timer has fired yet.
    let messages = solo.replies(2, later);
    assert!(messages.contains(&Message::Grant { epoch: e(9), round: r(1) }), "{messages:?}");
}

#[test]
fn heartbeat_after_a_release_is_ignored() {
    for config in [Config::default(), Config::textbook()] {
        let mut solo = Solo::boot(&config, 1, 3, &[]);
        solo.hear(3, Message::Heartbeat { epoch: e(2), round: r(1) });
        assert_eq!(solo.known_leader(), Some(n(3)));
        solo.hear(3, Message::Release { epoch: e(2), successor: None });
        // This heartbeat was sent before the release but arrives after it.
        let late = Message::Heartbeat { epoch: e(2), round: r(2) };
        assert!(!solo.replies(3, late).contains(&Message::Ack { epoch: e(2), round: r(2) }));
        assert_eq!(solo.known_leader(), None);
    }
}

#[test]
fn duplicate_heartbeat_does_not_reset_the_timeout() {
    for config in [Config::default(), Config::textbook()] {
        let mut solo = Solo::boot(&config, 1, 3, &[]);
        solo.hear(3, Message::Heartbeat { epoch: e(2), round: r(5) });
        solo.now += TIMEOUT / 2;
        solo.hear(3, Message::Heartbeat { epoch: e(2), round: r(5) });
        solo.hear(3, Message::Heartbeat { epoch: e(2), round: r(4) });
        solo.now += TIMEOUT / 2;
        assert_eq!(solo.known_leader(), None);
    }
}

#[test]
fn candidate_retransmits_pre_vote_and_vote_requests() {
    let mut solo = Solo::guarded(5, 5);
    let round = canvass(&solo.turn(Input::Timer));
    solo.hear(1, Message::Canvassed { epoch: e(0), round, view: View::Free });
    solo.hear(2, Message::Canvassed { epoch: e(0), round, view: View::Booted });
    let again = sent(&solo.wait(millis(50)));
    let to: Vec<NodeId> = again.iter().map(|&(to, _)| to).collect();
    assert_eq!(to, [n(2), n(3), n(4)], "all voters except n1, which is free");
    let effects = solo.hear(2, Message::Canvassed { epoch: e(0), round, view: View::Free });
    let (epoch, first) = ballot(&effects).unwrap();
    solo.sync();
    let (same, second) = ballot(&solo.wait(millis(50))).unwrap();
    assert!(same == epoch && second > first, "each retransmission has a new round");
    solo.hear(1, Message::Grant { epoch, round: first });
    solo.hear(2, Message::Grant { epoch, round: second });
    assert!(solo.acts());
    // The majority consists of the node and two voters. The older of the two grants determines the lease.
    let ends = START + millis(50) + Config::default().lease();
    solo.now = ends - Duration::from_nanos(1);
    assert!(solo.acts());
    solo.now = ends;
    assert!(!solo.acts());
}

#[test]
fn rejection_names_the_leader_if_the_node_knows_one() {
    let mut solo = Solo::guarded(1, 3);
    let rejection = |solo: &mut Solo| solo.ask(Request::Lead).unwrap_err().to_string();
    assert_eq!(rejection(&mut solo), "this node does not lead; it knows no leader");
    solo.hear(3, Message::Heartbeat { epoch: e(1), round: r(1) });
    assert_eq!(rejection(&mut solo), "this node does not lead; n3 does");
}
