//! The ready-made machine, whose commands and queries are SQL statements.

#[allow(unused_imports, reason = "later versions of `rusqlite` need it for `Batch`")]
use fallible_iterator::FallibleIterator;
use rusqlite::{Connection, OptionalExtension, Result};
use serde::{Deserialize, Serialize};

use super::errors::{classify, refusal};
use super::machine::{CommandKind, SqliteMachine};
use super::rows::Executed;
use super::statement::Statement;
use crate::LogIndex;

/// The size of the rows that a command may return. The nodes store them until the client has received them.
const OUTPUT_BYTES_MAX: usize = 4 << 20;
/// The size of the rows that a query may return.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// The size with which a value counts, in addition to its text or blob.
const VALUE_BYTES: usize = 32;

/// The machine behind a [`Database`](super::Database).
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Sql;

/// A command of [`Sql`], as a [watch](crate::Client::watch) returns it.
#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SqlCommand {
    /// The statements of a transaction.
    Transaction(Vec<Statement>),
    /// The number and the script of a migration.
    Migration(u32, String),
    /// A request to reclaim free space.
    Vacuum,
}

impl SqliteMachine for Sql {
    type Command = SqlCommand;
    type Output = Vec<Executed>;
    type Query = Statement;
    type Answer = Executed;

    fn setup(&self, _: &Connection) -> Result<()> {
        Ok(())
    }

    fn apply(&self, db: &Connection, _: LogIndex, command: &SqlCommand) -> Result<Vec<Executed>> {
        let mut room = OUTPUT_BYTES_MAX;
        let mut execute = |statement| {
            let before = db.total_changes();
            let rows = run(db, statement, &mut room)?;
            // `changes` keeps its value after statements of other kinds.
            let changes = if db.total_changes() == before { 0 } else { db.changes() };
            Ok(Executed { changes, last_insert_rowid: db.last_insert_rowid(), ..rows })
        };
        match command {
            SqlCommand::Transaction(statements) => {
                let numbered = |number, error| {
                    if statements.len() > 1 { in_statement(number, error) } else { error }
                };
                (1..)
                    .zip(statements)
                    .map(|(number, it)| execute(it).map_err(|error| numbered(number, error)))
                    .collect()
            }
            SqlCommand::Migration(number, script) => {
                migrate(db, *number, script).map(|()| Vec::new())
            }
            SqlCommand::Vacuum => Ok(Vec::new()),
        }
    }

    fn query(&self, db: &Connection, statement: &Statement) -> Result<Executed> {
        run(db, statement, &mut { ANSWER_BYTES_MAX })
    }

    fn kind(command: &SqlCommand) -> CommandKind {
        match command {
            SqlCommand::Transaction(_) => CommandKind::Ordinary,
            SqlCommand::Migration(..) => CommandKind::Migration,
            SqlCommand::Vacuum => CommandKind::Vacuum,
        }
    }
}

fn in_statement(number: usize, error: rusqlite::Error) -> rusqlite::Error {
    let message = format!("statement {number}: {error}");
    match error.sqlite_error() {
        Some(&code) => rusqlite::Error::SqliteFailure(code, Some(message)),
        None => refusal(message),
    }
}

/// Runs `statement`, and subtracts the size of its rows from `room`.
fn run(db: &Connection, statement: &Statement, room: &mut usize) -> Result<Executed> {
    check_single(db, &statement.sql)?;
    let (mut prepared, mut result) = (db.prepare_cached(&statement.sql)?, Executed::default());
    statement.bind(&mut prepared)?;
    let mut rows = prepared.raw_query();
    while let Some(row) = rows.next()? {
        if result.columns.is_empty() {
            result.columns = row.as_ref().column_names().into_iter().map(str::to_owned).collect();
        }
        for column in 0..result.columns.len() {
            let value = row.get_ref(column)?;
            *room = room.checked_sub(VALUE_BYTES + value.as_bytes().map_or(0, <[u8]>::len)).ok_or_else(|| {
                let (output, answer) = (OUTPUT_BYTES_MAX >> 20, ANSWER_BYTES_MAX >> 20);
                refusal(format!("the rows are too large: a command may return {output} MiB, and a query {answer} MiB"))
            })?;
            result.values.push(value.into());
        }
    }
    Ok(result)
}

/// SQLite ignores the text after a zero byte.
fn check_text(sql: &str) -> Result<()> {
    if sql.contains('\0') { Err(refusal("the SQL text contains a zero byte")) } else { Ok(()) }
}

/// Some versions of `rusqlite` silently ignore the statements after the first.
fn check_single(db: &Connection, sql: &str) -> Result<()> {
    check_text(sql)?;
    let text = sql.trim().trim_end_matches(';');
    if text.starts_with(char::is_alphabetic) && !text.contains(';') {
        return Ok(());
    }
    let mut statements = rusqlite::Batch::new(db, sql);
    if statements.next()?.is_none() || !matches!(classify(statements.next())?, Ok(None)) {
        return Err(refusal(
            "expected exactly one statement; use `transaction` or `migrate` for several",
        ));
    }
    Ok(())
}

fn migrate(db: &Connection, number: u32, script: &str) -> Result<()> {
    db.execute_batch(
        "CREATE TABLE IF NOT EXISTS _raft_migrations (
            number INTEGER PRIMARY KEY, script TEXT NOT NULL, applied_at TEXT NOT NULL DEFAULT CURRENT_TIMESTAMP)",
    )?;
    let script = script.trim_start_matches('\u{feff}');
    let known =
        db.query_row("SELECT script FROM _raft_migrations WHERE number = ?", [number], |row| {
            row.get::<_, String>(0)
        });
    match known.optional()? {
        // Line endings and indentation can depend on the checkout.
        Some(known) if known.split_whitespace().eq(script.split_whitespace()) => Ok(()),
        Some(_) => Err(refusal(
            "another script has run with this number; restore it from `_raft_migrations`, and append the change",
        )),
        None => {
            check_text(script)?;
            let mut statements = rusqlite::Batch::new(db, script);
            while let Some(mut statement) = statements.next()? {
                let mut rows = statement.query([])?;
                while rows.next()?.is_some() {}
            }
            db.execute(
                "INSERT INTO _raft_migrations (number, script) VALUES (?, ?)",
                (number, script),
            )
            .map(drop)
        }
    }
}
