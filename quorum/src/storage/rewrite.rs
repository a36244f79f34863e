//! Log compaction.
//!
//! A node needs only the latest record of each key, but its log contains every record. Once the log exceeds twice the
//! size of the live data plus a fixed allowance, the node incrementally rewrites the live data at the end of the log.
//! When the rewrite is durable, all older records can be dropped:
//!
//! ```text
//!     x1  y1  x2  x3  x4 │ again  x4  z1  y1 │ x5
//!     ╰──── stale ───────╯ ╰─ is on the disk ╯
//! ```
//!
//! A node with an on-disk [table](crate::Table) moves its entries to the table instead of rewriting them. Such a node
//! also compacts when its entries use too much memory.
//!
//! A crash at any point leaves a valid log, whether all, a suffix or none of the older records remain. Each rewritten
//! record reflects the node's state at the time of writing, so it never overrides a newer write.

use cluster::{NodeId, PersistCount};

use crate::coordinator::hints::Hints;
use crate::env::{Common, Env};
use crate::mutants::Mutant;
use crate::repair::rebuild::Rebuilder;
use crate::replica::LocalReplica;
use crate::storage::log::PACE;
use crate::storage::record::{Collected, HEAD, Record};
use crate::storage::spill::Spilled;
use crate::version::{Entry, Key};

/// The approximate limit on the bytes rewritten per input, which keeps the node responsive.
const BATCH: usize = 4 << 20;
/// The approximate memory overhead of an entry in bytes, excluding its key and value.
const SLOT: usize = 200;

/// Returns the approximate limit on the bytes spilled per input. It is small because each entry may need an on-disk lookup.
fn spill_step() -> usize {
    platform::limit("spilled bytes", 64 << 10, 256..=8 << 10)
}

/// The compaction of a node's log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Compaction {
    rewrite: Option<Rewrite>,
}

/// A rewrite of the live data that is in progress.
#[derive(Clone, Debug)]
struct Rewrite {
    /// The number of the rewrite's first record.
    first: PersistCount,
    /// The size of the older records in bytes. They are dropped when the rewrite completes.
    older: usize,
    /// The remaining write budget in bytes. It can be negative after a large record.
    due: i64,
    next: Next,
}

/// The next step of a rewrite.
#[derive(Clone, Debug)]
enum Next {
    /// Rewrite the first hint after this position.
    Hint(Option<(NodeId, Key)>),
    /// Rewrite or spill the first entry after this key.
    Entry(Option<Key>),
    /// Wait until the on-disk table has synced the spilled entries.
    Table,
    /// Wait until this record, the last of the rewrite, is durable.
    Sync(PersistCount),
    /// Evict the entries after this key from memory, since they are durable in the on-disk table.
    Leave(Option<Key>),
}

impl LocalReplica {
    /// Returns the approximate size of the live data in the log, in bytes.
    pub(crate) fn needed(&self, hints: &Hints) -> usize {
        let count = self.storage().count_in_memory() + hints.count();
        self.storage().bytes_in_memory() + hints.bytes() + count * HEAD
    }

    /// Returns the approximate memory usage of the entries.
    fn memory(&self) -> usize {
        self.storage().bytes_in_memory() + self.storage().count_in_memory() * SLOT
    }
}

impl Compaction {
    /// Returns `true` if entries should be spilled to disk. The threshold is half the memory limit, which leaves room
    /// for writes that arrive during the spill.
    fn is_half_full(&self, env: &Common, replica: &LocalReplica) -> bool {
        replica.storage().spilled().is_some() && replica.memory() > env.config.memory_max() / 2
    }

    /// Returns `true` if spilling must pause. Entries are not spilled before they are durable in the log. A busy table
    /// also pauses the spill, so that clients do not wait for the table, unless memory is full.
    fn is_table_to_wait(&self, env: &Common, replica: &LocalReplica, first: PersistCount) -> bool {
        let is_full = replica.memory() > env.config.memory_max();
        let is_busy = |spilled: &Spilled| first > env.durable || (spilled.is_busy() && !is_full);
        replica.storage().spilled().is_some_and(is_busy)
    }

    /// Advances log compaction: starts a rewrite, continues it, or drops the records that it has replaced. Called after
    /// each input. If `writes` is `false`, a rewrite in progress writes nothing.
    pub(crate) fn advance(
        &mut self,
        env: &mut Env,
        replica: &mut LocalReplica,
        hints: &Hints,
        rebuilder: &Rebuilder,
        writes: bool,
    ) {
        if env.awaits_table {
            return;
        }
        let new = std::mem::take(&mut env.log.new);
        let Some(mut rewrite) = self.rewrite.take() else {
            let max = replica
                .needed(hints)
                .saturating_mul(2)
                .saturating_add(env.config.stale_bytes_max());
            let is_due = replica.needs_checkpoint() && rebuilder.is_noted();
            if env.log.bytes > max || self.is_half_full(env, replica) || is_due {
                let older = env.log.bytes;
                let first = env.write(Record::Again { incarnation: env.incarnation });
                let rebuild = rebuilder.records().into_iter().flatten();
                let forgets = env.config.planted.is(Mutant::RewriteForgetsPromises);
                let promises = replica.promises().records().filter(|_| !forgets);
                let collected = Some(replica.collected());
                let collected = collected.filter(|it| **it != Collected::default());
                let collected = collected.map(|it| it.record(Vec::new()));
                let layouts = env.is_recorded.then(|| env.layouts_record());
                let all = rebuild.chain(layouts).chain(promises).chain(collected);
                for record in all.collect::<Vec<_>>() {
                    env.write(record);
                }
                self.rewrite = Some(Rewrite { first, older, due: 0, next: Next::Hint(None) });
            }
            env.log.budget = 0;
            return;
        };
        rewrite.due = rewrite.due.saturating_add_unsigned(env.log.budget as u64);
        let mut room = match replica.storage().spilled() {
            _ if !writes => 0,
            None => platform::limit("rewrite batch", BATCH, 256..=4096),
            // Scale with the input, so that large batches of writes do not outpace the spill.
            Some(_) => spill_step().max(new.saturating_mul(PACE)),
        };
        let is_table_to_wait = self.is_table_to_wait(env, replica, rewrite.first);
        let waits = |rewrite: &Rewrite| match rewrite.next {
            Next::Table | Next::Sync(_) | Next::Leave(_) => true,
            Next::Entry(_) => is_table_to_wait,
            Next::Hint(_) => false,
        };
        while rewrite.due > 0 && room > 0 && !waits(&rewrite) {
            let bytes = self.write_next(env, replica, hints, &mut rewrite);
            room = room.saturating_sub(bytes);
            rewrite.due = rewrite.due.saturating_sub_unsigned(bytes as u64);
        }
        match rewrite.next {
            Next::Sync(last)
                if last <= env.durable || env.config.planted.is(Mutant::ForgetsBeforeDurable) =>
            {
                env.out.forget(rewrite.first);
                env.log.bytes -= rewrite.older;
                if replica.storage().spilled().is_some() {
                    replica.storage_mut().settle_table(rewrite.first);
                    self.rewrite = Some(Rewrite { next: Next::Leave(None), ..rewrite });
                }
            }
            Next::Table if writes => {
                if let Some(table) =
                    replica.storage_mut().spilled.as_mut().and_then(Spilled::take_durable_mark)
                {
                    rewrite.next = Next::Sync(env.write(Record::Spilled { table }));
                }
                self.rewrite = Some(rewrite);
            }
            Next::Leave(last) => {
                let last = replica.storage_mut().leave_to_table(last.as_ref(), rewrite.first);
                let next = Next::Leave(last.clone());
                self.rewrite = last.map(|_| Rewrite { next, ..rewrite });
            }
            Next::Hint(_) | Next::Entry(_) | Next::Table | Next::Sync(_) => {
                self.rewrite = Some(rewrite);
            }
        }
        // The records of the rewrite itself earn no budget.
        env.log.budget = 0;
    }

    /// Rewrites the next hint or entry, skipping entries written since the rewrite began. Returns the cost in bytes.
    fn write_next(
        &mut self,
        env: &mut Env,
        replica: &mut LocalReplica,
        hints: &Hints,
        rewrite: &mut Rewrite,
    ) -> usize {
        let record = match &rewrite.next {
            Next::Hint(last) => match hints.after(last.as_ref()) {
                Some((to, key, entry)) => {
                    let (key, entry) = (key.clone(), entry.clone());
                    rewrite.next = Next::Hint(Some((to, key.clone())));
                    let forgets = env.config.planted.is(Mutant::RewriteForgetsHints);
                    (!forgets).then_some(Record::Hinted { to, key, entry })
                }
                None => {
                    rewrite.next = Next::Entry(None);
                    None
                }
            },
            Next::Entry(last) if replica.storage().spilled().is_some() => {
                let (last, bytes) =
                    replica.storage_mut().spill(last.as_ref(), rewrite.first, spill_step());
                rewrite.next = match last {
                    Some(last) => Next::Entry(Some(last)),
                    None => {
                        replica.storage_mut().finish_spilling(rewrite.first);
                        Next::Table
                    }
                };
                return bytes + HEAD;
            }
            Next::Entry(last) => match replica.storage().next_in_memory(last.as_ref()) {
                Some((key, slot)) => {
                    let (key, entry): (Key, Entry) = (key.clone(), slot.entry.clone());
                    let forgets = env.config.planted.is(Mutant::RewriteForgetsEarlierLives)
                        && slot.persisted == PersistCount::default();
                    let is_old = slot.persisted < rewrite.first && !forgets;
                    rewrite.next = Next::Entry(Some(key.clone()));
                    is_old.then_some(Record::Stored { key, entry })
                }
                None => {
                    rewrite.next = Next::Sync(env.out.persisted());
                    None
                }
            },
            Next::Table | Next::Sync(_) | Next::Leave(_) => None,
        };
        record.map_or(HEAD, |record| {
            let bytes = record.size();
            env.write(record);
            bytes
        })
    }
}
