//! One run: one implementation, one case.

mod recovery;
mod start;

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::sim::TraceEvent;
use cluster::{Completion, NodeState, Rng, Timestamp, Unsupported};
use serde::Serialize;

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::checkers::history::History;
use crate::checkers::judge;
use crate::clients::{Client, Context, Elector, Locker, Operator, Reader, Resources, Worker};
use crate::implementation::{Implementation, NoStart, Workload, World};
use crate::nemesis::Nemesis;
use crate::operations::Answer;
use crate::scenario::case::Case;
use crate::scenario::moves::{Move, Targets};
use crate::scenario::{Needs, Scenario};
use crate::settings::Settings;
use crate::sometimes::{self, Marks};
use crate::system::SystemUnderTest;

use start::{check_applies, start};

pub use crate::scenario::case::Options;
pub use start::settings;

/// What came of a run.
#[derive(Clone, Default, Debug, Serialize)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// A hash over everything that happened, in worlds that replay.
    pub digest: Option<u64>,
    /// Inputs that nodes handled, in worlds that count them.
    pub events: u64,
    /// How long it took in the cluster's own time.
    pub elapsed: Duration,
    /// Calls that clients made.
    pub calls: usize,
    /// Calls that the cluster served.
    pub served: usize,
    /// Faults that were injected.
    pub faults: u32,
    /// What did not hold, claimed or not; at most one of each guarantee.
    pub violations: Vec<Violation>,
    /// What the run did not come to ask about, since its cluster was not whole in the end: that none of these was
    /// seen broken says nothing.
    pub unasked: BTreeSet<Guarantee>,
    /// Why the run proves nothing, if it does not: too few calls or faults, a checker out of time.
    pub vacuous: Option<String>,
    /// An event for everything that happened, if that was wanted and the world can.
    #[serde(skip)]
    pub trace: Vec<TraceEvent>,
    /// The rare states that such runs should now and then be in, and which of them this one was in.
    #[serde(skip)]
    pub sometimes: (&'static [&'static str], Marks),
    /// What clients saw, if a trace was wanted.
    #[serde(skip)]
    pub history: History,
}

/// Why there was no run.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NoRun {
    /// The implementation cannot take a fault of this scenario.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    /// The scenario makes no sense for this implementation.
    #[error("{implementation} has no lock holders")]
    NoLocks {
        /// Which implementation.
        implementation: &'static str,
    },
    /// The scenario makes no sense for this implementation.
    #[error("{implementation} cannot change its voters")]
    FixedVoters {
        /// Which implementation.
        implementation: &'static str,
    },
    /// The scenario finds nothing to break in a cluster so small.
    #[error("{scenario} needs more than {nodes} nodes")]
    TooFewNodes {
        /// Which scenario.
        scenario: &'static str,
        /// How many there are.
        nodes: usize,
    },
    /// The cluster did not start.
    #[error(transparent)]
    Start(#[from] NoStart),
}

/// How long just enough nodes must serve, once they are repaired and have had their grace.
const CORE_SERVES: Duration = Duration::from_secs(1);
/// How often it is looked for logs that were shortened.
const GLANCE: Duration = Duration::from_millis(2);
/// How many lines of what each node has said are shown beside what it broke.
const LINES_SAID: usize = 8;

/// Makes the run of `scenario` that `options` choose.
///
/// # Errors
/// [`NoRun`], when nothing could be shown.
pub fn run(
    implementation: &Implementation,
    scenario: &Scenario,
    options: &Options,
) -> Result<Report, NoRun> {
    if scenario.needs == Needs::Locks && implementation.workload != Workload::Locks {
        return Err(NoRun::NoLocks { implementation: implementation.name });
    }
    check_applies(scenario, implementation, options.world)?;
    let case = Case::draw(implementation, scenario, options);
    if case.faults_min == 0 && scenario.faults_min > 0 {
        return Err(NoRun::TooFewNodes { scenario: scenario.name, nodes: case.nodes });
    }
    run_case(implementation, &case, options.trace)
}

/// Makes the run that `case` describes; with `trace`, keeps everything that happens.
///
/// # Errors
/// [`NoRun`], when nothing could be shown.
pub fn run_case(
    implementation: &Implementation,
    case: &Case,
    trace: bool,
) -> Result<Report, NoRun> {
    let mut run = Run::begin(implementation, case, trace)?;
    for step in &case.steps {
        run.play(step.at)?;
        run.make(&step.what)?;
    }
    run.play(case.span)?;
    run.finish(case)
}

/// A run under way: begun, played on and broken as often as wanted, and finished. How time is cut into pieces changes
/// nothing that happens, unless its scenario kills nodes that shorten their logs.
pub(crate) struct Run {
    implementation: Implementation,
    subject: Box<dyn SystemUnderTest>,
    nemesis: Nemesis,
    clients: Vec<Box<dyn Client>>,
    history: History,
    resources: Resources,
    numbers: u64,
    members: Vec<cluster::NodeId>,
    /// How many records each member had on its disk, if those are to die that have shortened their logs.
    lengths: Option<Vec<usize>>,
    /// Whether one more client may depose leaders and take voters out.
    disturbs_leaders: bool,
    settings: Settings,
    rng: Rng,
    /// When faults began.
    start: Timestamp,
    /// Until when time was let pass last, if no move was made since.
    reached: Option<Timestamp>,
    /// Whether to keep everything that happens.
    traces: bool,
    /// What did not hold at the end.
    violations: Vec<Violation>,
    unasked: BTreeSet<Guarantee>,
    /// What could not be judged at the end, and why.
    undecided: Option<String>,
}

// What a suite or a page does with it.
impl Run {
    /// Starts the cluster of `case`, and lets its clients work until faults begin; with `trace`, keeps everything that
    /// happens.
    ///
    /// # Errors
    /// [`NoRun`], when nothing can be shown.
    pub(crate) fn begin(
        implementation: &Implementation,
        case: &Case,
        trace: bool,
    ) -> Result<Self, NoRun> {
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

    /// Lets time pass until `at` after faults began.
    ///
    /// # Errors
    /// [`Unsupported`] when the implementation cannot take a fault that the scenario injects by itself.
    pub(crate) fn play(&mut self, at: Duration) -> Result<(), Unsupported> {
        let until = self.start + at;
        // A client that is due at this very moment must not act twice before the next move.
        if self.reached.replace(until) == Some(until) {
            return Ok(());
        }
        self.break_until(until)
    }

    /// Makes a move, now.
    ///
    /// # Errors
    /// [`Unsupported`] when the implementation cannot take the fault.
    pub(crate) fn make(&mut self, wanted: &Move) -> Result<(), Unsupported> {
        self.reached = None;
        self.carry_out(wanted)
    }

    /// Ends the run as `case` says: repaired and asked for service, or as it is.
    ///
    /// # Errors
    /// [`NoRun`], when the implementation cannot take a repair.
    pub(crate) fn finish(&mut self, case: &Case) -> Result<Report, NoRun> {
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
        let history = if self.traces { report.history } else { History::default() };
        Ok(Report { trace, history, ..report })
    }

    /// What the judges say of the run so far, as if it ended here; without a trace.
    pub(crate) fn so_far(&self, case: &Case) -> Report {
        let mut history = self.history.clone();
        let unfinished = self.unfinished();
        history.calls.extend(unfinished.calls);
        history.holds.extend(unfinished.holds);
        self.report(case, history)
    }

    /// What clients are in the middle of: calls without an answer, locks that they hold.
    pub(crate) fn unfinished(&self) -> History {
        let mut history = History::default();
        let now = self.subject.now();
        self.clients.iter().for_each(|client| client.note_unfinished(now, &mut history));
        history
    }

    /// True time.
    pub(crate) fn now(&self) -> Timestamp {
        self.subject.now()
    }

    /// What clients have seen so far.
    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// The cluster.
    pub(crate) fn subject(&mut self) -> &mut dyn SystemUnderTest {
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
        // One may be out, and another be put in its place: this many hold a majority of both.
        let spared = usize::from(case.operator);
        let needs = ((implementation.service_needs)(case.nodes) + spared).min(case.nodes);
        let nemesis = Nemesis::new(&members, needs, implementation.grace, rng.fork(1))
            .rebuilding(implementation.rebuilds_by_itself());
        let mut clients = clients(implementation, case.clients, &mut rng);
        let scenario = Scenario::named(&case.scenario);
        if case.operator || scenario.is_some_and(|it| it.renews_disks) {
            let operator = match case.operator {
                true => Operator::new(implementation.removable(&members)),
                false => Operator::renewing(),
            };
            let operator = Worker::of_nodes_apart(
                implementation.farthest(),
                case.clients,
                operator,
                rng.fork(2),
            );
            clients.push(Box::new(operator));
        }
        let restarts_shortened = scenario.is_some_and(|it| it.restarts_shortened);
        let asks_natively = scenario.is_some_and(|it| it.asks_natively);
        if asks_natively || (scenario.is_some() && implementation.needs_native_client()) {
            subject.start_native(case.seed);
        }
        let hands_over = scenario.is_some_and(|it| it.hands_over);
        if hands_over {
            subject.start_handovers(case.seed);
        }
        Self {
            disturbs_leaders: asks_natively || hands_over,
            settings: Settings::default(),
            lengths: restarts_shortened.then(|| vec![0; members.len()]),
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
        }
    }

    /// Lets time pass until `until`: answers reach clients, clients act.
    fn advance(&mut self, until: Timestamp) {
        loop {
            let wake = self.clients.iter().filter_map(|client| client.wake()).min();
            let next = wake.map_or(until, |wake| wake.min(until));
            if let Some(completion) = self.subject.poll(next) {
                self.deliver(completion);
                continue;
            }
            let now = self.subject.now();
            self.wake_clients(now);
            if now >= until {
                return;
            }
        }
    }

    /// As [`Run::advance`], while things go wrong: half of the nodes that shorten their logs die then, and come back.
    fn break_until(&mut self, until: Timestamp) -> Result<(), Unsupported> {
        while self.lengths.is_some() && self.subject.now() < until {
            self.advance(until.min(self.subject.now() + GLANCE));
            for node in self.shortened() {
                if self.rng.chance(500_000) {
                    self.carry_out(&Move::Crash(Targets::Node(node)))?;
                    self.carry_out(&Move::Restart(Targets::Node(node)))?;
                }
            }
        }
        self.advance(until);
        Ok(())
    }

    /// The nodes that run and have shortened their logs since this was last asked.
    fn shortened(&mut self) -> Vec<cluster::NodeId> {
        let Some(lengths) = &mut self.lengths else { return Vec::new() };
        let mut shortened = Vec::new();
        for (&node, length) in self.members.iter().zip(lengths) {
            let before = std::mem::replace(length, self.subject.durable(node).unwrap_or(0));
            if *length < before && matches!(self.subject.state(node), NodeState::Up(_)) {
                shortened.push(node);
            }
        }
        shortened
    }

    fn deliver(&mut self, completion: Completion<Answer>) {
        // An answer that no client awaits any more came too late.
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

    fn with_client(&mut self, index: usize, f: impl FnOnce(&mut dyn Client, &mut Context<'_>)) {
        let mut context = Context {
            subject: &mut *self.subject,
            history: &mut self.history,
            resources: &mut self.resources,
            numbers: &mut self.numbers,
            members: &self.members,
        };
        f(&mut *self.clients[index], &mut context);
    }

    fn carry_out(&mut self, wanted: &Move) -> Result<(), Unsupported> {
        match wanted {
            Move::CrashClient { holding } => {
                if let Some(index) = self.await_client(*holding) {
                    self.with_client(index, |client, context| client.crash(context));
                    self.nemesis.note_client_fault(self.subject.now());
                }
                Ok(())
            }
            Move::PauseClient { holding, pause } => {
                if let Some(index) = self.await_client(*holding) {
                    let until = self.subject.now() + *pause;
                    self.clients[index].pause(until);
                    self.nemesis.note_client_fault(self.subject.now());
                }
                Ok(())
            }
            wanted => self.nemesis.make(&mut *self.subject, wanted),
        }
    }

    /// A client that holds a lock, or has a call under way, as soon as there is one.
    fn await_client(&mut self, holding: bool) -> Option<usize> {
        let give_up = self.subject.now() + Duration::from_secs(1);
        while self.subject.now() < give_up {
            let fits = |client: &dyn Client| if holding { client.holds() } else { client.calls() };
            let all = 0..self.clients.len();
            let fitting: Vec<usize> = all.filter(|&index| fits(&*self.clients[index])).collect();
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

    /// Ends the run as it is: how the calls under way would have ended stays unknown, and so does what shows only once
    /// all is repaired.
    fn stop(&mut self, world: World) {
        let after_repair = |it: &Guarantee| recovery::shows(*it, world);
        self.unasked.extend(Guarantee::ALL.into_iter().filter(after_repair));
        self.nemesis.look(&mut *self.subject);
        for index in 0..self.clients.len() {
            self.with_client(index, |client, context| client.crash(context));
        }
    }

    /// What the judges say of `history`, and of what the world has seen.
    fn report(&self, case: &Case, mut history: History) -> Report {
        let faults = self.nemesis.fired();
        let now = self.subject.now();
        history.windows = match case.world {
            // No service is due of a leader that was asked to resign, nor under settings that refuse calls.
            World::Sim if self.disturbs_leaders || self.settings.limits_service => Vec::new(),
            World::Sim => self.nemesis.windows(history.healed.unwrap_or(now)),
            // In real time a late answer is the machine's doing as often as the cluster's.
            World::Threads | World::Net => Vec::new(),
        };
        let (violations, undecided) = self.judge(&history);
        let served = history.calls.iter().filter(|call| call.served()).count();
        let Case { served_min, faults_min, .. } = *case;
        let vacuous = if served < served_min {
            Some(format!("only {served} calls were served, expected at least {served_min}"))
        } else if faults < faults_min {
            Some(format!("only {faults} faults were injected, expected at least {faults_min}"))
        } else {
            undecided.or_else(|| self.undecided.clone())
        };
        let vacuous = vacuous.map(|why| why + &testimony(&self.subject.said()));
        Report {
            seed: case.seed,
            digest: self.subject.digest(),
            events: self.subject.events(),
            elapsed: now.since(Timestamp::ZERO),
            calls: history.calls.len(),
            served,
            faults,
            violations,
            unasked: self.unasked.clone(),
            vacuous,
            sometimes: sometimes::with_clients(self.subject.sometimes(), &history),
            trace: Vec::new(),
            history,
        }
    }

    /// What did not hold, the first of each guarantee; and, if some judge could not decide, why.
    fn judge(&self, history: &History) -> (Vec<Violation>, Option<String>) {
        let mut violations = self.subject.violations().to_vec();
        violations.extend_from_slice(&self.violations);
        if let Some(node) = self.nemesis.refused().next() {
            let why = self.subject.refusal(node).map_or_else(String::new, |why| format!(": {why}"));
            let what = format!("{node} refused to start, though nothing had damaged its disk{why}");
            violations.push(Violation::new(Guarantee::Availability, what));
        }
        let (mut judged, undecided) = judge::judge(history, &self.implementation);
        violations.append(&mut judged);
        violations.retain(|violation| self.implementation.judges(violation.guarantee));
        let mut seen = Vec::new();
        violations.retain(|violation| {
            let new = !seen.contains(&violation.guarantee);
            seen.push(violation.guarantee);
            new
        });
        if !violations.is_empty() {
            let said = testimony(&self.subject.said());
            violations.iter_mut().for_each(|violation| violation.what.push_str(&said));
        }
        (violations, undecided)
    }
}

/// The last lines that nodes have said on their outputs, if they have said anything.
fn testimony(said: &[(cluster::NodeId, String)]) -> String {
    let mut text = String::new();
    for (node, said) in said {
        let lines: Vec<&str> = said.lines().collect();
        for line in &lines[lines.len().saturating_sub(LINES_SAID)..] {
            text.push_str(&format!("\n{node} said: {line}"));
        }
    }
    text
}

fn clients(implementation: &Implementation, count: u32, rng: &mut Rng) -> Vec<Box<dyn Client>> {
    let mut make = |client: &dyn Fn(u32, Rng) -> Box<dyn Client>| {
        (0..count).map(|index| client(index, rng.fork(u64::from(index) + 10))).collect()
    };
    match implementation.workload {
        Workload::Elections => {
            make(&|index, rng| Box::new(Worker::new(index, Elector::default(), rng)))
        }
        Workload::Registers => {
            // Every other one, so that both ways of writing meet.
            let in_sessions = implementation.claims.contains(&Guarantee::ExactlyOnce);
            make(&|index, rng| {
                let reader = Reader::new(in_sessions && index % 2 == 0, implementation.reads);
                Box::new(Worker::of_nodes_apart(implementation.farthest(), index, reader, rng))
            })
        }
        Workload::Locks => {
            make(&|index, rng| Box::new(Worker::new(index, Locker::new(index), rng)))
        }
    }
}
