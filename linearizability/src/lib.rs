//! A linearizability checker. [`check`] tests a history of [`Operation`]s against a [`Model`], [`recorded`] reads the
//! histories that Jepsen writes, and [`ordered`] checks weaker guarantees.
//!
//! A history records when each operation was invoked and when its response arrived. The history is linearizable
//! (Herlihy and Wing 1990) if some sequential order of the operations explains every response and places each operation
//! between its invocation and its response. An operation without a response may have taken effect at any time after its
//! invocation, or never.
//!
//! ```text
//!   p1  ├─ write 1 ─┤          ├─ write 2 ┄┄┄┄ no answer ┄┄┄┄┄┄┄┄┄┄┄
//!   p2         ├─ read → nil ─┤
//!   p3                             ├─ read → 2 ─┤   ├─ read → 1 ─┤
//!
//!   read nil, write 1, write 2, read 2 is a valid order, but no order explains the last read.
//! ```
//!
//! The search is that of Wing and Gong (1993) with the cache of Lowe (2017, "Testing for linearizability"), as in
//! Porcupine. It adds reductions that do not change the verdict, which `search.rs` describes. Keys are checked
//! independently, because a history is linearizable if its subhistory for each object is (Herlihy and Wing, theorem 1).
//!
//! There are three verdicts: linearizable, not linearizable, or unknown because the search reached a limit.
//!
//! ```
//! use linearizability::{Limits, Operation, Register, RegisterOp, Verdict, check};
//!
//! let operation = |process, op, call, ret| Operation { process, op, call, ret };
//! let history = [
//!     operation(1, RegisterOp::Write(1), 0, Some(10)),
//!     operation(2, RegisterOp::Write(2), 5, None), // no answer came
//!     operation(3, RegisterOp::Read(Some(2)), 12, Some(15)),
//!     operation(3, RegisterOp::Read(Some(1)), 20, Some(25)),
//! ];
//! let register = Register::default();
//! assert_eq!(check(&register, &history[..3], Limits::default()), Verdict::Holds);
//! let Verdict::Broken(why) = check(&register, &history, Limits::default()) else { panic!() };
//! assert_eq!(why.stuck, 3);
//! ```

mod explain;
mod lookahead;
mod models;
pub mod ordered;
mod part;
pub mod recorded;
mod search;
mod seen;
mod states;
mod text;
mod ways;

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::hash::Hash;
use std::time::{Duration, Instant};

pub use explain::Explanation;
pub use lookahead::{Lookahead, Origin, Origins};
pub use models::{
    At, Fence, FencedLock, FencedOp, Kv, KvAction, KvOp, Lock, LockOp, Log, LogOp, PerKey, Prefix,
    Register, RegisterOp,
};
pub use text::Text;

use part::Part;
use search::{Progress, Search};

/// The sequential specification of an object: its states and the effect of each operation on them.
pub trait Model {
    /// The state of a single key's object. It should be cheap to clone.
    type State: Clone + Eq + Hash + Debug;
    /// An operation together with its result. Equal operations must have the same effect on every state.
    type Op: Eq + Hash + Debug;
    /// The identifier of the object that an operation applies to. Objects with different keys are independent. Use `()`
    /// if there is only one object.
    type Key: Ord + Debug;

    /// Returns the key of the object that `op` applies to.
    fn key(&self, op: &Self::Op) -> Self::Key;

    /// Returns the initial state of every object.
    fn init(&self) -> Self::State;

    /// Returns the state after `op`, or `None` if `op` cannot have produced its result in `state`.
    ///
    /// For an operation without a response, returns the state that results if the operation took effect.
    fn step(&self, state: &Self::State, op: &Self::Op) -> Option<Self::State>;

    /// Returns `true` if `op` is read-only: whenever [`step`](Model::step) allows `op`, the state is unchanged.
    /// Returning `false` is always safe, but returning `true` for read-only operations makes the search much faster.
    fn observes(&self, op: &Self::Op) -> bool;

    /// Returns the model's lookahead, if it has one that helps to prune the search.
    fn outlook(&self) -> Option<&dyn Lookahead<Self::State, Self::Op>> {
        None
    }

    /// Returns a human-readable description of `op`.
    fn describe(&self, op: &Self::Op) -> String {
        format!("{op:?}")
    }

    /// Returns a human-readable description of `state`.
    fn describe_state(&self, state: &Self::State) -> String {
        format!("{state:?}")
    }
}

/// One operation of a history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation<Op> {
    /// The calling process. It is used only in explanations.
    pub process: u64,
    /// The request and its result.
    pub op: Op,
    /// The invocation time. All times in a history must come from the same clock.
    pub call: u64,
    /// The response time. A response and an invocation with the same timestamp count as concurrent. `None` means that
    /// there was no response, so the operation may take effect at any time after its invocation, or never.
    pub ret: Option<u64>,
}

/// The resource limits of a [`check`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The time limit. With `None`, the verdict does not depend on the machine.
    pub time: Option<Duration>,
    /// The maximum number of configurations in memory. A configuration is a set of linearized operations and the
    /// resulting state. Each takes about 40 bytes, plus 8 bytes for every 64 concurrent operations.
    pub states: usize,
    /// The maximum number of search steps. Each step tries one operation.
    pub steps: u64,
}

impl Default for Limits {
    /// Returns limits of four million configurations and two hundred million steps, without a time limit. The verdict
    /// is then the same on every machine, and takes at most about 300 MB and two minutes.
    fn default() -> Self {
        Self { time: None, states: 4_000_000, steps: 200_000_000 }
    }
}

/// The result of a [`check`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The history is linearizable.
    Holds,
    /// The history is not linearizable, for the given reason.
    Broken(Explanation),
    /// The search reached a limit before it could decide.
    Unknown(Exhausted),
}

/// The limit that a [`check`] reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exhausted {
    /// [`Limits::time`].
    Time,
    /// [`Limits::states`].
    States,
    /// [`Limits::steps`].
    Steps,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Holds => f.write_str("linearizable"),
            Self::Broken(explanation) => write!(f, "not linearizable: {explanation}"),
            Self::Unknown(exhausted) => write!(f, "no verdict: {exhausted}"),
        }
    }
}

impl fmt::Display for Exhausted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Time => "the search reached its time limit",
            Self::States => "the search reached its memory limit",
            Self::Steps => "the search reached its step limit",
        })
    }
}

/// Checks whether `operations` form a linearizable history of `model`. The slice may be in any order.
///
/// The keys are searched round-robin, so an easily found violation on one key ends the check even if another key is
/// hard to decide. Without a time limit, the result depends only on the arguments.
///
/// # Panics
/// Panics if an operation returns before it was invoked.
pub fn check<M: Model>(model: &M, operations: &[Operation<M::Op>], limits: Limits) -> Verdict {
    let mut keys: BTreeMap<M::Key, Vec<usize>> = BTreeMap::new();
    for (index, operation) in operations.iter().enumerate() {
        assert!(operation.ret.is_none_or(|ret| ret >= operation.call), "operation {index}");
        keys.entry(model.key(&operation.op)).or_default().push(index);
    }
    let mut budget = Budget::new(limits);
    let mut searches = Vec::with_capacity(keys.len());
    for (key, indexes) in &keys {
        match Part::new(model, operations, indexes, None, budget.open_max()) {
            Some(part) => searches.push((key, indexes, Search::new(model, operations, part))),
            None => return Verdict::Unknown(Exhausted::States),
        }
    }
    let mut turn = FIRST_TURN;
    while !searches.is_empty() {
        let mut others: usize = searches.iter().map(|(.., search)| search.held()).sum();
        let mut at = 0;
        while let Some((.., search)) = searches.get_mut(at) {
            others -= search.held();
            match search.run(turn, others, &mut budget) {
                Progress::Holds => {
                    searches.remove(at);
                    continue;
                }
                Progress::Broken => {
                    let (key, indexes, search) = searches.swap_remove(at);
                    drop(searches);
                    let why =
                        explain::explain(model, operations, key, indexes, search, &mut budget);
                    return Verdict::Broken(why);
                }
                Progress::Paused => {}
                Progress::Exhausted(limit) => return Verdict::Unknown(limit),
            }
            others += search.held();
            at += 1;
        }
        turn *= 2;
    }
    Verdict::Holds
}

/// The number of steps per key in the first round. The number doubles in each later round.
const FIRST_TURN: u64 = 4_096;

/// Tracks the resources used by a check against its limits.
struct Budget {
    limits: Limits,
    until: Option<Instant>,
    steps: u64,
}

impl Budget {
    fn new(limits: Limits) -> Self {
        let until = limits.time.and_then(|time| Instant::now().checked_add(time));
        Self { limits, until, steps: 0 }
    }

    /// Returns the maximum total length of a part's lists of open operations. At that length, the lists take as much
    /// memory as the maximum number of configurations.
    fn open_max(&self) -> usize {
        self.limits.states.saturating_mul(8)
    }

    /// Charges one search step to the budget. `held` is the number of configurations in memory.
    fn spend(&mut self, held: usize) -> Result<(), Exhausted> {
        if self.steps >= self.limits.steps {
            return Err(Exhausted::Steps);
        }
        if held > self.limits.states {
            return Err(Exhausted::States);
        }
        // Reading the clock costs as much as several steps.
        if self.steps.is_multiple_of(256) && self.until.is_some_and(|end| Instant::now() >= end) {
            return Err(Exhausted::Time);
        }
        self.steps += 1;
        Ok(())
    }
}

/// Compiles and runs the example in the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
