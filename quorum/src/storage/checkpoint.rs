//! Checks at boot that the on-disk table contains everything that was dropped from the log.
//!
//! A storage engine may open without an error although it has lost its newest writes. To detect this, the last write of
//! each [spill](super::spill) increments a *checkpoint* number in the table. Once that write is durable, the node
//! appends the number to its log, and only then drops older records.
//!
//! | state of the table | action of the node |
//! |---|---|
//! | at the log's checkpoint, or ahead by spills whose start is in the log | starts |
//! | behind, missing, damaged or from another log | [rebuilds](crate::repair::rebuild) a new table, or stays down if it is the only replica of some key |
//! | further ahead | stays down, because its log is an old copy |

use std::io;

use xxhash_rust::xxh3::xxh3_64;

use crate::env::Common;
use crate::mutants::{Bug, Planted};
use crate::replica::LocalReplica;
use crate::storage::record::Record;
use crate::storage::spill::{Head, Spilled};
use crate::storage::table::Tables;

/// An upper bound on checkpoint numbers. A mark that exceeds a table's id by this much belongs to another table.
const CHECKPOINT_MAX: u64 = 1 << 40;

/// The state of the on-disk table as recorded in the log.
struct Logged {
    /// The last logged [mark](Head::mark), if any.
    mark: Option<u64>,
    /// The number of spills started after that mark. Each of them may have completed in the table.
    spills: u64,
}

/// The reason why an on-disk table does not match the log.
enum Mismatch {
    /// The table lacks data that the log has dropped.
    TableLost(String),
    /// The table has data that the log never had.
    LogLost(String),
}

impl Logged {
    fn of(records: &[Record]) -> Self {
        let mut spills = 0;
        for record in records.iter().rev() {
            match record {
                Record::Spilled { table } => return Self { mark: Some(*table), spills },
                Record::Again { .. } => spills += 1,
                _ => {}
            }
        }
        Self { mark: None, spills }
    }

    /// Returns the checkpoint that the log requires of the table with this `head`.
    fn check(&self, head: Option<&Head>, planted: Planted) -> Result<u64, Mismatch> {
        let expected = match (self.mark, head) {
            (None, _) => 0,
            (Some(mark), Some(head)) if mark.wrapping_sub(head.id) < CHECKPOINT_MAX => {
                mark.wrapping_sub(head.id)
            }
            (Some(mark), _) => {
                let found = head.map_or("none".into(), |head| format!("table {:x}", head.mark()));
                return Err(Mismatch::TableLost(format!("expected table {mark:x}, found {found}")));
            }
        };
        let found = head.map_or(0, |head| head.checkpoint);
        let both = || format!("the table is at checkpoint {found}, and the log at {expected}");
        if found < expected && !planted.has(Bug::TrustsTable) {
            return Err(Mismatch::TableLost(format!("{}: the table has lost writes", both())));
        }
        if found > expected + self.spills {
            return Err(Mismatch::LogLost(format!(
                "{}: the log is missing or an old copy",
                both()
            )));
        }
        Ok(expected)
    }
}

impl LocalReplica {
    /// Opens the on-disk table that belongs to the log `records`. Returns `true` if the table was lost and has been
    /// replaced by an empty table.
    ///
    /// # Errors
    /// Returns the reason if the node must stay down.
    pub(crate) fn open_table(
        &mut self,
        env: &Common,
        tables: &dyn Tables,
        records: &[Record],
    ) -> Result<bool, String> {
        let logged = Logged::of(records);
        let (spilled, checked) = match Spilled::open(tables, env.id) {
            Ok(spilled) => {
                let checked = logged.check(spilled.as_ref().map(Spilled::head), env.config.planted);
                (spilled, checked)
            }
            Err(error) if error.kind() != io::ErrorKind::InvalidData => {
                return Err(error.to_string());
            }
            // The log still has all data, for example after a crash during the first start.
            Err(_) if logged.mark.is_none() => (None, Ok(0)),
            Err(error) => (None, Err(Mismatch::TableLost(error.to_string()))),
        };
        // After a restart during a rebuild, the table may be a replacement that is still empty.
        let head = spilled.as_ref().map(Spilled::head);
        let is_worth_keeping = head.is_none_or(|head| !head.is_replacement || head.checkpoint > 0);
        let problem = match checked {
            Ok(checkpoint) => {
                if let Some(mut spilled) = spilled.filter(|_| logged.mark.is_some()) {
                    // Tables written by earlier releases have no checkpoint.
                    spilled.needs_checkpoint = checkpoint == 0;
                    self.storage_mut().open(spilled);
                    return Ok(false);
                }
                None
            }
            Err(Mismatch::TableLost(problem)) if !env.has_other_replicas() => {
                return Err(format!(
                    "{problem}; no other node has a copy of its keys, so put the table back, or start the node on an \
                     empty directory and restore a backup"
                ));
            }
            Err(Mismatch::LogLost(problem)) if !records.is_empty() || !env.has_other_replicas() => {
                return Err(format!(
                    "{problem}; put the current log back, or start the node on an empty directory"
                ));
            }
            // A node with an empty log rebuilds in any case.
            Err(Mismatch::TableLost(problem) | Mismatch::LogLost(problem)) => {
                drop(spilled);
                Some(problem)
            }
        };
        if let Some(problem) = problem.filter(|_| is_worth_keeping) {
            tables.set_aside(env.id, &problem).map_err(|error| error.to_string())?;
        }
        let is_lost = logged.mark.is_some();
        // Hashed, so that the marks of two tables do not overlap if their seeds are close.
        let id = xxh3_64(&env.seed.to_le_bytes());
        let spilled = Spilled::create(tables, env.id, id, is_lost);
        self.storage_mut().open(spilled.map_err(|error| error.to_string())?);
        Ok(is_lost)
    }

    /// Returns whether the log lacks a checkpoint of the current table although it has dropped records.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.storage().spilled().is_some_and(|spilled| spilled.needs_checkpoint)
    }
}

impl Common {
    /// Returns whether every key of this node has a replica on another node.
    fn has_other_replicas(&self) -> bool {
        self.placement.current().lists().all(|replicas| replicas != [self.id])
    }
}
