//! The machine: a map whose keys can expire.
//!
//! Time is in the commands. Each carries the time of day at which it was proposed, and the map's clock is
//! the latest of these: so every node forgets a key at the same place in the log, whatever its own clock
//! says. A key lives for its span from there. Only [`Write::Rewind`] sets the clock back.
//!
//! A read that finds a key past its time by the reader's clock, and not yet by the map's, says so
//! ([`Answer::Late`]), and the reader moves the map's clock first: no key comes back once it was seen
//! to be gone.

mod decimal;
pub(crate) mod edit;
mod frozen;
mod keys;
pub(crate) mod pair;
mod time;
mod touched;

use std::collections::BTreeSet;
use std::time::SystemTime;

use bytes::Bytes;
use raft::{LogIndex, StateMachine};
use resp::REPLY_MAX;
use serde::{Deserialize, Serialize};

use edit::Cleared;

use frozen::Frozen;
use keys::{Held, Keys, PARTS};
use pair::Pair;
use touched::Touched;

/// Milliseconds since 1970.
pub(crate) type Millis = u64;

/// What is written, in order and at once.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Batch {
    /// When it was proposed.
    pub(crate) now: Millis,
    pub(crate) writes: Vec<Write>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum Write {
    // Logs hold these by their place here: new ones come last, and none ever means anything else.
    /// `until` is in old logs only.
    Set {
        pair: Pair,
        when: When,
        until: Option<Millis>,
        returns_old: bool,
    },
    SetAll(Vec<Pair>),
    Remove(Vec<Bytes>),
    /// In old logs only: it takes `+5` and `007` for numbers.
    Add {
        key: Bytes,
        by: i64,
    },
    /// It expires after `span` milliseconds.
    SetFor {
        pair: Pair,
        when: When,
        span: Millis,
        returns_old: bool,
    },
    /// Takes for numbers what Redis does.
    Increase {
        key: Bytes,
        by: i64,
    },
    /// In old logs only: as `AddDecimal`, but the sum is rounded to 15 digits.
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
    /// In old logs only: as `Splice`, with a limit of 8 MiB. It does not create a key for an empty value.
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
    /// In old logs only: as `Flush`, but it also touches the keys that do not exist.
    Clear,
    /// Changes nothing: a read among writes.
    Look(Vec<Wanted>),
    /// All, unless one of the keys that are watched was touched after its place in the log.
    Atomic {
        watched: Vec<(Bytes, u64)>,
        writes: Vec<Write>,
    },
    /// Overwrites the value from this offset, or appends to it, unless it would grow beyond `max` bytes.
    Splice {
        key: Bytes,
        from: Option<u32>,
        value: Bytes,
        max: u32,
    },
    /// Removes all keys.
    Flush,
    /// Sets the map's clock back to `to` if it still shows `from`.
    Rewind {
        from: Millis,
        to: Millis,
    },
    /// Ends the batch here if the outcomes so far hold more than [`OUTCOMES_MAX`] bytes. It has no outcome of its own.
    StopIfFull,
    /// Adds this number, given as text.
    AddDecimal {
        key: Bytes,
        by: Bytes,
    },
}

/// See [`Write::StopIfFull`]. The outcomes of a batch must fit into one message, together with one more large value.
const OUTCOMES_MAX: usize = 1 << 20;
/// A page of keys ends after the part in which it reaches this many bytes.
const PAGE_BYTES: usize = 1 << 20;

/// How long a key lasts.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum Lifetime {
    Forever,
    /// As long as it did before.
    Keep,
    For(Millis),
    Until(Millis),
}

/// When a key is given another lifetime: by the end that it has.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum ExpireIf {
    Always,
    HasNone,
    HasOne,
    Later,
    Sooner,
    /// If it has an end, and the new one is sooner.
    SoonerThanOne,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum When {
    Always,
    IfAbsent,
    IfPresent,
}

/// What a write came to.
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
    /// The values are more than a reply may hold.
    TooLong,
    NoKey,
    Found(Vec<Option<Bytes>>),
    Each(Vec<Outcome>),
    /// A key that is watched was touched.
    Touched,
    /// The value would grow beyond its limit.
    ValueTooLong,
    NotFinite,
}

/// What these keys hold, at this time.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Look {
    pub(crate) now: Millis,
    pub(crate) keys: Vec<Wanted>,
}

/// A key, and what is wanted of it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum Wanted {
    Value(Bytes),
    /// Only whether it is there: then it is told to be empty.
    Presence(Bytes),
    /// How many bytes it holds. This and all other numbers are told as text.
    Length(Bytes),
    /// For how many milliseconds it will last; -1 for ever.
    Remaining(Bytes),
    /// The millisecond at which it expires; -1 for never.
    Until(Bytes),
    /// How many keys there are.
    Count,
    /// A key, by chance.
    Any(u64),
    /// The place in the log that the map has come to.
    Moment,
    /// The keys from this part on, as many as that or a few more. Asked alone, and answered by the part after them, 0
    /// after the last, and then the keys. A key never changes its part.
    Page {
        part: u64,
        count: u64,
    },
    /// Asked alone, and answered by [`Answer::Clocks`].
    Clocks,
}

/// The clocks at the node that answers.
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
    /// Of all of them, or of the first: as many as one reply holds, and one at least.
    Values(Vec<Option<Bytes>>),
    /// One of them is past its time, and the map does not know yet.
    Late,
    Clocks(Clocks),
}

#[derive(Clone, Default)]
pub(crate) struct Map {
    now: Millis,
    /// By how much the clock was last set back, as long as that may be undone; otherwise 0.
    rewound: Millis,
    held: Keys,
    /// Invariant: the `until` of each key that has one, and nothing else.
    deadlines: BTreeSet<(Millis, Bytes)>,
    touched: Touched,
    /// Invariant: none of it can be seen.
    cleared: Vec<Cleared>,
}

/// How many keys more than were written at once are dropped at once because their time is over. The others are not seen
/// any more: were millions dropped in one go, their nodes would be silent meanwhile.
const DROPPED_MORE: usize = 1000;

impl Map {
    fn expire(&mut self, most: usize) {
        for _ in 0..most {
            let Some((until, _)) = self.deadlines.first() else { return };
            if *until > self.now {
                return;
            }
            let (_, key) = self.deadlines.pop_first().expect("it was there");
            self.held.remove(&key);
            self.touched.touch(&key);
        }
    }

    /// None if `wanted` is of a key that is not there at `now`.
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
            Wanted::Page { .. } | Wanted::Clocks => None,
        }
    }

    /// The keys of this part whose time is not over.
    fn lasting(&self, part: u64) -> impl Iterator<Item = Bytes> {
        let all = self.held.part(part as usize);
        all.filter(|(_, held)| held.lasts_after(self.now)).map(|(key, _)| key)
    }

    fn page(&self, part: u64, count: u64) -> Vec<Option<Bytes>> {
        let (mut keys, mut next, mut bytes) = (vec![None], part, 0);
        while next < PARTS as u64 && (keys.len() as u64) <= count && bytes < PAGE_BYTES {
            keys.extend(self.lasting(next).inspect(|key| bytes += key.len()).map(Some));
            next += 1;
        }
        let next = if next < PARTS as u64 { next } else { 0 };
        keys[0] = Some(next.to_string().into());
        keys
    }

    /// Whether what is asked is past its time by the clock of the reader, and not yet by the map's; or whether the map
    /// does not know its place in the log.
    fn is_late(&self, wanted: &Wanted, now: Millis) -> bool {
        match wanted {
            Wanted::Value(key)
            | Wanted::Presence(key)
            | Wanted::Length(key)
            | Wanted::Remaining(key)
            | Wanted::Until(key) => self.get(key).is_some_and(|held| !held.lasts_after(now)),
            Wanted::Count | Wanted::Any(_) | Wanted::Page { .. } => {
                let mut after = self.deadlines.range((self.now.saturating_add(1), Bytes::new())..);
                after.next().is_some_and(|(until, _)| *until <= now)
            }
            Wanted::Moment => self.touched.latest() == 0,
            Wanted::Clocks => false,
        }
    }
}

/// How many bytes of values one reply holds so far.
#[derive(Default)]
struct ReplySize(usize);

impl ReplySize {
    /// Counts `value` and returns whether it fits. The first value always fits.
    fn admits(&mut self, value: &Option<Bytes>) -> bool {
        let length = value.as_ref().map_or(0, Bytes::len);
        self.0 += length;
        length == 0 || self.0 == length || self.0 <= REPLY_MAX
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
        self.let_go();
        self.expire(batch.writes.len() + DROPPED_MORE);
        let (mut outcomes, mut bytes) = (Vec::with_capacity(batch.writes.len()), 0);
        for write in &batch.writes {
            match write {
                Write::StopIfFull if bytes > OUTCOMES_MAX => break,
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
        if let [Wanted::Page { part, count }] = look.keys[..] {
            let is_late = self.is_late(&look.keys[0], look.now);
            return if is_late { Answer::Late } else { Answer::Values(self.page(part, count)) };
        }
        if let [Wanted::Clocks] = look.keys[..] {
            let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as Millis;
            return Answer::Clocks(Clocks { wall, map: self.now, applied: self.touched.latest() });
        }
        let (mut found, mut size) = (Vec::with_capacity(look.keys.len()), ReplySize::default());
        for wanted in &look.keys {
            if self.is_late(wanted, look.now) {
                return Answer::Late;
            }
            let value = self.found(wanted, look.now);
            // One key may be named so often that no memory holds all the copies that a reply is made of.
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
    /// Returns about how many bytes it takes in the log, and no fewer.
    pub(crate) fn size(&self) -> usize {
        // Each word is written with its length, and each write with what is to become of it.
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

    /// Returns the length of the longest whole value that it stores.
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

    /// The keys that it reads or writes; none if that is any.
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

    /// How many values its outcome may hold.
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
    /// The key that it is of, if it is of one.
    pub(crate) fn key(&self) -> Option<&Bytes> {
        match self {
            Self::Value(key)
            | Self::Presence(key)
            | Self::Length(key)
            | Self::Remaining(key)
            | Self::Until(key) => Some(key),
            Self::Count | Self::Any(_) | Self::Moment | Self::Page { .. } | Self::Clocks => None,
        }
    }
}
