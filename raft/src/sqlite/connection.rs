//! Opens connections, and installs their hooks.

use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::sync::LazyLock;

use rusqlite::hooks::AuthContext;
use rusqlite::{Connection, OpenFlags, Result};

use super::machine::SqliteMachine;
use super::rules;

/// The number of steps of SQLite's virtual machine between two calls of a progress handler.
pub(super) const STEPS: i32 = 1000;

/// A name that no statement of a client contains.
pub(super) static SECRET: LazyLock<String> =
    LazyLock::new(|| format!("_raft_{:x}", RandomState::new().hash_one(())));

/// Prepares a statement of the node, in which `{0}` is a secret name. The authorizer does not see a cached statement
/// again, so clients must be unable to send the same text.
macro_rules! own {
    ($db:expr, $sql:literal) => {{
        static SQL: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| {
            format!(concat!("/*{0}*/", $sql), *$crate::sqlite::connection::SECRET)
        });
        $db.prepare_cached(&SQL)
    }};
}
pub(super) use own;

/// Installs a hook. Later versions of `rusqlite` need a mutable connection, and fail only for a borrowed handle.
macro_rules! hook {
    ($db:expr, $hook:ident($($argument:expr),*)) => {{
        let db: &mut rusqlite::Connection = &mut $db;
        let _installed = db.$hook($($argument),*);
    }};
}
pub(super) use hook;

/// Opens a database that exists.
pub(super) fn open(path: &Path, is_reader: bool) -> Result<Connection> {
    let access = if is_reader {
        OpenFlags::SQLITE_OPEN_READ_ONLY
    } else {
        OpenFlags::SQLITE_OPEN_READ_WRITE
    };
    let db = Connection::open_with_flags(path, access | OpenFlags::SQLITE_OPEN_NO_MUTEX)?;
    db.set_prepared_statement_cache_capacity(256);
    Ok(db)
}

/// Lets `machine` prepare `db`.
pub(super) fn set_up(
    mut db: Connection,
    machine: &impl SqliteMachine,
    is_reader: bool,
) -> Result<Connection> {
    hook!(
        db,
        authorizer(Some(move |context: AuthContext<'_>| rules::for_setup(context, is_reader)))
    );
    machine.setup(&db)?;
    if !is_reader {
        // This comes second, so that `setup` cannot weaken the settings.
        make_durable(&db)?;
    }
    Ok(db)
}

pub(super) fn make_durable(db: &Connection) -> Result<()> {
    db.execute_batch(
        "PRAGMA journal_mode = WAL;
        PRAGMA synchronous = FULL;
        PRAGMA fullfsync = ON;
        PRAGMA journal_size_limit = 33554432",
    )
}

/// Returns the value of a numeric pragma.
pub(super) fn pragma(db: &Connection, text: &str) -> Result<i64> {
    db.query_row(&format!("PRAGMA {text}"), [], |row| row.get(0))
}

/// Rolls the transaction back, unless SQLite has done so after an error.
pub(super) fn roll_back(db: &Connection) -> Result<()> {
    if db.is_autocommit() { Ok(()) } else { own!(db, "ROLLBACK")?.execute([]).map(drop) }
}
