//! Keys that keep concurrent writes as siblings.
//!
//! A register keeps only the last write: if two people add items to the same cart, one item is lost. A key in this
//! keyspace keeps both values as *siblings*, until a later write replaces the values that its client has read:
//!
//! ```text
//!  Ann reads  {}            writes  bread          ─▶ {bread}
//!  Bob reads  {}            writes  milk           ─▶ {bread, milk}    neither had seen the other
//!  Ann reads  {bread, milk} writes  "bread, milk"  ─▶ {"bread, milk"}  in the place of both
//! ```
//!
//! A read returns the values with a *context* that identifies the writes the reader has seen. The reader passes the
//! context with its next write. No acknowledged write is lost, and neither clocks nor consensus are needed.
//!
//! # Algorithm
//! Each write has a *dot*: its writer, which is one incarnation of a coordinator, and a counter that increases with
//! each of that writer's writes. A replica stores the values that have not been replaced, each with its dot, and the
//! highest known counter of each writer. When two states are merged, a value is removed if one state knows the value's
//! dot but does not contain the value (dotted version vector sets: Preguiça et al., "Dotted Version Vectors", 2010).
//!
//! A state must therefore know all of a writer's writes up to that counter. To ensure this, the coordinator adds each
//! write to the state of a read quorum, merged with those of its own writes that a read quorum could miss. The
//! coordinator keeps these writes in memory. If they exceed a limit, it discards them and continues as a new writer.
//!
//! # Versions
//! Hints, read repair, anti-entropy and rebuilds all compare versions. The counter in the [version](Version) of a state
//! is the sum of the writers' counters, so a merged state is newer than both inputs. The version also contains a digest
//! of the counters, so different states have different versions.

use cluster::{NodeId, Now, encoding};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::expiry::lasts;
use crate::version::{Entry, Incarnation, OpId, Value, Version, stored};

/// The causal context of a read: the set of writes that the reader has seen. Pass it with the write that replaces them.
///
/// The default context contains no writes. A context belongs to one key. Used with another key, it may replace values
/// that the reader never saw.
#[derive(Clone, PartialEq, Eq, Debug, Default, Hash, Serialize, Deserialize)]
pub struct Context {
    seen: Known,
    is_all: bool,
}

impl Context {
    /// Returns a context that covers every value that the coordinator finds, without a prior read. The write then
    /// replaces every write that completed before it began.
    pub fn all() -> Self {
        Self { is_all: true, ..Self::default() }
    }

    fn covers(&self, dot: Dot) -> bool {
        self.is_all || self.seen.has(dot)
    }
}

/// A version vector: the last known write of each writer, sorted by writer.
#[derive(Clone, PartialEq, Eq, Debug, Default, Hash, Serialize, Deserialize)]
#[serde(transparent)]
struct Known(Vec<Dot>);

impl Known {
    fn place(&self, writer: Writer) -> Result<usize, usize> {
        self.0.binary_search_by_key(&writer, |&(writer, _)| writer)
    }

    fn has(&self, (writer, count): Dot) -> bool {
        self.place(writer).is_ok_and(|place| self.0[place].1 >= count)
    }

    fn has_all(&self, other: &Self) -> bool {
        other.0.iter().all(|&dot| self.has(dot))
    }

    fn add(&mut self, (writer, count): Dot) {
        match self.place(writer) {
            Ok(place) => self.0[place].1 = count.max(self.0[place].1),
            Err(place) => self.0.insert(place, (writer, count)),
        }
    }
}

/// An upper bound on a writer's counter. A context with a higher counter is corrupt.
const COUNT_MAX: u64 = 1 << 48;

/// One incarnation of a coordinator. A coordinator does not remember the pending writes of earlier incarnations.
type Writer = (NodeId, Incarnation);
/// The id of a write: the writer and its counter.
type Dot = (Writer, u64);

/// The contents of a [key with siblings](crate::Key::siblings).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Siblings {
    /// The values that no write has replaced. There are several values if they were written concurrently.
    pub values: Vec<Value>,
    /// The context to pass with a write that replaces these values.
    pub context: Context,
}

impl TryFrom<&Value> for Siblings {
    /// A description of the decoding error.
    type Error = String;

    fn try_from(value: &Value) -> Result<Self, String> {
        let State { known, values } = encoding::read(value.as_bytes())?;
        let values = values.into_iter().filter_map(|it| it.value).collect();
        Ok(Self { values, context: Context { seen: known, is_all: false } })
    }
}

/// A write that is waiting for the current state of its key.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Addition {
    pub(crate) value: Option<Value>,
    pub(crate) replaces: Context,
}

/// A replica's state for a key with siblings, which is stored as the value of the key's entry.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
struct State {
    known: Known,
    values: Vec<Dotted>,
}

/// A value with the dot of the write that created it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Dotted {
    dot: Dot,
    #[serde(with = "stored")]
    value: Option<Value>,
}

impl Dotted {
    fn lasts(&self, now: Now) -> bool {
        self.value.as_ref().is_some_and(|value| lasts(value, now))
    }
}

impl State {
    fn of(entry: &Entry) -> Self {
        let state = entry.value.as_ref().map(|value| encoding::read(value.as_bytes()));
        state.and_then(Result::ok).unwrap_or_default()
    }

    fn into_entry(self) -> Entry {
        if self.known.0.is_empty() {
            return Entry::NEVER;
        }
        let mut known = Vec::new();
        encoding::encode(&self.known, &mut known).expect("dots are always serializable");
        let (one, other) = (xxh3_64(&known), xxh3_64_with_seed(&known, 1));
        let sum = self.known.0.iter().fold(0, |sum: u64, &(_, count)| sum.saturating_add(count));
        let op = OpId { incarnation: Incarnation::new(other as u32), count: one };
        let writer = NodeId::new((other >> 32) as u32);
        Entry { version: Version::new(sum, writer, op), value: Some(Value::encoded(&self)) }
    }

    fn has(&self, dot: Dot) -> bool {
        self.values.iter().any(|it| it.dot == dot)
    }

    /// Merges two states, dropping the values that either state has replaced.
    fn merge(mut self, other: Self) -> Self {
        self.values.retain(|it| other.has(it.dot) || !other.known.has(it.dot));
        let is_new = |it: &Dotted| !self.has(it.dot) && !self.known.has(it.dot);
        let new: Vec<_> = other.values.iter().filter(|it| is_new(it)).cloned().collect();
        self.values.extend(new);
        self.values.sort_unstable_by_key(|it| it.dot);
        other.known.0.into_iter().for_each(|dot| self.known.add(dot));
        self
    }

    /// Applies a write by `writer`, with a counter of at least `count`.
    fn add(&mut self, addition: Addition, (writer, count): Dot) {
        self.values.retain(|it| !addition.replaces.covers(it.dot));
        // The client may have read writes that this state does not know yet.
        let seen = addition.replaces.seen.0.into_iter().filter(|&(_, count)| count <= COUNT_MAX);
        seen.for_each(|dot| self.known.add(dot));
        // The state may already know a higher counter for this writer, from a corrupt context or from a lost disk that
        // had the same random incarnation.
        let known = self.known.place(writer).map_or(0, |place| self.known.0[place].1);
        let dot = (writer, count.max(known.saturating_add(1)));
        self.known.add(dot);
        if addition.value.is_some() {
            self.values.push(Dotted { dot, value: addition.value });
            self.values.sort_unstable_by_key(|it| it.dot);
        }
    }
}

/// Merges the states in two entries of the same key.
pub(crate) fn merge(one: &Entry, other: &Entry) -> Entry {
    let (older, newer) = if one.version < other.version { (one, other) } else { (other, one) };
    if older.version == newer.version || older.version.is_zero() {
        return newer.clone();
    }
    // Usually the newer state descends from the older state, so no merge is needed.
    let (older_state, newer_state) = (State::of(older), State::of(newer));
    match newer_state.known.has_all(&older_state.known) {
        true => newer.clone(),
        false => {
            // Corrupt contexts can add up to a counter that no replica would accept, even from its own log.
            let Entry { version, value } = older_state.merge(newer_state).into_entry();
            let counter = version.counter().min(Version::COUNTER_MAX);
            Entry { version: Version::new(counter, version.writer(), version.op()), value }
        }
    }
}

/// Applies the write `dot` to the state that a quorum has `read`, merged with the coordinator's `own` last write.
pub(crate) fn apply(read: &Entry, own: Option<&Entry>, addition: Addition, dot: Dot) -> Entry {
    let mut state = own.into_iter().map(State::of).fold(State::of(read), State::merge);
    state.add(addition, dot);
    state.into_entry()
}

/// Returns the entry that readers see, without the expired values.
pub(crate) fn shown(entry: &Entry, now: Now) -> Entry {
    let mut state = State::of(entry);
    if entry.value.is_some() && state.values.iter().all(|it| it.lasts(now)) {
        return entry.clone();
    }
    state.values.retain(|it| it.lasts(now));
    Entry { version: entry.version, value: Some(Value::encoded(&state)) }
}

/// Returns `true` if `entry` has at least one unexpired value.
pub(crate) fn has_any(entry: &Entry, now: Now) -> bool {
    State::of(entry).values.iter().any(|it| it.lasts(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_of_valid_states_with_corrupt_contexts_is_valid() {
        let [one, other] = [1, 2].map(|node| {
            let dots = (0..20_000).map(|it| ((NodeId::new(node), Incarnation::new(it)), COUNT_MAX));
            State { known: Known(dots.collect()), values: Vec::new() }.into_entry()
        });
        assert!([&one, &other, &merge(&one, &other)].iter().all(|it| it.version.is_credible()));
    }
}
