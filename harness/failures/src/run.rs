//! Runs one test case against one implementation.

mod manual;
pub(crate) mod panics;
mod recovery;
mod start;
mod timed;
mod verdict;

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::sim::TraceEvent;
use cluster::{Completion, Rng, Timestamp, Unsupported};
use serde::Serialize;

use crate::baseline::Counts;
use crate::checkers::guarantee::{Guarantee, Violation};
use crate::checkers::history::History;
use crate::clients::{Context, Elector, Generator, Locker, Operator, Reader, Resources, Worker};
use crate::implementation::{Implementation, NoStart, Workload, World};
use crate::nemesis::Nemesis;
use crate::operations::Answer;
use crate::scenario::case::{Case, Script};
use crate::scenario::moves::Move;
use crate::scenario::{Needs, Scenario};
use crate::settings::Settings;
use crate::sometimes::{self, Marks};
use crate::system::{ProtocolStep, SystemUnderTest};

use start::{check_applies, start};
use timed::Trigger;

pub use crate::scenario::case::Options;
pub use start::settings;

/// The result of a run.
#[derive(Clone, Default, Debug, Serialize)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// A hash of all events of the run, if the world is deterministic.
    pub digest: Option<u64>,
    /// The number of inputs that nodes handled, if the world counts inputs.
    pub events: u64,
    /// The duration of the run on the cluster's clock.
    pub elapsed: Duration,
    /// The number of calls that clients made.
    pub calls: usize,
    /// The number of calls that the cluster served.
    pub served: usize,
    /// The number of injected faults.
    pub faults: u32,
    /// The violations of claimed and unclaimed guarantees, with at most one violation per guarantee.
    pub violations: Vec<Violation>,
    /// The guarantees that were not checked because the cluster was not fully repaired at the end. The absence of a
    /// violation proves nothing about these guarantees.
    pub unasked: BTreeSet<Guarantee>,
    /// The reason why the run proves nothing, if any: too few calls, too few faults, or a checker that timed out.
    pub vacuous: Option<String>,
    /// All events of the run, if tracing was requested and the world supports it.
    #[serde(skip)]
    pub trace: Vec<TraceEvent>,
    /// The names of the rare states that such runs should sometimes reach, and the states that this run reached.
    #[serde(skip)]
    pub sometimes: (&'static [&'static str], Marks),
    /// The client history, if tracing was requested.
    #[serde(skip)]
    pub history: History,
}

impl Case {
    /// Returns whether `report` meets the expectations in `breaks` and `reaches`, or `None` if neither is set.
    pub fn is_met(&self, report: &Report) -> Option<bool> {
        let is_broken = |it: Guarantee| report.violations.iter().any(|seen| seen.guarantee == it);
        let (states, marks) = &report.sometimes;
        let is_reached = |it: &String| {
            states.iter().position(|state| state == it).is_some_and(|place| marks.has(place))
        };
        let wants = [self.breaks.map(is_broken), self.reaches.as_ref().map(is_reached)];
        wants.into_iter().flatten().reduce(|one, other| one && other)
    }
}

/// The reason why a run could not be performed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NoRun {
    /// The implementation does not support a fault of this scenario.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    /// The scenario requires lock holders, which this implementation does not have.
    #[error("{implementation} has no lock holders")]
    NoLocks {
        /// The name of the implementation.
        implementation: &'static str,
    },
    /// The scenario requires membership changes, which this implementation does not support.
    #[error("{implementation} cannot change its voters")]
    FixedVoters {
        /// The name of the implementation.
        implementation: &'static str,
    },
    /// The cluster is too small for the scenario to inject any fault.
    #[error("{scenario} needs more than {nodes} nodes")]
    TooFewNodes {
        /// The name of the scenario.
        scenario: &'static str,
        /// The number of nodes in the cluster.
        nodes: usize,
    },
    /// The cluster did not start.
    #[error(transparent)]
    Start(#[from] NoStart),
}

/// The time for which a minimal quorum must serve requests, after its repair and the grace period.
const CORE_SERVES: Duration = Duration::from_secs(1);
/// Separates the random stream of the second native client from that of the first.
const COMPANION_STREAM: u64 = 0xC0A9_A410_0000_0001;

/// Runs the instance of `scenario` that `options` selects.
///
/// # Errors
/// Returns [`NoRun`] if the scenario does not apply to the implementation, or if the cluster does not start.
pub fn run(
    implementation: &Implementation,
    scenario: &Scenario,
    options: &Options,
) -> Result<Report, NoRun> {
    run_counting(implementation, scenario, options, &mut Counts::default())
}

/// Like [`run`], but also stores the run's `counts`.
pub(crate) fn run_counting(
    implementation: &Implementation,
    scenario: &Scenario,
    options: &Options,
    counts: &mut Counts,
) -> Result<Report, NoRun> {
    if scenario.needs == Needs::Locks && implementation.workload != Workload::Locks {
        return Err(NoRun::NoLocks { implementation: implementation.name });
    }
    check_applies(scenario, implementation, options.world)?;
    let case = Case::draw(implementation, scenario, options);
    if case.faults_min == 0 && scenario.faults_min > 0 {
        return Err(NoRun::TooFewNodes { scenario: scenario.name, nodes: case.nodes });
    }
    execute(implementation, &Script::from(case), options.trace, counts)
}

/// Runs `case`, and records all events if `trace` is set.
///
/// # Errors
/// Returns [`NoRun`] if the case does not apply to the implementation, or if the cluster does not start.
pub fn run_case(
    implementation: &Implementation,
    case: &Case,
    trace: bool,
) -> Result<Report, NoRun> {
    run_script(implementation, &Script::from(case.clone()), trace)
}

/// Runs `script`, and records all events if `trace` is set. A panic violates a claim, so that it is reported and shrunk
/// like any other failure.
///
/// # Errors
/// Returns [`NoRun`] if a step cannot be executed, or if the cluster does not start.
pub fn run_script(
    implementation: &Implementation,
    script: &Script,
    trace: bool,
) -> Result<Report, NoRun> {
    execute(implementation, script, trace, &mut Counts::default())
}

fn execute(
    implementation: &Implementation,
    script: &Script,
    trace: bool,
    counts: &mut Counts,
) -> Result<Report, NoRun> {
    let case = script.to_case();
    panics::report(implementation, case.seed, || {
        let mut run = Run::begin(implementation, &case, trace)?;
        for (at, action) in &script.steps {
            run.play(*at)?;
            run.perform(action)?;
        }
        run.play(case.span)?;
        run.finish(&case).inspect(|_| *counts = run.counts)
    })
}

/// A run in progress. The caller begins the run, advances time and injects faults any number of times, and then
/// finishes the run.
///
/// The outcome does not depend on how time is divided into steps, unless the protocol triggers faults in the
/// scenario.
pub struct Run {
    implementation: Implementation,
    subject: Box<dyn SystemUnderTest>,
    nemesis: Nemesis,
    clients: Vec<Worker>,
    history: History,
    resources: Resources,
    numbers: u64,
    members: Vec<cluster::NodeId>,
    trigger: Trigger,
    /// Whether an additional client may depose leaders and remove voters.
    disturbs_leaders: bool,
    /// Whether a step has controlled the clients or the messages.
    was_manual: bool,
    settings: Settings,
    rng: Rng,
    /// The start of the fault phase.
    start: Timestamp,
    /// The target time of the last call to `play`, unless a move has been made since.
    reached: Option<Timestamp>,
    /// Whether to record all events.
    traces: bool,
    /// The violations found during recovery.
    violations: Vec<Violation>,
    unasked: BTreeSet<Guarantee>,
    /// The reason why a final check was inconclusive, if any.
    undecided: Option<String>,
    /// The counts of the finished run.
    counts: Counts,
}

// The interface for the suite and the playground.
impl Run {
    /// Starts the cluster of `case` and runs the clients through the warm-up. Records all events if `trace` is set.
    ///
    /// # Errors
    /// Returns [`NoRun`] if the case does not apply to the implementation, or if the cluster does not start.
    pub fn begin(implementation: &Implementation, case: &Case, trace: bool) -> Result<Self, NoRun> {
        if case.operator && !implementation.reconfigures {
            return Err(NoRun::FixedVoters { implementation: implementation.name });
        }
        if let Some(scenario) = Scenario::named(&case.scenario) {
            check_applies(&scenario, implementation, case.world)?;
        }
        let (mut subject, settings) = start(implementation, case)?;
        if trace {
            subject.start_trace();
        }
        let mut run = Self { settings, ..Self::new(implementation, subject, case, trace) };
        run.advance(Timestamp::ZERO + case.warm_up);
        run.start = run.subject.now();
        Ok(run)
    }

    /// Advances time to `at`, measured from the start of the fault phase.
    ///
    /// # Errors
    /// Returns [`Unsupported`] if the implementation does not support a fault that the scenario injects automatically.
    pub fn play(&mut self, at: Duration) -> Result<(), Unsupported> {
        let until = self.start + at;
        // A client that is due at exactly this time must not act twice before the next move.
        if self.reached.replace(until) == Some(until) {
            return Ok(());
        }
        self.advance_with_faults(until)
    }

    /// Executes a move immediately.
    ///
    /// # Errors
    /// Returns [`Unsupported`] if the implementation does not support the fault.
    pub fn make(&mut self, wanted: &Move) -> Result<(), Unsupported> {
        self.reached = None;
        self.execute(wanted)
    }

    /// Ends the run. If `case` requests recovery, first repairs the cluster and checks that it serves requests.
    ///
    /// # Errors
    /// Returns [`NoRun`] if the implementation does not support a repair.
    pub fn finish(&mut self, case: &Case) -> Result<Report, NoRun> {
        if case.core_first || case.recovery {
            self.end_manual_control()?;
        }
        if case.core_first {
            self.make(&Move::HealCore)?;
            let serves = CORE_SERVES + 6 * self.implementation.farthest();
            let until = self.subject.now() + self.implementation.grace + serves;
            self.advance(until);
        }
        if case.recovery {
            self.heal()?;
            self.recover(case.world);
        } else {
            self.stop(case.world);
        }
        let trace = self.subject.take_trace();
        let history = std::mem::take(&mut self.history);
        let report = self.report(case, history);
        self.counts = self.subject.counts();
        self.counts.add_calls(&report.history);
        let (states, marks) = report.sometimes;
        for (place, state) in states.iter().enumerate() {
            self.counts.add(*state, u64::from(marks.has(place)));
        }
        let history = if self.traces { report.history } else { History::default() };
        Ok(Report { trace, history, ..report })
    }

    /// Returns the report that the run would have if it ended at this point, without the trace.
    pub fn so_far(&self, case: &Case) -> Report {
        let mut history = self.history.clone();
        let unfinished = self.unfinished();
        history.calls.extend(unfinished.calls);
        history.holds.extend(unfinished.holds);
        self.report(case, history)
    }

    /// Returns the clients' unanswered calls and currently held locks.
    pub fn unfinished(&self) -> History {
        let mut history = History::default();
        let now = self.subject.now();
        self.clients.iter().for_each(|client| client.note_unfinished(now, &mut history));
        history
    }

    /// Returns the catalogue of rare states, and the states that the nodes and the clients have reached so far.
    pub fn sometimes(&self) -> (&'static [&'static str], Marks) {
        sometimes::with_clients(self.subject.sometimes(), &self.history)
    }

    /// Returns the true time, unaffected by clock faults.
    pub fn now(&self) -> Timestamp {
        self.subject.now()
    }

    /// Returns the client history so far.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Returns the cluster under test.
    pub fn subject(&mut self) -> &mut dyn SystemUnderTest {
        &mut *self.subject
    }
}

impl Run {
    fn new(
        implementation: &Implementation,
        mut subject: Box<dyn SystemUnderTest>,
        case: &Case,
        traces: bool,
    ) -> Self {
        let mut rng = case.rng();
        let members = subject.members().to_vec();
        // The operator may remove or replace a voter, so a majority of both configurations needs one more node.
        let spared = usize::from(case.operator);
        let needs = ((implementation.service_needs)(case.nodes) + spared).min(case.nodes);
        let mut nemesis = Nemesis::new(&members, needs, implementation.grace, rng.fork(1));
        nemesis.state.rebuilds_by_itself = implementation.rebuilds_by_itself();
        let mut clients = clients(implementation, case.clients, &mut rng);
        let scenario = Scenario::named(&case.scenario);
        let loses_disks = scenario.is_some_and(|it| it.loses_disks);
        // An election has no log, so its nodes recover without an operator.
        if case.operator || loses_disks && implementation.workload != Workload::Elections {
            let operator = match case.operator {
                true => Operator::new(implementation.removable(&members)),
                false => Operator::renewing(),
            };
            let farthest = implementation.farthest();
            clients.push(Worker::new(case.clients, Box::new(operator), farthest, rng.fork(2)));
        }

        let asks_natively = scenario.is_some_and(|it| it.asks_natively);
        if asks_natively || (scenario.is_some() && implementation.needs_native_client()) {
            subject.start_native(case.seed);
        }
        if asks_natively {
            subject.start_companion(case.seed ^ COMPANION_STREAM);
        }
        if loses_disks {
            subject.expect_lost_disks();
        }
        let hands_over = scenario.is_some_and(|it| it.hands_over);
        if hands_over {
            subject.start_handovers(case.seed);
        }
        Self {
            disturbs_leaders: asks_natively || hands_over,
            was_manual: false,
            settings: Settings::default(),
            trigger: Trigger::start(scenario, &mut *subject, case.seed),
            implementation: implementation.clone(),
            subject,
            nemesis,
            clients,
            history: History::default(),
            resources: Resources::default(),
            numbers: 0,
            members,
            rng,
            start: Timestamp::ZERO,
            reached: None,
            traces,
            violations: Vec::new(),
            unasked: BTreeSet::new(),
            undecided: None,
            counts: Counts::default(),
        }
    }

    /// Advances time to `until`, delivering responses and letting clients act.
    fn advance(&mut self, until: Timestamp) {
        while self.advance_to_step(until).is_some() {}
    }

    /// Like [`Run::advance`], but stops before a message that may trigger a fault.
    fn advance_to_step(&mut self, until: Timestamp) -> Option<ProtocolStep> {
        loop {
            let wake = self.clients.iter().filter_map(|client| client.wake()).min();
            let next = wake.map_or(until, |wake| wake.min(until));
            if let Some(completion) = self.subject.poll(next) {
                self.deliver(completion);
                continue;
            }
            if let Some(step) = self.subject.stopped_at() {
                return Some(step);
            }
            let now = self.subject.now();
            self.wake_clients(now);
            if now >= until {
                return None;
            }
        }
    }

    fn deliver(&mut self, completion: Completion<Answer>) {
        // A response that no client awaits arrived too late and is dropped.
        let mut clients = self.clients.iter();
        if let Some(index) = clients.position(|client| client.awaits(completion.request)) {
            self.with_client(index, |client, context| client.answered(context, completion));
        }
    }

    fn wake_clients(&mut self, now: Timestamp) {
        for index in 0..self.clients.len() {
            if self.clients[index].wake().is_some_and(|wake| wake <= now) {
                self.with_client(index, |client, context| client.act(context));
            }
        }
    }

    fn with_client<T>(
        &mut self,
        index: usize,
        f: impl FnOnce(&mut Worker, &mut Context<'_>) -> T,
    ) -> T {
        let mut context = Context {
            subject: &mut *self.subject,
            history: &mut self.history,
            resources: &mut self.resources,
            numbers: &mut self.numbers,
            members: &self.members,
        };
        f(&mut self.clients[index], &mut context)
    }

    fn execute(&mut self, wanted: &Move) -> Result<(), Unsupported> {
        match wanted {
            Move::CrashClient { holding } => {
                if let Some(index) = self.await_client(*holding) {
                    self.with_client(index, |client, context| client.crash(context));
                    self.nemesis.state.note_client_fault(self.subject.now());
                }
                Ok(())
            }
            Move::PauseClient { holding, pause } => {
                if let Some(index) = self.await_client(*holding) {
                    let until = self.subject.now() + *pause;
                    self.clients[index].pause(until);
                    self.nemesis.state.note_client_fault(self.subject.now());
                }
                Ok(())
            }
            wanted => self.nemesis.make(&mut *self.subject, wanted),
        }
    }

    /// Waits up to a second for a client that holds a lock (if `holding`) or has a call in progress, and returns its
    /// index.
    fn await_client(&mut self, holding: bool) -> Option<usize> {
        let give_up = self.subject.now() + Duration::from_secs(1);
        while self.subject.now() < give_up {
            let fits = |client: &Worker| if holding { client.holds() } else { client.calls() };
            let all = 0..self.clients.len();
            let fitting: Vec<usize> = all.filter(|&index| fits(&self.clients[index])).collect();
            if let Some(&index) = self.rng.pick(&fitting) {
                return Some(index);
            }
            let step = self.subject.now() + Duration::from_millis(1);
            self.advance(step);
        }
        None
    }

    fn heal(&mut self) -> Result<(), Unsupported> {
        self.nemesis.repair(&mut *self.subject)?;
        self.subject.finish_native();
        self.history.healed = Some(self.subject.now());
        Ok(())
    }

    /// Ends the run without repairs. Calls in progress keep an unknown outcome, and guarantees that are only observable
    /// after a repair stay unchecked.
    fn stop(&mut self, world: World) {
        let after_repair = |it: &Guarantee| recovery::shows(*it, world);
        self.unasked.extend(Guarantee::ALL.into_iter().filter(after_repair));
        self.nemesis.detect_crashes(&mut *self.subject);
        for index in 0..self.clients.len() {
            self.with_client(index, |client, context| client.crash(context));
        }
    }
}

fn clients(implementation: &Implementation, count: u32, rng: &mut Rng) -> Vec<Worker> {
    let has_sessions = implementation.claims.contains(&Guarantee::ExactlyOnce);
    let client = |index: u32| {
        let generator: Box<dyn Generator> = match implementation.workload {
            Workload::Elections => Box::new(Elector::new(implementation.names_leader())),
            // Every second client uses a session, so that writes with and without sessions interleave.
            Workload::Registers => {
                Box::new(Reader::new(has_sessions && index.is_multiple_of(2), implementation.reads))
            }
            Workload::Locks => Box::new(Locker::new(index)),
        };
        Worker::new(index, generator, implementation.farthest(), rng.fork(u64::from(index) + 10))
    };
    (0..count).map(client).collect()
}
