//! Checks that scenarios inject the faults that they describe, and that a vacuous run does not pass.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::Rng;
use harness::checkers::guarantee::{Guarantee, Violation};
use harness::implementation::World;
use harness::operations::{Membership, Op};
use harness::run::{NoRun, Options, run};
use harness::scenario::moves::Move;
use harness::scenario::{self, Needs, Scenario};
use harness::sometimes::Coverage;
use harness::suite::SPAN;

use crate::claims::rejection;
use crate::common::{assert_passes, named, scenario_named, simulated};

#[test]
fn scenario_names_are_unique_and_can_be_looked_up() {
    for (place, scenario) in scenario::ALL.iter().enumerate() {
        assert_eq!(Scenario::named(scenario.name), Some(*scenario));
        assert!(!scenario::ALL[..place].contains(scenario), "{} occurs twice", scenario.name);
    }
    assert_eq!(Scenario::named("nonsense"), None);
}

#[test]
fn scenario_steps_are_deterministic_and_within_the_run_duration() {
    let span = Duration::from_secs(10);
    for scenario in scenario::ALL {
        for seed in 0..50 {
            let draw = |seed| scenario.steps(World::Sim, 5, span, &mut Rng::from_seed(seed));
            let moves = draw(seed);
            assert_eq!(moves, draw(seed));
            assert!(moves.is_sorted_by_key(|step| step.at));
            assert!(moves.iter().all(|step| step.at <= span), "{}: {moves:?}", scenario.name);
        }
    }
}

#[test]
fn restart_follows_each_power_loss() {
    for scenario in ["power-loss", "torn-write"].map(scenario_named) {
        for seed in 0..1000 {
            let steps = scenario.steps(World::Sim, 1, SPAN, &mut Rng::from_seed(seed));
            let count = steps.iter().filter(|it| it.what == Move::PowerLoss).count();
            let pairs = steps.windows(2).map(|it| (&it[0].what, &it[1].what));
            let outages = pairs.filter(|it| matches!(it, (Move::PowerLoss, Move::Restart(_))));
            assert!(count >= 3 && outages.count() == count, "{}, seed {seed}", scenario.name);
        }
    }
}

#[test]
fn every_scenario_but_the_steady_one_injects_faults() {
    let [bully, raft, dlock] = ["bully", "raft", "dlock"].map(named);
    for scenario in scenario::ALL.iter().filter(|scenario| scenario.name != "steady") {
        let implementation = match scenario.needs {
            _ if !scenario.applies_to(dlock.name, World::Sim) => &bully,
            Needs::Nodes | Needs::Locks => &dlock,
            Needs::Voters => &raft,
        };
        let options = simulated(3, Duration::from_secs(3));
        let report = run(implementation, scenario, &options).expect("all faults are supported");
        assert!(report.faults >= scenario.faults_min.max(1), "{}: {report:?}", scenario.name);
        assert_eq!(report.vacuous, None, "{}", scenario.name);
    }
}

/// A run in which the cluster never serves a request proves nothing and must be reported as vacuous.
#[test]
fn run_that_serves_no_calls_is_reported_as_inconclusive() {
    let raft = named("raft");
    // All nodes crash before the run begins. The scenario runner did not crash them, so it does not restart them.
    let scenario = scenario_named("steady");
    let never = harness::implementation::Implementation {
        start: std::sync::Arc::new(|setting| {
            let raft = named("raft");
            let mut subject = (raft.start)(setting)?;
            subject.inject(&cluster::Fault::PowerLoss).expect("all faults are supported");
            Ok(subject)
        }),
        ..raft
    };
    let options = simulated(1, Duration::from_millis(100));
    let report = run(&never, &scenario, &options).expect("it can be run");
    let why = report.vacuous.expect("nothing was served");
    assert!(why.contains("only 0 calls were served"), "{why}");
    // The violation names the pending request of a client, as a starting point for debugging.
    let late = report.violations.iter().find(|it| it.guarantee == Guarantee::Availability);
    let what = &late.expect("service is due after the repair").what;
    assert!(what.contains("client 3 asks n") && what.contains("was told"), "{what}");
}

/// Otherwise the membership scenarios would not test membership changes, and lease reads would go untested.
#[test]
fn membership_scenario_changes_voters_and_uses_every_read_path() {
    let raft = named("raft");
    let scenario = scenario_named("membership-change");
    let options = Options { trace: true, ..simulated(1, Duration::from_secs(6)) };
    let history = run(&raft, &scenario, &options).expect("it can be run").history;
    let served = history.calls.iter().filter(|call| call.served());
    let (mut memberships, mut paths) = (BTreeSet::new(), Vec::new());
    for call in served {
        match &call.op {
            Op::Change(Membership::Voters(voters)) => {
                memberships.insert(voters.clone());
            }
            Op::Read { path, .. } if !paths.contains(path) => paths.push(*path),
            _ => {}
        }
    }
    assert!(memberships.len() >= 4, "few memberships: {memberships:?}");
    assert!(memberships.iter().any(|voters| voters.len() == 5), "no voter was added back");
    assert_eq!(paths.len(), raft.reads.len(), "only {paths:?}");
    let last = history.calls.iter().rev().find(|call| matches!(call.op, Op::Change(_)));
    let last = last.expect("there was an operator");
    assert!(last.served() && last.invoked >= history.healed.expect("it was repaired"));
}

/// A request that no client sends is never checked. Each pattern has a coverage point for every kind of request.
#[test]
fn every_kind_of_request_is_exercised() {
    let scenario = scenario_named("every-request");
    for name in ["bully", "raft", "dlock", "quorum"] {
        let implementation = named(name);
        let mut coverage = Coverage::default();
        for seed in 1..=60 {
            let options = simulated(seed, SPAN);
            let report = run(&implementation, &scenario, &options).expect("it can be run");
            coverage.add(report.sometimes.0, report.sometimes.1);
        }
        let is_request = |state: &&str| state.starts_with("a client asks");
        let asked = coverage.states.iter().filter(|(state, _)| is_request(state)).count();
        assert!(asked >= 3, "{name} has {asked} requests");
        let unasked: Vec<_> = coverage.missing().filter(is_request).collect();
        assert!(unasked.is_empty(), "{name}: {unasked:?}");
    }
}

/// Regression seeds for fixed bugs.
#[test]
fn regression_seeds_of_fixed_bugs_pass() {
    // raft: a candidate that was removed before it learned that it had lost deposed the leader when it was added back.
    // quorum: anti-entropy abandoned each comparison before the reply from another datacentre could arrive.
    let found = [("raft", "membership-swarm", 6_423), ("quorum-datacentres", "swarm", 23)];
    for (name, scenario, seed) in found {
        let implementation = named(name);
        let scenario = scenario_named(scenario);
        let options = simulated(seed, SPAN);
        let mut case = scenario::case::Case::draw(&implementation, &scenario, &options);
        if case.operator {
            // This seed failed with the default settings, which a case with another name keeps.
            case.scenario = "membership-swarm with default settings".to_owned();
        }
        let report = harness::run::run_case(&implementation, &case, false).expect("it can be run");
        assert_passes(&implementation, &report, &format!("{name}, seed {seed}"));
    }
}

#[test]
fn scenario_is_rejected_with_too_few_nodes() {
    let refused = rejection("raft", "crash-cascade", Some(1));
    assert_eq!(refused, NoRun::TooFewNodes { scenario: "crash-cascade", nodes: 1 });
}

/// A majority of the voters must keep their disks, even while an operator has removed a voter.
#[test]
fn no_scenario_wipes_more_disks_than_raft_tolerates() {
    let raft = named("raft");
    let is_claimed = |broken: &Violation| raft.claims.contains(&broken.guarantee);
    for (name, least) in [("wiped-node", 3), ("membership-wipe", 4)] {
        let scenario = scenario_named(name);
        for (nodes, seed) in (1..=5).flat_map(|nodes| (1..=10).map(move |seed| (nodes, seed))) {
            let options = Options { nodes: Some(nodes), ..simulated(seed, SPAN) };
            match run(&raft, &scenario, &options) {
                Ok(report) => {
                    let broken = report.violations.into_iter().find(is_claimed);
                    assert_eq!(broken, None, "{name}, {nodes} nodes, seed {seed}");
                    assert!(nodes >= least, "{name} is run with {nodes} nodes");
                }
                Err(refused) => {
                    assert_eq!(refused, NoRun::TooFewNodes { scenario: name, nodes });
                    assert!(nodes < least, "{name} is not run with {nodes} nodes");
                }
            }
        }
    }
}

/// The plan of this scenario has at most two faults, so the others were triggered by messages.
#[test]
fn timed_faults_strike_repeatedly_in_every_implementation() {
    let scenario = scenario_named("timed-faults");
    for implementation in harness::implementations::all() {
        let faults = |seed| {
            let options =
                Options { world: World::Sim, seed, nodes: None, span: SPAN, trace: false };
            run(&implementation, &scenario, &options).expect("it can be run").faults
        };
        assert!((1..=10).any(|seed| faults(seed) >= 6), "{implementation:?}");
    }
}
