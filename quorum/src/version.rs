//! Keys, values, and the versions that order them.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::num::NonZeroU64;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use cluster::{NodeId, Now, Rng, WallTime, encoding};
use serde::{Deserialize, Serialize};
use smol_str::{SmolStr, SmolStrBuilder, format_smolstr};

use crate::keyspace::Keyspace;

/// A key in the store. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Key(SmolStr);

impl Key {
    /// Returns the last-write-wins key called `name`. Writes to it are ordered by the nodes' clocks.
    ///
    /// A write takes one round trip. It takes another if a replica holds a later write, or if the coordinator has not
    /// compared its clock with the replicas' clocks for ten seconds. A coordinator rejects the write while its clock is
    /// [too far](crate::Config::with_clock_drift_max) from the replicas' clocks.
    #[must_use]
    pub fn latest(name: impl AsRef<str>) -> Self {
        Keyspace::Latest.key(name)
    }

    /// Returns the key called `name` that keeps concurrent writes as [siblings](crate::Siblings).
    #[must_use]
    pub fn siblings(name: impl AsRef<str>) -> Self {
        Keyspace::Siblings.key(name)
    }

    /// Returns the key of the cell called `name`. A cell is a compare-and-set (CAS) register: its replicas agree on
    /// each change by consensus, so it supports [conditional writes](crate::Request::only_if).
    #[must_use]
    pub fn cell(name: impl AsRef<str>) -> Self {
        Keyspace::Cell.key(name)
    }

    /// Returns the key's keyspace, which determines how the key is versioned.
    #[inline]
    pub fn keyspace(&self) -> Keyspace {
        Keyspace::of(&self.0)
    }

    /// Returns `true` if the key keeps [siblings](Self::siblings).
    pub fn has_siblings(&self) -> bool {
        self.keyspace() == Keyspace::Siblings
    }

    /// Returns `true` if the key names a [CAS register](Self::cell).
    pub fn is_cell(&self) -> bool {
        self.keyspace() == Keyspace::Cell
    }

    /// Returns the key that consists of a keyspace's prefix character `mark` followed by `name`.
    pub(crate) fn marked(mark: char, name: &str) -> Self {
        let mut text = SmolStrBuilder::new();
        text.push(mark);
        text.push_str(name);
        Self(text.finish())
    }

    /// Returns the key of the CAS register that holds layout `number` during the change to that layout. The key starts
    /// with the cell prefix twice.
    pub(crate) fn of_layout(number: u64) -> Self {
        let mark = Keyspace::Cell.mark().expect("cells have a mark");
        Self(format_smolstr!("{mark}{mark}{number}"))
    }

    /// Returns the key of the CAS register that holds the outcome of the change to layout `number`. The plus sign keeps
    /// the key among those that every release reserves for layouts.
    pub(crate) fn of_outcome(number: u64) -> Self {
        let mark = Keyspace::Cell.mark().expect("cells have a mark");
        Self(format_smolstr!("{mark}{mark}+{number}"))
    }

    /// Returns `true` if this is the key of a layout change's [outcome](Self::of_outcome).
    pub(crate) fn is_of_outcome(&self) -> bool {
        self.layout_number().is_some_and(|number| *self == Self::of_outcome(number))
    }

    /// Returns the layout number if this is the key of a [proposed layout](Self::of_layout) or of an
    /// [outcome](Self::of_outcome).
    pub(crate) fn layout_number(&self) -> Option<u64> {
        let mark = Keyspace::Cell.mark()?;
        self.0.strip_prefix(mark)?.strip_prefix(mark)?.parse().ok()
    }

    /// Returns the key's name without its keyspace prefix.
    pub fn name(&self) -> &str {
        &self.0[self.keyspace().mark().map_or(0, char::len_utf8)..]
    }

    /// Returns the full key as text. Except in the register keyspace, the text starts with a keyspace prefix.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<&str> for Key {
    fn from(name: &str) -> Self {
        Self(name.into())
    }
}

impl From<String> for Key {
    fn from(name: String) -> Self {
        Self(name.into())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.keyspace() {
            Keyspace::Register => f.write_str(&self.0),
            keyspace => write!(f, "{keyspace} {}", self.name()),
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The bytes stored under a [`Key`], with an optional expiry time. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Value {
    bytes: Bytes,
    /// The value's [`Expiry`]. Only values that a node [stores](stored) have an expiry.
    #[serde(skip)]
    until: Option<NonZeroU64>,
}

impl Value {
    /// Returns the value's bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the time at which the key expires, or `None` if it never expires.
    ///
    /// Writing this value back does not preserve the expiry. The new write needs its own [time to
    /// live](crate::Request::expiring).
    pub fn until(&self) -> Option<SystemTime> {
        self.expiry().map(|Expiry(millis)| SystemTime::UNIX_EPOCH + Duration::from_millis(millis))
    }

    /// Serializes `content` into a value. Replies use this to carry listings and status data.
    pub(crate) fn encoded(content: &impl Serialize) -> Self {
        let mut bytes = Vec::new();
        encoding::encode(content, &mut bytes).expect("the content is serializable");
        bytes.into()
    }

    pub(crate) fn expiry(&self) -> Option<Expiry> {
        self.until.map(|millis| Expiry(millis.get()))
    }

    /// Returns this value with its expiry set to `until`.
    #[must_use]
    pub(crate) fn lasting(self, until: Option<Expiry>) -> Self {
        Self { until: until.and_then(|Expiry(millis)| NonZeroU64::new(millis.max(1))), ..self }
    }
}

/// A value without an expiry hashes exactly like its bytes, which keeps the hashes of simulated runs stable.
impl Hash for Value {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.bytes.hash(state);
        if let Some(until) = self.expiry() {
            until.hash(state);
        }
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self { bytes: Bytes::copy_from_slice(text.as_bytes()), until: None }
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self { bytes: text.into_bytes().into(), until: None }
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        Self { bytes: Bytes::copy_from_slice(bytes), until: None }
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Self {
        Self { bytes: bytes.into(), until: None }
    }
}

impl fmt::Debug for Value {
    /// Formats valid UTF-8 as a string, and any other value as its length.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match std::str::from_utf8(&self.bytes) {
            Ok(text) => write!(f, "{text:?}"),
            Err(_) => write!(f, "[{} bytes]", self.bytes.len()),
        }
    }
}

/// A node's boot counter, stored on its disk. On a blank disk it starts at a random number. Prints as `b2`.
///
/// The incarnation is part of every version and operation id, so a node never reuses an id after a crash, although it
/// does not remember the ids it has issued. After the loss of a disk, the chance of a collision is about one in a
/// million per earlier incarnation. A runtime with a fixed seed always picks the same starting number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incarnation(u32);

impl Incarnation {
    /// The incarnation before the first boot.
    pub const ZERO: Self = Self(0);

    /// Creates the incarnation with the given number.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// Returns a random first incarnation for a blank disk.
    pub(crate) fn drawn(seed: u64) -> Self {
        Self(1 + (Rng::from_seed(seed).next() >> 44) as u32)
    }

    /// Returns a random later incarnation, for a node whose lost disk has reached at least this one. The jump shrinks
    /// as the numbers run out.
    pub(crate) fn drawn_after(self, seed: u64) -> Option<Self> {
        let next = self.next()?.0;
        Some(Self(next + Self::drawn(seed).0 % ((u32::MAX - next) / 1024 + 1)))
    }

    /// Returns the incarnation's number.
    pub const fn get(self) -> u32 {
        self.0
    }

    /// Returns the next incarnation, or `None` on overflow.
    pub const fn next(self) -> Option<Self> {
        match self.0.checked_add(1) {
            Some(number) => Some(Self(number)),
            None => None,
        }
    }
}

impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b{}", self.0)
    }
}

/// The id of an operation, unique per coordinator. Prints as `b2#7`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OpId {
    /// The coordinator's incarnation when the operation began.
    pub incarnation: Incarnation,
    /// The operation's sequence number within that incarnation.
    pub count: u64,
}

impl fmt::Debug for OpId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}#{}", self.incarnation, self.count)
    }
}

/// The version of a value: the multi-writer form of the tag of Attiya, Bar-Noy and Dolev (1995).
///
/// Guarantees:
/// 1. Versions are totally ordered by counter, then writer, then operation.
/// 2. No two writes have the same version, because operation ids are unique (see [`OpId`]).
/// 3. [`Version::ZERO`], the version of a key that was never written, is less than the version of any write.
///
/// Prints as `v5.n2.b1#7`: counter 5, written by node 2 in operation `b1#7`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "Parts", into = "Parts")]
pub struct Version {
    counter: u64,
    writer: NodeId,
    // The fields of `OpId` are inlined to avoid its padding, because every entry and most messages carry a version.
    incarnation: Incarnation,
    count: u64,
}

/// The serialized form of a [`Version`].
#[derive(Serialize, Deserialize)]
#[serde(rename = "Version")]
struct Parts {
    counter: u64,
    writer: NodeId,
    op: OpId,
}

impl From<Parts> for Version {
    fn from(Parts { counter, writer, op }: Parts) -> Self {
        Self::new(counter, writer, op)
    }
}

impl From<Version> for Parts {
    fn from(version: Version) -> Self {
        Self { counter: version.counter, writer: version.writer, op: version.op() }
    }
}

impl Version {
    /// The version of a key that was never written.
    pub const ZERO: Self =
        Self::new(0, NodeId::new(0), OpId { incarnation: Incarnation::ZERO, count: 0 });

    /// The largest counter that replicas accept. No store counts this far, so a larger counter comes from a faulty node
    /// and could leave no room for later versions.
    pub const COUNTER_MAX: u64 = u64::MAX / 2;

    /// Creates the version with `counter` for the write `op` that `writer` coordinates.
    pub const fn new(counter: u64, writer: NodeId, op: OpId) -> Self {
        Self { counter, writer, incarnation: op.incarnation, count: op.count }
    }

    /// Returns the counter, the most significant part of the version. It is a logical count, or nanoseconds since the
    /// Unix epoch for [`Key::latest`] and with [`Versioning::WallClock`](crate::Versioning::WallClock).
    pub const fn counter(self) -> u64 {
        self.counter
    }

    /// Returns the node that coordinated the write.
    pub const fn writer(self) -> NodeId {
        self.writer
    }

    /// Returns the id of the write operation.
    pub const fn op(self) -> OpId {
        OpId { incarnation: self.incarnation, count: self.count }
    }

    /// Returns `true` if this is the version of a key that was never written.
    pub fn is_zero(self) -> bool {
        self == Self::ZERO
    }

    /// Returns `true` if a write can have this version: it is not zero, and its counter is at most `COUNTER_MAX`.
    pub(crate) fn is_credible(self) -> bool {
        !self.is_zero() && self.counter <= Self::COUNTER_MAX
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_zero() {
            return f.write_str("v0");
        }
        write!(f, "v{}.{:?}.{:?}", self.counter, self.writer, self.op())
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A replica's state for one key: a version with either a value or a tombstone.
///
/// A deletion is a write like any other. If the entry were removed instead, an older version in a delayed message or a
/// hint could bring the value back.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The version of the write that produced this entry.
    pub version: Version,
    /// The value, or `None` if the key was deleted, was never written, or expired long ago.
    #[serde(with = "stored")]
    pub value: Option<Value>,
}

/// Returns the combined size of a key and a value in bytes.
pub(crate) fn size(key: &Key, value: Option<&Value>) -> usize {
    key.as_str().len() + value.map_or(0, |value| value.as_bytes().len())
}

impl Entry {
    /// The entry of a key that was never written.
    pub const NEVER: Self = Self { version: Version::ZERO, value: None };

    /// Returns the size of the entry and its key in bytes.
    pub(crate) fn size(&self, key: &Key) -> usize {
        size(key, self.value.as_ref())
    }

    /// Returns the entry with the greater version. For equal versions, prefers the entry that still has its value.
    ///
    /// The operation is commutative, associative and idempotent for the entries of one key, because each version has a
    /// single value, which may be dropped after it expires.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        let is_whole = other.version == self.version && self.value.is_none();
        if other.version > self.version || is_whole { other } else { self }
    }

    /// Returns `true` if the entry records a deletion.
    pub fn is_tombstone(&self) -> bool {
        self.value.is_none() && !self.version.is_zero()
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "{value:?}[{:?}]", self.version),
            None if self.version.is_zero() => f.write_str("never"),
            None => write!(f, "deleted[{:?}]", self.version),
        }
    }
}

/// The expiry time of a key, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Expiry(pub(crate) u64);

impl Expiry {
    /// Returns the time that is `time_to_live` after `now`, according to this node's wall clock.
    pub(crate) fn after(now: Now, time_to_live: Duration) -> Self {
        let millis = u64::try_from(time_to_live.as_millis()).unwrap_or(u64::MAX);
        Self(millis_of(now.wall).saturating_add(millis))
    }

    /// Converts a wall-clock time to an expiry time.
    pub(crate) fn at(wall: WallTime) -> Self {
        Self(millis_of(wall))
    }

    pub(crate) fn is_over(self, wall: WallTime) -> bool {
        self.0 <= millis_of(wall)
    }
}

fn millis_of(wall: WallTime) -> u64 {
    wall.as_nanos() / 1_000_000
}

/// The serde format for a value with an optional expiry time. A value without an expiry time is encoded like a plain
/// `Option`, so every release can read it.
pub(crate) mod stored {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{Expiry, Value};

    #[derive(Serialize)]
    enum Written<'a> {
        Nothing,
        ForEver(&'a Value),
        Until(&'a Value, Expiry),
    }

    #[derive(Deserialize)]
    enum Read {
        Nothing,
        ForEver(Value),
        Until(Value, Expiry),
    }

    pub(crate) fn serialize<S: Serializer>(
        value: &Option<Value>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let written = match value {
            None => Written::Nothing,
            Some(value) => match value.expiry() {
                None => Written::ForEver(value),
                Some(until) => Written::Until(value, until),
            },
        };
        written.serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Value>, D::Error> {
        Ok(match Read::deserialize(deserializer)? {
            Read::Nothing => None,
            Read::ForEver(value) => Some(value),
            Read::Until(value, until) => Some(value.lasting(Some(until))),
        })
    }
}

/// An upper bound on the size of a message or record, excluding the key and the value.
pub(crate) const ENTRY_HEAD: usize = 256;

impl Keyspace {
    /// Returns the key with the given name in this keyspace.
    pub fn key(self, name: impl AsRef<str>) -> Key {
        let name = name.as_ref();
        match self.mark() {
            Some(mark) => Key::marked(mark, name.trim_prefix(mark)),
            None => name.into(),
        }
    }
}
