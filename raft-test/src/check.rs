//! Configures a check, and runs its stages.

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use proptest::strategy::{BoxedStrategy, Strategy};
use raft::durable::MachineError;
use raft::{Durable, DurableMachine, StateMachine};

use crate::failure::{Failure, Finding, Result, SEED_VARIABLE};
use crate::script::{Op, OpOf, Script, StepOf};
use crate::subject::durable::OnDisk;
use crate::subject::memory::InMemory;
use crate::subject::{Disturbance, Subject};
use crate::trial::{self, Transcript};
use crate::{history, panics};

/// The pause between two executions, which reveals a machine that reads a clock in whole seconds.
const CLOCK_TICK: Duration = Duration::from_secs(1);
/// The number of executions that must agree before steps count as deterministic, during shrinking and in a replay.
const REPEATS: usize = 16;
/// The number of seeds that are in memory at once and share a pause.
const SEEDS_PER_ROUND: usize = 256;

/// Checks the machines that `create` returns with `commands`. This is short for `Check::new(create, commands).run()`.
///
/// # Panics
/// Panics with an explanation and a seed if the check fails.
#[track_caller]
pub fn check<S: StateMachine>(
    create: impl Fn() -> S + 'static,
    commands: impl Strategy<Value = S::Command> + 'static,
) {
    Check::new(create, commands).run();
}

/// A configurable check of a state machine.
#[must_use = "a check does nothing until `run` is called"]
pub struct Check<S: StateMachine> {
    subject: Box<dyn Subject<S>>,
    commands: BoxedStrategy<OpOf<S>>,
    queries: Option<BoxedStrategy<OpOf<S>>>,
    seeds: Range<u64>,
    steps: usize,
}

/// The coverage that the simulated clusters of a successful check reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The number of commands and queries that completed.
    pub calls: usize,
    /// The number of injected faults.
    pub faults: usize,
    /// The number of snapshots that followers installed.
    pub installs: usize,
    /// The number of times that a client discarded a command's result and sent the command again.
    pub retries: usize,
}

impl<M: DurableMachine> Check<Durable<M>> {
    /// Creates a check of a durable machine.
    ///
    /// `open` receives an existing directory, which is empty for a new machine. The machine must keep all of its state
    /// in that directory, and must also open a copy of the directory.
    pub fn durable(
        open: impl Fn(&Path) -> Result<M, MachineError> + Send + Sync + 'static,
        commands: impl Strategy<Value = M::Command> + 'static,
    ) -> Self {
        Self::of(Box::new(OnDisk(Arc::new(open))), commands).seeds(0..3)
    }
}

impl<S: StateMachine> Check<S> {
    /// Creates a check of the machines that `create` returns.
    ///
    /// `create` should build the initial state from scratch, as each process of a real cluster does. Clones of one
    /// `HashMap` iterate in the same order, which would hide a dependency on that order.
    pub fn new(
        create: impl Fn() -> S + 'static,
        commands: impl Strategy<Value = S::Command> + 'static,
    ) -> Self {
        Self::of(Box::new(InMemory(create)), commands)
    }

    fn of(
        subject: Box<dyn Subject<S>>,
        commands: impl Strategy<Value = S::Command> + 'static,
    ) -> Self {
        let commands = commands.prop_map(Op::Command).boxed();
        Self { subject, commands, queries: None, seeds: 0..24, steps: 100 }
    }

    /// Makes about a third of the steps queries. Queries reveal state that the outputs of commands do not.
    pub fn queries(self, queries: impl Strategy<Value = S::Query> + 'static) -> Self {
        Self { queries: Some(queries.prop_map(Op::Query).boxed()), ..self }
    }

    /// Sets the seeds. The default is `0..24`, or `0..3` for a durable machine.
    ///
    /// The environment variable `RAFT_TEST_SEED` overrides this setting with a single seed.
    pub fn seeds(self, seeds: Range<u64>) -> Self {
        Self { seeds, ..self }
    }

    /// Sets the number of commands and queries per seed. The default is 100.
    pub fn steps(self, steps: usize) -> Self {
        Self { steps, ..self }
    }

    /// Runs the check.
    ///
    /// # Panics
    /// Panics with an explanation and a seed if the check fails.
    #[track_caller]
    pub fn run(&self) -> Summary {
        match self.try_run() {
            Ok(summary) => summary,
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Like [`run`](Self::run), but returns a failure instead of panicking.
    ///
    /// # Errors
    /// Returns the first defect. Also fails if the commands had no visible effect, or if no simulated cluster installed
    /// a snapshot or saw a retry.
    pub fn try_run(&self) -> Result<Summary, Failure> {
        let replay =
            parse_seed(&std::env::var_os(SEED_VARIABLE).unwrap_or_default().to_string_lossy())?;
        let mut seeds = replay
            .into_iter()
            .chain(self.seeds.clone().take_while(|_| replay.is_none()))
            .peekable();
        let generate =
            |seed| Script::generate(seed, self.steps, &self.commands, self.queries.as_ref());
        let (mut summary, mut has_effect) = (Summary::default(), false);
        while seeds.peek().is_some() {
            let mut scripts: Vec<_> =
                seeds.by_ref().take(SEEDS_PER_ROUND).map(generate).collect::<Result<_, _>>()?;
            has_effect |=
                !self.check_determinism(&mut scripts)?.iter().all(Transcript::is_constant);
            scripts.iter_mut().try_for_each(|script| self.check_disturbances(script))?;
            scripts.iter().try_for_each(|script| self.check_cluster(script, &mut summary))?;
        }
        Err(Failure::inconclusive(if summary.calls == 0 {
            format!(
                "Nothing ran, because `seeds` is {:?} and `steps` is {}.",
                self.seeds, self.steps
            )
        } else if !has_effect {
            "The commands had no visible effect. Generate commands that succeed, or add `queries`."
                .to_owned()
        } else if summary.installs == 0 || summary.retries == 0 {
            format!("The clusters exercised too little: {summary:?}. Increase `steps` or `seeds`.")
        } else {
            return Ok(summary);
        }))
    }
}

// The stages.
impl<S: StateMachine> Check<S> {
    fn check_determinism(&self, scripts: &mut [Script<S>]) -> Result<Vec<Transcript>, Failure> {
        let mut transcripts = Vec::new();
        for script in scripts.iter_mut() {
            let transcript = self
                .record(&script.steps)
                .map_err(|finding| script.shrink(finding, |steps| self.record(steps).map(drop)))?;
            transcripts.push(transcript);
        }
        std::thread::sleep(CLOCK_TICK);
        let repeats = REPEATS.div_ceil(scripts.len());
        for (script, first) in scripts.iter_mut().zip(&transcripts) {
            (0..repeats)
                .try_for_each(|_| self.repeat(first, &script.steps))
                .map_err(|finding| self.shrink_nondeterminism(script, finding))?;
        }
        Ok(transcripts)
    }

    fn check_disturbances(&self, script: &mut Script<S>) -> Result<(), Failure> {
        for &disturbance in self.subject.disturbances() {
            let test = |steps: &[StepOf<S>]| trial::run(&*self.subject, steps, disturbance);
            let Err(finding) = test(&script.steps) else { continue };
            // Rare nondeterminism, or a panic of the undisturbed machine, must not be attributed to the disturbance.
            return Err(match self.repeat_often(&script.steps) {
                Ok(()) => script.shrink(finding, test),
                Err(finding) => script.shrink(finding, |steps| self.repeat_often(steps)),
            });
        }
        Ok(())
    }

    fn check_cluster(&self, script: &Script<S>, summary: &mut Summary) -> Result<(), Failure> {
        let mut order = Vec::new();
        let checked = panics::catch(|| {
            let run = self.subject.simulate(script, &mut order)?;
            order.clear();
            summary.calls += run.calls.len();
            summary.faults += run.faults;
            summary.installs += run.installs;
            summary.retries += run.retries;
            let mut reference = self.subject.start(Disturbance::None)?;
            history::check(&mut *reference, &script.steps, &run.calls, &mut order)
        });
        let Err(finding) = checked else { return Ok(()) };
        // The order that the cluster chose may also fail on a single machine, which gives a shorter explanation.
        let mut reordered = Script::new(script.seed, order);
        self.check_disturbances(&mut reordered)?;
        Err(finding.after(script.seed, &reordered.steps))
    }

    /// A dependency on the clock shows only after a pause. The first candidates, which are overlapping windows of the
    /// script, therefore share one pause.
    fn shrink_nondeterminism(&self, script: &mut Script<S>, mut finding: Finding) -> Failure {
        let widths =
            (0..usize::BITS).map(|bit| 1 << bit).take_while(|&width| width < script.steps.len());
        let recorded: Vec<_> = widths
            .flat_map(|width| script.steps.windows(width).step_by(width.div_ceil(2)))
            .filter_map(|steps| Some((steps, self.record(steps).ok()?)))
            .collect();
        std::thread::sleep(CLOCK_TICK);
        let shortest = recorded
            .into_iter()
            .find_map(|(steps, first)| Some((self.repeat(&first, steps).err()?, steps.to_vec())));
        if let Some(shortest) = shortest {
            (finding, script.steps) = shortest;
        }
        script.shrink(finding, |steps| self.repeat_often(steps))
    }

    fn record(&self, steps: &[StepOf<S>]) -> Result<Transcript> {
        Transcript::record(&*self.subject, steps, Disturbance::None)
    }

    fn repeat(&self, first: &Transcript, steps: &[StepOf<S>]) -> Result<()> {
        first.verify(&*self.subject, steps, Disturbance::None)
    }

    fn repeat_often(&self, steps: &[StepOf<S>]) -> Result<()> {
        let first = self.record(steps)?;
        (0..REPEATS).try_for_each(|_| self.repeat(&first, steps))
    }
}

impl<S: StateMachine> fmt::Debug for Check<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Check")
            .field("seeds", &self.seeds)
            .field("steps", &self.steps)
            .finish_non_exhaustive()
    }
}

fn parse_seed(text: &str) -> Result<Option<u64>, Failure> {
    match text.trim().trim_matches(['"', '\'']) {
        "" => Ok(None),
        digits => digits.parse().map(Some).map_err(|_| {
            Failure::inconclusive(format!(
                "{SEED_VARIABLE} is {text:?}, expected a number such as 7."
            ))
        }),
    }
}
