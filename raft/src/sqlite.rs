//! A [`DurableMachine`] on SQLite.
//!
//! Implement [`SqliteMachine`] with your schema, commands and queries, and pass [`Sqlite::open`] to
//! [`Config::durable`](crate::Config::durable). `examples/notes.rs` is a complete service.
//!
//! The database is an ordinary SQLite file in WAL mode, with one additional table, `_raft`. Other programs may read it,
//! and see the state of the last commit. They must not write to it.

#![allow(clippy::disallowed_methods, reason = "the simulation omits SQLite")]

mod digest;
mod files;

use std::fmt::Debug;
use std::fs::File;
use std::hash::Hash;
use std::io::Read;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The version of `rusqlite` that this crate uses.
pub use rusqlite;
use rusqlite::{Connection, ErrorCode, OptionalExtension};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::files::Files;
use crate::LogIndex;
use crate::durable::{AppliedState, DurableMachine, MachineError};

/// The schema, commands and queries of a replicated SQLite database.
///
/// **Commands must be deterministic.** Do not use `random()`, the current time, or temporary tables that outlive a
/// command. Put such values into the command instead. Prefer `RETURNING` to `last_insert_rowid()`, which differs between
/// nodes unless the same command has inserted a row.
///
/// Many commands share one transaction, so a command must not end it. This rules out `COMMIT`, `ROLLBACK`, the conflict
/// resolution `ROLLBACK`, and deferred foreign keys. Savepoints are allowed.
pub trait SqliteMachine: Send + 'static {
    /// A command that changes the database. See [`StateMachine::Command`](crate::StateMachine::Command).
    type Command: Clone + Debug + Hash + Eq + Send + Sync + Serialize + DeserializeOwned + 'static;
    /// The result of a command.
    type Output: Clone + Debug + Send + Serialize + DeserializeOwned + 'static;
    /// A read-only request.
    type Query: Clone + Debug + Hash + Send + 'static;
    /// The result of a query.
    type Answer: Clone + Debug + Send + 'static;

    /// Prepares a new connection: creates missing tables, sets pragmas and registers functions.
    ///
    /// Each node calls this method at different points in the log. It must therefore not insert rows, alter tables, or
    /// create a table that a command drops. Use commands for that.
    ///
    /// # Errors
    /// An error stops the node.
    fn setup(&self, db: &Connection) -> rusqlite::Result<()>;

    /// Executes the command at `index`.
    ///
    /// # Errors
    /// An error that every replica gets too, such as a violated constraint, undoes the command, and the client receives
    /// [`Rejected`]. Any other error, such as a full disk, stops the node. Always propagate errors of that kind.
    fn apply(
        &self,
        db: &Connection,
        index: LogIndex,
        command: &Self::Command,
    ) -> rusqlite::Result<Self::Output>;

    /// Answers `query`. Changes that this method makes are undone.
    ///
    /// # Errors
    /// An error fails only this query.
    fn query(&self, db: &Connection, query: &Self::Query) -> rusqlite::Result<Self::Answer>;

    /// Returns a hash of the database for [`DurableMachine::digest`].
    ///
    /// The default implementation reads about 64 KiB each from the start and the end of every table, and from a row id
    /// that depends on `index`. It covers small tables completely, and samples large tables.
    ///
    /// # Errors
    /// An error stops the node.
    fn digest(&self, db: &Connection, index: LogIndex) -> rusqlite::Result<u64> {
        digest::sample(db, index)
    }
}

/// The error for a command or a query that the database rejected. It had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct Rejected {
    /// SQLite's extended result code, or `None` if the error comes from `rusqlite`.
    pub code: Option<i32>,
    /// The error message.
    pub message: String,
}

/// A durable machine that runs `M` on an SQLite file.
pub struct Sqlite<M> {
    machine: M,
    db: Connection,
    /// The database file, for snapshots. Closing it releases all of this process's locks on the file, so it is declared
    /// and dropped after the connection.
    file: Arc<File>,
    files: Files,
    /// Whether commands were applied since the last commit.
    is_dirty: bool,
    /// While this is `false`, the connection turns a commit into a rollback.
    may_commit: Arc<AtomicBool>,
}

const SETUP: &str = "
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = FULL;
    PRAGMA fullfsync = ON;
    PRAGMA journal_size_limit = 33554432;
    CREATE TABLE IF NOT EXISTS _raft (
        id INTEGER PRIMARY KEY,
        applied INTEGER NOT NULL,
        metadata BLOB NOT NULL
    );";

/// The clauses, without white space, with which a table or trigger could fail the shared transaction.
const UNSUPPORTED: [&str; 4] =
    ["INITIALLYDEFERRED", "ONCONFLICTROLLBACK", "RAISE(ROLLBACK", "ORROLLBACKINTO"];

impl<M: SqliteMachine> Sqlite<M> {
    /// Opens or creates the database at `path`. Put it into the node's data directory, because the log and the database
    /// are only valid together.
    ///
    /// # Errors
    /// Fails if the file cannot be opened, or if [`SqliteMachine::setup`] fails. The error names the path.
    pub fn open(path: impl AsRef<Path>, machine: M) -> Result<Self, MachineError> {
        let (files, may_commit) = (Files::new(path.as_ref()), Arc::default());
        let (db, file) = connect(&files, &machine, &may_commit)
            .map_err(|error| format!("cannot open {}: {error}", files.path().display()))?;
        Ok(Self { machine, db, file, files, is_dirty: false, may_commit })
    }

    fn execute(&self, sql: &str) -> rusqlite::Result<()> {
        self.db.prepare_cached(sql)?.execute([]).map(drop)
    }

    /// Fails if the commands since the last commit were rolled back.
    fn check_transaction(&self) -> Result<(), MachineError> {
        let problem = "the shared transaction has ended: commands must not use COMMIT or ROLLBACK";
        if self.is_dirty && self.db.is_autocommit() { Err(problem.into()) } else { Ok(()) }
    }

    fn begin(&mut self) -> Result<(), MachineError> {
        if !std::mem::replace(&mut self.is_dirty, true) {
            self.execute("BEGIN IMMEDIATE")?;
        }
        self.check_transaction()
    }
}

fn connect(
    files: &Files,
    machine: &impl SqliteMachine,
    may_commit: &Arc<AtomicBool>,
) -> Result<(Connection, Arc<File>), MachineError> {
    let file = files.open()?;
    #[allow(unused_mut, reason = "later versions of `rusqlite` need it for the hook")]
    let mut db = Connection::open(files.path())?;
    db.set_prepared_statement_cache_capacity(256);
    machine.setup(&db)?;
    // This comes second, so that `setup` cannot weaken the durability settings.
    db.execute_batch(SETUP)?;
    check_schema(&db)??;
    let may_commit = Arc::clone(may_commit);
    // Later versions of `rusqlite` return a result, which is an error only for borrowed connections.
    #[allow(unused_must_use)]
    db.commit_hook(Some(move || !may_commit.load(Ordering::Relaxed)));
    Ok((db, Arc::new(file)))
}

fn check_schema(db: &Connection) -> rusqlite::Result<Result<(), Rejected>> {
    let mut schema =
        db.prepare_cached("SELECT name, upper(sql) FROM sqlite_schema WHERE sql NOT NULL")?;
    for item in schema.query_map([], |row| <(String, String)>::try_from(row))? {
        let (name, mut sql) = item?;
        sql.retain(|letter| !letter.is_whitespace());
        if UNSUPPORTED.iter().any(|clause| sql.contains(clause)) {
            let message = format!("`{name}` uses ROLLBACK or a deferred foreign key");
            return Ok(Err(Rejected { code: None, message }));
        }
    }
    Ok(Ok(()))
}

fn schema_version(db: &Connection) -> rusqlite::Result<i64> {
    db.prepare_cached("PRAGMA schema_version")?.query_row([], |row| row.get(0))
}

fn store(db: &Connection, applied: &AppliedState) -> rusqlite::Result<()> {
    let row = (applied.index.get().cast_signed(), &applied.metadata);
    db.prepare_cached("REPLACE INTO _raft VALUES (1, ?, ?)")?.execute(row).map(drop)
}

/// Separates the errors that every replica gets from the failures of this node.
fn classify<T>(result: rusqlite::Result<T>) -> rusqlite::Result<Result<T, Rejected>> {
    use ErrorCode::{ConstraintViolation, ParameterOutOfRange, TooBig, TypeMismatch, Unknown};
    result.map(Ok).or_else(|error| match error.sqlite_error_code() {
        // `Unknown` is SQLITE_ERROR, for example for malformed JSON or an integer overflow.
        None
        | Some(ConstraintViolation | ParameterOutOfRange | TooBig | TypeMismatch | Unknown) => {
            #[allow(
                clippy::useless_conversion,
                reason = "`NonZero` in later versions of `rusqlite`"
            )]
            let code = error.sqlite_error().map(|error| error.extended_code.into());
            Ok(Err(Rejected { code, message: error.to_string() }))
        }
        Some(_) => Err(error),
    })
}

impl<M: SqliteMachine> DurableMachine for Sqlite<M> {
    type Command = M::Command;
    type Output = Result<M::Output, Rejected>;
    type Query = M::Query;
    type Answer = Result<M::Answer, Rejected>;

    fn applied(&mut self) -> Result<Option<AppliedState>, MachineError> {
        let applied = self.db.query_row("SELECT applied, metadata FROM _raft", [], |row| {
            Ok(AppliedState::new(LogIndex::new(row.get::<_, i64>(0)?.cast_unsigned()), row.get(1)?))
        });
        Ok(applied.optional()?)
    }

    fn apply(
        &mut self,
        batch: &[(LogIndex, &M::Command)],
    ) -> Result<Vec<Self::Output>, MachineError> {
        self.begin()?;
        let apply = |&(index, command)| {
            self.execute("SAVEPOINT _raft")?;
            let schema = schema_version(&self.db)?;
            let mut output = classify(self.machine.apply(&self.db, index, command))?;
            self.check_transaction()?;
            if schema_version(&self.db)? != schema {
                output = check_schema(&self.db)?.and(output);
            }
            if output.is_err() {
                self.execute("ROLLBACK TO _raft")?;
            }
            self.execute("RELEASE _raft")?;
            Ok(output)
        };
        batch.iter().map(apply).collect()
    }

    fn commit(&mut self, applied: &AppliedState) -> Result<(), MachineError> {
        self.begin()?;
        store(&self.db, applied)?;
        self.may_commit.store(true, Ordering::Relaxed);
        let committed = self.execute("COMMIT");
        self.may_commit.store(false, Ordering::Relaxed);
        self.is_dirty = committed.is_err();
        Ok(committed?)
    }

    fn query(&mut self, query: &M::Query) -> Result<Self::Answer, MachineError> {
        self.check_transaction()?;
        self.execute("SAVEPOINT _raft")?;
        let answer = catch_unwind(AssertUnwindSafe(|| self.machine.query(&self.db, query)));
        if self.is_dirty {
            self.execute("ROLLBACK TO _raft")?;
            self.execute("RELEASE _raft")?;
        } else {
            self.execute("ROLLBACK")?;
        }
        Ok(classify(answer.unwrap_or_else(|panic| resume_unwind(panic)))?)
    }

    fn snapshot(&mut self) -> Result<Box<dyn Read + Send>, MachineError> {
        self.files.snapshot(&self.db, &self.file)
    }

    fn receive(&mut self, offset: u64, bytes: &[u8]) -> Result<(), MachineError> {
        Ok(self.files.receive(offset, bytes)?)
    }

    fn install(&mut self, applied: &AppliedState) -> Result<(), MachineError> {
        let received = self.files.open_received()?;
        received.execute_batch(SETUP)?;
        store(&received, applied)?;
        self.files.accept(received)?;
        // Close the old database before its file is replaced.
        (self.db, self.is_dirty) = (Connection::open_in_memory()?, false);
        (self.db, self.file) = connect(&self.files, &self.machine, &self.may_commit)?;
        Ok(())
    }

    fn digest(&mut self, index: LogIndex) -> Result<Option<u64>, MachineError> {
        self.check_transaction()?;
        Ok(Some(self.machine.digest(&self.db, index)?))
    }
}
