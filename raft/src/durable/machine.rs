//! The `DurableMachine` trait, which users of the library implement.

use std::fmt::Debug;
use std::hash::Hash;
use std::io::Read;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::failure::MachineError;
use super::stamped::StampedMachine;
use crate::LogIndex;
use crate::machine::encoded_size;

/// A deterministic state machine that stores its state itself, usually in a database.
///
/// **After a crash, the machine must be exactly in the state of a [`commit`](Self::commit) or an
/// [`install`](Self::install), and no older than the last such call that returned.** The node then applies the later
/// commands again. With a transactional database, apply commands in a transaction that stays open until `commit`.
///
/// The methods may block, because they run on a dedicated thread.
///
/// # Errors
/// Return an error only if the storage fails. An error or a panic stops the node, except in `query` and `snapshot`.
/// Report an invalid command through its output, because an error would stop every node, even after a restart.
pub trait DurableMachine: Send + 'static {
    /// A command that changes the state. See [`StateMachine::Command`](crate::StateMachine::Command).
    type Command: Clone + Debug + Hash + Eq + Send + Sync + Serialize + DeserializeOwned + 'static;
    /// The result of a command. Outputs are stored in postcard format, and a node stops at an output that it could not
    /// decode again. See [`Image`](crate::Image) for the types that the format cannot represent.
    type Output: Clone + Debug + Send + Serialize + DeserializeOwned + 'static;
    /// A read-only request.
    type Query: Clone + Debug + Hash + Send + 'static;
    /// The result of a query.
    type Answer: Clone + Debug + Send + 'static;

    /// Returns the argument of the last `commit` or `install`, or `None` if the machine is new.
    fn applied(&mut self) -> Result<Option<AppliedState>, MachineError>;

    /// Executes `batch` in order, and returns one output per command.
    ///
    /// Replicas divide the log into different batches, so the results must not depend on where a batch ends.
    fn apply(
        &mut self,
        batch: &[(LogIndex, &Self::Command)],
    ) -> Result<Vec<Self::Output>, MachineError>;

    /// Makes all applied commands durable, atomically with `applied`.
    fn commit(&mut self, applied: &AppliedState) -> Result<(), MachineError>;

    /// Answers `query` from the current state, including the commands since the last commit.
    ///
    /// After an error or a panic, the call fails with [`QueryPanicked`](crate::CallError::QueryPanicked).
    fn query(&mut self, query: &Self::Query) -> Result<Self::Answer, MachineError>;

    /// Returns a reader of the current state, which is committed. Later commands and commits must not affect the reader.
    ///
    /// Several readers may exist at once. After an error, the follower or client that needs the snapshot asks again.
    fn snapshot(&mut self) -> Result<Box<dyn Read + Send>, MachineError>;

    /// Stores a part of another replica's snapshot, without changing the current state.
    ///
    /// Parts arrive in order. An `offset` of zero discards all earlier parts, even if `bytes` is empty.
    fn receive(&mut self, offset: u64, bytes: &[u8]) -> Result<(), MachineError>;

    /// Replaces the state with the received snapshot and `applied`, atomically and durably.
    ///
    /// The node has verified the snapshot's checksum, and has dropped all of this machine's snapshot readers.
    fn install(&mut self, applied: &AppliedState) -> Result<(), MachineError>;

    /// Returns a hash of the current state, which reflects the log up to `index`. Replicas compare their hashes to
    /// detect divergence. The default implementation returns `None`, which disables the comparison.
    ///
    /// The node calls this method every 1,024 entries, and about once per second while the state changes. A large
    /// machine should maintain the hash incrementally, or hash a sample that it selects by `index`.
    fn digest(&mut self, _index: LogIndex) -> Result<Option<u64>, MachineError> {
        Ok(None)
    }

    /// Returns the approximate size of `command`. See [`StateMachine::size_of`](crate::StateMachine::size_of).
    fn size_of(command: &Self::Command) -> usize
    where
        Self: Sized,
    {
        encoded_size(command)
    }

    /// Only the machine on SQLite and its test doubles implement this method.
    #[doc(hidden)]
    #[allow(clippy::type_complexity, reason = "the four types of the machine")]
    fn as_stamped(
        &mut self,
    ) -> Option<&mut dyn StampedMachine<Self::Command, Self::Output, Self::Query, Self::Answer>>
    {
        None
    }
}

/// Records how far a machine has applied the log. The machine stores both fields unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AppliedState {
    /// The index of the last entry that the state reflects.
    pub index: LogIndex,
    /// The node's own state at that index, such as the client sessions.
    pub metadata: Vec<u8>,
}

impl AppliedState {
    /// Creates the value from its stored fields.
    pub fn new(index: LogIndex, metadata: Vec<u8>) -> Self {
        Self { index, metadata }
    }
}
