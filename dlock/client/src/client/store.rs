//! Reads and updates lock records through a backend.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::mutants::Bug;
use super::record::{EndReason, Entry, Record, Stage, common_channel, topic_of};
use super::turns::Turns;
use crate::backend::recent::Recent;
use crate::backend::task::{after, locked, random_id, sleep};
use crate::backend::{Backend, Error, ErrorKind, SessionStatus, Stored, Write};

/// The time for which a new waiter relies on the client's previous check of the same sessions.
pub(super) const CHECK_LIFETIME: Duration = Duration::from_millis(250);
/// The time after its own reconnection for which a client counts all others as connected. An outage of the engine has
/// disconnected them too, and must not cost them their places in the queues.
const RECONNECTION_GRACE: Duration = Duration::from_secs(2);

/// Returns the maximum number of records in one request.
pub(super) fn page_size() -> usize {
    platform::limit("records per request", 500, 2..=8)
}

pub(super) struct Store {
    pub(super) backend: Arc<dyn Backend>,
    /// The records that the latest updates have read or written, each with the number of reconnections before that.
    /// They save a read before the next write.
    cache: Mutex<Recent<String, (Record, u64)>>,
    /// The sessions that were recently alive, each with the time at which to check it again.
    alive: Mutex<Recent<u64, Instant>>,
    turns: Turns,
    /// The number of requests for a sweep that no completed sweep has served.
    pub(super) sweeps_due: AtomicUsize,
    has_permissions: AtomicBool,
}

impl Store {
    pub(super) fn new(backend: Arc<dyn Backend>) -> Self {
        let (cache, alive, turns, sweeps_due, has_permissions) = Default::default();
        Self { backend, cache, alive, turns, sweeps_due, has_permissions }
    }

    /// Checks the client's permissions, unless an earlier check has succeeded.
    pub(super) async fn check_permissions(&self) -> Result<(), Error> {
        if !self.has_permissions.load(Ordering::Relaxed) {
            self.backend.check_permissions().await?;
            self.has_permissions.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Reads records, and removes their expired entries.
    pub(super) async fn current(&self, names: &[String]) -> Result<Vec<Record>, Error> {
        let mut records = self.read(names).await?;
        while self.expire(names, &mut records, None).await?.is_none() {}
        Ok(records)
    }

    async fn read(&self, names: &[String]) -> Result<Vec<Record>, Error> {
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
            if reads >= 2 && !edited[0].advances_queue(&current[0]) {
                // Back off after repeated conflicts, by up to 64 ms.
                sleep(Duration::from_micros(random_id() % (250 << reads.min(8)))).await;
            }
            reads += 1;
            let reconnections = self.backend.notifier().reconnections();
            current = self.read(names).await?;
            self.remember(names, &current, reconnections);
            is_confirmed = true;
        }
    }

    /// Replaces `current` with `edited`. Returns `false` after a conflict.
    pub(super) async fn write(
        &self,
        names: &[String],
        current: &[Record],
        edited: &mut [Record],
    ) -> Result<bool, Error> {
        let (mut writes, mut topics) = (Vec::new(), Vec::new());
        for ((name, old), new) in names.iter().zip(current).zip(&*edited) {
            let holders = new.entries.iter().filter(|entry| entry.stage != Stage::Waiting);
            let recipients = new.recipients(old);
            topics.extend(recipients.iter().map(|(topic, _)| topic));
            topics.extend(new.wakes_watchers(old).then(|| topic_of(name)));
            writes.push(Write {
                name: name.clone(),
                expected: old.version,
                expects_foreign_holder: old.foreign_holder.is_some(),
                bytes: new.encode(),
                holders: holders.map(|entry| entry.session).collect(),
                recipients,
                channel: None,
            });
        }
        let channel = common_channel(edited, &topics);
        writes.iter_mut().for_each(|write| write.channel = channel);
        let reconnections = self.backend.notifier().reconnections();
        let Some(version) = self.backend.write(writes, topics).await? else {
            return Ok(false);
        };
        edited.iter_mut().for_each(|record| record.set_written(version));
        self.remember(names, edited, reconnections);
        Ok(true)
    }

    fn remember(&self, names: &[String], records: &[Record], reconnections: u64) {
        let mut cache = locked(&self.cache);
        for (name, record) in names.iter().zip(records) {
            cache.insert(name.clone(), (record.clone(), reconnections));
        }
    }

    /// Ignores a record from before a reconnection, because an engine that lost writes may have reused its version.
    fn cached(&self, name: &str) -> Record {
        let reconnections = self.backend.notifier().reconnections();
        match locked(&self.cache).get(name) {
            Some((record, seen)) if *seen == reconnections => record.clone(),
            _ => Record::default(),
        }
    }

    pub(super) fn recently_used(&self) -> Vec<String> {
        locked(&self.cache).keys().cloned().collect()
    }

    async fn statuses(&self, ids: BTreeSet<u64>) -> Result<Statuses, Error> {
        let mut statuses = match ids.len() {
            0 => Vec::new(),
            count => exactly(count, self.backend.sessions(ids.iter().copied().collect()).await?)?,
        };
        let reconnected_at = self.backend.notifier().reconnected_at();
        if let Some(grace) =
            reconnected_at.and_then(|at| RECONNECTION_GRACE.checked_sub(platform::since(at)))
        {
            for status in statuses.iter_mut().flatten().filter(|it| !it.is_connected) {
                (status.is_connected, status.remaining) = (true, status.remaining.min(grace));
            }
        }
        Ok(Statuses(ids.into_iter().zip(statuses).collect()))
    }

    /// Returns the time until the first of `entries` can expire, or `None` if one of them is dead.
    pub(super) async fn check(&self, entries: &[Entry]) -> Result<Option<Duration>, Error> {
        let statuses = self.statuses(entries.iter().map(|entry| entry.session).collect()).await?;
        if entries.iter().any(|entry| statuses.is_dead(entry, true)) {
            return Ok(None);
        }
        let (expiry, mut alive) = (statuses.soonest_expiry(), locked(&self.alive));
        statuses.0.into_keys().for_each(|id| alive.insert(id, after(expiry.min(CHECK_LIFETIME))));
        Ok(Some(expiry))
    }

    /// Returns the time until `entries` need a [`check`](Self::check), if recent checks have covered all of them.
    pub(super) fn next_check(&self, entries: &[Entry]) -> Option<Duration> {
        let alive = locked(&self.alive);
        let soonest = entries.iter().map(|entry| alive.get(&entry.session)).min()??;
        soonest.checked_duration_since(platform::now())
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
        let statuses = self.statuses(entries.map(|entry| entry.session).collect()).await?;
        let own = own.and_then(|id| *statuses.0.get(&id)?);
        let may_evict = own.is_none_or(|status| status.is_connected);
        let mut is_unchanged = true;
        for (name, record) in names.iter().zip(records) {
            let dead: Vec<_> = record
                .entries
                .iter()
                .filter(|it| statuses.is_dead(it, may_evict))
                .cloned()
                .collect();
            if !dead.is_empty() {
                *record = self.evict(name, &dead, EndReason::Expired).await?;
                is_unchanged = false;
            }
        }
        Ok(is_unchanged.then(|| statuses.soonest_expiry()))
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
                Some(_) if reason == EndReason::Expired && victim.delay_timer.is_some() => {
                    victim.delay_timer
                }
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

/// The statuses of the sessions of some entries.
struct Statuses(BTreeMap<u64, Option<SessionStatus>>);

impl Statuses {
    fn is_dead(&self, entry: &Entry, evicts_disconnected: bool) -> bool {
        self.0[&entry.session].is_none_or(|status| match entry.stage {
            Stage::Waiting => !status.is_connected && evicts_disconnected,
            Stage::Held(_) if Bug::EvictsDisconnectedHolders.is_planted() => !status.is_connected,
            Stage::Held(_) => status.has_exited,
            Stage::Reserved => false,
        })
    }

    fn soonest_expiry(&self) -> Duration {
        self.0.values().flatten().map(|status| status.remaining).min().unwrap_or(Duration::MAX)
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
