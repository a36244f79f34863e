//! Replicated SQLite.
//!
//! A [`Replica`] runs a database on a [`Service`](crate::Service), and a [`Database`] sends statements to it. For
//! commands that run Rust code inside the transaction, implement [`SqliteMachine`]. `docs/sqlite.md` is the manual.
//!
//! Every command either has the same result on every node as a transaction in plain SQLite, or is [`Rejected`] on every
//! node and has no effect.
//!
//! The database is an ordinary SQLite file in WAL mode, with one additional table, `_raft`. Other programs may read it,
//! but must not write to it.

#![allow(clippy::disallowed_methods, reason = "the simulation omits SQLite")]

mod command;
mod connection;
mod copies;
mod database;
mod digest;
mod errors;
mod files;
mod functions;
#[cfg(feature = "net")]
mod import;
mod ledger;
mod machine;
mod readers;
mod rows;
mod rules;
mod schema;
mod sql;
mod statement;
mod storage;
mod unstamped;
mod writer;

/// The version of `rusqlite` that this crate uses.
pub use rusqlite;

pub use self::database::{Database, Replica};
pub use self::errors::{Error, Rejected};
pub use self::machine::{CommandKind, SqliteMachine};
pub use self::rows::Executed;
pub use self::sql::{Sql, SqlCommand};
pub use self::statement::{Param, Params, Statement};
pub use self::storage::Sqlite;
