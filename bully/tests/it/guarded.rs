//! Tests of guarded mode. Each test runs a single failure scenario over many seeds.

use std::assert_matches;
use std::time::Duration;

use bully::{Answer, Config, Error, Request};
use cluster::{ClockFault, Epoch, Fault, Node, Role};

use crate::support::{Run, TIMEOUT, check as check_with, millis, n, named};

#[track_caller]
fn check(scenario: impl Fn(&mut Run)) {
    check_with(&Config::default(), 5, 0..60, scenario);
}

/// Like `check`, but starts `scenario` once all nodes follow n5.
#[track_caller]
fn check_led(scenario: impl Fn(&mut Run)) {
    check(|run| {
        run.expect_agreement(5, 1..=5);
        scenario(run);
    });
}

#[test]
fn new_cluster_elects_the_highest_node_in_one_election() {
    check_led(|run| {
        run.pass(TIMEOUT * 20);
        assert!(run.agree_on(5, 1..=5));
        assert_eq!(run.elections(), 1);
        assert_eq!(run.role_of(5), Some(Role::Leader));
        assert_eq!(run.role_of(1), Some(Role::Follower));
    });
}

#[test]
fn every_node_reports_the_leader() {
    check_led(|run| {
        let epoch = run.epoch_of(5);
        assert!(epoch > Epoch::ZERO);
        let led = run.ask(n(5), Request::Lead);
        assert_matches!(led, Ok(Answer::Leading { epoch: led, .. }) if led == epoch);
        let refusal = Err(Error::NotLeader { leader: Some(n(5)) });
        assert_eq!(run.ask(n(2), Request::Lead), refusal);
        assert_eq!(run.ask(n(2), Request::Resign), refusal);
        for node in 1..=5 {
            let expected = Answer::Leader { leader: Some(n(5)), epoch };
            assert_eq!(run.ask(n(node), Request::Leader), Ok(expected));
        }
    });
}

#[test]
fn crashed_leader_is_replaced_and_reelected_after_restart() {
    check_led(|run| {
        let first = run.epoch_of(5);
        run.crash(5);
        run.expect_agreement(4, 1..=4);
        let second = run.epoch_of(4);
        run.restart(5);
        run.expect_agreement(5, 1..=5);
        let third = run.epoch_of(5);
        assert!(first < second && second < third, "the fencing token grows");
        run.pass(TIMEOUT * 20);
        assert!(run.agree_on(5, 1..=5));
        assert_eq!(run.elections(), 3, "no flapping");
    });
}

#[test]
fn follower_restart_causes_no_election() {
    check_led(|run| {
        run.crash(3);
        run.pass(TIMEOUT * 3);
        run.restart(3);
        run.expect_agreement(5, 1..=5);
        run.pass(TIMEOUT * 10);
        assert_eq!(run.elections(), 1);
    });
}

#[test]
fn election_requires_three_of_five_nodes() {
    check_led(|run| {
        for node in [5, 4, 3] {
            run.crash(node);
        }
        assert!(!run.pass_until(TIMEOUT * 20, |run| run.elections() > 1));
        assert!(run.acting().is_empty());
        assert_eq!(named(run.ask(n(2), Request::Leader)), None);
        assert_eq!(run.ask(n(2), Request::Lead), Err(Error::NotLeader { leader: None }));
        run.restart(3);
        run.expect_agreement(3, 1..=3);
    });
}

#[test]
fn leader_in_a_minority_steps_down_and_the_majority_elects_another() {
    check_led(|run| {
        run.partition(&[&[4, 5], &[1, 2, 3]]);
        run.expect_agreement(3, 1..=3);
        assert_eq!(run.acting(), [n(3)]);
        assert_eq!(run.ask(n(5), Request::Lead), Err(Error::NotLeader { leader: None }));
        run.pass(TIMEOUT * 10);
        assert_eq!(run.elections(), 2);
        run.heal();
        run.expect_agreement(5, 1..=5);
    });
}

#[test]
fn partitioned_minority_does_not_disrupt_the_leader() {
    check_led(|run| {
        run.partition(&[&[1, 2], &[3, 4, 5]]);
        run.pass(TIMEOUT * 20);
        assert!(run.agree_on(5, 3..=5));
        run.heal();
        run.expect_agreement(5, 1..=5);
        run.pass(TIMEOUT * 10);
        assert_eq!(run.elections(), 1, "candidates in the minority raised no epoch");
    });
}

#[test]
fn leader_that_cannot_receive_is_replaced() {
    check_led(|run| {
        run.cut(&[1, 2, 3, 4], &[5]);
        run.expect_agreement(4, 1..=4);
        run.pass(TIMEOUT * 20);
        assert_eq!(run.acting(), [n(4)]);
        assert_eq!(run.elections(), 2, "n5's retries cause no further election");
        run.heal();
        run.expect_agreement(5, 1..=5);
    });
}

#[test]
fn leader_that_cannot_send_is_replaced() {
    check_led(|run| {
        run.cut(&[5], &[1, 2, 3, 4]);
        run.expect_agreement(4, 1..=4);
        run.pass(TIMEOUT * 20);
        assert_eq!(run.acting(), [n(4)]);
        assert_eq!(run.elections(), 2);
        run.heal();
        run.expect_agreement(5, 1..=5);
    });
}

#[test]
fn highest_node_without_a_majority_cannot_depose_the_leader() {
    check_led(|run| {
        run.partition(&[&[5], &[1, 2, 3]]);
        run.expect_agreement(4, 1..=4);
        let elections = run.elections();
        run.pass(TIMEOUT * 30);
        assert!(run.agree_on(4, 1..=4));
        assert_eq!(run.elections(), elections);
        run.heal();
        run.expect_agreement(5, 1..=5);
    });
}

#[test]
fn bridge_partition_keeps_a_single_leader() {
    check_led(|run| {
        run.partition(&[&[4, 5], &[1, 2]]);
        run.pass(TIMEOUT * 30);
        assert_eq!(run.acting(), [n(5)], "n3, n4 and n5 are a majority");
        assert_eq!(run.elections(), 1);
        run.heal();
        run.expect_agreement(5, 1..=5);
    });
}

#[test]
fn paused_leader_loses_its_lease() {
    check_led(|run| {
        run.inject(Fault::Pause { node: n(5) });
        run.expect_agreement(4, 1..=4);
        let standing = run.sim.node(n(5)).unwrap().standing(run.sim.clock(n(5)));
        assert_ne!(standing.role, Role::Leader, "the lease expired during the pause");
        run.inject(Fault::Resume { node: n(5) });
        run.expect_agreement(5, 1..=5);
        assert_eq!(run.elections(), 3);
    });
}

#[test]
fn epochs_keep_increasing_after_power_loss() {
    check_led(|run| {
        let before = run.epoch_of(5);
        for _ in 0..3 {
            run.inject(Fault::PowerLoss);
            run.pass(millis(10));
            for node in 1..=5 {
                run.restart(node);
            }
            run.expect_agreement(5, 1..=5);
        }
        assert!(run.epoch_of(5).get() >= before.get() + 3);
    });
}

#[test]
fn highest_node_leads_after_a_rolling_restart() {
    check_led(|run| {
        for node in 1..=5 {
            run.crash(node);
            run.pass(TIMEOUT);
            run.restart(node);
            run.pass(TIMEOUT * 3);
            assert!(run.acting().len() <= 1);
        }
        run.expect_agreement(5, 1..=5);
    });
}

#[test]
fn leader_steps_down_without_a_quorum_and_returns_with_it() {
    check_led(|run| {
        run.partition(&[&[1], &[2], &[3], &[4], &[5]]);
        assert!(run.pass_until(TIMEOUT * 2, |run| run.acting().is_empty()));
        run.pass(TIMEOUT * 10);
        assert!(run.acting().is_empty());
        run.heal();
        run.expect_agreement(5, 1..=5);
    });
}

#[test]
fn candidate_retries_if_the_higher_node_crashes_after_replying() {
    check_led(crash_after_replying);
}

pub(crate) fn crash_after_replying(run: &mut Run) {
    run.crash(5);
    let standing = |run: &Run| (1..=4).all(|node| run.role_of(node) == Some(Role::Candidate));
    assert!(run.pass_until(TIMEOUT * 2, standing));
    // At this point n4 has replied to the lower nodes and is still waiting for a reply from n5.
    run.pass(millis(4));
    run.crash(4);
    run.expect_agreement(3, 1..=3);
}

#[test]
fn resigned_leader_stays_out_of_elections_temporarily() {
    check_led(|run| {
        assert_eq!(run.ask(n(5), Request::Resign), Ok(Answer::Resigned));
        assert_eq!(run.ask(n(5), Request::Lead).map_err(|_| ()), Err(()));
        run.expect_agreement(4, 1..=5);
        run.pass(TIMEOUT * 2);
        assert!(run.agree_on(4, 1..=5));
        run.expect_agreement(5, 1..=5);
    });
}

#[test]
fn election_tolerates_message_loss_duplication_and_reordering() {
    check(|run| {
        run.links(100_000, 100_000, 300_000, TIMEOUT / 3);
        run.pass(TIMEOUT * 40);
        run.crash(5);
        run.pass(TIMEOUT * 20);
        run.restart(5);
        run.pass(TIMEOUT * 20);
        run.links(0, 0, 0, Duration::ZERO);
        run.expect_agreement(5, 1..=5);
    });
}

#[test]
fn election_tolerates_maximum_clock_drift() {
    check(|run| {
        run.drift(&[(1, 100_000), (2, -100_000), (3, 100_000), (5, -100_000)]);
        run.expect_agreement(5, 1..=5);
        run.partition(&[&[4, 5], &[1, 2, 3]]);
        run.expect_agreement(3, 1..=3);
        run.heal();
        run.expect_agreement(5, 1..=5);
    });
}

#[test]
fn wall_clock_jumps_have_no_effect() {
    let events = |seed, jump_nanos| {
        let mut run = Run::new(Config::default(), 5, seed);
        for round in 0..20 {
            run.pass(TIMEOUT / 2);
            let node = n(1 + round % 5);
            let clock = ClockFault { drift_ppm: 0, jump_nanos };
            run.inject(Fault::Clock { node, clock });
            if round == 8 {
                run.crash(5);
            }
        }
        run.expect_safe();
        run.events.iter().map(|told| format!("{told:?}")).collect::<Vec<_>>()
    };
    for seed in 0..10 {
        let calm = events(seed, 0);
        assert!(calm.len() > 8);
        assert_eq!(calm, events(seed, 3_600_000_000_000));
        assert_eq!(calm, events(seed, -3_600_000_000_000));
    }
}

#[test]
fn single_node_elects_itself() {
    check_with(&Config::default(), 1, 0..20, |run| {
        run.expect_agreement(1, [1]);
        let epoch = run.epoch_of(1);
        run.inject(Fault::PowerLoss);
        run.restart(1);
        run.expect_agreement(1, [1]);
        assert!(run.epoch_of(1) > epoch);
        assert_eq!(run.ask(n(1), Request::Resign), Ok(Answer::Resigned));
        assert!(run.acting().is_empty());
        run.expect_agreement(1, [1]);
    });
}

#[test]
fn restarted_voters_wait_out_the_previous_lease() {
    check_with(&Config::default(), 3, 0..60, |run| {
        run.expect_agreement(3, 1..=3);
        run.crash(1);
        run.crash(2);
        run.partition(&[&[1, 2], &[3]]);
        run.restart(1);
        run.restart(2);
        // n1 and n2 forgot the acknowledgements behind n3's lease, but must not elect a leader before it expires.
        run.expect_agreement(2, 1..=2);
        assert_eq!(run.acting(), [n(2)]);
    });
}
