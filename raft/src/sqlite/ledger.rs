//! The table `_raft`, which records how far the database has applied the log.
//!
//! | `id` | `applied` | `metadata` |
//! |---|---|---|
//! | [`MARKER`] | 0 | empty |
//! | 0 | 0 | empty; writing this row resets `last_insert_rowid()` |
//! | 1 | the index of the node's last commit | the node's own state |
//! | `applied` + 1 | the last index of a later transaction | the index, seed and output of each command, in postcard format |
//!
//! A restarted node repeats the commands after its last commit. Those that the table lists are not executed again.

use std::collections::BTreeMap;

use rusqlite::{Connection, OptionalExtension, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::connection::own;
use super::errors::Rejected;
use crate::LogIndex;
use crate::durable::stamped::Stamp;
use crate::durable::{AppliedState, MachineError};

/// The arbitrary id of the first row. A command that inserts this id is [copying](super::copies) the table.
pub(super) const MARKER: i64 = -0x5f72_6166_7421_9e37;

pub(super) fn mark(db: &Connection) -> Result<()> {
    db.execute("INSERT OR IGNORE INTO main._raft VALUES (?, 0, x'')", [MARKER]).map(drop)
}

pub(super) fn create(db: &Connection) -> Result<()> {
    db.execute_batch(
        "CREATE TABLE IF NOT EXISTS _raft (id INTEGER PRIMARY KEY, applied INTEGER NOT NULL, metadata BLOB NOT NULL)",
    )
}

fn index(stored: i64) -> LogIndex {
    LogIndex::new(stored.cast_unsigned())
}

pub(super) fn applied(db: &Connection) -> Result<Option<AppliedState>> {
    let sql = "SELECT applied, metadata FROM main._raft WHERE id = 1";
    db.query_row(sql, [], |row| Ok(AppliedState::new(index(row.get(0)?), row.get(1)?))).optional()
}

/// Returns an index after which the database reflects no command.
pub(super) fn last_index(db: &Connection) -> Result<LogIndex> {
    let mut last = own!(db, "SELECT applied FROM main._raft ORDER BY id DESC LIMIT 1")?;
    Ok(last.query_row([], |row| row.get(0)).optional()?.map_or(LogIndex::ZERO, index))
}

pub(super) fn store(db: &Connection, applied: &AppliedState) -> Result<()> {
    let index = applied.index.get().cast_signed();
    own!(db, "DELETE FROM main._raft WHERE id >= 0 AND id <> 1 AND applied <= ?")?
        .execute([index])?;
    own!(db, "REPLACE INTO main._raft VALUES (1, ?, ?)")?
        .execute((index, &applied.metadata))
        .map(drop)
}

/// Records the commands of the current transaction.
pub(super) fn append<C>(
    db: &Connection,
    batch: &[(Stamp, C)],
    outputs: &[impl Serialize],
) -> Result<()> {
    let (mut bytes, mut encoded) = (Vec::new(), Vec::new());
    for ((stamp, _), output) in batch.iter().zip(outputs) {
        encoded.clear();
        // The node stops at an output that it cannot encode, but only if a session needs it.
        if postcard::to_extend(output, &mut encoded).is_err() {
            encoded.clear();
        }
        postcard::to_extend(&(stamp.index, stamp.seed, &encoded), &mut bytes)
            .expect("numbers can be encoded");
    }
    let last = batch[outputs.len() - 1].0.index.get().cast_signed();
    own!(db, "INSERT INTO main._raft VALUES (?1 + 1, ?1, ?2)")?.execute((last, bytes)).map(drop)
}

/// Makes `last_insert_rowid()` and `changes()` return 0, as on a new connection.
pub(super) fn reset_counters(db: &Connection) -> Result<()> {
    if db.last_insert_rowid() != 0 {
        own!(db, "REPLACE INTO main._raft VALUES (0, 0, x'')")?.raw_execute()?;
    }
    if db.changes() != 0 {
        own!(db, "DELETE FROM main._raft WHERE 0")?.raw_execute()?;
    }
    Ok(())
}

/// The seeds and outputs of the commands that the database reflects, and that the node has not repeated yet.
pub(super) struct Ahead(BTreeMap<LogIndex, (u64, Vec<u8>)>);

impl Ahead {
    pub(super) fn load(db: &Connection) -> Result<Self, MachineError> {
        let mut commands = BTreeMap::new();
        for row in db
            .prepare("SELECT metadata FROM main._raft WHERE id > 1")?
            .query_map([], |row| row.get(0))?
        {
            let bytes: Vec<u8> = row?;
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let ((index, command), tail) =
                    postcard::take_from_bytes(rest).map_err(|_| "the table `_raft` is damaged")?;
                commands.insert(index, command);
                rest = tail;
            }
        }
        Ok(Self(commands))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Forgets the commands up to `index`. Some remain if an operator has removed them from the log.
    pub(super) fn pass(&mut self, index: LogIndex) {
        self.0 = self.0.split_off(&index.next());
    }

    /// Returns the output of the command with `stamp`, if it was executed before the restart.
    pub(super) fn take<O: DeserializeOwned>(
        &mut self,
        stamp: Stamp,
    ) -> Result<Option<Result<O, Rejected>>, MachineError> {
        let found = self.0.remove(&stamp.index);
        self.pass(stamp.index);
        match found {
            None if self.is_empty() => Ok(None),
            Some((seed, output)) if seed == stamp.seed => {
                let lost = |_| {
                    Err(Rejected::new(
                        "the command was executed, but its stored output cannot be decoded",
                    ))
                };
                Ok(Some(postcard::from_bytes(&output).unwrap_or_else(lost)))
            }
            _ => Err("the database has applied another log; replace this node like a lost machine"
                .into()),
        }
    }
}
