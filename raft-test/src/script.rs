//! Generates a sequence of commands and queries from a seed, and shrinks a sequence that fails.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};

use cluster::Rng;
use proptest::strategy::{BoxedStrategy, Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use raft::{LogIndex, StateMachine};

use crate::failure::{Failure, Finding, Result};
use crate::text::Text;

/// The maximum number of candidates that shrinking executes.
const ATTEMPTS_MAX: usize = 2000;

#[derive(Clone, Debug)]
pub(crate) enum Op<C, Q> {
    Command(C),
    Query(Q),
}

#[derive(Clone)]
pub(crate) struct Step<C, Q> {
    /// The log index of a command. Shrinking preserves it, because a machine may depend on it.
    pub(crate) index: LogIndex,
    pub(crate) op: Op<C, Q>,
}

pub(crate) type OpOf<S> = Op<<S as StateMachine>::Command, <S as StateMachine>::Query>;
pub(crate) type StepOf<S> = Step<<S as StateMachine>::Command, <S as StateMachine>::Query>;

impl<C, Q> Step<C, Q> {
    pub(crate) fn command(&self) -> Option<(LogIndex, &C)> {
        match &self.op {
            Op::Command(command) => Some((self.index, command)),
            Op::Query(_) => None,
        }
    }
}

impl<C: Debug, Q: Debug> fmt::Display for Step<C, Q> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.op {
            Op::Command(command) => write!(f, "apply({}, {})", self.index, Text::of(command)),
            Op::Query(query) => write!(f, "query({})", Text::of(query)),
        }
    }
}

/// The steps of one seed.
pub(crate) struct Script<S: StateMachine> {
    pub(crate) seed: u64,
    pub(crate) steps: Vec<StepOf<S>>,
    /// The source of simpler values for each generated step, by the step's index.
    trees: BTreeMap<LogIndex, Box<dyn ValueTree<Value = OpOf<S>>>>,
}

impl<S: StateMachine> Script<S> {
    pub(crate) fn new(seed: u64, steps: Vec<StepOf<S>>) -> Self {
        Self { seed, steps, trees: BTreeMap::new() }
    }

    pub(crate) fn generate(
        seed: u64,
        length: usize,
        commands: &BoxedStrategy<OpOf<S>>,
        queries: Option<&BoxedStrategy<OpOf<S>>>,
    ) -> Result<Self, Failure> {
        let mut rng = Rng::from_seed(seed);
        let key = [(); 4].map(|()| rng.next().to_le_bytes());
        let values = TestRng::from_seed(RngAlgorithm::ChaCha, key.as_flattened());
        let mut runner = TestRunner::new_with_rng(Config::default(), values);
        let (mut script, mut index) = (Self::new(seed, Vec::new()), LogIndex::ZERO);
        for _ in 0..length {
            // A real log has entries without a command too.
            index = index.plus(1 + usize::from(rng.below(4) == 0));
            let strategy = queries.filter(|_| rng.below(3) == 0).unwrap_or(commands);
            let tree = strategy.new_tree(&mut runner).map_err(|reason| {
                Failure::inconclusive(format!("The strategy produced no value: {reason}"))
            })?;
            script.steps.push(Step { index, op: tree.current() });
            script.trees.insert(index, tree);
        }
        Ok(script)
    }

    /// Removes and simplifies steps for as long as `test` reports the same kind of defect as `finding`.
    pub(crate) fn shrink(
        &mut self,
        mut finding: Finding,
        test: impl Fn(&[StepOf<S>]) -> Result<()>,
    ) -> Failure {
        let mut attempts = 0..ATTEMPTS_MAX;
        self.minimize(|steps| {
            attempts.next()?;
            let found = test(steps).err().filter(|found| found.kind == finding.kind);
            Some(found.map(|found| finding = found).is_some())
        });
        finding.after(self.seed, &self.steps)
    }

    /// Adopts every candidate that `fails`. Stops early if `fails` returns `None`.
    fn minimize(&mut self, mut fails: impl FnMut(&[StepOf<S>]) -> Option<bool>) -> Option<()> {
        self.remove_steps(&mut fails)?;
        for place in 0..self.steps.len() {
            let Some(tree) = self.trees.get_mut(&self.steps[place].index) else { continue };
            let mut has_candidate = tree.simplify();
            while has_candidate {
                let mut candidate = self.steps.clone();
                candidate[place].op = tree.current();
                has_candidate = if fails(&candidate)? {
                    self.steps = candidate;
                    tree.simplify()
                } else {
                    tree.complicate()
                };
            }
        }
        self.remove_steps(&mut fails)
    }

    fn remove_steps(&mut self, mut fails: impl FnMut(&[StepOf<S>]) -> Option<bool>) -> Option<()> {
        let mut width = self.steps.len();
        while width > 0 {
            let before = self.steps.len();
            for end in (1..=before).rev().step_by(width) {
                let mut candidate = self.steps.clone();
                candidate.drain(end.saturating_sub(width)..end);
                if fails(&candidate)? {
                    self.steps = candidate;
                }
            }
            if self.steps.len() == before {
                width /= 2;
            }
        }
        Some(())
    }
}
