//! Checks that each planted bug is detected by a scenario that the correct implementation passes.

use std::time::Duration;

use bully::{Config, Mutant};
use cluster::{Fault, Role};

use crate::chaos::storm;
use crate::support::{Run, TIMEOUT, calm, millis, n};

/// A scenario that runs with the given seed and returns a description of the failure, if any.
type Scenario = fn(Config, u64) -> Option<String>;

#[track_caller]
fn check(mutant: Mutant, config: Config, seeds: u64, scenario: Scenario) {
    let caught = (0..seeds)
        .find_map(|seed| scenario(config.clone().plant(mutant), seed).map(|what| (seed, what)));
    let Some((seed, what)) = caught else { panic!("{mutant:?} was not caught in {seeds} seeds") };
    println!("{mutant:?} caught at seed {seed}: {what}");
    for seed in (0..20).chain([seed]) {
        assert_eq!(scenario(config.clone(), seed), None, "without the bug, at seed {seed}");
    }
}

fn guarded() -> Config {
    Config::default()
}

/// Returns a configuration in which candidates barely wait, so that they campaign while a faulty lease is still valid.
fn hasty() -> Config {
    Config::default().with_answer_wait(millis(2))
}

/// Returns a cluster that has had time to elect its first leader.
fn started(config: Config, nodes: usize, seed: u64) -> Run {
    let mut run = Run::new(config, nodes, seed);
    run.pass(TIMEOUT * 3);
    run
}

fn safety(run: &Run) -> Option<String> {
    run.first_broken().map(ToString::to_string)
}

fn agreement(run: &mut Run, leader: u32, nodes: std::ops::RangeInclusive<u32>) -> Option<String> {
    let agreed = run.pass_until(TIMEOUT * 10, |run| run.agree_on(leader, nodes.clone()));
    (!agreed).then(|| format!("n{leader} does not lead; {:?} act", run.acting()))
}

fn in_a_storm(config: Config, seed: u64) -> Option<String> {
    safety(&storm(config, if seed.is_multiple_of(2) { 3 } else { 5 }, seed, 60))
}

fn after_a_storm(config: Config, seed: u64) -> Option<String> {
    let mut run = storm(config, 5, seed, 40);
    calm(&mut run);
    agreement(&mut run, 5, 1..=5)
}

fn after_a_partition(config: Config, seed: u64) -> Option<String> {
    let mut run = started(config, 5, seed);
    run.partition(&[&[4, 5], &[1, 2, 3]]);
    run.pass(TIMEOUT * 5);
    run.heal();
    run.pass(TIMEOUT * 10);
    let acting = run.acting();
    (acting != [n(5)]).then(|| format!("{acting:?} act"))
}

/// Checks that the highest node regains the leadership after a restart.
fn on_return(config: Config, seed: u64) -> Option<String> {
    let mut run = started(config, 5, seed);
    run.crash(5);
    run.pass(TIMEOUT * 5);
    run.restart(5);
    agreement(&mut run, 5, 1..=5)
}

/// Checks that clients of the lower leader have stopped acting when the restarted highest node takes over.
fn by_clients_on_return(config: Config, seed: u64) -> Option<String> {
    let mut run = started(config, 5, seed);
    run.crash(5);
    run.pass(TIMEOUT * 5);
    run.restart(5);
    run.pass(TIMEOUT * 5);
    safety(&run)
}

/// Checks that the highest node regains the leadership after another node was elected while it was paused.
fn on_waking(config: Config, seed: u64) -> Option<String> {
    let mut run = started(config, 5, seed);
    run.inject(Fault::Pause { node: n(5) });
    run.pass(TIMEOUT * 3);
    run.inject(Fault::Resume { node: n(5) });
    agreement(&mut run, 5, 1..=5)
}

/// Crashes the node that replied to all candidates, before that node is elected.
fn when_the_answerer_dies(config: Config, seed: u64) -> Option<String> {
    let mut run = started(config, 5, seed);
    run.crash(5);
    run.pass_until(TIMEOUT * 2, |run| {
        (1..=4).all(|node| run.role_of(node) == Some(Role::Candidate))
    });
    run.pass(millis(4));
    run.crash(4);
    agreement(&mut run, 3, 1..=3)
}

/// Isolates the leader and restarts the other nodes.
fn when_the_voters_boot(config: Config, seed: u64) -> Option<String> {
    let mut run = started(config, 3, seed);
    run.crash(1);
    run.crash(2);
    run.partition(&[&[1, 2], &[3]]);
    run.restart(1);
    run.restart(2);
    run.pass(TIMEOUT * 3);
    safety(&run)
}

/// Gives the leader a slow clock and its voters fast clocks, and then isolates the leader.
fn when_clocks_drift(config: Config, seed: u64) -> Option<String> {
    let mut run = Run::new(config, 3, seed);
    run.drift(&[(1, 100_000), (2, 100_000), (3, -100_000)]);
    run.pass(TIMEOUT * 3);
    run.partition(&[&[1, 2], &[3]]);
    run.pass(TIMEOUT * 3);
    safety(&run)
}

/// Blocks the leader's outgoing messages while delayed and duplicated acknowledgements are still arriving.
fn when_acks_are_delayed(config: Config, seed: u64) -> Option<String> {
    let mut run = started(config, 3, seed);
    run.links(0, 500_000, 500_000, millis(250));
    run.pass(TIMEOUT * 3);
    run.cut(&[3], &[1, 2]);
    run.pass(TIMEOUT / 2);
    run.links(0, 0, 0, Duration::ZERO);
    run.pass(TIMEOUT * 3);
    safety(&run)
}

#[test]
fn detects_coordinator_from_lower_id() {
    check(Mutant::CoordinatorFromLowerId, Config::textbook(), 20, on_waking);
}

#[test]
fn detects_no_election_after_lost_answer() {
    for config in [Config::textbook(), guarded()] {
        check(Mutant::NoElectionAfterLostAnswer, config, 20, when_the_answerer_dies);
    }
}

#[test]
fn detects_two_leaders_kept_after_healing() {
    check(Mutant::TwoLeadersKeptAfterHealing, Config::textbook(), 20, after_a_partition);
}

#[test]
fn detects_returned_highest_never_challenges() {
    check(Mutant::ReturnedHighestNeverChallenges, guarded(), 20, on_return);
    check(Mutant::ReturnedHighestNeverChallenges, guarded(), 100, after_a_storm);
}

#[test]
fn detects_stale_coordinator_believed() {
    check(Mutant::StaleCoordinatorBelieved, guarded(), 100, in_a_storm);
}

#[test]
fn detects_silence_is_victory() {
    check(Mutant::SilenceIsVictory, guarded(), 20, in_a_storm);
    check(Mutant::SilenceIsVictory, guarded(), 20, after_a_partition);
}

#[test]
fn detects_promise_not_durable() {
    check(Mutant::PromiseNotDurable, guarded(), 20, in_a_storm);
}

#[test]
fn detects_epoch_granted_twice() {
    check(Mutant::EpochGrantedTwice, guarded(), 2_000, in_a_storm);
}

#[test]
fn detects_lease_from_reply() {
    check(Mutant::LeaseFromReply, hasty(), 300, when_acks_are_delayed);
}

#[test]
fn detects_stale_ack_counts() {
    check(Mutant::StaleAckCounts, hasty(), 300, when_acks_are_delayed);
}

#[test]
fn detects_forgets_binding_on_boot() {
    check(Mutant::ForgetsBindingOnBoot, guarded(), 20, when_the_voters_boot);
}

#[test]
fn detects_bound_voter_votes() {
    check(Mutant::BoundVoterVotes, guarded(), 300, in_a_storm);
}

#[test]
fn detects_drift_forgotten() {
    check(Mutant::DriftForgotten, hasty(), 100, when_clocks_drift);
}

#[test]
fn detects_releases_too_soon() {
    check(Mutant::ReleasesTooSoon, guarded(), 20, by_clients_on_return);
}

#[test]
fn every_planted_bug_has_a_test() {
    // `harness` detects these bugs. Its clients send every kind of request, and it compares each disk with its node.
    let elsewhere = [
        Mutant::PromiseToItself,
        Mutant::LastPromiseUnread,
        Mutant::GrantsWhileLeaving,
        Mutant::ResignsAtOnce,
    ];
    assert_eq!(Mutant::ALL.len(), 14 + elsewhere.len(), "a new planted bug needs a test");
}
