//! Keeping the log short.
//!
//! A node needs the last record of each key, and its log has them all. So once the log is more than twice as large as
//! what is needed of it, and some more, the node writes that again, a little at a time. When all of it is on the disk,
//! whatever is older may go:
//!
//! ```text
//!     x1  y1  x2  x3  x4 │ again  x4  z1  y1 │ x5
//!     ╰──── stale ───────╯ ╰─ is on the disk ╯
//! ```
//!
//! A node with a [table](crate::Table) does not write its entries again, but moves them there, also when there are too many in
//! memory.
//!
//! A crash at any time leaves a sound log, with the older records, some last part of them, or none: what is written
//! again is what the node holds at that moment, so it overrules nothing that is newer.

use cluster::{NodeId, PersistCount};

use crate::mutants::Mutant;
use crate::node::{Out, Replica};
use crate::repair::rebuild::Rebuild;
use crate::repair::tombstones::Collected;
use crate::storage::record::Record;
use crate::storage::spill::Spilled;
use crate::version::{Entry, Key};

/// How many bytes are written again for each that is new: so it ends before the log is much longer.
const PACE: usize = 2;
/// How many more are with each probe, at least, so that it ends even where little is written.
const STEP: usize = 256 << 10;
/// After how many probes it ends at the latest, as far as the next limit lets it: a node that starts anew begins anew.
const STEPS: usize = 4096;
/// About how many are for one input at most: there are others to answer.
const BATCH: usize = 4 << 20;
/// About how many bytes a record takes beside a key and its value.
const HEAD: usize = 48;
/// About how many bytes an entry takes in memory beside these.
const SLOT: usize = 200;
/// About how many bytes are moved to the table for one input at most: each entry costs a look at what is there.
const SPILL_STEP: usize = 64 << 10;

/// What a node knows of the length of its log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    /// About how many bytes it has.
    bytes: usize,
    /// How many of them came with this input.
    new: usize,
    rewrite: Option<Rewrite>,
}

/// What is needed is being written again.
#[derive(Clone, Debug)]
struct Rewrite {
    /// The record that it began with.
    first: PersistCount,
    /// How many bytes are older, and may go at the end.
    older: usize,
    /// How many bytes it may write now; less than none after a large one.
    due: i64,
    next: Next,
}

/// How far a rewrite is.
#[derive(Clone, Debug)]
enum Next {
    /// The hint after this one.
    Hint(Option<(NodeId, Key)>),
    /// The entry of the key after this one.
    Entry(Option<Key>),
    /// Nothing but that the table has made safe what was moved there.
    Table,
    /// Nothing but that the disk has this record, the last.
    Sync(PersistCount),
    /// The table has what it is to have: memory can do without the entry of the key after this one.
    Leave(Option<Key>),
}

impl Log {
    /// About how many bytes it has.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// `record` is in it.
    pub(crate) fn add(&mut self, record: &Record) {
        let bytes = record.size();
        self.bytes += bytes;
        self.new += bytes;
        self.allow(bytes.saturating_mul(PACE));
    }

    /// Lets a rewrite of so many bytes go on, though little may be written.
    pub(crate) fn time_passes(&mut self, needed: usize) {
        self.allow(STEP.max(needed / STEPS));
    }

    fn allow(&mut self, bytes: usize) {
        if let Some(rewrite) = &mut self.rewrite {
            rewrite.due = rewrite.due.saturating_add_unsigned(bytes as u64);
        }
    }
}

impl Record {
    /// About how many bytes it takes in a log.
    fn size(&self) -> usize {
        HEAD + match self {
            Self::Stored { key, entry } | Self::Hinted { key, entry, .. } => entry.size(key),
            Self::HintDone { key, .. }
            | Self::Promised { key, .. }
            | Self::Inherited { key, .. } => key.as_str().len(),
            Self::Fetched { upto, .. } => upto.as_ref().map_or(0, |key| key.as_str().len()),
            Self::Collected { keys, .. } => keys.iter().map(|key| HEAD + key.as_str().len()).sum(),
            Self::Booted { .. }
            | Self::Again { .. }
            | Self::Emptied
            | Self::Whole
            | Self::Spilled { .. }
            | Self::Layouts(_) => 0,
        }
    }
}

impl Replica {
    /// Appends `record` to the disk.
    pub(crate) fn write(&mut self, record: Record, out: &mut Out) -> PersistCount {
        self.log.add(&record);
        out.persist(record)
    }

    /// About how many bytes of the log are needed.
    pub(crate) fn needed(&self) -> usize {
        let count = self.storage.count_in_memory() + self.hints.count();
        self.storage.bytes_in_memory() + self.hints.bytes() + count * HEAD
    }

    /// About how much memory the entries take.
    fn memory(&self) -> usize {
        self.storage.bytes_in_memory() + self.storage.count_in_memory() * SLOT
    }

    /// Whether entries are to be moved to the table, if there is one: others come meanwhile.
    fn is_half_full(&self) -> bool {
        self.storage.spilled().is_some() && self.memory() > self.config.memory_max() / 2
    }

    /// Whether the table is to get nothing now: what a crash may undo does not go there, and no client shall wait for it.
    fn is_table_to_wait(&self, first: PersistCount) -> bool {
        let is_full = self.memory() > self.config.memory_max();
        let is_busy = |spilled: &Spilled| first > self.durable || (spilled.is_busy() && !is_full);
        self.storage.spilled().is_some_and(is_busy)
    }

    /// After each input: begins to write again what is needed, or goes on with it unless it is to write nothing now,
    /// or lets go of what is not.
    pub(crate) fn shorten_log(&mut self, writes: bool, out: &mut Out) {
        let new = std::mem::take(&mut self.log.new);
        let Some(mut rewrite) = self.log.rewrite.take() else {
            let max = self.needed().saturating_mul(2).saturating_add(self.config.stale_bytes_max());
            // Until the rebuild can fetch, the log keeps naming the lost table, so that an operator can put it back.
            let is_due =
                self.needs_checkpoint() && self.rebuild.as_ref().is_none_or(Rebuild::is_noted);
            if self.log.bytes > max || self.is_half_full() || is_due {
                let older = self.log.bytes;
                let first = self.write(Record::Again { incarnation: self.incarnation }, out);
                let rebuild = self.rebuild.iter().flat_map(Rebuild::records);
                let forgets = self.config.planted.is(Mutant::RewriteForgetsPromises);
                let promises = self.cells.records().filter(|_| !forgets);
                let collected = Some(&self.tombstones.collected);
                let collected = collected.filter(|it| **it != Collected::default());
                let collected = collected.map(|it| it.record(Vec::new()));
                let layouts = self.relayout.is_recorded.then(|| Box::new(self.layouts.clone()));
                let layouts = layouts.map(Record::Layouts);
                let all = rebuild.chain(layouts).chain(promises).chain(collected);
                for record in all.collect::<Vec<_>>() {
                    self.write(record, out);
                }
                self.log.rewrite = Some(Rewrite { first, older, due: 0, next: Next::Hint(None) });
            }
            return;
        };
        let mut room = match self.storage.spilled() {
            _ if !writes => 0,
            None => BATCH,
            // An input of many entries is not to outrun the table.
            Some(_) => SPILL_STEP.max(new.saturating_mul(PACE)),
        };
        let is_table_to_wait = self.is_table_to_wait(rewrite.first);
        let waits = |rewrite: &Rewrite| match rewrite.next {
            Next::Table | Next::Sync(_) | Next::Leave(_) => true,
            Next::Entry(_) => is_table_to_wait,
            Next::Hint(_) => false,
        };
        while rewrite.due > 0 && room > 0 && !waits(&rewrite) {
            let bytes = self.write_next(&mut rewrite, out);
            room = room.saturating_sub(bytes);
            rewrite.due = rewrite.due.saturating_sub_unsigned(bytes as u64);
        }
        match rewrite.next {
            Next::Sync(last)
                if last <= self.durable || self.config.planted.is(Mutant::ForgetsBeforeDurable) =>
            {
                out.forget(rewrite.first);
                self.log.bytes -= rewrite.older;
                if self.storage.spilled().is_some() {
                    self.storage.settle_table(rewrite.first);
                    self.log.rewrite = Some(Rewrite { next: Next::Leave(None), ..rewrite });
                }
            }
            Next::Table if writes => {
                if let Some(table) =
                    self.storage.spilled.as_mut().and_then(Spilled::take_durable_mark)
                {
                    rewrite.next = Next::Sync(self.write(Record::Spilled { table }, out));
                }
                self.log.rewrite = Some(rewrite);
            }
            Next::Leave(last) => {
                let last = self.storage.leave_to_table(last.as_ref(), rewrite.first);
                let next = Next::Leave(last.clone());
                self.log.rewrite = last.map(|_| Rewrite { next, ..rewrite });
            }
            Next::Hint(_) | Next::Entry(_) | Next::Table | Next::Sync(_) => {
                self.log.rewrite = Some(rewrite);
            }
        }
    }

    /// Writes the next hint or entry again, unless the entry is newer than the rewrite. Returns how much work that
    /// was, in bytes.
    fn write_next(&mut self, rewrite: &mut Rewrite, out: &mut Out) -> usize {
        let record = match &rewrite.next {
            Next::Hint(last) => match self.hints.after(last.as_ref()) {
                Some((to, key, entry)) => {
                    let (key, entry) = (key.clone(), entry.clone());
                    rewrite.next = Next::Hint(Some((to, key.clone())));
                    let forgets = self.config.planted.is(Mutant::RewriteForgetsHints);
                    (!forgets).then_some(Record::Hinted { to, key, entry })
                }
                None => {
                    rewrite.next = Next::Entry(None);
                    None
                }
            },
            Next::Entry(last) if self.storage.spilled().is_some() => {
                let (last, bytes) = self.storage.spill(last.as_ref(), rewrite.first, SPILL_STEP);
                rewrite.next = match last {
                    Some(last) => Next::Entry(Some(last)),
                    None => {
                        self.storage.finish_spilling(rewrite.first);
                        Next::Table
                    }
                };
                return bytes + HEAD;
            }
            Next::Entry(last) => match self.storage.next_in_memory(last.as_ref()) {
                Some((key, slot)) => {
                    let (key, entry): (Key, Entry) = (key.clone(), slot.entry.clone());
                    let forgets = self.config.planted.is(Mutant::RewriteForgetsEarlierLives)
                        && slot.persisted == PersistCount::default();
                    let is_old = slot.persisted < rewrite.first && !forgets;
                    rewrite.next = Next::Entry(Some(key.clone()));
                    is_old.then_some(Record::Stored { key, entry })
                }
                None => {
                    rewrite.next = Next::Sync(out.persisted());
                    None
                }
            },
            Next::Table | Next::Sync(_) | Next::Leave(_) => None,
        };
        record.map_or(HEAD, |record| {
            let bytes = record.size();
            self.write(record, out);
            bytes
        })
    }
}
