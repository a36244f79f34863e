//! Keys that keep what is written at the same time.
//!
//! A register keeps the last write: of two people who put something into one cart, one loses it. Such a key keeps both, as
//! *siblings*, until a later write takes the place of what its client has read:
//!
//! ```text
//!  Ann reads  {}            writes  bread          ─▶ {bread}
//!  Bob reads  {}            writes  milk           ─▶ {bread, milk}    neither had seen the other
//!  Ann reads  {bread, milk} writes  "bread, milk"  ─▶ {"bread, milk"}  in the place of both
//! ```
//! A reader gets the values with a *context* that says which writes it has seen, and hands that in with its own write. So no
//! acknowledged write is lost, without a clock and without consensus.
//!
//! # How
//! Each write has a *dot*: its writer, which is one life of a coordinator, and a number that grows with each of its writes. A
//! replica holds the values that nothing has replaced, each with its dot, and of each writer the greatest number that it knows
//! of. Of two such states it makes one: a value is gone if one of them knows its dot and no longer has it (dotted version
//! vector sets: Preguiça et al., "Dotted Version Vectors", 2010).
//!
//! So a state must know all writes of a writer up to that number. It does, since a coordinator adds each write to what a read
//! quorum holds, and to its own writes that a read quorum could miss: it keeps those in memory. When they are too many, it
//! forgets them and goes on as another writer.
//!
//! # A key like any other
//! Hints, repair, comparisons and emptied disks go by versions. The [version](Version) of a state has the sum of these
//! numbers as its counter, so what is made of two states is newer than both; and a digest of them, so no two states have the
//! same.

use std::collections::BTreeMap;

use cluster::{NodeId, Now, RequestId, encoding};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::coordinator::operation::{Operation, Phase, Replies, Stamp, Tally};
use crate::error::Error;
use crate::expiry::{Expiry, lasts, stored};
use crate::layout::ring::Place;
use crate::level::Level;
use crate::mutants::Mutant;
use crate::node::{ENTRY_HEAD, Out, Replica};
use crate::version::{Entry, Incarnation, Key, OpId, Value, Version, size};

/// Which writes a reader has seen: hand it in with what takes their place. The default has seen none. It is of one
/// key: with another, it may replace values that its reader never saw.
#[derive(Clone, PartialEq, Eq, Debug, Default, Hash, Serialize, Deserialize)]
pub struct Context {
    seen: Known,
    is_all: bool,
}

impl Context {
    /// Stands for all that the coordinator of the write finds, unread: the write replaces every write that was complete
    /// before it began.
    pub fn all() -> Self {
        Self { is_all: true, ..Self::default() }
    }

    fn covers(&self, dot: Dot) -> bool {
        self.is_all || self.seen.has(dot)
    }
}

/// A version vector: of each writer the last write that is known, ascending by writer.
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

/// More writes than any writer makes: a context that names such a dot is damaged.
const COUNT_MAX: u64 = 1 << 48;

/// A coordinator in one of its lives: what it had under way in another it has forgotten.
type Writer = (NodeId, Incarnation);
/// Which write of it.
type Dot = (Writer, u64);

/// What a [key of siblings](Key::siblings) holds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Siblings {
    /// The values that no write has replaced; more than one if they were written at the same time.
    pub values: Vec<Value>,
    /// For the write that takes their place.
    pub context: Context,
}

impl TryFrom<&Value> for Siblings {
    /// What is wrong with it.
    type Error = String;

    fn try_from(value: &Value) -> Result<Self, String> {
        let State { known, values } = encoding::read(value.as_bytes())?;
        let values = values.into_iter().filter_map(|it| it.value).collect();
        Ok(Self { values, context: Context { seen: known, is_all: false } })
    }
}

/// A write that waits until it is known what there is.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Addition {
    pub(crate) value: Option<Value>,
    pub(crate) replaces: Context,
}

/// What a replica holds of such a key, as the value of its entry.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
struct State {
    known: Known,
    values: Vec<Dotted>,
}

/// A value, and which write it is of.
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
        encoding::append(&self.known, &mut known).expect("numbers have an encoding");
        let (one, other) = (xxh3_64(&known), xxh3_64_with_seed(&known, 1));
        let sum = self.known.0.iter().fold(0, |sum: u64, &(_, count)| sum.saturating_add(count));
        let op = OpId { incarnation: Incarnation::new(other as u32), count: one };
        let writer = NodeId::new((other >> 32) as u32);
        Entry { version: Version::new(sum, writer, op), value: Some(Value::encoded(&self)) }
    }

    fn has(&self, dot: Dot) -> bool {
        self.values.iter().any(|it| it.dot == dot)
    }

    /// What both of them know.
    fn merge(mut self, other: Self) -> Self {
        self.values.retain(|it| other.has(it.dot) || !other.known.has(it.dot));
        let is_new = |it: &Dotted| !self.has(it.dot) && !self.known.has(it.dot);
        let new: Vec<_> = other.values.iter().filter(|it| is_new(it)).cloned().collect();
        self.values.extend(new);
        self.values.sort_unstable_by_key(|it| it.dot);
        other.known.0.into_iter().for_each(|dot| self.known.add(dot));
        self
    }

    /// Adds a write of this writer, with this count at least.
    fn add(&mut self, addition: Addition, (writer, count): Dot) {
        self.values.retain(|it| !addition.replaces.covers(it.dot));
        // The client may have read what this state has not heard of yet.
        let seen = addition.replaces.seen.0.into_iter().filter(|&(_, count)| count <= COUNT_MAX);
        seen.for_each(|dot| self.known.add(dot));
        // A damaged context may have named a later write of this writer, or a lost disk that drew the same incarnation.
        let known = self.known.place(writer).map_or(0, |place| self.known.0[place].1);
        let dot = (writer, count.max(known.saturating_add(1)));
        self.known.add(dot);
        if addition.value.is_some() {
            self.values.push(Dotted { dot, value: addition.value });
            self.values.sort_unstable_by_key(|it| it.dot);
        }
    }
}

/// What is to be held where there are both.
pub(crate) fn merge(one: &Entry, other: &Entry) -> Entry {
    let (older, newer) = if one.version < other.version { (one, other) } else { (other, one) };
    if older.version == newer.version || older.version.is_zero() {
        return newer.clone();
    }
    // As a rule the newer one has followed the older.
    let (older_state, newer_state) = (State::of(older), State::of(newer));
    match newer_state.known.has_all(&older_state.known) {
        true => newer.clone(),
        false => older_state.merge(newer_state).into_entry(),
    }
}

/// What a reader is told of `entry`.
pub(crate) fn shown(entry: &Entry, now: Now) -> Entry {
    let mut state = State::of(entry);
    if entry.value.is_some() && state.values.iter().all(|it| it.lasts(now)) {
        return entry.clone();
    }
    state.values.retain(|it| it.lasts(now));
    Entry { version: entry.version, value: Some(Value::encoded(&state)) }
}

/// Whether a reader would find any value.
pub(crate) fn has_any(entry: &Entry, now: Now) -> bool {
    State::of(entry).values.iter().any(|it| it.lasts(now))
}

/// A coordinator's writes that a read quorum could miss.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct OwnWrites {
    by_key: BTreeMap<Key, Own>,
    /// Invariant: the size of their last states.
    bytes: usize,
}

/// Those of one key.
#[derive(Clone, Debug, Hash)]
struct Own {
    /// The state that the last one stores, which knows them all.
    last: Entry,
    /// Whether every read quorum finds that.
    is_found: bool,
    under_way: usize,
}

/// How large they may be together, beside those under way.
const OWN_BYTES_MAX: usize = 32 << 20;

fn own_size(state: &Entry) -> usize {
    state.value.as_ref().map_or(0, |value| value.as_bytes().len())
}

// Writing.
impl Replica {
    /// Begins a write that takes the place of what its client has seen.
    pub(crate) fn begin_addition(
        &mut self,
        now: Now,
        (request, key): (RequestId, Key),
        (value, until): (Option<Value>, Option<Expiry>),
        replaces: Context,
        level: Option<Level>,
        out: &mut Out,
    ) {
        // What is kept beside the values takes room, too.
        let limit = self.config.entry_bytes_max().saturating_sub(ENTRY_HEAD);
        let bytes = size(&key, value.as_ref());
        if bytes > limit {
            return out.respond_now(request, Err(Error::TooLarge { bytes, limit }));
        }
        let (write_quorum, guarantee) = self.quorums.write(level, &self.config);
        let needed = self.quorums.query(write_quorum);
        let place = self.placement.place(&key);
        if let Err(error) = self.admit(place, level, [write_quorum, needed].into_iter()) {
            return out.respond_now(request, Err(error));
        }
        let replies = Replies::new(self.placement.at(place).len(), self.unheard(place, needed));
        let value = value.map(|value| value.lasting(until));
        let addition = Addition { value, replaces };
        let phase = Phase::Gather { needed, replies, addition, write_quorum };
        let none = Own { last: Entry::NEVER, is_found: true, under_way: 0 };
        self.siblings.by_key.entry(key.clone()).or_insert(none).under_way += 1;
        let guarantee = guarantee.min(self.quorums.best_of(key.keyspace()));
        self.begin(now, (request, key, Vec::new()), guarantee, phase, out);
    }

    /// It is known what there is: adds the write to that, and has it stored.
    ///
    /// # Errors
    /// When the key would have more siblings than an entry holds.
    pub(crate) fn add(&mut self, operation: &mut Operation) -> Result<(), Error> {
        let Phase::Gather { replies, addition, write_quorum, .. } = &operation.phase else {
            return Ok(());
        };
        let (needed, addition) = (*write_quorum, addition.clone());
        let own = self.siblings.by_key.get(&operation.key).map(|own| State::of(&own.last));
        let own = own.filter(|_| !self.config.planted.is(Mutant::ForgetsOwnSiblings));
        let mut state = own.into_iter().fold(State::of(&replies.best), State::merge);
        let count = self.new_op().count;
        state.add(addition, ((self.id, self.incarnation), count));
        let entry = state.into_entry();
        let (bytes, limit) = (entry.size(&operation.key), self.config.entry_bytes_max());
        if bytes > limit || !entry.version.is_credible() {
            return Err(Error::TooLarge { bytes, limit });
        }
        if let Some(own) = self.siblings.by_key.get_mut(&operation.key) {
            self.siblings.bytes = self.siblings.bytes + own_size(&entry) - own_size(&own.last);
            (own.last, own.is_found) = (entry.clone(), false);
        }
        operation.phase = Phase::store(needed, entry, Stamp::Final);
        Ok(())
    }

    /// An operation is over. The coordinator forgets its writes of that key, if the next one will find them anyway.
    pub(crate) fn end_addition(&mut self, operation: &Operation, out: &mut Out) {
        let found = match &operation.phase {
            _ if !operation.key.has_siblings() => return,
            Phase::Store { entry, acked, .. } => {
                self.is_found(operation.place, *acked).then_some(entry.version)
            }
            Phase::Gather { .. } => None,
            _ => return,
        };
        let Some(own) = self.siblings.by_key.get_mut(&operation.key) else { return };
        own.under_way -= 1;
        own.is_found |= found == Some(own.last.version);
        if own.under_way > 0 {
            return;
        }
        if own.is_found {
            self.siblings.bytes -= own_size(&own.last);
            self.siblings.by_key.remove(&operation.key);
        } else if self.siblings.by_key.len() > self.config.operations_max().saturating_mul(2)
            || self.siblings.bytes > OWN_BYTES_MAX
        {
            self.siblings.by_key.retain(|_, own| own.under_way > 0);
            self.siblings.bytes =
                self.siblings.by_key.values().map(|own| own_size(&own.last)).sum();
            self.on_outlived(self.incarnation, out);
        }
    }

    /// Whether each later write of this node finds what these replicas have `acked`, at any level and by any layout.
    fn is_found(&self, place: Place, acked: Tally) -> bool {
        let others = acked.others(self.placement.at(place).len());
        let local = self.quorums.query(self.quorums.write(Some(Level::LocalOne), &self.config).0);
        self.is_met(place, acked, self.quorums.write)
            && !self.is_met(place, others, self.quorums.read)
            && !self.is_met(place, others, local)
    }
}
