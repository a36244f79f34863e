//! Scenarios do what they say, and no run that shows nothing passes.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::Rng;
use harness::checkers::guarantee::{Guarantee, Violation};
use harness::implementation::World;
use harness::implementations;
use harness::operations::{Membership, Op};
use harness::run::NoRun;
use harness::run::{Options, run};
use harness::scenario::{self, Needs, Scenario};
use harness::sometimes::Coverage;

#[test]
fn names_are_unique_and_found() {
    for (place, scenario) in scenario::ALL.iter().enumerate() {
        assert_eq!(Scenario::named(scenario.name), Some(*scenario));
        assert!(!scenario::ALL[..place].contains(scenario), "{} occurs twice", scenario.name);
    }
    assert_eq!(Scenario::named("nonsense"), None);
}

#[test]
fn moves_fall_within_their_span_and_are_decided_by_the_seed() {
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
fn every_scenario_but_the_steady_one_injects_faults() {
    let [bully, raft, dlock] = ["bully", "raft", "dlock"]
        .map(|name| implementations::named(name).expect("it is registered"));
    for scenario in scenario::ALL.iter().filter(|scenario| scenario.name != "steady") {
        let implementation = match scenario.needs {
            _ if !scenario.applies_to(dlock.name, World::Sim) => &bully,
            Needs::Nodes | Needs::Locks => &dlock,
            Needs::Voters => &raft,
        };
        let span = Duration::from_secs(3);
        let options = Options { world: World::Sim, seed: 3, nodes: None, span, trace: false };
        let report = run(implementation, scenario, &options).expect("it can take everything");
        assert!(report.faults >= scenario.faults_min.max(1), "{}: {report:?}", scenario.name);
        assert_eq!(report.vacuous, None, "{}", scenario.name);
    }
}

/// A cluster that never serves proves nothing, and says so.
#[test]
fn a_run_without_service_is_vacuous() {
    let raft = implementations::named("raft").expect("it is registered");
    // Every node is dead before the run begins, and the director, who did not do it, revives none.
    let scenario = Scenario::named("steady").expect("it exists");
    let never = harness::implementation::Implementation {
        start: std::sync::Arc::new(|setting| {
            let raft = implementations::named("raft").expect("it is registered");
            let mut subject = (raft.start)(setting)?;
            subject.inject(&cluster::Fault::PowerLoss).expect("it takes every fault");
            Ok(subject)
        }),
        ..raft
    };
    let span = Duration::from_millis(100);
    let options = Options { world: World::Sim, seed: 1, nodes: None, span, trace: false };
    let report = run(&never, &scenario, &options).expect("it can be run");
    let why = report.vacuous.expect("nothing was served");
    assert!(why.contains("only 0 calls were served"), "{why}");
    // What a client waits for is where to begin.
    let late = report.violations.iter().find(|it| it.guarantee == Guarantee::Availability);
    let what = &late.expect("service is due after the repair").what;
    assert!(what.contains("client 3 asks n") && what.contains("was told"), "{what}");
}

/// Else scenarios of members would show nothing of members, nor reads by lease anything of leases.
#[test]
fn voters_change_and_reads_go_every_way() {
    let raft = implementations::named("raft").expect("it is registered");
    let scenario = Scenario::named("membership-change").expect("it exists");
    let span = Duration::from_secs(6);
    let options = Options { world: World::Sim, seed: 1, nodes: None, span, trace: true };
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
    assert!(memberships.iter().any(|voters| voters.len() == 5), "nobody comes back");
    assert_eq!(paths.len(), raft.reads.len(), "only {paths:?}");
    let last = history.calls.iter().rev().find(|call| matches!(call.op, Op::Change(_)));
    let last = last.expect("there was an operator");
    assert!(last.served() && last.invoked >= history.healed.expect("it was repaired"));
}

/// What no client asks, nobody judges. Each pattern's catalogue has a place for every request that there is.
#[test]
fn every_request_is_asked() {
    let scenario = Scenario::named("every-request").expect("it exists");
    for name in ["bully", "raft", "dlock", "quorum"] {
        let implementation = implementations::named(name).expect("it is registered");
        let mut coverage = Coverage::default();
        for seed in 1..=60 {
            let span = harness::suite::SPAN;
            let options = Options { world: World::Sim, seed, nodes: None, span, trace: false };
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

/// Seeds on which a fault was found that is mended now, each with what it was.
#[test]
fn what_was_mended_stays_mended() {
    // A voter that stood, and was taken out before it heard that it lost, deposed the leader when it was
    // put in again.
    // Anti-entropy abandoned each comparison before the answer of another datacentre could arrive.
    let found = [("raft", "membership-swarm", 6_423), ("quorum-datacentres", "swarm", 23)];
    for (name, scenario, seed) in found {
        let implementation = implementations::named(name).expect("it is registered");
        let scenario = Scenario::named(scenario).expect("it exists");
        let span = harness::suite::SPAN;
        let options = Options { world: World::Sim, seed, nodes: None, span, trace: false };
        let report = run(&implementation, &scenario, &options).expect("it can be run");
        assert_eq!(report.vacuous, None, "{name}, seed {seed}");
        let claimed = |broken: &&Violation| implementation.claims.contains(&broken.guarantee);
        let broken = report.violations.iter().find(claimed);
        assert!(broken.is_none(), "{name}, seed {seed}: {broken:?}");
    }
}

#[test]
fn a_scenario_with_nothing_to_break_says_so() {
    let raft = implementations::named("raft").expect("it is registered");
    let cascade = Scenario::named("crash-cascade").expect("it exists");
    let span = Duration::from_secs(1);
    let options = Options { world: World::Sim, seed: 1, nodes: Some(1), span, trace: false };
    let refused = run(&raft, &cascade, &options).expect_err("one node has no minority");
    assert_eq!(refused, NoRun::TooFewNodes { scenario: "crash-cascade", nodes: 1 });
}

/// Of those who vote a majority must keep its disks, also while an operator has one of them out.
#[test]
fn no_scenario_wipes_more_disks_than_raft_claims_to_lose() {
    let raft = implementations::named("raft").expect("it is registered");
    let is_claimed = |broken: &Violation| raft.claims.contains(&broken.guarantee);
    for (name, least) in [("wiped-node", 3), ("membership-wipe", 4)] {
        let scenario = Scenario::named(name).expect("it exists");
        for (nodes, seed) in (1..=5).flat_map(|nodes| (1..=10).map(move |seed| (nodes, seed))) {
            let span = harness::suite::SPAN;
            let options =
                Options { world: World::Sim, seed, nodes: Some(nodes), span, trace: false };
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
