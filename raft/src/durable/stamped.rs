//! The further services that a node offers to the machine on SQLite. This module is not a stable interface.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use xxhash_rust::xxh3::xxh3_64;

use super::failure::MachineError;
use crate::{Entry, LogIndex, Payload};

/// A durable machine with the commands `C`, outputs `O`, queries `Q` and answers `A` that uses stamps and audits.
pub trait StampedMachine<C, O, Q, A> {
    /// Replaces `apply` from the first stamped command of the log on. The node commits before that command.
    ///
    /// The effects may survive a crash without a commit. The machine must then recognize the repeated commands.
    fn apply_stamped(&mut self, batch: &[(Stamp, &C)]) -> Result<Vec<O>, MachineError>;

    /// Returns a test for the commands that the leader must refuse until it can stamp them.
    fn needs_stamp(&self) -> fn(&C) -> bool;

    /// Replaces `query`, and fails soon after `deadline`.
    fn query_until(&mut self, query: &Q, deadline: &Deadline) -> Result<A, MachineError>;

    /// Returns the means to run queries on other threads, which see the effects of `apply_stamped` when it returns.
    fn readers(&self) -> Option<Arc<dyn Readers<Q, A>>>;

    /// Prepares an audit of the current state, in which all unstamped commands are committed.
    fn audit(&mut self, hashes: bool) -> Result<Audit, MachineError>;

    /// Fails if the storage is known to be damaged or deleted, which stops the node. The node calls this method about
    /// once per second, so it may also do small chores.
    fn check(&mut self) -> Result<(), MachineError>;
}

/// Answers queries concurrently with commands and with each other.
pub trait Readers<Q, A>: Send + Sync {
    /// Answers `query`. Raises `index` to that of the last command which the answer reflects.
    fn query(
        &self,
        query: &Q,
        index: Option<&mut LogIndex>,
        deadline: &Deadline,
    ) -> Result<A, MachineError>;
}

/// Reads a whole state on another thread. Fails if the state is damaged, and otherwise returns its hash, if it is wanted and exists.
/// The hash of an empty state is zero.
pub type Audit = Box<dyn FnOnce(&Deadline) -> Result<Option<u64>, MachineError> + Send>;

/// The inputs of a command that are equal on all nodes.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Stamp {
    /// The index of the command.
    pub index: LogIndex,
    /// The leader's Unix time, in milliseconds.
    pub millis: u64,
    /// A seed for random numbers.
    pub seed: u64,
}

impl Stamp {
    /// Returns a stamp for tests. Its time is `index` seconds after 2027-01-15 08:00:00 UTC.
    pub fn fixed(index: LogIndex) -> Self {
        Self { index, millis: (1_800_000_000 + index.get()) * 1000, seed: index.get() }
    }

    pub(super) fn of<C>(entry: &Entry<C>) -> Option<Self> {
        let Payload::Submit(submission) = &entry.payload else { return None };
        // A session id contains a random disk id.
        let source = [submission.session.get(), submission.sequence.get(), submission.millis()?];
        let seed = xxh3_64(source.map(u64::to_le_bytes).as_flattened());
        Some(Self { index: entry.index, millis: submission.millis()?, seed })
    }
}

/// The end of a query or an audit. It also passes when the node stops. The default never passes.
#[derive(Clone, Debug, Default)]
pub struct Deadline {
    at: Option<Instant>,
    is_stopped: Arc<AtomicBool>,
}

impl Deadline {
    /// Returns a deadline for the same node that passes after `timeout`.
    #[must_use]
    pub fn after(&self, timeout: Option<Duration>) -> Self {
        Self { at: timeout.and_then(|it| platform::now().checked_add(it)), ..self.clone() }
    }

    /// Returns `true` if the timeout has elapsed or the node has stopped.
    pub fn has_passed(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed) || self.at.is_some_and(|at| at <= platform::now())
    }

    /// Makes all deadlines of the node pass.
    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }
}
