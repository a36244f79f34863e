//! Keys, values, and the versions that order them.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::num::NonZeroU64;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use cluster::{NodeId, Rng, encoding};
use serde::{Deserialize, Serialize};
use smol_str::{SmolStr, SmolStrBuilder, format_smolstr};

use crate::expiry::{Expiry, stored};
use crate::keyspace::Keyspace;

/// The name of a value. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Key(SmolStr);

impl Key {
    /// The key of this name of which the last write wins, by the nodes' clocks. A write takes one round trip; one
    /// more where a replica holds a later one, or the node has not compared its clock with theirs for ten seconds.
    /// A node refuses it while its clock is
    /// [too far](crate::Config::with_clock_drift_max) from the replicas'.
    #[must_use]
    pub fn latest(name: impl AsRef<str>) -> Self {
        Keyspace::Latest.key(name)
    }

    /// The key of this name that keeps all that is [written at the same time](crate::Siblings).
    #[must_use]
    pub fn siblings(name: impl AsRef<str>) -> Self {
        Keyspace::Siblings.key(name)
    }

    /// The cell of this name: a key that is written [on conditions](crate::Request::only_if), by consensus.
    #[must_use]
    pub fn cell(name: impl AsRef<str>) -> Self {
        Keyspace::Cell.key(name)
    }

    /// How it is versioned.
    #[inline]
    pub fn keyspace(&self) -> Keyspace {
        Keyspace::of(&self.0)
    }

    /// Whether it keeps [siblings](Self::siblings).
    pub fn has_siblings(&self) -> bool {
        self.keyspace() == Keyspace::Siblings
    }

    /// Whether it is that of a [cell](Self::cell).
    pub fn is_cell(&self) -> bool {
        self.keyspace() == Keyspace::Cell
    }

    /// `name` after the `mark` of a keyspace.
    pub(crate) fn marked(mark: char, name: &str) -> Self {
        let mut text = SmolStrBuilder::new();
        text.push(mark);
        text.push_str(name);
        Self(text.finish())
    }

    /// The cell that holds layout number `number` while the store changes to it. It has the mark of cells twice.
    pub(crate) fn of_layout(number: u64) -> Self {
        let mark = Keyspace::Cell.mark().expect("cells have a mark");
        Self(format_smolstr!("{mark}{mark}{number}"))
    }

    /// The cell that holds the outcome of the change to layout number `number`. The plus sign keeps it among the keys
    /// that every release reserves for layouts.
    pub(crate) fn of_outcome(number: u64) -> Self {
        let mark = Keyspace::Cell.mark().expect("cells have a mark");
        Self(format_smolstr!("{mark}{mark}+{number}"))
    }

    /// Returns whether this is the cell of an [outcome](Self::of_outcome).
    pub(crate) fn is_of_outcome(&self) -> bool {
        self.layout_number().is_some_and(|number| *self == Self::of_outcome(number))
    }

    /// Returns the number of the layout that this cell [proposes](Self::of_layout) or [concludes](Self::of_outcome).
    pub(crate) fn layout_number(&self) -> Option<u64> {
        let mark = Keyspace::Cell.mark()?;
        self.0.strip_prefix(mark)?.strip_prefix(mark)?.parse().ok()
    }

    /// The name that it was given, whatever its keyspace.
    pub fn name(&self) -> &str {
        &self.0[self.keyspace().mark().map_or(0, char::len_utf8)..]
    }

    /// The name as text. Unless the key is a register, that begins with a mark of its keyspace.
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

/// Bytes stored under a [`Key`], and until when. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Value {
    bytes: Bytes,
    /// Its [`Expiry`]. Only what a node [stores](stored) has one.
    #[serde(skip)]
    until: Option<NonZeroU64>,
}

impl Value {
    /// The bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// When the key expires; none if it does not. A value that is written again does so for ever, unless
    /// [told otherwise](crate::Request::expiring).
    pub fn until(&self) -> Option<SystemTime> {
        self.expiry().map(|Expiry(millis)| SystemTime::UNIX_EPOCH + Duration::from_millis(millis))
    }

    /// `content` as bytes: a reply carries lists and states so.
    pub(crate) fn encoded(content: &impl Serialize) -> Self {
        let mut bytes = Vec::new();
        encoding::append(content, &mut bytes).expect("numbers, text and bytes have an encoding");
        bytes.into()
    }

    pub(crate) fn expiry(&self) -> Option<Expiry> {
        self.until.map(|millis| Expiry(millis.get()))
    }

    /// The same bytes, until then.
    #[must_use]
    pub(crate) fn lasting(self, until: Option<Expiry>) -> Self {
        Self { until: until.and_then(|Expiry(millis)| NonZeroU64::new(millis.max(1))), ..self }
    }
}

/// As of its bytes, if it does not expire: histories of runs are hashed.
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
    /// Text as text, anything else by its length.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match std::str::from_utf8(&self.bytes) {
            Ok(text) => write!(f, "{text:?}"),
            Err(_) => write!(f, "[{} bytes]", self.bytes.len()),
        }
    }
}

/// How often a node has booted, counted on its disk, from a number on that is drawn when that is blank. Prints as
/// `b2`.
///
/// It is part of every version and every operation's name: what a node names after a crash differs
/// from what it named before, even though it remembers none of it. So it does after the loss of its disk, but for one
/// chance in a million for each earlier life; always the same is drawn in a world with a fixed seed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incarnation(u32);

impl Incarnation {
    /// Before the first boot.
    pub const ZERO: Self = Self(0);

    /// Boot number `number`.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// The first one on a blank disk.
    pub(crate) fn drawn(seed: u64) -> Self {
        Self(1 + (Rng::from_seed(seed).next() >> 44) as u32)
    }

    /// Its number.
    pub const fn get(self) -> u32 {
        self.0
    }

    /// The one after it; none after the last that fits.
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

/// The name of one operation of one coordinator. Prints as `b2#7`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OpId {
    /// The coordinator's life in which it began.
    pub incarnation: Incarnation,
    /// Its number in that life.
    pub count: u64,
}

impl fmt::Debug for OpId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}#{}", self.incarnation, self.count)
    }
}

/// The version of a value: the tag of Attiya, Bar-Noy and Dolev (1995) for many writers.
///
/// Guarantees:
/// 1. versions are totally ordered: by counter, then writer, then operation;
/// 2. no two writes have the same one, for no operation has the name of another (see [`OpId`]);
/// 3. [`Version::ZERO`], of what was never written, is less than that of any write.
///
/// Prints as `v5.n2.b1#7`: counter 5, written by node 2 in operation `b1#7`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "Parts", into = "Parts")]
pub struct Version {
    counter: u64,
    writer: NodeId,
    // Not an `OpId`, which has padding: every entry and most messages carry a version.
    incarnation: Incarnation,
    count: u64,
}

/// A [`Version`] as it is written.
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
    /// The version of what was never written.
    pub const ZERO: Self =
        Self::new(0, NodeId::new(0), OpId { incarnation: Incarnation::ZERO, count: 0 });

    /// The largest counter that replicas accept. No store counts that far; a node that sends more is broken, and would
    /// leave no room for a next version.
    pub const COUNTER_MAX: u64 = u64::MAX / 2;

    /// The version numbered `counter`, of the write `op` that `writer` coordinates.
    pub const fn new(counter: u64, writer: NodeId, op: OpId) -> Self {
        Self { counter, writer, incarnation: op.incarnation, count: op.count }
    }

    /// What orders versions first: a count, or nanoseconds since 1970 for [`Key::latest`] and with
    /// [`Versioning::WallClock`](crate::Versioning::WallClock).
    pub const fn counter(self) -> u64 {
        self.counter
    }

    /// The node that coordinated the write.
    pub const fn writer(self) -> NodeId {
        self.writer
    }

    /// The operation that wrote it.
    pub const fn op(self) -> OpId {
        OpId { incarnation: self.incarnation, count: self.count }
    }

    /// Whether it is the version of what was never written.
    pub fn is_zero(self) -> bool {
        self == Self::ZERO
    }

    /// Whether a write can have it: neither zero nor out of all proportion.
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

/// What a replica holds for a key: a version with its value, or with the mark of a deletion.
///
/// A deletion is a write like any other. Removing the entry instead would let any older version
/// that still travels, in a message or a hint, bring the value back.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// Which write it comes from.
    pub version: Version,
    /// What was written; none for a deletion, for what was never written, and for what expired long ago.
    #[serde(with = "stored")]
    pub value: Option<Value>,
}

/// How large a key and a value are together, in bytes.
pub(crate) fn size(key: &Key, value: Option<&Value>) -> usize {
    key.as_str().len() + value.map_or(0, |value| value.as_bytes().len())
}

impl Entry {
    /// What was never written.
    pub const NEVER: Self = Self { version: Version::ZERO, value: None };

    /// How large it is with its key, in bytes.
    pub(crate) fn size(&self, key: &Key) -> usize {
        size(key, self.value.as_ref())
    }

    /// The one with the greater version. Commutative, associative and idempotent among entries of
    /// one key, since there a version has one value; none, once that has expired.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        let is_whole = other.version == self.version && self.value.is_none();
        if other.version > self.version || is_whole { other } else { self }
    }

    /// Whether it marks a deletion.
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
