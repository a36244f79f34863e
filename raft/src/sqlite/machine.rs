//! The trait for applications whose commands are Rust code.

use std::fmt::Debug;
use std::hash::Hash;

use rusqlite::Connection;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::digest;
use crate::LogIndex;

/// The commands and queries of a replicated SQLite database.
///
/// The node makes SQL deterministic, including `random()` and the time functions. **The Rust code of a command must
/// depend only on its arguments and on the results of its statements.** It must not change the connection's hooks,
/// functions or settings.
pub trait SqliteMachine: Send + 'static {
    /// A command that changes the database. See [`StateMachine::Command`](crate::StateMachine::Command).
    type Command: Clone + Debug + Hash + Eq + Send + Sync + Serialize + DeserializeOwned + 'static;
    /// The result of a command.
    type Output: Clone + Debug + Send + Serialize + DeserializeOwned + 'static;
    /// A read-only request.
    type Query: Clone + Debug + Hash + Send + 'static;
    /// The result of a query.
    type Answer: Clone + Debug + Send + 'static;

    /// Prepares a new connection: sets pragmas and registers functions. It may also create missing tables.
    ///
    /// Each node calls this method many times, at different points in the log. It must therefore not change rows, alter
    /// tables, or create a table that a command drops. Use commands for that.
    ///
    /// The node replaces any authorizer or progress handler with its own.
    ///
    /// # Errors
    /// An error stops the node.
    fn setup(&self, db: &Connection) -> rusqlite::Result<()>;

    /// Executes the command at `index` as one transaction. The node may undo the command and call this method again.
    ///
    /// # Errors
    /// An error that every replica gets too, such as a violated constraint, undoes the command, and the client receives
    /// [`Rejected`](super::Rejected). Any other error, such as a full disk, stops the node. Always propagate errors of
    /// that kind.
    fn apply(
        &self,
        db: &Connection,
        index: LogIndex,
        command: &Self::Command,
    ) -> rusqlite::Result<Self::Output>;

    /// Answers `query` from one state of the database. Its changes are rejected or undone.
    ///
    /// # Errors
    /// An error fails only this query, unless SQLite reports a damaged file. That stops the node.
    fn query(&self, db: &Connection, query: &Self::Query) -> rusqlite::Result<Self::Answer>;

    /// Returns how the node executes `command`. Later versions of the application must return the same.
    fn kind(_command: &Self::Command) -> CommandKind
    where
        Self: Sized,
    {
        CommandKind::Ordinary
    }

    /// Returns the number of steps of SQLite's virtual machine after which a command is rejected. All nodes must return
    /// the same number. The default is 200 million, which takes a few seconds with short values.
    fn steps_max(&self) -> u64 {
        200_000_000
    }

    /// Returns the number of bytes by which a command may grow the database. All nodes must return the same number. The
    /// default is 1 GiB.
    fn growth_max(&self) -> u64 {
        1 << 30
    }

    /// Returns a hash of the database for [`DurableMachine::digest`](crate::DurableMachine::digest).
    ///
    /// The default implementation reads about 64 KiB each from the start and the end of every table, and from a row id
    /// that depends on `index`. With the default, the nodes also compare all rows in the background.
    ///
    /// # Errors
    /// An error stops the node.
    fn digest(&self, db: &Connection, index: LogIndex) -> rusqlite::Result<u64> {
        digest::sample(db, index)
    }
}

/// The way in which a node executes a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CommandKind {
    /// A transaction.
    Ordinary,
    /// A transaction that can rebuild tables.
    ///
    /// Foreign keys take no actions, and are checked at the end. `BEGIN`, `COMMIT` and `PRAGMA foreign_keys` have no
    /// effect. The limits for steps and growth are 25 times as high.
    Migration,
    /// `VACUUM`, followed by a transaction.
    Vacuum,
}
