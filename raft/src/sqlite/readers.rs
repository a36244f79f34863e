//! The connections for queries and audits.

use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use platform::sync::{Condvar, lock};
use rusqlite::Connection;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;

use super::connection::{self, STEPS, hook, own, roll_back};
use super::errors::{Rejected, classify, is_damage, refusal};
use super::machine::SqliteMachine;
use super::{digest, ledger, rules};
use crate::LogIndex;
use crate::durable::MachineError;
use crate::durable::stamped::{Audit, Deadline, Readers};

/// The longest `LIKE` or `GLOB` pattern of an inline query, in bytes. The application's thread may have a small stack.
const INLINE_PATTERN_MAX: i32 = 256;

/// The state of the hooks during a query.
struct Running {
    deadline: Deadline,
    refusal: Option<String>,
}

/// A connection that can run queries under their rules.
pub(super) struct QueryConnection {
    pub(super) db: Connection,
    /// See [`Files::open`](super::files::Files::open).
    pub(super) file: Arc<File>,
    running: Arc<Mutex<Option<Running>>>,
    /// Whether a query has prepared a statement that may leave something to undo.
    has_effects: Arc<AtomicBool>,
    /// Inline queries need their own connections, because the authorizer does not see a cached statement again.
    is_inline: bool,
}

impl QueryConnection {
    pub(super) fn new(db: Connection, file: &Arc<File>) -> Self {
        Self::with_rules(db, file, false)
    }

    fn with_rules(mut db: Connection, file: &Arc<File>, is_inline: bool) -> Self {
        let decide = if is_inline { rules::for_inline_query } else { rules::for_query };
        let running = Arc::<Mutex<Option<Running>>>::default();
        let [for_rules, for_steps] = [&running; 2].map(Arc::clone);
        let has_effects = Arc::<AtomicBool>::default();
        let flag = Arc::clone(&has_effects);
        let authorize = move |context: AuthContext<'_>| {
            use AuthAction::{Function, Read, Recursive, Select};
            let Some(running) = &mut *lock(&for_rules) else { return Authorization::Allow };
            let only_reads =
                matches!(context.action, Function { .. } | Read { .. } | Recursive | Select);
            flag.fetch_or(!only_reads, Ordering::Relaxed);
            decide(context).unwrap_or_else(|why| {
                running.refusal = Some(why);
                Authorization::Deny
            })
        };
        let interrupts =
            move || lock(&for_steps).as_ref().is_some_and(|it| it.deadline.has_passed());
        hook!(db, authorizer(Some(authorize)));
        hook!(db, progress_handler(STEPS, Some(interrupts)));
        if is_inline {
            // Later versions of `rusqlite` fail only for a negative limit.
            let _ = db.set_limit(Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, INLINE_PATTERN_MAX);
        }
        Self { db, file: Arc::clone(file), running, has_effects, is_inline }
    }

    fn under_rules<T>(
        &self,
        deadline: &Deadline,
        query: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> std::thread::Result<rusqlite::Result<T>> {
        *lock(&self.running) = Some(Running { deadline: deadline.clone(), refusal: None });
        let result = catch_unwind(AssertUnwindSafe(|| query(&self.db)));
        let refused = lock(&self.running).take().and_then(|it| it.refusal);
        Ok(result?.map_err(|error| refused.map_or(error, refusal)))
    }

    /// Runs `query` on one state of the database, and undoes its changes. That can end an enclosing transaction.
    pub(super) fn run<T>(
        &self,
        deadline: &Deadline,
        query: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<T> {
        let is_nested = !self.db.is_autocommit();
        own!(self.db, "SAVEPOINT {0}")?.raw_execute()?;
        let result = self.under_rules(deadline, query);
        let undo = || {
            own!(self.db, "ROLLBACK TO {0}")?
                .raw_execute()
                .and_then(|_| own!(self.db, "RELEASE {0}")?.raw_execute())
        };
        if !is_nested || undo().is_err() {
            roll_back(&self.db)?;
        }
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }
}

/// The state shared by the writer and the readers of one database.
pub(super) struct Shared {
    path: PathBuf,
    /// Locked while a connection is opened, and while the file is replaced.
    pub(super) current: Mutex<Current>,
    /// Signals that [`Current::is_paused`] has been reset.
    resumed: Condvar,
    /// The first evidence that the file is damaged.
    pub(super) damage: OnceLock<String>,
}

pub(super) struct Current {
    /// These connections keep their read transactions until the next write, which spares each query two system calls.
    pub(super) idle: Vec<QueryConnection>,
    /// Counts the starts and the ends of writes, so it is odd during a write.
    version: u64,
    pub(super) file: Arc<File>,
    /// Each running query holds a clone.
    queries: Arc<()>,
    /// Whether new queries must wait.
    is_paused: bool,
}

impl Shared {
    pub(super) fn new(path: PathBuf, file: Arc<File>) -> Self {
        Self {
            path,
            current: Mutex::new(Current {
                idle: Vec::new(),
                version: 0,
                file,
                queries: Arc::default(),
                is_paused: false,
            }),
            resumed: Condvar::default(),
            damage: OnceLock::new(),
        }
    }

    /// Runs `write`, and makes all later queries see its effects.
    pub(super) fn writing<T>(&self, write: impl FnOnce() -> T) -> T {
        let mut current = lock(&self.current);
        current.version += 1;
        current.idle.retain(|reader| roll_back(&reader.db).is_ok());
        drop(current);
        let result = write();
        lock(&self.current).version += 1;
        result
    }

    /// Like [`writing`](Self::writing), but holds new queries back. The running ones get `timeout` to end.
    pub(super) fn writing_alone<T>(&self, timeout: Duration, write: impl FnOnce() -> T) -> T {
        lock(&self.current).is_paused = true;
        let result = self.writing(|| {
            let begun = platform::now();
            while Arc::strong_count(&lock(&self.current).queries) > 1
                && platform::since(begun) < timeout
            {
                platform::thread::sleep(Duration::from_millis(1));
            }
            write()
        });
        lock(&self.current).is_paused = false;
        self.resumed.notify_all();
        result
    }

    /// Records `error` if it shows damage.
    pub(super) fn note(&self, error: rusqlite::Error) -> MachineError {
        if is_damage(&error) {
            let _ = self.damage.set(error.to_string());
        }
        error.into()
    }

    fn open(&self, machine: &impl SqliteMachine) -> rusqlite::Result<Connection> {
        let db = connection::set_up(connection::open(&self.path, true)?, machine, true)?;
        // The first read opens SQLite's log. After an installation, that would be the log of another file.
        connection::pragma(&db, "schema_version")?;
        Ok(db)
    }

    /// Begins a read transaction, and returns the task that checks and optionally hashes its state.
    pub(super) fn audit(
        self: &Arc<Self>,
        machine: &impl SqliteMachine,
        hashes: bool,
    ) -> rusqlite::Result<Audit> {
        // A `setup` that writes fails here. Only tables with its collations need it.
        let db = classify(self.open(machine))?.or_else(|_| connection::open(&self.path, true))?;
        let reader = QueryConnection::new(db, &lock(&self.current).file);
        reader.db.execute_batch("PRAGMA ignore_check_constraints = ON; BEGIN")?;
        ledger::last_index(&reader.db)?;
        let shared = Arc::clone(self);
        Ok(Box::new(move |deadline| {
            let hash = reader.run(deadline, |db| {
                digest::check_structure(db)?;
                hashes.then(|| digest::complete(db)).transpose()
            });
            let is_current = Arc::ptr_eq(&reader.file, &lock(&shared.current).file);
            if is_current { hash.map_err(|error| shared.note(error)) } else { Ok(None) }
        }))
    }
}

/// Runs the queries of `M` on read-only connections.
pub(super) struct Concurrent<M> {
    pub(super) machine: Arc<M>,
    pub(super) shared: Arc<Shared>,
    /// Whether the queries run on the threads of the application.
    pub(super) is_inline: bool,
}

impl<M: SqliteMachine + Sync> Readers<M::Query, Result<M::Answer, Rejected>> for Concurrent<M> {
    fn query(
        &self,
        query: &M::Query,
        mut index: Option<&mut LogIndex>,
        deadline: &Deadline,
    ) -> Result<Result<M::Answer, Rejected>, MachineError> {
        let Self { machine, shared, is_inline } = self;
        let mut current = lock(&shared.current);
        while current.is_paused {
            if *is_inline {
                return Err("the query would have to wait".into());
            }
            current = shared.resumed.wait(&shared.current, current, Duration::MAX);
        }
        let _running = Arc::clone(&current.queries);
        loop {
            let reader = match current.idle.iter().rposition(|it| it.is_inline == *is_inline) {
                Some(place) => current.idle.remove(place),
                None => QueryConnection::with_rules(
                    shared.open(&**machine).map_err(|it| shared.note(it))?,
                    &current.file,
                    *is_inline,
                ),
            };
            let version = current.version;
            drop(current);
            if reader.db.is_autocommit() {
                own!(reader.db, "BEGIN")?.raw_execute()?;
            }
            let answer = reader.under_rules(deadline, |db| {
                if let Some(index) = &mut index {
                    **index = ledger::last_index(db)?.max(**index);
                }
                machine.query(db, query)
            });
            let answer = answer.unwrap_or_else(|panic| resume_unwind(panic));
            current = lock(&shared.current);
            // Otherwise, a snapshot has replaced the file during the query.
            if Arc::ptr_eq(&reader.file, &current.file) {
                let is_fresh = current.version == version && version.is_multiple_of(2);
                if !is_fresh || reader.has_effects.load(Ordering::Relaxed) {
                    roll_back(&reader.db)?;
                }
                current.idle.push(reader);
                return classify(answer).map_err(|error| shared.note(error));
            }
        }
    }
}
