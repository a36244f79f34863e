//! Executes commands like 7e28fff, which the log needs before its first stamped command.
//!
//! All commands between two commits of the node share one transaction and one connection, without further rules. Where
//! 7e28fff stopped at a statement, the command is rejected instead.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rusqlite::Connection;

use super::connection::{self, hook, own, roll_back};
use super::errors::{Rejected, classify};
use super::ledger;
use super::machine::SqliteMachine;
use super::readers::QueryConnection;
use crate::LogIndex;
use crate::durable::failure::{CommandFailure, guarded};
use crate::durable::{AppliedState, MachineError};

/// The clauses, without white space, with which a table or trigger could fail the shared transaction.
const UNSUPPORTED: [&str; 4] =
    ["INITIALLYDEFERRED", "ONCONFLICTROLLBACK", "RAISE(ROLLBACK", "ORROLLBACKINTO"];

pub(super) struct Unstamped {
    pub(super) connection: QueryConnection,
    /// The encoded commands of the open transaction, which run again if SQLite rolls it back.
    pending: Vec<(LogIndex, Vec<u8>)>,
    /// While this is `false`, the connection turns a commit into a rollback.
    may_commit: Arc<AtomicBool>,
}

impl Unstamped {
    pub(super) fn open(
        path: &Path,
        file: &Arc<File>,
        machine: &impl SqliteMachine,
    ) -> rusqlite::Result<Self> {
        let mut db = connection::set_up(connection::open(path, false)?, machine, false)?;
        ledger::create(&db)?;
        let may_commit = Arc::<AtomicBool>::default();
        let flag = Arc::clone(&may_commit);
        hook!(db, commit_hook(Some(move || !flag.load(Ordering::Relaxed))));
        Ok(Self { connection: QueryConnection::new(db, file), pending: Vec::new(), may_commit })
    }

    /// Returns `true` if other connections do not see the current state.
    pub(super) fn is_dirty(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Opens the transaction, and repeats the commands that a rollback has undone.
    pub(super) fn begin(&self, machine: &impl SqliteMachine) -> Result<(), MachineError> {
        let db = &self.connection.db;
        if !db.is_autocommit() {
            return Ok(());
        }
        own!(db, "BEGIN IMMEDIATE")?.raw_execute()?;
        // An open transaction must contain all pending commands, because the next call does not repeat them.
        guarded(|| self.repeat(machine)).or_else(|error| {
            roll_back(db)?;
            Err(error)
        })
    }

    fn repeat(&self, machine: &impl SqliteMachine) -> Result<(), MachineError> {
        for (index, command) in &self.pending {
            let command = cluster::encoding::read_prefix(command)?.0;
            let _known = self.execute(machine, *index, &command)?;
            if self.connection.db.is_autocommit() {
                return Err(format!("the command {index} fails when it is repeated").into());
            }
        }
        Ok(())
    }

    pub(super) fn apply<M: SqliteMachine>(
        &mut self,
        machine: &M,
        index: LogIndex,
        command: &M::Command,
    ) -> Result<Result<M::Output, Rejected>, MachineError> {
        self.begin(machine)?;
        let output = guarded(|| Ok(self.execute(machine, index, command)?))
            .map_err(|it| CommandFailure(index, it))?;
        if !self.connection.db.is_autocommit() {
            let mut encoded = Vec::new();
            cluster::encoding::encode(command, &mut encoded)?;
            self.pending.push((index, encoded));
        }
        Ok(output)
    }

    fn execute<M: SqliteMachine>(
        &self,
        machine: &M,
        index: LogIndex,
        command: &M::Command,
    ) -> rusqlite::Result<Result<M::Output, Rejected>> {
        let db = &self.connection.db;
        own!(db, "SAVEPOINT {0}")?.raw_execute()?;
        let schema = schema_version(db)?;
        let mut output = classify(machine.apply(db, index, command))?;
        if schema_version(db)? != schema {
            output = check_schema(db)?.and(output);
        }
        let undone =
            if output.is_err() { own!(db, "ROLLBACK TO {0}")?.raw_execute() } else { Ok(0) };
        if classify(undone.and_then(|_| own!(db, "RELEASE {0}")?.raw_execute()))?.is_err() {
            roll_back(db)?;
            output = output.and(Err(Rejected::new("a command cannot use COMMIT or ROLLBACK")));
        }
        Ok(output)
    }

    pub(super) fn commit(
        &mut self,
        machine: &impl SqliteMachine,
        applied: &AppliedState,
    ) -> Result<(), MachineError> {
        self.begin(machine)?;
        ledger::store(&self.connection.db, applied)?;
        self.may_commit.store(true, Ordering::Relaxed);
        let committed = self.connection.db.execute_batch("COMMIT");
        self.may_commit.store(false, Ordering::Relaxed);
        Ok(committed.map(|()| self.pending.clear())?)
    }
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
