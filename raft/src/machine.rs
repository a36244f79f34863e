//! The `StateMachine` trait, which users of the library implement.

use std::fmt::Debug;
use std::hash::Hash;

pub(crate) use cluster::encoding::encoded_size;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::durable::Open;
use crate::{LogIndex, Snapshot};

/// A deterministic state machine that is replicated through the log.
///
/// Every node applies the same commands in the same order to a clone of the same initial state.
/// **[`apply`](StateMachine::apply) must therefore be a function of the state and the command.** It must not depend on
/// a clock, on randomness, or on the iteration order of a `HashMap`. After a restart, a node restores its last
/// snapshot, or the initial state, and replays the log from there.
///
/// For a state that is stored in a database, implement [`DurableMachine`](crate::DurableMachine) instead.
pub trait StateMachine: Clone + Send + 'static {
    /// A command that changes the state.
    ///
    /// Commands are stored in the log and sent between processes in postcard format. See [`Image`](crate::Image) for
    /// the types that this format cannot represent. A command that cannot be decoded again is rejected when it is
    /// proposed: the node returns [`Error::TooLarge`](crate::Error::TooLarge), and a handle returns
    /// [`CallError::Unavailable`](crate::CallError::Unavailable) with the reason.
    ///
    /// To detect this, the leader decodes the first command of each shape, where a shape is a choice of enum variants
    /// and of filled options and lists. With debug assertions, the leader decodes every command.
    type Command: Clone + Debug + Hash + Eq + Send + Sync + Serialize + DeserializeOwned + 'static;
    /// The result of a command. The results of commands in a session are stored in snapshots, also in postcard format.
    type Output: Clone + Debug + Send + Serialize + DeserializeOwned + 'static;
    /// A read-only request. Queries are not stored in the log.
    type Query: Clone + Debug + Hash + Send + 'static;
    /// The result of a query.
    type Answer: Clone + Debug + Send + 'static;
    /// The type that saves and restores the state. Use [`Image<Self>`](crate::Image) if the state machine is
    /// serializable and small enough to clone.
    type Snapshot: Snapshot<Self>;

    /// Only [`Durable`](crate::Durable) sets this constant.
    #[doc(hidden)]
    const IS_DURABLE: bool = false;

    /// Executes the committed command at `index`.
    ///
    /// This method is called once per command, in ascending index order. Skipped indexes hold no command.
    ///
    /// No command that a client can send may cause a panic. A panic stops the node, and every other node stops when it
    /// reaches the same command, even after a restart.
    ///
    /// The node handles messages between commands as needed, but does nothing else during a command, not even send
    /// heartbeats. A command must therefore take much less time than the minimum election timeout.
    fn apply(&mut self, index: LogIndex, command: &Self::Command) -> Self::Output;

    /// Answers `query` from the current state. If this method panics, the call fails with
    /// [`QueryPanicked`](crate::CallError::QueryPanicked) and the node keeps running.
    ///
    /// Like `apply`, a query blocks the node, and the client resends a read to another node if no answer arrives within
    /// a second. For a long search, return a cheap clone that shares the state, and search the clone.
    fn query(&self, query: &Self::Query) -> Self::Answer;

    /// Returns the approximate size of `command` in bytes. The size is used for the configured limits, and to decide
    /// when the log has grown enough for a snapshot.
    ///
    /// The result must depend only on the command. It must not be much smaller than the encoded size, because a message
    /// that is too large is never delivered. `usize::MAX` means that the command cannot be encoded, and the command is
    /// rejected.
    ///
    /// The default implementation serializes the command, and the leader calls it about three times per command.
    /// Override it if the size can be computed more cheaply, for example from a few lengths.
    fn size_of(command: &Self::Command) -> usize {
        encoded_size(command)
    }

    /// Only [`Durable`](crate::Durable) implements this method.
    #[doc(hidden)]
    fn durable_opener(&self) -> Option<&Open<Self>> {
        None
    }
}
