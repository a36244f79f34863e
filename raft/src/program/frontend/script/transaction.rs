//! Runs a batch of scripts as one optimistic transaction.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use raft::CallError;
use resp::{Answer, Reply};

use super::protocol::{Job, Loaded, Order, Report, Returned, Settings};
use super::{DATA_MAX, deadline, too_much_data};
use crate::program::frontend::{Access, ENTRY_MAX, TIMEOUT, failed};
use crate::program::map::reservations::Ticket;
use crate::program::map::{Batch, Look, Millis, Outcome, Wanted, Write};

/// The time limit of a batch of several scripts. A runaway script delays the scripts before it by this much.
pub(super) const BATCH_TIMEOUT: Duration = Duration::from_millis(250);
/// The maximum size of the keys and values that a batch of several scripts may read, in bytes.
const BATCH_DATA_MAX: usize = 4 << 20;

/// A batch of scripts. Its reservations are released on drop.
pub(super) struct Transaction<'a> {
    access: &'a Access<'a>,
    ticket: Ticket,
    /// The keys that the last conflict has reserved on all nodes.
    reserved: Vec<Bytes>,
}

impl<'a> Transaction<'a> {
    pub(super) fn new(access: &'a Access<'a>) -> Self {
        Self { access, ticket: Ticket(platform::random()), reserved: Vec::new() }
    }

    /// Executes a non-empty prefix of `jobs`, and returns their answers. Before each attempt, the scripts that `more`
    /// returns are appended. After an error, no script has had an effect.
    pub(super) fn run(
        mut self,
        mut jobs: Vec<Job>,
        mut more: impl FnMut() -> Vec<Job>,
    ) -> Result<Vec<Answer>, Reply> {
        let access = self.access;
        self.reserve_if_contended(&jobs).map_err(|error| failed(&error))?;
        loop {
            self.await_turn(declared(&jobs).chain(&self.reserved));
            jobs.extend(more());
            let access = &access.refreshed();
            let bytes_max = match jobs.len() {
                1 => DATA_MAX,
                _ => platform::limit("bytes read by a batch", BATCH_DATA_MAX, 0..=256),
            };
            let mut attempt =
                Attempt { access, watched: BTreeMap::new(), bytes: 0, bytes_max, looks: 0 };
            let (replies, writes) = attempt.run(&jobs)?;
            let answers = replies.into_iter().map(Answer::from);
            access.scripts.expects_writes.store(!writes.is_empty(), Ordering::Relaxed);
            // Read-only scripts that needed at most one query have already seen a consistent state.
            if writes.is_empty() && attempt.looks <= 1 {
                return Ok(answers.collect());
            }
            // The batch's reads are limited to less than the other half of an entry.
            if jobs.len() > 1 && writes.iter().map(Write::size).sum::<usize>() > ENTRY_MAX / 2 {
                return Err(too_much_data());
            }
            self.await_turn(attempt.watched.keys());
            match self.commit(access.now, attempt.watched, writes) {
                Ok(true) => return Ok(answers.collect()),
                Ok(false) => {}
                // The scripts may have taken effect, so they must not run again.
                Err(error) => return Ok(vec![failed(&error).into(); answers.len()]),
            }
            if platform::since(access.since) >= TIMEOUT {
                let what = "TRYAGAIN the script's keys were modified during every attempt; nothing was done";
                return Err(Reply::Error(what.to_owned()));
            }
        }
    }

    fn await_turn<'k>(&self, keys: impl Iterator<Item = &'k Bytes>) {
        self.access.reservations.wait(Some(self.ticket), keys, self.access.since + TIMEOUT);
    }

    /// Reserves the declared keys if another batch has reserved any of them. This saves an attempt that would conflict.
    fn reserve_if_contended(&mut self, jobs: &[Job]) -> Result<(), CallError> {
        let Access { scripts, reservations, now, .. } = *self.access;
        if scripts.expects_writes.load(Ordering::Relaxed) && reservations.covers_any(declared(jobs))
        {
            // A key that is watched from the start of the log conflicts if it was ever written.
            self.commit(now, declared(jobs).map(|key| (key.clone(), 0)).collect(), Vec::new())?;
        }
        Ok(())
    }

    /// Commits `writes` and releases the reserved keys. On a conflict, reserves the watched keys and returns `false`.
    fn commit(
        &mut self,
        now: Millis,
        watched: BTreeMap<Bytes, u64>,
        mut writes: Vec<Write>,
    ) -> Result<bool, CallError> {
        // If the write fails, the reservation is left to lapse.
        let had_reserved = !std::mem::take(&mut self.reserved).is_empty();
        let keys = watched.keys().cloned().collect();
        writes.push(self.ticket.marker());
        let writes = vec![Write::Atomic { watched: watched.into_iter().collect(), writes }];
        if self.access.map().write(Batch { now, writes }).wait()? == [Outcome::Touched] {
            self.reserved = keys;
            return Ok(false);
        }
        if had_reserved {
            // Followers would apply the release only with the next entry or heartbeat. Starting a linearizable read
            // makes the leader send its commit index now.
            drop(self.access.map().read(Look::CLOCKS));
            self.access.reservations.release(self.ticket);
        }
        Ok(true)
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        // An unwinding thread must not block, so it leaves the reservation to lapse.
        if !self.reserved.is_empty() && !platform::thread::is_panicking() {
            let _ = self.commit(self.access.now, BTreeMap::new(), Vec::new());
        }
    }
}

fn declared(jobs: &[Job]) -> impl Iterator<Item = &Bytes> {
    jobs.iter().flat_map(|job| &job.keys)
}

/// One execution of the scripts, against the values that it has read.
struct Attempt<'a> {
    access: &'a Access<'a>,
    /// The keys that were read, each with the log index at which it was read.
    watched: BTreeMap<Bytes, u64>,
    /// The total size of the watched keys and their values, in bytes.
    bytes: usize,
    bytes_max: usize,
    /// The number of queries made to read keys.
    looks: usize,
}

impl Attempt<'_> {
    /// Runs a non-empty prefix of `jobs` in a worker. Returns the replies and the writes.
    fn run(&mut self, jobs: &[Job]) -> Result<(Vec<Returned>, Vec<Write>), Reply> {
        let Access { scripts, now, value_max, is_upgraded, .. } = *self.access;
        let mut deadline = deadline(self.access)?;
        let settings = Settings { now, value_max, is_upgraded };
        let mut order =
            Order::Run(settings, jobs.to_vec(), self.load(declared(jobs).cloned().collect())?);
        let mut worker = scripts.workers.take()?;
        if jobs.len() > 1 {
            deadline = deadline.min(platform::now() + BATCH_TIMEOUT);
        }
        let (results, writes) = loop {
            match worker.ask(&order, deadline)? {
                Report::Load(keys) => order = Order::Resume(self.load(keys)?),
                Report::Done(results, writes) => break (results, writes),
            }
        };
        scripts.workers.put_back(worker);
        let compiled =
            jobs.iter().zip(&results).filter(|(job, result)| !job.is_cached && result.is_ok());
        let mut sources: Vec<_> = compiled.map(|(job, _)| &job.source).collect();
        sources.dedup();
        for source in sources {
            scripts.cache.add(source.clone());
        }
        let replies = results.into_iter().map(|result| result.unwrap_or_else(Returned::Error));
        Ok((replies.collect(), writes))
    }

    /// Reads `keys`, which have not been read before, and watches them.
    fn load(&mut self, mut keys: Vec<Bytes>) -> Result<Vec<Loaded>, Reply> {
        keys.sort_unstable();
        keys.dedup();
        let mut loaded = Vec::with_capacity(keys.len());
        // An answer may contain only a prefix of the requested values.
        while loaded.len() < keys.len() {
            let rest = &keys[loaded.len()..];
            let of_key = |key: &Bytes| [Wanted::Until(key.clone()), Wanted::Value(key.clone())];
            let wanted = std::iter::once(Wanted::Moment).chain(rest.iter().flat_map(of_key));
            let values = self.access.look(wanted.collect()).map_err(|error| failed(&error))?;
            let number =
                |text: &Option<Bytes>| std::str::from_utf8(text.as_ref()?).ok()?.parse().ok();
            let moment = number(&values[0]).unwrap_or(0);
            for (key, [until, value]) in rest.iter().zip(values[1..].as_chunks().0) {
                let (until, value) = (number(until), value.clone());
                self.bytes +=
                    size_of::<Loaded>() + key.len() + value.as_ref().map_or(0, Bytes::len);
                self.watched.insert(key.clone(), moment);
                loaded.push(Loaded { key: key.clone(), value, until });
            }
            if self.bytes > self.bytes_max {
                return Err(too_much_data());
            }
            self.looks += 1;
        }
        Ok(loaded)
    }
}
