//! Reads and updates lock records through a backend.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::record::{EndReason, Entry, Record, Stage};
use super::turns::Turns;
use crate::backend::recent::Recent;
use crate::backend::task::{after, locked, random_id, sleep};
use crate::backend::{Backend, Error, ErrorKind, Stored, Write};

/// The maximum number of records in one request.
pub(super) const PAGE: usize = 500;
/// The time for which a new waiter relies on the client's previous check of the same sessions.
pub(super) const CHECK_LIFETIME: Duration = Duration::from_millis(250);

pub(super) struct Store {
    pub(super) backend: Arc<dyn Backend>,
    /// The records that this client wrote most recently, each with the number of reconnections before the write. They
    /// save a read before the next write.
    cache: Mutex<Recent<String, (Record, u64)>>,
    /// The sessions of the latest check that found no dead entry, and the time at which to check them again.
    alive: Mutex<Option<(BTreeSet<u64>, Instant)>>,
    turns: Turns,
}

impl Store {
    pub(super) fn new(backend: Arc<dyn Backend>) -> Self {
        Self { backend, cache: Mutex::default(), alive: Mutex::default(), turns: Turns::default() }
    }

    pub(super) async fn read(&self, names: &[String]) -> Result<Vec<Record>, Error> {
        let stored = self.read_stored(names).await?;
        names.iter().zip(&stored).map(|(name, stored)| Record::decode(name, stored)).collect()
    }

    pub(super) async fn read_stored(&self, names: &[String]) -> Result<Vec<Stored>, Error> {
        exactly(names.len(), self.backend.read(names.to_vec()).await?)
    }

    /// Applies `edit` to the records atomically, and returns its result and the new records. After a conflict with
    /// another client, `edit` runs again.
    pub(super) async fn update<T>(
        &self,
        names: &[String],
        mut edit: impl FnMut(&mut [Record]) -> T,
    ) -> Result<(T, Vec<Record>), Error> {
        let _turn = self.turns.wait(&names[0]).await;
        let mut current: Vec<_> = names.iter().map(|name| self.cached(name)).collect();
        // A successful write confirms that the cache was current. A decision without a write needs a read.
        let mut is_confirmed = false;
        let mut reads = 0;
        loop {
            let mut edited = current.clone();
            let output = edit(&mut edited);
            if edited != current {
                is_confirmed = self.write(names, &current, &mut edited).await?;
            }
            if is_confirmed {
                return Ok((output, edited));
            }
            if reads >= 2 {
                // Back off after repeated conflicts, by up to 64 ms.
                sleep(Duration::from_micros(random_id() % (250 << reads.min(8)))).await;
            }
            reads += 1;
            current = self.read(names).await?;
            is_confirmed = true;
        }
    }

    /// Replaces `current` with `edited`. Returns `false` after a conflict.
    async fn write(
        &self,
        names: &[String],
        current: &[Record],
        edited: &mut [Record],
    ) -> Result<bool, Error> {
        let (mut writes, mut topics) = (Vec::new(), Vec::new());
        for ((name, old), new) in names.iter().zip(current).zip(&*edited) {
            let holders = new.entries.iter().filter(|entry| entry.stage != Stage::Waiting);
            writes.push(Write {
                name: name.clone(),
                expected: old.version,
                expects_foreign_holder: old.foreign_holder.is_some(),
                bytes: new.encode(),
                holders: holders.map(|entry| entry.session).collect(),
            });
            topics.extend(new.topics(name, old));
        }
        let reconnections = self.backend.notifier().reconnections();
        let Some(version) = self.backend.write(writes, topics).await? else {
            return Ok(false);
        };
        let mut cache = locked(&self.cache);
        for (name, record) in names.iter().zip(edited) {
            record.set_written(version);
            cache.insert(name.clone(), (record.clone(), reconnections));
        }
        Ok(true)
    }

    /// Ignores a record from before a reconnection, because an engine that lost writes may have reused its version.
    fn cached(&self, name: &str) -> Record {
        let reconnections = self.backend.notifier().reconnections();
        match locked(&self.cache).get(name) {
            Some((record, seen)) if *seen == reconnections => record.clone(),
            _ => Record::default(),
        }
    }

    pub(super) fn recently_written(&self) -> Vec<String> {
        locked(&self.cache).keys().cloned().collect()
    }

    /// Returns the time until `records` need [`expire`](Self::expire), if a recent call has checked all their sessions.
    pub(super) fn next_check(&self, records: &[Record]) -> Option<Duration> {
        let alive = locked(&self.alive);
        let (ids, until) = alive.as_ref()?;
        let mut entries = records.iter().flat_map(|record| &record.entries);
        let is_covered = entries.all(|entry| ids.contains(&entry.session));
        until.checked_duration_since(Instant::now()).filter(|_| is_covered)
    }

    /// Removes expired entries and disconnected waiters from `records` and from the backend. If the caller's session
    /// `own` appears disconnected itself, removes no waiter for that reason, so that two waiters never evict each other.
    ///
    /// Returns the time until the next entry can expire, or `None` if an entry was removed.
    pub(super) async fn expire(
        &self,
        names: &[String],
        records: &mut [Record],
        own: Option<u64>,
    ) -> Result<Option<Duration>, Error> {
        let entries = records.iter().flat_map(|record| &record.entries);
        let ids: BTreeSet<_> = entries.map(|entry| entry.session).collect();
        if ids.is_empty() {
            return Ok(Some(Duration::MAX));
        }
        let statuses = self.backend.sessions(ids.iter().copied().collect()).await?;
        let statuses = exactly(ids.len(), statuses)?;
        let soonest = statuses.iter().flatten().map(|status| status.remaining).min();
        let statuses: BTreeMap<_, _> = ids.iter().copied().zip(statuses).collect();
        let own = own.and_then(|id| *statuses.get(&id)?);
        let may_evict = own.is_none_or(|status| status.is_connected);
        let is_dead = |entry: &&Entry| {
            statuses[&entry.session].is_none_or(|status| {
                !status.is_connected && entry.stage == Stage::Waiting && may_evict
            })
        };
        let mut is_unchanged = true;
        for (name, record) in names.iter().zip(records) {
            let dead: Vec<_> = record.entries.iter().filter(is_dead).cloned().collect();
            if !dead.is_empty() {
                *record = self.evict(name, &dead, EndReason::Expired).await?;
                is_unchanged = false;
            }
        }
        let soonest = soonest.filter(|_| is_unchanged);
        *locked(&self.alive) = soonest.map(|span| (ids, after(span.min(CHECK_LIFETIME))));
        Ok(soonest)
    }

    /// Removes those of `victims` that are still in the same stage, and starts the lock delays of the holders among them.
    pub(super) async fn evict(
        &self,
        name: &String,
        victims: &[Entry],
        reason: EndReason,
    ) -> Result<Record, Error> {
        let mut delays = Vec::new();
        for victim in victims {
            delays.push(match victim.token() {
                Some(_) if reason != EndReason::Released && !victim.lock_delay.is_zero() => {
                    Some(self.backend.start_timer(victim.lock_delay).await?)
                }
                _ => None,
            });
        }
        let edit = |records: &mut [Record]| {
            let record = &mut records[0];
            for (victim, &delay) in victims.iter().zip(&delays) {
                if victim.stage == Stage::Reserved {
                    record.entries.retain(|entry| entry != victim);
                } else if record.entry(victim.ticket).is_some_and(|it| it.stage == victim.stage) {
                    record.end(victim.ticket, reason, delay);
                }
            }
        };
        Ok(self.update(slice::from_ref(name), edit).await?.1.remove(0))
    }
}

/// Checks that a backend returned one result for each key.
fn exactly<T>(expected: usize, results: Vec<T>) -> Result<Vec<T>, Error> {
    if results.len() == expected {
        return Ok(results);
    }
    let message = format!("the backend returned {} results for {expected} keys", results.len());
    Err(Error::new(ErrorKind::Engine, message))
}
