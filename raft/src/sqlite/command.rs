//! A connection that executes one command at a time under the rules.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use platform::sync::lock;
use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthContext, Authorization};
use rusqlite::{Connection, ErrorCode};

use super::connection::{self, STEPS, hook, pragma};
use super::copies::SchemaCopies;
use super::errors::{Rejected, classify};
use super::functions::{self, Inputs};
use super::ledger;
use super::machine::{CommandKind, SqliteMachine};
use super::rules::{CommandRules, differs};
use super::schema::{Schema, check_foreign_keys};
use crate::durable::MachineError;
use crate::durable::failure::guarded;
use crate::durable::stamped::Stamp;

/// The reason why a command must be undone.
pub(super) enum Setback {
    Rejected(Rejected),
    OutOfSteps,
    /// The result may depend on the earlier commands of this connection.
    NeedsNewConnection,
    /// SQLite has returned `SQLITE_FULL`, although no system call has reported a full disk.
    OutOfPages,
}

impl Setback {
    /// Like [`classify`]. Call this before any other system call can fail.
    pub(super) fn of<T>(result: rusqlite::Result<T>) -> rusqlite::Result<Result<T, Self>> {
        let is_disk_full = || {
            matches!(
                io::Error::last_os_error().kind(),
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded
            )
        };
        match classify(result) {
            Err(error)
                if error.sqlite_error_code() == Some(ErrorCode::DiskFull) && !is_disk_full() =>
            {
                Ok(Err(Self::OutOfPages))
            }
            result => Ok(result?.map_err(Self::Rejected)),
        }
    }
}

/// The state of the hooks during a command.
struct Running {
    rules: CommandRules,
    copies: SchemaCopies,
    steps_left: u64,
    /// The first intervention. It counts even if the command ignores the resulting error.
    setback: Option<Setback>,
    is_rolled_back: bool,
}

impl Running {
    fn reject(&mut self, message: String) -> Authorization {
        self.setback.get_or_insert(Setback::Rejected(Rejected::new(message)));
        Authorization::Deny
    }

    fn check_row(&mut self, table: &str, row: i64) {
        self.copies.note_row(table, row);
        if row == ledger::MARKER {
            self.reject(differs("`_raft`"));
        } else if row == i64::MAX {
            self.reject(format!(
                "a command cannot use the row id {row} in `{table}`, because SQLite would choose later ids at random"
            ));
        }
    }

    /// Returns `true` if the statement must be interrupted.
    fn count_steps(&mut self) -> bool {
        self.steps_left = self.steps_left.saturating_sub(STEPS as u64);
        if self.steps_left == 0 {
            self.setback = Some(Setback::OutOfSteps);
        }
        self.steps_left == 0
    }
}

pub(super) struct CommandConnection {
    pub(super) db: Connection,
    /// See [`Files::open`](super::files::Files::open).
    pub(super) file: Arc<File>,
    pub(super) path: PathBuf,
    pub(super) schema: Schema,
    /// Whether a further command could behave differently than on a new connection.
    pub(super) is_spent: bool,
    /// Whether a command has prepared a statement that may leave a savepoint open.
    pub(super) has_savepoints: bool,
    running: Arc<Mutex<Option<Running>>>,
    inputs: Arc<Mutex<Inputs>>,
    has_foreign_keys: bool,
    is_new: bool,
}

impl CommandConnection {
    pub(super) fn open(
        path: &Path,
        file: &Arc<File>,
        machine: &impl SqliteMachine,
    ) -> rusqlite::Result<Self> {
        let db = connection::open(path, false)?;
        let inputs = functions::replace(&db)?;
        let mut db = connection::set_up(db, machine, false)?;
        // The log makes commands durable. Only the node's commits are synced.
        db.execute_batch("PRAGMA synchronous = NORMAL")?;
        ledger::mark(&db)?;
        let running = Arc::<Mutex<Option<Running>>>::default();
        let [for_rules, for_steps, for_commits, for_rollbacks, for_rows] =
            [&running; 5].map(Arc::clone);
        let authorize = move |context: AuthContext<'_>| match &mut *lock(&for_rules) {
            Some(running) => {
                running.rules.decide(context).unwrap_or_else(|why| running.reject(why))
            }
            None => Authorization::Allow,
        };
        let count = move || lock(&for_steps).as_mut().is_some_and(Running::count_steps);
        // After a rollback, the command's further statements must not commit themselves.
        let veto = move || lock(&for_commits).is_some();
        let note_rollback =
            move || lock(&for_rollbacks).iter_mut().for_each(|it| it.is_rolled_back = true);
        let check_row = move |action, _: &str, table: &str, row| {
            if action != rusqlite::hooks::Action::SQLITE_DELETE
                && let Some(running) = &mut *lock(&for_rows)
            {
                running.check_row(table, row);
            }
        };
        hook!(db, authorizer(Some(authorize)));
        hook!(db, progress_handler(STEPS, Some(count)));
        hook!(db, commit_hook(Some(veto)));
        hook!(db, rollback_hook(Some(note_rollback)));
        hook!(db, update_hook(Some(check_row)));
        let (schema, has_foreign_keys) = (Schema::read(&db)?, pragma(&db, "foreign_keys")? == 1);
        db.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, !schema.has_false_shadow)?;
        if schema.has_pure_time() {
            // The authorizer must see the tables of every statement.
            db.set_prepared_statement_cache_capacity(0);
        }
        Ok(Self {
            db,
            file: Arc::clone(file),
            schema,
            is_spent: false,
            has_savepoints: false,
            is_new: true,
            path: path.to_owned(),
            running,
            inputs,
            has_foreign_keys,
        })
    }

    /// Executes a command in the current transaction. After a setback, SQLite may have rolled that transaction back.
    pub(super) fn execute<M: SqliteMachine>(
        &mut self,
        machine: &M,
        (stamp, command): (Stamp, &M::Command),
        steps_left: u64,
    ) -> Result<Result<M::Output, Setback>, MachineError> {
        if let Err(setback) = Setback::of(ledger::reset_counters(&self.db))? {
            return Ok(Err(setback));
        }
        let is_migration = M::kind(command) == CommandKind::Migration;
        let rules = CommandRules::new(is_migration, self.has_foreign_keys);
        let copies = self.schema.copies.clone();
        lock(&self.inputs).begin(stamp);
        *lock(&self.running) =
            Some(Running { rules, copies, steps_left, setback: None, is_rolled_back: false });
        let changes = self.db.total_changes();
        let result = guarded(|| Ok(Setback::of(machine.apply(&self.db, stamp.index, command))));
        let Running { rules, copies, setback, is_rolled_back, .. } =
            lock(&self.running).take().expect("it was just set");

        if is_rolled_back {
            connection::roll_back(&self.db)?;
        }
        let clock_readers = std::mem::take(&mut lock(&self.inputs).clock_readers);
        if rules.defines || self.schema.has_samples && !clock_readers.is_empty() {
            self.db.flush_prepared_statement_cache();
        }
        self.is_spent |= rules.taints
            || rules.defines && pragma(&self.db, "schema_version")? != self.schema.version;
        self.has_savepoints |= rules.has_savepoints;
        let counts_cursors =
            self.schema.virtual_tables.iter().any(|it| rules.self_named.contains(it))
                || rules.defines && !rules.self_named.is_empty();
        self.is_spent |= counts_cursors;
        if !std::mem::take(&mut self.is_new) && counts_cursors {
            return Ok(Err(Setback::NeedsNewConnection));
        }
        let output = match (setback, result) {
            (Some(setback), _) | (None, Ok(Ok(Err(setback)))) => return Ok(Err(setback)),
            (None, Ok(Ok(Ok(_)))) if is_rolled_back => {
                return Ok(Err(Setback::Rejected(Rejected::new(
                    "a statement has rolled the command back",
                ))));
            }
            (None, Ok(Ok(Ok(output)))) => output,
            (None, Ok(Err(error))) => return Err(error.into()),
            // Some versions of `rusqlite` panic when they read such text.
            (None, Err(panic)) if panic.to_string().contains("invalid UTF-8") => {
                return Ok(Err(Setback::Rejected(Rejected::new(
                    "a command cannot read text that is not valid UTF-8",
                ))));
            }
            (None, Err(panic)) => return Err(panic),
        };
        let check = || {
            copies.check(&self.db, self.is_spent)?;
            if self.is_spent {
                self.schema.check_changes(&self.db)?;
            }
            if is_migration
                && self.has_foreign_keys
                && (self.is_spent || self.db.total_changes() != changes)
            {
                check_foreign_keys(&self.db, &self.path)?;
            }
            // A command that changes the schema may have renamed the tables.
            let is_used = |table: &str| self.is_spent || rules.tables.contains(table);
            clock_readers.iter().try_for_each(|function| self.schema.check_clock(function, is_used))
        };
        let checked = Setback::of(check())?;
        // The command may have edited the tables behind a virtual table, which caches their rows.
        self.is_spent |= self.schema.has_false_shadow;
        Ok(checked.map(|()| output))
    }
}

impl Drop for CommandConnection {
    /// With `rusqlite` 0.44, closing a connection frees the hook before the final rollback calls it.
    fn drop(&mut self) {
        hook!(self.db, rollback_hook(None::<fn()>));
    }
}
