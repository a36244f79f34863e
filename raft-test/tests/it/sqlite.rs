//! Checks of the machine on SQLite.

use std::time::UNIX_EPOCH;

use raft::sqlite::rusqlite::{Connection, Result};
use raft::sqlite::{Sqlite, SqliteMachine};
use raft::{Durable, LogIndex};
use raft_test::{Check, FailureKind};

use crate::assert_finds;

/// Accounts whose balances a constraint keeps from becoming negative. Each row has a note, whose SQL expression this function returns.
struct Accounts(fn() -> String);

impl SqliteMachine for Accounts {
    type Command = (u8, i64);
    type Output = i64;
    type Query = u8;
    type Answer = i64;

    fn setup(&self, db: &Connection) -> Result<()> {
        db.execute_batch("CREATE TABLE IF NOT EXISTS account (id PRIMARY KEY, balance CHECK (balance >= 0), note)")
    }

    fn apply(&self, db: &Connection, _: LogIndex, &(id, amount): &(u8, i64)) -> Result<i64> {
        db.execute(&format!("INSERT OR IGNORE INTO account VALUES (?, 0, {})", self.0()), [id])?;
        db.execute("UPDATE account SET balance = balance + ? WHERE id = ?", (amount, id))?;
        self.query(db, &id)
    }

    fn query(&self, db: &Connection, id: &u8) -> Result<i64> {
        db.query_row("SELECT balance FROM account WHERE id = ?", [id], |row| row.get(0))
    }
}

fn accounts(note: fn() -> String) -> Check<Durable<Sqlite<Accounts>>> {
    let commands = (0..8_u8, -9..9_i64);
    Check::durable(move |path| Sqlite::open_concurrent(path.join("db"), Accounts(note)), commands)
        .queries(0..8_u8)
        .seeds(0..1)
}

#[test]
fn correct_machine_passes() {
    assert!(accounts(|| "randomblob(3000) || CURRENT_TIMESTAMP".into()).run().installs > 0);
}

#[test]
fn digest_reveals_a_timestamp_that_no_query_returns() {
    let check = accounts(|| UNIX_EPOCH.elapsed().unwrap().as_secs().to_string()).steps(12);
    assert_finds(check, FailureKind::Nondeterminism, 1, "The state that follows");
}
