//! An incremental linearizability checker for one register.
//!
//! In an exhaustive search, the checker's state is part of the model's state and must be small. The state therefore
//! contains only the possibilities that the history leaves open, and not the history itself. A *configuration* is a
//! possible value of the register, together with the pending operations that have already taken effect and the values
//! that they read. On each response, the checker lets any pending operations take effect and discards the
//! configurations that do not explain the response (Wing and Gong 1993, applied incrementally).
//!
//! If no configuration remains, the history is not linearizable. [`linear::check`] then produces the explanation, and
//! must reach the same verdict.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use cluster::explore::{
    Broken, Ended, Explorable, Fingerprint, Frame, Happened, Property, Step, View,
};

use linearizability::{self as linear, Limits, Operation, Register, RegisterOp, Verdict};

/// The name of the guarantee that this checker verifies.
pub const LINEARIZABILITY: &str = "linearizability";

/// The effect of a scripted request on the register.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Does {
    /// Writes the value.
    Write(u64),
    /// Deletes the value.
    Delete,
    /// Reads the value.
    Read,
    /// Does not access the register.
    Nothing,
}

/// The outcome that a response reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Says {
    /// The write took effect.
    Written,
    /// The read returned this value.
    Saw(Option<u64>),
    /// The request had no effect, and never will.
    Refused,
    /// The outcome is unknown.
    Unknown,
}

/// Checks that the responses of `N` to a script of requests are linearizable.
pub struct Atomic<N: Explorable> {
    script: Arc<[Does]>,
    says: fn(&N::Response) -> Says,
    configurations: BTreeSet<Configuration>,
    /// A bit set of the pending requests.
    open: u32,
    /// The full history, for `linear::check`. It is excluded from the fingerprint, because the configurations summarize
    /// it.
    history: Arc<Vec<Operation<RegisterOp<u64>>>>,
    /// The script index of each operation in `history`.
    places: Arc<Vec<usize>>,
    clock: u64,
}

/// One possible state of the register, given the history so far.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Configuration {
    value: Option<u64>,
    /// The pending operations that have taken effect, sorted by script index. Each has the value that it read, if any.
    done: Vec<(u8, Option<u64>)>,
}

// Implemented by hand, because the derive would add an unnecessary bound on `N`.
impl<N: Explorable> Clone for Atomic<N> {
    fn clone(&self) -> Self {
        Self {
            script: Arc::clone(&self.script),
            configurations: self.configurations.clone(),
            history: Arc::clone(&self.history),
            places: Arc::clone(&self.places),
            ..*self
        }
    }
}

/// The value that represents a deletion in the history. No script writes this value.
const DELETED: u64 = u64::MAX;

impl<N: Explorable> Atomic<N> {
    /// Creates a checker for an initially empty register. `script` lists the effect of each request, and `says`
    /// classifies responses.
    pub fn new(script: impl IntoIterator<Item = Does>, says: fn(&N::Response) -> Says) -> Self {
        let first = Configuration { value: None, done: Vec::new() };
        Self {
            script: script.into_iter().collect(),
            says,
            configurations: BTreeSet::from([first]),
            open: 0,
            history: Arc::default(),
            places: Arc::default(),
            clock: 0,
        }
    }

    fn asked(&mut self, request: usize) {
        let op = match self.script[request] {
            Does::Write(value) => RegisterOp::Write(value),
            Does::Delete => RegisterOp::Write(DELETED),
            Does::Read => RegisterOp::Read(None),
            Does::Nothing => return,
        };
        self.open |= 1 << request;
        self.clock += 1;
        let operation = Operation { process: request as u64, op, call: self.clock, ret: None };
        Arc::make_mut(&mut self.history).push(operation);
        Arc::make_mut(&mut self.places).push(request);
    }

    fn ended(&mut self, request: usize, says: Says) -> Result<(), Broken> {
        let saw = match (self.script[request], says) {
            (Does::Nothing, _) => return Ok(()),
            // Neither a failed read nor a refused write has any effect.
            (Does::Read, Says::Refused | Says::Unknown | Says::Written) => {
                self.forget(request);
                return Ok(());
            }
            (Does::Write(_) | Does::Delete, Says::Refused) => {
                self.configurations
                    .retain(|it| !it.done.iter().any(|(at, _)| place(at) == request));
                self.forget(request);
                return self.judge(request, says);
            }
            // The write stays pending, because it may take effect at any later time.
            (Does::Write(_) | Does::Delete, Says::Unknown) => return Ok(()),
            (Does::Read, Says::Saw(value)) => value,
            (Does::Write(_) | Does::Delete, Says::Written | Says::Saw(_)) => None,
        };
        self.answered(request, saw);
        self.configurations = self.explain(request, saw);
        self.open &= !(1 << request);
        self.judge(request, says)
    }

    /// Removes an operation that had no effect from the configurations and the history.
    fn forget(&mut self, request: usize) {
        self.open &= !(1 << request);
        let without = |mut configuration: Configuration| {
            configuration.done.retain(|(at, _)| place(at) != request);
            configuration
        };
        self.configurations =
            std::mem::take(&mut self.configurations).into_iter().map(without).collect();
        if let Some(at) = self.places.iter().position(|&it| it == request) {
            Arc::make_mut(&mut self.places).remove(at);
            Arc::make_mut(&mut self.history).remove(at);
        }
    }

    /// Records the response in the history.
    fn answered(&mut self, request: usize, saw: Option<u64>) {
        self.clock += 1;
        let Some(at) = self.places.iter().position(|&it| it == request) else { return };
        let operation = &mut Arc::make_mut(&mut self.history)[at];
        operation.ret = Some(self.clock);
        if let RegisterOp::Read(seen) = &mut operation.op {
            *seen = saw;
        }
    }

    /// Returns the configurations that are consistent with the response to `request`.
    fn explain(&self, request: usize, saw: Option<u64>) -> BTreeSet<Configuration> {
        let mut explained = BTreeSet::new();
        let mut seen = self.configurations.clone();
        let mut unseen: Vec<Configuration> = seen.iter().cloned().collect();
        while let Some(mut at) = unseen.pop() {
            if let Some(done) = at.done.iter().position(|(it, _)| place(it) == request) {
                if at.done.remove(done).1 == saw {
                    explained.insert(at);
                }
                continue;
            }
            for next in (0..self.script.len()).filter(|&it| self.open & 1 << it != 0) {
                if at.done.iter().any(|(it, _)| place(it) == next) {
                    continue;
                }
                let after = self.effect(&at, next);
                if seen.insert(after.clone()) {
                    unseen.push(after);
                }
            }
        }
        explained
    }

    /// Returns the configuration after `request` takes effect.
    fn effect(&self, at: &Configuration, request: usize) -> Configuration {
        let (value, saw) = match self.script[request] {
            Does::Write(value) => (Some(value), None),
            Does::Delete => (None, None),
            Does::Read | Does::Nothing => (at.value, at.value),
        };
        let mut after = Configuration { value, done: at.done.clone() };
        after.done.push((request as u8, saw));
        after.done.sort_unstable();
        after
    }

    fn judge(&self, request: usize, says: Says) -> Result<(), Broken> {
        if !self.configurations.is_empty() {
            return Ok(());
        }
        // A deleted register reads like an unwritten register. `linear::check` does not model deletions, so skip it
        // if a read is ambiguous.
        if self.deletes() && self.history.iter().any(|it| it.op == RegisterOp::Read(None)) {
            let what = format!("no order of the operations explains that r{request} {says:?}");
            return Err(Broken { guarantee: LINEARIZABILITY, what });
        }
        self.check_history()?;
        panic!("the two checkers disagree about {:?}", self.history)
    }

    fn check_history(&self) -> Result<(), Broken> {
        match linear::check(&Register::default(), &self.history, Limits::default()) {
            Verdict::Holds => Ok(()),
            verdict => Err(Broken { guarantee: LINEARIZABILITY, what: verdict.to_string() }),
        }
    }

    fn deletes(&self) -> bool {
        self.script.contains(&Does::Delete)
    }
}

fn place(at: &u8) -> usize {
    usize::from(*at)
}

impl<N: Explorable> Property<N> for Atomic<N> {
    fn observe(&mut self, _view: &View<'_, N>, happened: &Happened<'_, N>) -> Result<(), Broken> {
        if let Step::Asked { request, .. } = happened.step {
            self.asked(request);
        }
        for (request, ended) in happened.ended {
            let says = match ended {
                Ended::Answered(response) => (self.says)(response),
                Ended::Lost => Says::Unknown,
            };
            self.ended(*request, says)?;
        }
        Ok(())
    }

    /// Cross-checks the complete history with `linear::check`.
    fn end(&self, _view: &View<'_, N>) -> Result<(), Broken> {
        if self.deletes() { Ok(()) } else { self.check_history() }
    }

    fn fingerprint(&self, _frame: &Frame<'_>, into: &mut Fingerprint) {
        into.write_u32(self.open);
        self.configurations.hash(into);
    }
}
