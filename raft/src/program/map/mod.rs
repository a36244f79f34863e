//! The state machine: a map whose keys can expire.
//!
//! Each command carries the wall-clock time at which it was proposed, and the map's clock is the latest of these times.
//! Every node therefore expires a key at the same log index, regardless of its own clock. A time to live counts from
//! the map's clock. Only [`Write::Rewind`] sets the clock back.
//!
//! A read returns [`Answer::Late`] if a key has expired by the reader's clock but not yet by the map's clock. The
//! reader then advances the map's clock and retries, so a key never reappears after a client has seen it expire.

mod decimal;
mod edit;
mod frozen;
mod item;
mod keys;
pub(crate) mod pair;
pub(crate) mod reservations;
mod time;
mod touched;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use raft::{LogIndex, StateMachine};
use resp::REPLY_MAX;
use serde::{Deserialize, Serialize};

use edit::{Cleared, OVERWRITE_MAX};
use frozen::Frozen;
use item::Held;
use keys::{Keys, PARTS};
use pair::Pair;
use reservations::Reservations;
use touched::Touched;

/// Milliseconds since 1970.
pub(crate) type Millis = u64;

/// A list of writes that are applied atomically and in order.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Batch {
    /// The time at which the batch was proposed.
    pub(crate) now: Millis,
    pub(crate) writes: Vec<Write>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum Write {
    // Logs identify variants by position. Add new variants at the end, and never change a variant's meaning.
    /// Only old logs set `until`.
    Set {
        pair: Pair,
        when: When,
        until: Option<Millis>,
        returns_old: bool,
    },
    SetAll(Vec<Pair>),
    Remove(Vec<Bytes>),
    /// Only in old logs. Like `Increase`, but accepts `+5` and `007` as numbers.
    Add {
        key: Bytes,
        by: i64,
    },
    /// Sets a key that expires after `span` milliseconds.
    SetFor {
        pair: Pair,
        when: When,
        span: Millis,
        returns_old: bool,
    },
    /// Adds `by` to an integer value, which is parsed by Redis's rules.
    Increase {
        key: Bytes,
        by: i64,
    },
    /// Like `AddDecimal`, but rounds the sum to 15 digits.
    IncreaseFloat {
        key: Bytes,
        by: Bytes,
    },
    Store {
        pair: Pair,
        when: When,
        lifetime: Lifetime,
        returns_old: bool,
    },
    SetAllIfAbsent(Vec<Pair>),
    /// Like `Splice` with a limit of 8 MiB, but does not create a key for an empty value.
    Overwrite {
        key: Bytes,
        from: Option<u64>,
        value: Bytes,
    },
    Expire {
        key: Bytes,
        lifetime: Lifetime,
        when: ExpireIf,
    },
    Rename {
        from: Bytes,
        to: Bytes,
        when: When,
    },
    /// Like `Flush`, but also marks keys that do not exist as modified.
    Clear,
    /// A read within a batch of writes. Does not change the map.
    Look(Vec<Wanted>),
    /// Executes all `writes`, unless a watched key was modified after the log index given for that key.
    Atomic {
        watched: Vec<(Bytes, u64)>,
        writes: Vec<Write>,
    },
    // Earlier releases cannot decode the following variants. See `downgrade`.
    /// Overwrites the value at offset `from`, or appends if `from` is `None`. Fails if the value would exceed `max`
    /// bytes.
    Splice {
        key: Bytes,
        from: Option<u32>,
        value: Bytes,
        max: u32,
    },
    /// Removes all keys.
    Flush,
    /// Sets the map's clock back to `to` if the clock still equals `from`.
    Rewind {
        from: Millis,
        to: Millis,
    },
    /// Ends the batch here if the outcomes so far exceed [`OUTCOMES_MAX`] bytes. Produces no outcome.
    StopIfFull,
    /// Adds the decimal number `by`, which is given as text.
    AddDecimal {
        key: Bytes,
        by: Bytes,
    },
}

/// See [`Write::StopIfFull`]. The outcomes of a batch must fit into one message, together with one more large value.
const OUTCOMES_MAX: usize = 1 << 20;
/// A page of keys ends after the partition in which its size reaches this number of bytes.
const PAGE_BYTES: usize = 1 << 20;

/// The expiry setting of a key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum Lifetime {
    Forever,
    /// The key keeps its current expiry time.
    Keep,
    For(Millis),
    Until(Millis),
}

/// The condition on a key's current expiry time under which a new expiry time is set.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum ExpireIf {
    Always,
    HasNone,
    HasOne,
    Later,
    Sooner,
    /// The key has an expiry time, and the new time is earlier.
    SoonerThanOne,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum When {
    Always,
    IfAbsent,
    IfPresent,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Done,
    /// The condition did not hold.
    NotSet,
    Old(Option<Bytes>),
    Count(i64),
    NoNumber,
    Overflow,
    NoFloat,
    /// The values exceed the maximum reply size.
    TooLong,
    NoKey,
    Found(Vec<Option<Bytes>>),
    Each(Vec<Outcome>),
    /// A watched key was modified.
    Touched,
    /// The value would grow beyond its limit.
    ValueTooLong,
    NotFinite,
}

/// A query for `keys`, made at the reader's time `now`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Look {
    pub(crate) now: Millis,
    pub(crate) keys: Vec<Wanted>,
}

impl Look {
    /// The query for [`Answer::Clocks`]. Earlier releases answer it with an empty list of values.
    pub(crate) const CLOCKS: Self = Self { now: 0, keys: Vec::new() };

    /// Returns `true` if the reader starts to watch the keys.
    fn is_watch(&self) -> bool {
        self.keys.first() == Some(&Wanted::Moment)
    }

    /// Returns the writes that remove the watched keys if they have expired, ahead of other expired keys.
    ///
    /// Each write stores an expired value unless its key exists, which every release can apply.
    pub(crate) fn sweep(&self) -> Vec<Write> {
        let watched = self.keys.iter().filter(|_| self.is_watch()).filter_map(Wanted::key);
        let remove = |key: &Bytes| Write::Store {
            pair: Pair::new(key, b""),
            when: When::IfAbsent,
            lifetime: Lifetime::Until(0),
            returns_old: false,
        };
        BTreeSet::from_iter(watched).into_iter().map(remove).collect()
    }
}

/// An item that a query requests. Numbers are returned as text.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum Wanted {
    Value(Bytes),
    /// Whether the key exists. An existing key yields an empty value.
    Presence(Bytes),
    /// The length of the value, in bytes.
    Length(Bytes),
    /// The key's remaining time to live in milliseconds, or -1 if the key does not expire.
    Remaining(Bytes),
    /// The key's expiry time in milliseconds, or -1 if the key does not expire.
    Until(Bytes),
    /// The number of keys.
    Count,
    /// A key selected by the given random number.
    Any(u64),
    /// The index of the last log entry that the map has applied.
    Moment,
    /// A page of about `count` keys, starting at partition `part`. Must be the only item of its query.
    ///
    /// The answer contains the next partition (0 after the last partition), followed by the keys. A page consists of
    /// whole partitions, and a key never moves to another partition.
    Page {
        part: u64,
        count: u64,
    },
}

/// The clocks of the node that answers the query.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Clocks {
    /// The node's wall clock. Only queries read it, so it never affects the map.
    pub(crate) wall: Millis,
    /// The map's clock, as of the log index `applied`.
    pub(crate) map: Millis,
    pub(crate) applied: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// The requested values, or as many leading values as fit into a reply. At least the first value is included.
    Values(Vec<Option<Bytes>>),
    /// A requested key has expired by the reader's clock but not yet by the map's, or a watched key has expired and
    /// awaits its removal.
    Late,
    Clocks(Clocks),
}

#[derive(Clone, Default)]
pub(crate) struct Map {
    now: Millis,
    /// The size of the last rewind while it can still be undone, and 0 otherwise.
    rewound: Millis,
    held: Keys,
    /// Invariant: contains exactly the keys that have an expiry time, each with its `until`.
    deadlines: BTreeSet<(Millis, Bytes)>,
    touched: Touched,
    /// Flushed data that has not been freed yet. Invariant: commands and queries never observe it.
    cleared: Vec<Cleared>,
    /// Shared with this node's frontend. Invariant: commands and queries never observe them.
    pub(crate) reservations: Arc<Reservations>,
}

/// The number of expired keys that a batch removes, in addition to one key per write in the batch. Other expired keys
/// stay in memory but are invisible. Removing millions of keys at once would make the node unresponsive.
const DROPPED_MORE: usize = 1000;

impl Map {
    fn expire(&mut self, most: usize) {
        for _ in 0..most {
            let Some((until, _)) = self.deadlines.first() else { return };
            if *until > self.now {
                return;
            }
            let (_, key) = self.deadlines.pop_first().expect("the set is not empty");
            self.held.remove(&key);
            self.touched.touch(&key);
        }
    }

    /// Returns the requested item, or `None` if it refers to a key that does not exist.
    fn found(&self, wanted: &Wanted, now: Millis) -> Option<Bytes> {
        let end = |held: &Held, told: fn(Millis, Millis) -> Millis| {
            held.until
                .map_or("-1".into(), |until| told(until, now.max(self.now)).to_string().into())
        };
        match wanted {
            Wanted::Value(key) => self.get(key).map(|held| held.value),
            Wanted::Presence(key) => self.get(key).map(|_| Bytes::new()),
            Wanted::Length(key) => self.get(key).map(|held| held.value.len().to_string().into()),
            Wanted::Remaining(key) => self.get(key).map(|held| end(&held, Millis::saturating_sub)),
            Wanted::Until(key) => self.get(key).map(|held| end(&held, |until, _| until)),
            Wanted::Count => {
                let over = self.deadlines.range(..(self.now.saturating_add(1), Bytes::new()));
                Some((self.held.len() - over.count()).to_string().into())
            }
            Wanted::Any(chance) => {
                let parts = (0..PARTS as u64).map(|part| chance.wrapping_add(part) % PARTS as u64);
                let lasting = |part| self.lasting(part).next();
                parts.into_iter().find_map(lasting)
            }
            Wanted::Moment => Some(self.touched.latest().to_string().into()),
            Wanted::Page { .. } => None,
        }
    }

    /// Returns the unexpired keys of partition `part`.
    fn lasting(&self, part: u64) -> impl Iterator<Item = Bytes> {
        let all = self.held.part(part as usize);
        all.filter(|(_, held)| held.lasts_after(self.now)).map(|(key, _)| key)
    }

    fn page(&self, part: u64, count: u64) -> Vec<Option<Bytes>> {
        let (mut keys, mut next, mut bytes) = (vec![None], part, 0);
        let bytes_max = platform::limit("map page", PAGE_BYTES, 64..=1024);
        while next < PARTS as u64 && (keys.len() as u64) <= count && bytes < bytes_max {
            keys.extend(self.lasting(next).inspect(|key| bytes += key.len()).map(Some));
            next += 1;
        }
        let next = if next < PARTS as u64 { next } else { 0 };
        keys[0] = Some(next.to_string().into());
        keys
    }

    /// Returns `true` if the reader must advance the map with a write first. That is the case if a relevant key has
    /// expired by the reader's clock but not by the map's, or if the map's log index is requested but unknown.
    /// `is_any_due` is the result of [`Self::is_any_due`], which usually saves looking the key up.
    fn is_late(&self, wanted: &Wanted, now: Millis, is_any_due: bool) -> bool {
        match wanted {
            Wanted::Value(key)
            | Wanted::Presence(key)
            | Wanted::Length(key)
            | Wanted::Remaining(key)
            | Wanted::Until(key) => {
                is_any_due && self.get(key).is_some_and(|held| !held.lasts_after(now))
            }
            Wanted::Count | Wanted::Any(_) | Wanted::Page { .. } => is_any_due,
            Wanted::Moment => self.touched.latest() == 0,
        }
    }

    /// Returns `true` if any key has expired at `now`, but not by the map's clock.
    fn is_any_due(&self, now: Millis) -> bool {
        let mut after = self.deadlines.range((self.now.saturating_add(1), Bytes::new())..);
        after.next().is_some_and(|(until, _)| *until <= now)
    }
}

/// The total size of the values added to a reply so far, in bytes.
#[derive(Default)]
struct ReplySize(usize);

impl ReplySize {
    /// Counts `value` and returns whether it fits. The first value always fits.
    fn admits(&mut self, value: &Option<Bytes>) -> bool {
        let length = value.as_ref().map_or(0, Bytes::len);
        self.0 += length;
        length == 0
            || self.0 == length
            || self.0 <= platform::limit("values per reply", REPLY_MAX, 32 << 10..=64 << 10)
    }
}

impl StateMachine for Map {
    type Command = Batch;
    type Output = Vec<Outcome>;
    type Query = Look;
    type Answer = Answer;
    type Snapshot = Frozen;

    fn apply(&mut self, index: LogIndex, batch: &Batch) -> Vec<Outcome> {
        self.touched.advance(index.get());
        self.advance(batch.now);
        self.let_go(batch);
        self.expire(batch.writes.len() + platform::limit("expired keys", DROPPED_MORE, 1..=4));
        let (mut outcomes, mut bytes) = (Vec::with_capacity(batch.writes.len()), 0);
        for write in &batch.writes {
            match write {
                Write::StopIfFull
                    if bytes > platform::limit("outcome bytes", OUTCOMES_MAX, 0..=64) =>
                {
                    break;
                }
                Write::StopIfFull => {}
                write => {
                    let mut size = ReplySize::default();
                    outcomes.push(self.write(write, &mut size));
                    bytes += size.0;
                }
            }
        }
        outcomes
    }

    fn query(&self, look: &Look) -> Answer {
        let is_any_due = self.is_any_due(look.now);
        if let [Wanted::Page { part, count }] = look.keys[..] {
            let is_late = self.is_late(&look.keys[0], look.now, is_any_due);
            return if is_late { Answer::Late } else { Answer::Values(self.page(part, count)) };
        }
        if *look == Look::CLOCKS {
            let wall = platform::unix_time().as_millis() as Millis;
            return Answer::Clocks(Clocks { wall, map: self.now, applied: self.touched.latest() });
        }
        // The later removal of an expired key would count as a modification.
        if look.is_watch() && look.keys.iter().filter_map(Wanted::key).any(|key| self.is_over(key))
        {
            return Answer::Late;
        }
        let (mut found, mut size) = (Vec::with_capacity(look.keys.len()), ReplySize::default());
        for wanted in &look.keys {
            if self.is_late(wanted, look.now, is_any_due) {
                return Answer::Late;
            }
            let value = self.found(wanted, look.now);
            // A query can name the same key so often that the copies in the reply would exhaust memory.
            if matches!(wanted, Wanted::Value(_)) && !size.admits(&value) {
                break;
            }
            found.push(value);
        }
        Answer::Values(found)
    }

    fn size_of(batch: &Batch) -> usize {
        batch.writes.iter().map(Write::size).sum()
    }
}

impl Write {
    /// Replaces a client's write by the closest write that earlier releases can decode. A write with a custom value
    /// limit is left unchanged, because those releases cannot enforce the limit.
    pub(crate) fn downgrade(&mut self) {
        match self {
            Self::Splice { key, from, value, max } if *max as usize == OVERWRITE_MAX => {
                let from = from.map(u64::from);
                *self = Self::Overwrite { key: key.clone(), from, value: value.clone() };
            }
            Self::AddDecimal { key, by } => {
                *self = Self::IncreaseFloat { key: key.clone(), by: by.clone() };
            }
            Self::Flush => *self = Self::Clear,
            Self::Atomic { writes, .. } => writes.iter_mut().for_each(Self::downgrade),
            _ => {}
        }
    }

    /// Returns an upper estimate of this write's size in the log, in bytes.
    pub(crate) fn size(&self) -> usize {
        // Each byte string is encoded with its length, and each write with its variant and options.
        let word = |word: &Bytes| size_of::<u64>() + word.len();
        let pair = |pair: &Pair| 2 * size_of::<u64>() + pair.lengths().iter().sum::<usize>();
        let inside = match self {
            Self::Set { pair: it, .. }
            | Self::SetFor { pair: it, .. }
            | Self::Store { pair: it, .. } => pair(it),
            Self::Overwrite { key, value, .. }
            | Self::Splice { key, value, .. }
            | Self::IncreaseFloat { key, by: value }
            | Self::AddDecimal { key, by: value }
            | Self::Rename { from: key, to: value, .. } => word(key) + word(value),
            Self::SetAll(all) | Self::SetAllIfAbsent(all) => all.iter().map(pair).sum(),
            Self::Remove(keys) => keys.iter().map(word).sum(),
            Self::Add { key, .. } | Self::Increase { key, .. } | Self::Expire { key, .. } => {
                word(key)
            }
            Self::Clear | Self::Flush | Self::Rewind { .. } | Self::StopIfFull => 0,
            Self::Look(wanted) => {
                wanted.iter().map(|it| size_of_val(it) + it.key().map_or(0, word)).sum()
            }
            Self::Atomic { watched, writes } => {
                let watched = watched.iter().map(|(key, _)| 10 + word(key));
                watched.sum::<usize>() + writes.iter().map(Self::size).sum::<usize>()
            }
        };
        size_of::<Self>() + inside
    }

    /// Returns the length of the longest complete value that this write stores.
    pub(crate) fn longest_value(&self) -> usize {
        let length = |pair: &Pair| pair.lengths()[1];
        match self {
            Self::Set { pair, .. } | Self::SetFor { pair, .. } | Self::Store { pair, .. } => {
                length(pair)
            }
            Self::SetAll(pairs) | Self::SetAllIfAbsent(pairs) => {
                pairs.iter().map(length).max().unwrap_or(0)
            }
            _ => 0,
        }
    }

    /// Returns the keys that this write reads or modifies. The list is empty if the write can affect any key.
    pub(crate) fn keys(&self) -> Vec<Bytes> {
        match self {
            Self::Set { pair, .. } | Self::SetFor { pair, .. } | Self::Store { pair, .. } => {
                vec![Bytes::copy_from_slice(pair.key())]
            }
            Self::Add { key, .. }
            | Self::Increase { key, .. }
            | Self::IncreaseFloat { key, .. }
            | Self::AddDecimal { key, .. }
            | Self::Overwrite { key, .. }
            | Self::Splice { key, .. }
            | Self::Expire { key, .. } => vec![key.clone()],
            Self::SetAll(pairs) | Self::SetAllIfAbsent(pairs) => {
                pairs.iter().map(|pair| Bytes::copy_from_slice(pair.key())).collect()
            }
            Self::Remove(keys) => keys.clone(),
            Self::Rename { from, to, .. } => vec![from.clone(), to.clone()],
            Self::Clear | Self::Flush | Self::Rewind { .. } | Self::StopIfFull => Vec::new(),
            Self::Look(wanted) => wanted.iter().filter_map(Wanted::key).cloned().collect(),
            Self::Atomic { writes, .. } => writes.iter().flat_map(Self::keys).collect(),
        }
    }

    /// Returns the maximum number of values in this write's outcome.
    pub(crate) fn values_told(&self) -> usize {
        match self {
            Self::Set { returns_old, .. }
            | Self::SetFor { returns_old, .. }
            | Self::Store { returns_old, .. } => usize::from(*returns_old),
            Self::Look(wanted) => wanted.len(),
            Self::Atomic { writes, .. } => writes.iter().map(Self::values_told).sum(),
            _ => 0,
        }
    }
}

impl Wanted {
    pub(crate) fn key(&self) -> Option<&Bytes> {
        match self {
            Self::Value(key)
            | Self::Presence(key)
            | Self::Length(key)
            | Self::Remaining(key)
            | Self::Until(key) => Some(key),
            Self::Count | Self::Any(_) | Self::Moment | Self::Page { .. } => None,
        }
    }
}
