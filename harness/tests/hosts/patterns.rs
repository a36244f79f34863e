//! Runs our own patterns as processes. Checks that faults injected inside a node take effect and that durable data
//! survives.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClockFault, Completion, Damage, DiskFault, Epoch, Fault, NodeId, NodeState};
use harness::implementation::{Implementation, Setting, World};
use harness::operations::{Op, Outcome};
use harness::run::run_case;
use harness::scenario::case::{Case, Options};
use harness::scenario::moves::{Move, Step, Targets};
use harness::suite::{self, Selection, Verdict};
use harness::system::SystemUnderTest;

use crate::common::{assert_passes, named, scenario_named};
use crate::{TIMEOUT, n, until};

/// Returns the named implementation, configured to run this crate's `harness-node` binary.
#[track_caller]
fn as_processes(name: &str) -> Implementation {
    with_setting(named(name), |it| it.program = Some(env!("CARGO_BIN_EXE_harness-node").into()))
}

/// Returns an implementation that applies `change` to the setting of each cluster.
fn with_setting(base: Implementation, change: fn(&mut Setting)) -> Implementation {
    let start = Arc::clone(&base.start);
    let start = move |setting: &Setting| {
        let mut setting = setting.clone();
        change(&mut setting);
        start(&setting)
    };
    Implementation { start: Arc::new(start), ..base }
}

#[track_caller]
fn inject_and_restart(subject: &mut dyn SystemUnderTest, node: NodeId, fault: Fault) {
    for fault in [fault, Fault::Crash { node }, Fault::Restart { node }] {
        subject.inject(&fault).expect("the fault is supported");
    }
}

#[track_caller]
fn three(name: &str) -> Box<dyn SystemUnderTest> {
    (as_processes(name).start)(&Setting::new(World::Net, 3, 1)).expect("it starts")
}

fn disk(node: NodeId, disk: DiskFault) -> Fault {
    Fault::Disk { node, disk }
}

/// Waits for a leader and returns it.
#[track_caller]
fn leader(subject: &mut dyn SystemUnderTest) -> NodeId {
    until("a node leads", || [n(1), n(2), n(3)].into_iter().find(|&id| subject.state(id).leads()))
}

/// Tries the write on each node in turn until it succeeds.
#[track_caller]
fn write(subject: &mut dyn SystemUnderTest, value: u64) {
    let mut turns = [n(1), n(2), n(3)].into_iter().cycle();
    until("it is written", || {
        let node = turns.next()?;
        let request = subject.submit(node, Op::Write { key: 1, value, ticket: None });
        let deadline = subject.now() + Duration::from_millis(300);
        let Completion { request: answered, outcome, .. } = subject.poll(deadline)?;
        (answered == request && outcome == Ok(Ok(Outcome::Written))).then_some(())
    });
}

#[test]
fn crash_after_effects_kills_the_process() {
    let mut subject = three("raft");
    let node = leader(&mut *subject);
    subject.inject(&Fault::CrashAfter { node, effects: 2 }).expect("it is armed");
    until("it dies", || (subject.state(node) == NodeState::Down).then_some(()));
    subject.inject(&Fault::Restart { node }).expect("it can be started");
    assert_matches!(subject.state(node), NodeState::Up(_));
    write(&mut *subject, 7);
}

#[test]
fn restart_cancels_a_scheduled_crash() {
    let mut subject = three("quorum");
    let node = n(1);
    subject.inject(&Fault::CrashAfter { node, effects: 200 }).expect("it is armed");
    subject.inject(&Fault::Restart { node }).expect("the crash is cancelled");
    // Each write causes at least one effect, so an armed crash would fire.
    for value in 1..=200 {
        write(&mut *subject, value);
    }
    assert_matches!(subject.state(node), NodeState::Up(_));
}

/// A leader whose disk stalls is deposed, and becomes a follower once the disk recovers. A restart does not clear the
/// stall.
#[test]
fn stalled_disk_blocks_its_node() {
    let mut subject = three("raft");
    let node = leader(&mut *subject);
    let stalled = DiskFault { stalled: true, ..DiskFault::default() };
    subject.inject(&disk(node, stalled)).expect("it hangs");
    // The node only blocks once it writes.
    subject.submit(node, Op::Write { key: 1, value: 1, ticket: None });
    let others: Vec<NodeId> = [n(1), n(2), n(3)].into_iter().filter(|&id| id != node).collect();
    until("another leads", || others.iter().find(|&&id| subject.state(id).leads()).map(drop));
    for fault in [Fault::Crash { node }, Fault::Restart { node }] {
        subject.inject(&fault).expect("the fault is supported");
    }
    let hangs = |subject: &mut dyn SystemUnderTest| {
        let standing = subject.state(node).standing();
        standing.is_none_or(|standing| standing.leader.is_none())
    };
    assert!(hangs(&mut *subject));
    subject.inject(&disk(node, DiskFault::default())).expect("the stall is cleared");
    until("it follows", || (!hangs(&mut *subject)).then_some(()));
}

/// A node with a corrupted disk stays down, and its log names the damaged file.
#[test]
fn node_with_a_corrupted_disk_does_not_start() {
    let mut subject = three("raft");
    for value in 1..=10 {
        write(&mut *subject, value);
    }
    let node = n(2);
    inject_and_restart(&mut *subject, node, Fault::Rot { node, at_ppm: 0, damage: Damage::Flip });
    assert_eq!(subject.state(node), NodeState::Down);
    let said = subject.said().into_iter().find(|(id, _)| *id == node).expect("it is a member").1;
    assert!(said.contains("segment-"), "{said}");
    write(&mut *subject, 11);
}

/// A write through a node whose clock is an hour ahead wins over later writes. The clock offset survives a restart.
#[test]
fn node_with_a_fast_wall_clock_wins_write_conflicts() {
    let mut subject = three("quorum-clock");
    let node = n(1);
    let hour = 3_600_000_000_000;
    let ahead = ClockFault { drift_ppm: 0, jump_nanos: hour };
    inject_and_restart(&mut *subject, node, Fault::Clock { node, clock: ahead });
    let mut ask = |node, op: Op| {
        until("it is answered", || {
            let request = subject.submit(node, op.clone());
            let deadline = subject.now() + TIMEOUT;
            let done = subject.poll(deadline).filter(|done| done.request == request)?;
            done.outcome.ok()?.ok()
        })
    };
    ask(node, Op::Write { key: 1, value: 1, ticket: None });
    ask(n(2), Op::Write { key: 1, value: 2, ticket: None });
    assert_eq!(ask(n(3), Op::read(1)), Outcome::Value(Some(1)));
}

/// Runs a rolling restart under load: each of three nodes is shut down gracefully and started again.
#[track_caller]
fn check_no_request_fails(name: &str) {
    let implementation = as_processes(name);
    let steady = scenario_named("steady");
    let span = Duration::from_secs(5);
    let options = Options { world: World::Net, seed: 1, nodes: Some(3), span, trace: true };
    let steps = (1..=3).flat_map(|number| {
        let at = Duration::from_millis(1_500) * (number - 1);
        let retire = Step { at, what: Move::Retire(Targets::Node(n(number))) };
        let at = at + Duration::from_millis(500);
        [retire, Step { at, what: Move::Restart(Targets::All) }]
    });
    let case = Case {
        steps: steps.collect(),
        faults_min: 3,
        ..Case::draw(&implementation, &steady, &options)
    };
    let report = run_case(&implementation, &case, true).expect("it runs");
    assert_passes(&implementation, &report, name);
    let failed: Vec<_> = report.history.calls.iter().filter(|call| !call.served()).collect();
    assert!(failed.is_empty(), "{} of {}: {failed:?}", failed.len(), report.calls);
}

#[test]
fn bully_serves_every_request_during_a_rolling_restart() {
    check_no_request_fails("bully");
}

#[test]
fn raft_serves_every_request_during_a_rolling_restart() {
    check_no_request_fails("raft");
}

#[test]
fn dlock_serves_every_request_during_a_rolling_restart() {
    check_no_request_fails("dlock");
}

#[test]
fn quorum_serves_every_request_during_a_rolling_restart() {
    check_no_request_fails("quorum");
}

/// If an armed crash fires just before a restart would cancel it, the restart must start the node again.
#[test]
fn restart_that_races_with_a_scheduled_crash_starts_the_node_again() {
    let mut subject = three("raft");
    let runs = |state: NodeState| state.standing().is_some_and(|it| it.epoch > Epoch::ZERO);
    for turn in 0..9 {
        let node = n(turn % 3 + 1);
        until("it runs", || runs(subject.state(node)).then_some(()));
        subject.inject(&Fault::CrashAfter { node, effects: 1 }).expect("the crash is armed");
        // The process exits shortly after its node has crashed.
        until("it dies", || (!runs(subject.state(node))).then_some(()));
        let restarted = subject.inject(&Fault::Restart { node });
        restarted.unwrap_or_else(|refused| panic!("turn {turn}: {refused}"));
        until("it runs again", || match subject.state(node) {
            NodeState::Down => panic!("turn {turn}: the node was not restarted"),
            state => runs(state).then_some(()),
        });
    }
}

/// Processes that exit at startup leave only their own cell of the result matrix without a verdict.
#[test]
fn cluster_that_fails_to_start_does_not_fail_other_runs_of_the_suite() {
    let exiting = with_setting(named("raft"), |it| it.program = Some("/bin/false".into()));
    // No implementation claims to survive the second scenario, but the run must still take place.
    let scenarios = ["steady", "last-record-rot"].map(scenario_named);
    let span = Duration::from_secs(1);
    let selection = Selection {
        implementations: vec![exiting],
        scenarios: scenarios.to_vec(),
        worlds: vec![World::Sim, World::Net],
        seeds: 7..9,
        nodes: None,
        span,
        span_real: span,
        span_net: span,
    };
    let cells = suite::judge(&selection, &|| {}).expect("the configuration is valid");
    let [steady, beyond, not_started @ ..] = &cells[..] else { panic!("{cells:?}") };
    for cell in [steady, beyond] {
        assert!(matches!(cell.verdict, Verdict::Judged { .. }), "{cell:?}");
    }
    assert_eq!(not_started.len(), 2);
    for cell in not_started {
        let Verdict::Vacuous { seed: 7, why } = &cell.verdict else { panic!("{cell:?}") };
        assert!(why.starts_with("no cluster came up: "), "{why}");
        assert!(cell.failed() && cell.totals.runs == 0);
    }
}

/// A disk that reports a sync too early loses acknowledged writes on power loss. A correct disk does not.
#[cfg(feature = "mutants")]
#[test]
fn mutants_a_disk_that_reports_syncs_before_they_complete_is_caught() {
    use cluster::sim::Mutant;
    use harness::checkers::guarantee::Guarantee;
    use harness::run::run;

    let sound = as_processes("raft");
    let lying =
        with_setting(sound.clone(), |it| it.sim = it.sim.clone().plant(Mutant::SyncsTooSoon));
    let power_loss = scenario_named("power-loss");
    let span = Duration::from_secs(3);
    let options = Options { world: World::Net, seed: 1, nodes: Some(3), span, trace: false };
    let broken = |implementation: &Implementation| {
        run(implementation, &power_loss, &options).expect("it runs").violations
    };
    assert_eq!(broken(&sound), Vec::new());
    let shown = broken(&lying);
    // Either a client's read or the final durability check detects the loss.
    let lost = [Guarantee::Durability, Guarantee::Linearizability];
    assert!(shown.iter().any(|violation| lost.contains(&violation.guarantee)), "{shown:?}");
}
