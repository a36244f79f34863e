//! The interface that the checks use for both kinds of machines.

pub(crate) mod durable;
pub(crate) mod memory;

use raft::{LogIndex, StateMachine};

use crate::failure::{FailureKind, Result};
use crate::run::Run;
use crate::script::{Script, StepOf};

/// The size at which a snapshot is assumed to have no end.
const SNAPSHOT_BYTES_MAX: usize = 256 << 20;

/// Consecutive commands with their indexes.
pub(crate) type Batch<'a, C> = [(LogIndex, &'a C)];

/// The source of the machines under test.
pub(crate) trait Subject<S: StateMachine> {
    /// Returns the disturbances for this kind of machine. A defect is attributed to the first one that reveals it.
    fn disturbances(&self) -> &'static [Disturbance];

    /// Creates a machine in its initial state.
    fn start(&self, disturbance: Disturbance) -> Result<Box<dyn Replica<S> + '_>>;

    /// Sends the steps of `script` to a simulated cluster, and appends the committed commands to `log`.
    fn simulate(&self, script: &Script<S>, log: &mut Vec<StepOf<S>>) -> Result<Run>;
}

/// A machine under test.
pub(crate) trait Replica<S: StateMachine> {
    /// Returns exactly one output per command.
    fn apply(&mut self, batch: &Batch<'_, S::Command>) -> Result<Vec<S::Output>>;

    fn query(&mut self, query: &S::Query) -> Result<S::Answer>;

    /// Returns a hash on which correct replicas agree, if the machine has one.
    fn digest(&mut self) -> Result<Option<u64>>;

    /// Disturbs the machine between two batches. Afterwards, a correct machine has not applied `upcoming`.
    fn disturb(&mut self, upcoming: &Batch<'_, S::Command>) -> Result<()>;
}

/// Something that a node may do to its machine, and that must not change any result.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disturbance {
    None,
    Encode,
    RepeatQueries,
    UseClone,
    Batch,
    Commit,
    Reopen,
    Kill,
    Restore,
    RestoreLate,
}

impl Disturbance {
    /// Returns the defect that a changed result indicates, and a description of the disturbed machine.
    pub(crate) fn explain(self) -> (FailureKind, &'static str) {
        use FailureKind as Kind;
        match self {
            Self::None => (Kind::Nondeterminism, "on another machine"),
            Self::Encode => (Kind::Encoding, "if commands and outputs are encoded and decoded"),
            Self::RepeatQueries => (Kind::ImpureQuery, "if each query runs twice"),
            Self::UseClone => (Kind::SharedState, "if a clone applies the commands too"),
            Self::Batch => (Kind::Batching, "if consecutive commands form one batch"),
            Self::Commit => (Kind::Batching, "after a commit"),
            Self::Reopen => {
                (Kind::Durability, "after a commit, the next commands, a drop and a reopen")
            }
            Self::Kill => {
                (Kind::Durability, "after a commit, the next commands, a crash and a reopen")
            }
            Self::Restore => (Kind::Snapshot, "on a machine that was restored from a snapshot"),
            Self::RestoreLate => (
                Kind::Snapshot,
                "if a snapshot is taken, read after the next commands, and restored",
            ),
        }
    }
}
