//! A machine whose commands and queries are SQL text.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, RwLock};

use raft::LogIndex;
use raft::sqlite::SqliteMachine;
use raft::sqlite::rusqlite::{Connection, Error, Result, ffi};

pub(super) const INSERT: &str = "INSERT INTO t (v) VALUES (zeroblob(3000))";
pub(super) const COUNT: &str = "SELECT count(*) FROM t";
/// A query that waits for the gate.
pub(super) const GATED: &str = "SELECT 1 AS gated";
/// A command that fails like a full disk, but only on a machine with `is_full`.
pub(super) const NEEDS_SPACE: &str = "INSERT INTO t (v) VALUES ('large')";

#[derive(Clone, Default)]
pub(super) struct Sql {
    /// Commands wait while this is locked for writing.
    pub(super) gate: Arc<RwLock<()>>,
    pub(super) is_full: bool,
    /// Whether the next command fails with a local error that leaves the transaction open.
    pub(super) fails_once: Arc<AtomicBool>,
    /// The number of times that the query [`GATED`] has started.
    pub(super) gated_runs: Arc<AtomicUsize>,
}

impl SqliteMachine for Sql {
    type Command = String;
    /// The number of rows after the command.
    type Output = i64;
    type Query = String;
    type Answer = i64;

    fn setup(&self, db: &Connection) -> Result<()> {
        if self.is_full {
            db.execute_batch("PRAGMA max_page_count = 100")?;
        }
        db.execute_batch("CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, v NOT NULL)")
    }

    fn apply(&self, db: &Connection, _: LogIndex, command: &String) -> Result<i64> {
        let _open = self.gate.read();
        if self.fails_once.swap(false, Ordering::Relaxed) {
            return Err(Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_CANTOPEN), None));
        }
        db.execute_batch(command)?;
        if self.is_full && command == NEEDS_SPACE {
            db.execute_batch("INSERT INTO t (v) VALUES (zeroblob(1000000))")?;
        }
        self.query(db, &COUNT.into())
    }

    fn query(&self, db: &Connection, query: &String) -> Result<i64> {
        assert!(query != "panic", "deliberate panic");
        if query == GATED {
            self.gated_runs.fetch_add(1, Ordering::Relaxed);
            drop(self.gate.read());
        }
        db.query_row(query, [], |row| row.get(0))
    }
}
