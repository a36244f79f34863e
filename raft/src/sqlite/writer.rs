//! Divides stamped commands into transactions, so that no result depends on the division.
//!
//! Commands share a transaction for speed. If one makes SQLite roll everything back, those before it run again without
//! it. The count of steps depends a little on the connection's caches, so shared transactions have lower limits. A
//! command that exceeds them runs again on a new connection, and only that run can reject it.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use super::command::{CommandConnection, Setback};
use super::connection::{own, pragma, roll_back};
use super::errors::{Rejected, classify};
use super::ledger;
use super::machine::{CommandKind, SqliteMachine};
use crate::durable::failure::CommandFailure;
use crate::durable::stamped::Stamp;
use crate::durable::{AppliedState, MachineError};

/// The factor by which the limits are lower in a shared transaction.
const SHARED_DIVISOR: u64 = 4;
/// The factor by which the limits are higher for a migration.
const MIGRATION_FACTOR: u64 = 25;

type Batch<'a, M> = [(Stamp, &'a <M as SqliteMachine>::Command)];
type Outputs<M> = Vec<Result<<M as SqliteMachine>::Output, Rejected>>;
/// The outputs of a committed transaction, or the position of the command that has undone it.
type Attempt<M> = Result<Outputs<M>, (usize, Setback)>;

pub(super) struct Writer {
    connection: CommandConnection,
    /// The `max_page_count` of `setup`, which acts like the size of the disk.
    quota: i64,
    /// Whether commands may run without savepoints. A rejection then undoes the earlier commands too.
    may_repeat: bool,
    expects_rejections: bool,
}

impl Writer {
    pub(super) fn open(
        path: &Path,
        file: &Arc<File>,
        machine: &impl SqliteMachine,
        may_repeat: bool,
    ) -> rusqlite::Result<Self> {
        let connection = CommandConnection::open(path, file, machine)?;
        let writer = Self {
            quota: pragma(&connection.db, "max_page_count")?,
            connection,
            may_repeat,
            expects_rejections: false,
        };
        writer.limit_growth(machine.growth_max() / SHARED_DIVISOR)?;
        Ok(writer)
    }

    fn reconnect(&mut self, machine: &impl SqliteMachine) -> rusqlite::Result<()> {
        Self::open(&self.connection.path, &self.connection.file, machine, self.may_repeat)
            .map(|new| *self = new)
    }

    /// Lets the used pages grow by `bytes`. Returns `false` if the quota is lower.
    fn limit_growth(&self, bytes: u64) -> rusqlite::Result<bool> {
        let db = &self.connection.db;
        let used = pragma(db, "page_count")? - pragma(db, "freelist_count")?;
        let limit = used + (bytes / pragma(db, "page_size")?.cast_unsigned()).cast_signed();
        pragma(db, &format!("max_page_count = {}", limit.min(self.quota)))?;
        Ok(limit < self.quota)
    }

    /// Executes and commits at least the first command of `batch`, and returns the outputs.
    pub(super) fn apply_some<M: SqliteMachine>(
        &mut self,
        machine: &M,
        mut batch: &Batch<'_, M>,
    ) -> Result<Outputs<M>, MachineError> {
        while M::kind(batch[0].1) == CommandKind::Ordinary {
            let attempt =
                self.attempt(machine, batch, machine.steps_max() / SHARED_DIVISOR, false)?;
            self.expects_rejections =
                !attempt.as_ref().is_ok_and(|outputs| outputs.iter().all(Result::is_ok));
            match attempt {
                Ok(outputs) => return Ok(outputs),
                Err((0, Setback::Rejected(rejected))) => {
                    return self.reject(machine, batch, rejected);
                }
                Err((0, _)) => break,
                Err((position, _)) => batch = &batch[..position],
            }
        }
        self.apply_alone(machine, &batch[..1]).map_err(|error| blame(batch[0].0, error))
    }

    fn apply_alone<M: SqliteMachine>(
        &mut self,
        machine: &M,
        batch: &Batch<'_, M>,
    ) -> Result<Outputs<M>, MachineError> {
        let kind = M::kind(batch[0].1);
        if kind == CommandKind::Vacuum
            && let Err(rejected) = classify(self.vacuum())?
        {
            return self.reject(machine, batch, rejected);
        }
        self.reconnect(machine)?;
        let mut limits = [machine.steps_max(), machine.growth_max()];
        if kind == CommandKind::Migration {
            self.connection.db.execute_batch("PRAGMA foreign_keys = OFF")?;
            limits = limits.map(|it| it.saturating_mul(MIGRATION_FACTOR));
        }
        let [steps, growth] = limits;
        let is_within_quota = self.limit_growth(growth)?;
        let rejected = match self.attempt(machine, batch, steps, true)? {
            Ok(outputs) => return Ok(outputs),
            Err((_, Setback::Rejected(rejected))) => rejected,
            Err((_, Setback::NeedsNewConnection)) => unreachable!("the connection is new"),
            Err((_, Setback::OutOfSteps)) => {
                Rejected::new(format!("a command cannot take more than {steps} steps"))
            }
            Err((_, Setback::OutOfPages)) if !is_within_quota => {
                return Err("the database is full: raise `max_page_count`".into());
            }
            Err((_, Setback::OutOfPages)) => {
                // SQLite's log keeps its size after a rollback, so a disk that was full still is.
                tempfile::tempfile_in(platform::fs::parent(&self.connection.path))?
                    .write_all(&vec![1; 1 << 20])?;
                Rejected::new(format!(
                    "a command cannot add more than {growth} bytes, or exhaust an AUTOINCREMENT column"
                ))
            }
        };
        self.reject(machine, batch, rejected)
    }

    /// A crash may repeat this step, which is harmless.
    fn vacuum(&self) -> rusqlite::Result<()> {
        self.limit_growth(u64::MAX)?;
        self.connection.db.execute_batch("VACUUM")
    }

    /// Executes commands from the start of `batch` in one transaction, and leaves a connection that is as good as new.
    fn attempt<M: SqliteMachine>(
        &mut self,
        machine: &M,
        batch: &Batch<'_, M>,
        steps: u64,
        is_alone: bool,
    ) -> Result<Attempt<M>, MachineError> {
        own!(self.connection.db, "BEGIN IMMEDIATE")?.raw_execute()?;
        let mut attempt = self.execute_all(machine, batch, steps)?;
        let CommandConnection { db, schema, is_spent, .. } = &self.connection;
        if let Ok(outputs) = &attempt {
            if is_alone {
                self.limit_growth(u64::MAX)?;
            }
            // Only the last command can have left work for the commit.
            let committed =
                ledger::append(db, batch, outputs).and_then(|()| own!(db, "COMMIT")?.raw_execute());
            if let Err(setback) = Setback::of(committed)? {
                attempt = Err((outputs.len() - 1, setback));
            }
        }
        roll_back(db)?;
        // A virtual table may still cache what a failed command has changed.
        if is_alone || *is_spent || schema.separates && attempt.is_err() {
            self.reconnect(machine)?;
        }
        Ok(attempt)
    }

    fn execute_all<M: SqliteMachine>(
        &mut self,
        machine: &M,
        batch: &Batch<'_, M>,
        steps: u64,
    ) -> Result<Attempt<M>, MachineError> {
        let (connection, mut outputs) = (&mut self.connection, Vec::new());
        let is_shared = batch.len() > 1 && !connection.schema.separates;
        let is_guarded =
            is_shared && (!self.may_repeat || self.expects_rejections || connection.has_savepoints);
        for (position, &(stamp, command)) in batch.iter().enumerate() {
            // Only releasing an enclosing savepoint, or a commit, ends the savepoints of a command.
            let must_commit =
                connection.is_spent || !is_shared || connection.has_savepoints && !is_guarded;
            if position > 0 && (must_commit || M::kind(command) != CommandKind::Ordinary) {
                break;
            }
            if is_guarded {
                own!(connection.db, "SAVEPOINT {0}")?.raw_execute()?;
            }
            let result = connection
                .execute(machine, (stamp, command), steps)
                .map_err(|error| blame(stamp, error))?;
            match result {
                Ok(output) => outputs.push(Ok(output)),
                Err(setback) if !is_guarded || connection.db.is_autocommit() => {
                    return Ok(Err((position, setback)));
                }
                Err(setback) => {
                    own!(connection.db, "ROLLBACK TO {0}")?.raw_execute()?;
                    match setback {
                        Setback::Rejected(rejected) => outputs.push(Err(rejected)),
                        _ if position == 0 => return Ok(Err((0, setback))),
                        _ => break,
                    }
                }
            }
            // The commit releases the savepoint too, and reports the errors of a new virtual table.
            if is_guarded && !connection.is_spent {
                own!(connection.db, "RELEASE {0}")?.raw_execute()?;
            }
        }
        Ok(Ok(outputs))
    }

    /// Records that the first command of `batch` is rejected.
    fn reject<M: SqliteMachine>(
        &self,
        machine: &M,
        batch: &Batch<'_, M>,
        rejected: Rejected,
    ) -> Result<Outputs<M>, MachineError> {
        let outputs = vec![Err(rejected)];
        let append = || ledger::append(&self.connection.db, batch, &outputs);
        append().or_else(|_| self.unlimited(machine, append))?;
        Ok(outputs)
    }

    /// Stores `applied`, and makes all transactions durable.
    pub(super) fn commit(
        &self,
        machine: &impl SqliteMachine,
        applied: &AppliedState,
    ) -> rusqlite::Result<()> {
        let db = &self.connection.db;
        self.unlimited(machine, || {
            db.execute_batch("PRAGMA synchronous = FULL; BEGIN IMMEDIATE")?;
            ledger::store(db, applied)?;
            db.execute_batch("COMMIT; PRAGMA synchronous = NORMAL")
        })
    }

    /// Runs `write` without a limit on growth, and then renews the limit.
    fn unlimited(
        &self,
        machine: &impl SqliteMachine,
        write: impl FnOnce() -> rusqlite::Result<()>,
    ) -> rusqlite::Result<()> {
        self.limit_growth(u64::MAX)?;
        write()?;
        self.limit_growth(machine.growth_max() / SHARED_DIVISOR).map(drop)
    }
}

fn blame(stamp: Stamp, error: MachineError) -> MachineError {
    if error.is::<CommandFailure>() { error } else { CommandFailure(stamp.index, error).into() }
}
