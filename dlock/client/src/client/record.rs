//! The stored state of one lock, and the rules for granting it. This module performs no I/O.
//!
//! A record is stored as the byte [`FORMAT`] followed by its `postcard` encoding. Two optional lists follow: the
//! tickets and [delay timers](Entry::delay_timer) of holders, and one byte with the [channel](Entry::channel) of each
//! entry. The release 7e28fff ignores those lists, and drops them when it writes the record.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU8;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::mutants::Bug;
use crate::FencingToken;
use crate::backend::{Error, ErrorKind, Stored};

const FORMAT: u8 = 1;
/// The maximum number of entries in a record. Further requests poll until the queue has room.
const ENTRIES_MAX: usize = 1_000;
/// The limit of the owner names and values in a record's entries. With the next limit, a record fits into the
/// annotations of a Kubernetes object.
const ENTRY_TEXT_MAX: usize = 64 << 10;
/// The limit of the owner names in a record's history.
const HISTORY_TEXT_MAX: usize = 32 << 10;
/// Stands for the version of the write that stores the record, which is unknown until the write succeeds.
const THIS_VERSION: FencingToken = FencingToken::ZERO;

/// A topic, and the session that awaits it.
type Recipient = (u64, u64);

/// Specifies who else may hold a lock at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Mode {
    /// Excludes every other holder.
    Exclusive,
    /// Admits other shared holders.
    Shared,
    /// Takes one permit of a semaphore that has this many permits.
    Permit(u32),
}

/// The reason why a hold ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum EndReason {
    /// The holder released the lock.
    Released,
    /// The holder stopped renewing its lease.
    Expired,
    /// A client called [`force_release`](crate::Client::force_release).
    Forced,
}

/// An entry in the history of a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PastHolder {
    /// The owner name of the client.
    pub owner: String,
    /// The fencing token of the hold.
    pub token: FencingToken,
    /// The reason why the hold ended.
    pub reason: EndReason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    Waiting,
    Held(FencingToken),
    /// The hold has ended, but a minimum hold time or a lock delay still excludes others.
    Reserved,
}

/// One request for the lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The random id of the request, which is also the topic that wakes it.
    pub(super) ticket: u64,
    /// The session or timer that keeps this entry alive.
    pub(super) session: u64,
    pub(super) stage: Stage,
    pub(super) mode: Mode,
    pub(super) owner: String,
    pub(super) value: Option<String>,
    /// The timer that measures the minimum hold time.
    pub(super) min_hold: Option<u64>,
    pub(super) lock_delay: Duration,
    /// The number of history entries to keep when this hold ends.
    pub(super) history_max: u8,
    /// The session that outlasts a holder's own session by the lock delay. Without it, the delay starts when a client
    /// notices the expiry.
    #[serde(skip)]
    pub(super) delay_timer: Option<u64>,
    /// The [channel](crate::backend::Backend::channel) of a waiter's client.
    #[serde(skip)]
    pub(super) channel: Option<NonZeroU8>,
}

impl Entry {
    pub(super) fn token(&self) -> Option<FencingToken> {
        match self.stage {
            Stage::Held(token) => Some(token),
            Stage::Waiting | Stage::Reserved => None,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// The requests in order of arrival.
    pub(super) entries: Vec<Entry>,
    /// The most recent holds, newest first. Every update copies the record, so the copies share these entries.
    pub(super) history: Vec<Arc<PastHolder>>,
    #[serde(skip)]
    pub(super) version: u64,
    /// See [`Stored::foreign_holder`].
    #[serde(skip)]
    pub(super) foreign_holder: Option<String>,
    /// The topics of the evicted holders and waiters, which are notified when this record is written.
    #[serde(skip)]
    revoked: Vec<Recipient>,
}

impl Record {
    pub(super) fn decode(name: &str, stored: &Stored) -> Result<Self, Error> {
        let record = match stored.bytes.split_first() {
            None => Some(Self::default()),
            Some((&FORMAT, body)) => Self::decode_body(body),
            Some(_) => None,
        };
        let mut record = record.ok_or_else(|| {
            let problem = "is corrupt, or was written by a later version of dlock";
            Error::new(ErrorKind::Engine, format_args!("the record of lock {name:?} {problem}"))
        })?;
        record.set_version(stored.version);
        record.foreign_holder.clone_from(&stored.foreign_holder);
        Ok(record)
    }

    fn decode_body(body: &[u8]) -> Option<Self> {
        let (mut record, rest): (Self, _) = postcard::take_from_bytes(body).ok()?;
        if !rest.is_empty() {
            let (timers, channels): (BTreeMap<u64, u64>, _) =
                postcard::take_from_bytes(rest).ok()?;
            for (entry, &channel) in record.entries.iter_mut().zip(channels) {
                entry.channel = NonZeroU8::new(channel);
            }
            for holder in record.entries.iter_mut().filter(|entry| entry.token().is_some()) {
                holder.delay_timer = timers.get(&holder.ticket).copied();
            }
        }
        Some(record)
    }

    /// Returns the stored form, which is empty if the record can be deleted.
    pub(super) fn encode(&self) -> Vec<u8> {
        if self.is_empty() {
            return Vec::new();
        }
        let mut bytes = Vec::with_capacity(64 * (self.entries.len() + self.history.len()));
        bytes.push(FORMAT);
        let timers =
            BTreeMap::from_iter(self.holders().filter_map(|it| Some((it.ticket, it.delay_timer?))));
        let has_channels = self.entries.iter().any(|it| it.channel.is_some());
        let encoded = match timers.is_empty() && !has_channels {
            true => postcard::to_extend(self, &mut bytes),
            false => postcard::to_extend(&(self, timers), &mut bytes),
        };
        encoded.expect("a record can be encoded in memory");
        if has_channels {
            bytes.extend(self.entries.iter().map(|it| it.channel.map_or(0, NonZeroU8::get)));
        }
        bytes
    }

    /// Returns `true` if the lock is held, awaited or reserved.
    pub(super) fn is_used(&self) -> bool {
        !self.entries.is_empty() || self.foreign_holder.is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.history.is_empty()
    }

    /// Makes this record equal to the result of reading it after the write that returned `version`.
    pub(super) fn set_written(&mut self, version: u64) {
        self.set_version(if self.is_empty() { 0 } else { version });
        self.revoked.clear();
    }

    fn set_version(&mut self, version: u64) {
        self.version = version;
        for entry in self.entries.iter_mut().filter(|entry| entry.token() == Some(THIS_VERSION)) {
            entry.stage = Stage::Held(FencingToken::new(version));
        }
    }

    pub(super) fn entry(&self, ticket: u64) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.ticket == ticket && entry.stage != Stage::Reserved)
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.token().is_some())
    }

    pub(super) fn waiters(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.stage == Stage::Waiting)
    }

    pub(super) fn is_awaited_by(&self, ticket: u64) -> bool {
        self.waiters().any(|entry| entry.ticket == ticket)
    }

    pub(super) fn is_held_by(&self, ticket: u64) -> bool {
        self.foreign_holder.is_none() && self.holders().any(|entry| entry.ticket == ticket)
    }

    pub(super) fn is_reserved(&self) -> bool {
        self.entries.iter().any(|entry| entry.stage == Stage::Reserved)
    }

    pub(super) fn has_room_for(&self, ticket: u64) -> bool {
        let text = |entry: &Entry| entry.owner.len() + entry.value.as_ref().map_or(0, String::len);
        let text: usize = self.entries.iter().map(text).sum();
        (self.entries.len() < ENTRIES_MAX && text < ENTRY_TEXT_MAX) || self.entry(ticket).is_some()
    }

    /// Returns `true` if `request` is compatible with all holders, all reservations and all earlier waiters.
    pub(super) fn admits(&self, request: &Entry) -> bool {
        if self.foreign_holder.is_some() {
            return false;
        }
        let mut permits = BTreeSet::new();
        let (mut limit, mut is_earlier) = (u32::MAX, !Bug::OvertakesWaiters.is_planted());
        for other in &self.entries {
            if other.ticket == request.ticket && other.stage != Stage::Reserved {
                is_earlier = false;
            } else if is_earlier || other.stage != Stage::Waiting {
                match (request.mode, other.mode) {
                    (Mode::Shared, Mode::Shared) => {}
                    (Mode::Permit(ours), Mode::Permit(theirs)) => {
                        limit = limit.min(ours).min(theirs);
                        permits.insert(other.ticket);
                    }
                    _ => return false,
                }
            }
        }
        let limit = limit.saturating_add(Bug::AdmitsExtraPermit.is_planted().into());
        permits.len() < limit as usize && self.has_room_for(request.ticket)
    }

    /// Makes `request` a holder. Its token is the version of the write that stores this record.
    pub(super) fn grant(
        &mut self,
        request: &Entry,
        min_hold: Option<u64>,
        delay_timer: Option<u64>,
    ) {
        let holder = Entry {
            stage: Stage::Held(THIS_VERSION),
            min_hold,
            delay_timer,
            channel: None,
            ..request.clone()
        };
        let position = self.take(request.ticket).map_or(self.entries.len(), |(at, _)| at);
        self.entries.insert(position, holder);
    }

    /// Ends a request. If it held the lock, the lock stays reserved until its minimum hold time and the timer `delay`
    /// have expired. A forced release ignores the minimum hold time.
    pub(super) fn end(&mut self, ticket: u64, reason: EndReason, delay: Option<u64>) {
        let Some((_, mut entry)) = self.take(ticket) else { return };
        let Some(token) = entry.token() else {
            // An evicted waiter may have reconnected, and must then queue again.
            return self
                .revoked
                .extend((reason == EndReason::Expired).then_some((ticket, entry.session)));
        };
        if reason == EndReason::Forced {
            entry.min_hold = None;
            self.revoked.push((entry.session, entry.session));
        }
        if Bug::ReleaseEndsMinimumHold.is_planted() {
            entry.min_hold = None;
        }
        entry.delay_timer = None;
        for session in entry.min_hold.into_iter().chain(delay) {
            self.entries.push(Entry { session, stage: Stage::Reserved, ..entry.clone() });
        }
        self.history.insert(0, Arc::new(PastHolder { owner: entry.owner, token, reason }));
        self.history.truncate(entry.history_max.into());
        let mut text = 0;
        self.history.retain(|past| {
            text += past.owner.len();
            text <= HISTORY_TEXT_MAX
        });
    }

    /// Removes a request without a trace, and returns it with its former position.
    pub(super) fn take(&mut self, ticket: u64) -> Option<(usize, Entry)> {
        let is_it = |entry: &Entry| entry.ticket == ticket && entry.stage != Stage::Reserved;
        let position = self.entries.iter().position(is_it)?;
        Some((position, self.entries.remove(position)))
    }

    /// Returns each waiter with the entries whose expiry it must notice. The first waiter monitors the holders and
    /// reservations, and every other waiter only its predecessor. The cost per waiter is therefore constant.
    pub(super) fn monitored(&self) -> impl Iterator<Item = (&Entry, &Entry)> {
        let occupants = || self.entries.iter().filter(|entry| entry.stage != Stage::Waiting);
        let first =
            self.waiters().take(1).flat_map(move |first| occupants().map(move |it| (first, it)));
        first.chain(self.waiters().skip(1).zip(self.waiters()))
    }

    /// Returns the clients to notify when this record replaces `previous`: the waiters that can now take the lock or
    /// must monitor another session, and the evicted requests.
    ///
    /// An uncontended lock sends no notification, because PostgreSQL serializes the commits of transactions that notify.
    pub(super) fn recipients(&self, previous: &Self) -> Vec<Recipient> {
        let admitted = self.waiters().take_while(|waiter| self.admits(waiter));
        let known =
            BTreeSet::from_iter(previous.monitored().map(|(it, ahead)| (it.ticket, ahead.session)));
        let reassigned = self.monitored().filter(|(waiter, ahead)| {
            !known.contains(&(waiter.ticket, ahead.session))
                && previous.entry(waiter.ticket).is_some()
                && !Bug::LeavesQueueSilently.is_planted()
        });
        let woken =
            admitted.filter(|waiter| !previous.admits(waiter)).chain(reassigned.map(|it| it.0));
        let all =
            woken.map(|waiter| (waiter.ticket, waiter.session)).chain(self.revoked.iter().copied());
        BTreeSet::from_iter(all).into_iter().collect()
    }

    /// Returns `true` if the only holder has come or gone since `previous`, while others wait. They all depend on
    /// this write, so it does not back off.
    pub(super) fn advances_queue(&self, previous: &Self) -> bool {
        self.holders().chain(previous.holders()).count() == 1 && self.waiters().next().is_some()
    }

    /// Returns `true` if the watchers are notified when this record replaces `previous`. They poll a lock without a value.
    pub(super) fn wakes_watchers(&self, previous: &Self) -> bool {
        let has_value = self.holders().chain(previous.holders()).any(|it| it.value.is_some());
        has_value && self.holders().ne(previous.holders())
    }
}

/// Returns a channel if each of `topics` wakes a waiter of `records` that listens there.
pub(super) fn common_channel(records: &[Record], topics: &[u64]) -> Option<NonZeroU8> {
    let channel_of = |&topic: &u64| records.iter().find_map(|it| it.entry(topic))?.channel;
    channel_of(topics.first()?)
        .filter(|&first| topics.iter().all(|it| channel_of(it) == Some(first)))
}

/// Returns the topic that wakes the watchers of a lock.
pub(super) fn topic_of(name: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(name.as_bytes())
}
