//! Checks at boot that a table has everything that the log has dropped.
//!
//! A storage engine may open without an error although it has lost its newest writes. So the last write of each
//! [spill](super::spill) increments a *checkpoint* number in the table. Once that write is durable, the node appends the
//! number to its log, and only then drops older records.
//!
//! | the table is | the node |
//! |---|---|
//! | at the log's checkpoint, or ahead by spills that the log has begun | starts |
//! | behind, missing, damaged or another one | [rebuilds](crate::repair::rebuild) a new table, or stays down if it is the only replica of some key |
//! | further ahead | stays down, because its log is an old copy |

use std::io;

use xxhash_rust::xxh3::xxh3_64;

use crate::mutants::{Bug, Planted};
use crate::node::{Out, Replica};
use crate::repair::rebuild::Rebuild;
use crate::storage::record::Record;
use crate::storage::spill::{Head, Spilled};
use crate::storage::table::Tables;

/// No table reaches this checkpoint, so a mark that is further from a table's id belongs to another table.
const CHECKPOINT_MAX: u64 = 1 << 40;

/// What a log says about its table.
struct Logged {
    /// The last [mark](Head::mark), if there is one.
    mark: Option<u64>,
    /// How many spills have begun since. Each may have completed in the table.
    spills: u64,
}

/// Why a table cannot be used with a log.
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

impl Replica {
    /// Opens the table that belongs to the log `records`. Returns whether it was lost, and replaced by an empty one.
    ///
    /// # Errors
    /// Returns the reason if the node must stay down.
    pub(crate) fn open_table(
        &mut self,
        tables: &dyn Tables,
        records: &[Record],
    ) -> Result<bool, String> {
        let logged = Logged::of(records);
        let (spilled, checked) = match Spilled::open(tables, self.id) {
            Ok(spilled) => {
                let checked =
                    logged.check(spilled.as_ref().map(Spilled::head), self.config.planted);
                (spilled, checked)
            }
            Err(error) if error.kind() != io::ErrorKind::InvalidData => {
                return Err(error.to_string());
            }
            // The log has everything, as after a crash during the first start.
            Err(_) if logged.mark.is_none() => (None, Ok(0)),
            Err(error) => (None, Err(Mismatch::TableLost(error.to_string()))),
        };
        // After a restart during a rebuild, the table may be a replacement that has nothing yet.
        let head = spilled.as_ref().map(Spilled::head);
        let is_worth_keeping = head.is_none_or(|head| !head.is_replacement || head.checkpoint > 0);
        let problem = match checked {
            Ok(checkpoint) => {
                if let Some(mut spilled) = spilled.filter(|_| logged.mark.is_some()) {
                    // An earlier release wrote no checkpoints.
                    spilled.needs_checkpoint = checkpoint == 0;
                    self.storage.open(spilled);
                    return Ok(false);
                }
                None
            }
            Err(Mismatch::TableLost(problem)) if !self.has_other_replicas() => {
                return Err(format!(
                    "{problem}; no other node has a copy of its keys, so put the table back, or start the node on an \
                     empty directory and restore a backup"
                ));
            }
            Err(Mismatch::LogLost(problem)) if !records.is_empty() || self.members.count() == 1 => {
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
            tables.set_aside(self.id, &problem).map_err(|error| error.to_string())?;
        }
        let is_lost = logged.mark.is_some();
        // Hashed, so that the marks of two tables do not overlap if their seeds are close.
        let id = xxh3_64(&self.life.to_le_bytes());
        let spilled = Spilled::create(tables, self.id, id, is_lost);
        self.storage.open(spilled.map_err(|error| error.to_string())?);
        Ok(is_lost)
    }

    /// Begins a rebuild if the table `is_lost`, or continues the one that began for that reason. Called after the log was
    /// replayed.
    pub(crate) fn rebuild_table(&mut self, is_lost: bool, out: &mut Out) {
        if is_lost {
            self.write(Record::Emptied, out);
            self.rebuild = Some(Rebuild::new(self.id, &self.members));
        }
        if let (Some(rebuild), Some(spilled)) = (&mut self.rebuild, self.storage.spilled())
            && spilled.head().is_replacement
        {
            (rebuild.replaces_table, rebuild.may_be_new) = (true, false);
        }
    }

    /// Returns whether the log lacks a checkpoint of the current table although it has dropped records.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.storage.spilled().is_some_and(|spilled| spilled.needs_checkpoint)
    }

    /// Returns whether every key of this node has a replica on another node.
    fn has_other_replicas(&self) -> bool {
        self.placement.current().lists().all(|replicas| replicas != [self.id])
    }
}
