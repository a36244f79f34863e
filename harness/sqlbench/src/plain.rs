//! One connection in WAL mode. The inserts of all clients share one synced transaction.

use std::path::Path;
use std::time::Instant;

use anyhow::{Result, ensure};
use raft::sqlite::rusqlite::Connection;
use tokio::runtime::Runtime;

use crate::load::{Contender, INSERT, Operation, ROW_BYTES, SCHEMA, SELECT, SPAN, key, text};

pub struct Plain(Connection);

impl Plain {
    pub fn open(path: &Path) -> Result<Self> {
        let db = Connection::open(path)?;
        db.execute_batch(&format!(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; {}",
            SCHEMA.join(";")
        ))?;
        Ok(Self(db))
    }
}

impl Contender for Plain {
    fn rate(&self, _: &Runtime, operation: Operation, clients: usize) -> Result<f64> {
        let (begun, mut count) = (Instant::now(), 0);
        while begun.elapsed() < SPAN {
            if operation == Operation::Insert {
                let transaction = self.0.unchecked_transaction()?;
                (0..clients)
                    .try_for_each(|_| self.0.prepare_cached(INSERT)?.execute([text()]).map(drop))?;
                transaction.commit()?;
                count += clients;
            } else {
                let text: String =
                    self.0.prepare_cached(SELECT)?.query_row([key(count)], |row| row.get(0))?;
                ensure!(text.len() == ROW_BYTES);
                count += 1;
            }
        }
        Ok(count as f64 / begun.elapsed().as_secs_f64())
    }
}
