//! Snapshots of the state machine, which allow the log to be compacted (§7).

pub(crate) mod checkpoint;
pub(crate) mod contents;
pub(crate) mod install;
pub(crate) mod transfer;
pub(crate) mod writing;

use std::fmt;
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;

use cluster::Digest;
use cluster::encoding::round_trip;
use serde::de::{DeserializeOwned, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Position;

/// Saves the state of a state machine `S` as bytes, and restores it.
///
/// The node keeps serving while it writes a snapshot. It calls [`take`](Snapshot::take) between two commands, and then
/// reads the snapshot in parts while the state machine continues to change.
///
/// A state machine that is `Clone` and serializable can use [`Image`]. A state machine that is too large to clone or
/// encode at once can share its data copy-on-write, and encode one part per [`read`](Snapshot::read). Alternatively, it
/// can encode on its own thread, and return [`Part::Later`] until bytes are ready.
///
/// Snapshots taken at the same index should have the same bytes on every node, so that a new leader can resume a
/// transfer that the previous leader began. If the bytes differ, the only consequence is that the transfer restarts.
pub trait Snapshot<S>: Clone + Send + 'static {
    /// Captures the current state of `machine`. This should be cheap, because it blocks the node.
    fn take(machine: &S) -> Self;

    /// Returns the next part of the snapshot. A part must have at least one byte, and should have about `max` bytes.
    /// Larger parts are accepted too.
    fn read(&mut self, max: usize) -> Part;

    /// Restores `machine` from the `bytes` of a snapshot. `machine` starts in the configured initial state, and is
    /// discarded after an error.
    ///
    /// # Errors
    /// Fails if the bytes are not a valid snapshot of this type of state machine.
    fn restore(machine: &mut S, bytes: &[u8]) -> Result<(), Unreadable>;

    /// Checks that `machine` can be restored from its snapshot. The default implementation always succeeds.
    ///
    /// This is called before the nodes start and before every snapshot, because an unreadable snapshot would lose the
    /// compacted log. The check blocks the node.
    ///
    /// # Errors
    /// Fails if the snapshot could not be restored.
    fn check(_machine: &S) -> Result<(), Unreadable> {
        Ok(())
    }
}

/// The result of reading from a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Part {
    /// The next bytes.
    Bytes(Vec<u8>),
    /// No bytes are ready yet. The node reads again on its next input, or at the latest on its next timer.
    Later,
    /// The end of the snapshot.
    End,
}

/// The error for a snapshot that cannot be decoded, with a description of the problem.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("unreadable snapshot: {0}")]
pub struct Unreadable(pub String);

/// A snapshot of a `Clone` and serializable state machine, encoded all at once in postcard format.
///
/// Before each snapshot, the node also encodes and decodes the state machine as a trial, which takes several times as
/// long as the snapshot and needs memory for a second copy. All of this blocks the node, and should take much less than
/// an election timeout. Larger state machines should implement their own [`Snapshot`].
///
/// Postcard is not a self-describing format. The state machine must not contain untagged, flattened or internally
/// tagged `serde` types, fields that are skipped when empty, or `serde_json::Value`.
#[derive(Clone, Debug)]
pub struct Image<S> {
    bytes: Arc<[u8]>,
    /// The number of bytes that have been read.
    read: usize,
    of: PhantomData<S>,
}

impl<S> Snapshot<S> for Image<S>
where
    S: Clone + Send + Serialize + DeserializeOwned + 'static,
{
    fn take(machine: &S) -> Self {
        Self { bytes: encode(machine).into(), read: 0, of: PhantomData }
    }

    fn read(&mut self, max: usize) -> Part {
        let end = self.read.saturating_add(max.max(1)).min(self.bytes.len());
        let part = self.bytes[self.read..end].to_vec();
        self.read = end;
        if part.is_empty() { Part::End } else { Part::Bytes(part) }
    }

    fn restore(machine: &mut S, bytes: &[u8]) -> Result<(), Unreadable> {
        *machine = decode(bytes)?;
        Ok(())
    }

    fn check(machine: &S) -> Result<(), Unreadable> {
        round_trip(machine).map_err(Unreadable)
    }
}

/// Serializes `value` in postcard format.
///
/// # Panics
/// Panics if the `Serialize` implementation of `value` fails, which does not happen for plain data.
pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("plain data is serializable")
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Unreadable> {
    cluster::encoding::read(bytes).map_err(Unreadable)
}

/// The id of a snapshot. Snapshots with the same id have the same bytes. Prints as `i7@t3+120`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotId {
    /// The position of the last entry that the snapshot covers.
    pub position: Position,
    /// The size of the snapshot, in bytes.
    pub bytes: u64,
    /// The XXH3 hash of the snapshot's bytes.
    pub digest: u64,
}

impl fmt::Debug for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}+{}", self.position, self.bytes)
    }
}

/// A chunk of a snapshot. Memory, messages and disk records share the bytes without copying.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Chunk(Arc<[u8]>);

impl From<&[u8]> for Chunk {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }
}

impl From<Vec<u8>> for Chunk {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl Deref for Chunk {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Chunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl Serialize for Chunk {
    fn serialize<T: Serializer>(&self, to: T) -> Result<T::Ok, T::Error> {
        to.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Chunk {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_byte_buf(Bytes)
    }
}

struct Bytes;

impl<'de> Visitor<'de> for Bytes {
    type Value = Chunk;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Chunk, E> {
        Ok(Chunk(bytes.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut bytes: A) -> Result<Chunk, A::Error> {
        let mut all = Vec::new();
        while let Some(byte) = bytes.next_element()? {
            all.push(byte);
        }
        Ok(all.into())
    }
}

/// The chunks of a snapshot that have been collected so far.
///
/// Invariant: the chunks are contiguous and non-empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pieces {
    /// Each chunk with its byte offset.
    chunks: Vec<(u64, Chunk)>,
    bytes: u64,
    digest: Digest,
}

impl Pieces {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn push(&mut self, chunk: Chunk) {
        if !chunk.is_empty() {
            let before = self.bytes;
            self.bytes += chunk.len() as u64;
            self.digest.write(&chunk);
            self.chunks.push((before, chunk));
        }
    }

    /// Frees the chunks if the snapshot is large, but keeps the size and digest for its id.
    pub(crate) fn let_go_if_large(&mut self) {
        if self.bytes > small_max() {
            self.chunks = Vec::new();
        }
    }

    /// Returns each chunk with its byte offset.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &(u64, Chunk)> {
        self.chunks.iter()
    }

    /// Returns the bytes from `offset` to the end of their chunk, or `None` at the end of the snapshot.
    pub(crate) fn from(&self, offset: u64) -> Option<Chunk> {
        let place = self.chunks.partition_point(|(before, _)| *before <= offset).checked_sub(1)?;
        let (before, chunk) = &self.chunks[place];
        let skipped = usize::try_from(offset - before).ok()?;
        match skipped {
            0 => Some(chunk.clone()),
            _ if skipped < chunk.len() => Some(chunk[skipped..].to_vec().into()),
            _ => None,
        }
    }

    /// Returns the id of a snapshot that consists of these bytes and ends at `position`.
    pub(crate) fn id(&self, position: Position) -> SnapshotId {
        SnapshotId { position, bytes: self.bytes, digest: self.digest.finish() }
    }

    /// Returns all bytes, concatenated.
    pub(crate) fn whole(&self) -> Vec<u8> {
        let chunks: Vec<&[u8]> = self.chunks.iter().map(|(_, chunk)| &**chunk).collect();
        chunks.concat()
    }
}

/// A complete snapshot. A large snapshot's bytes stay in memory only while they are being sent to a follower, because
/// they take as much space as the state machine.
#[derive(Clone, Debug)]
pub(crate) struct Held {
    pub(crate) id: SnapshotId,
    pub(crate) pieces: Pieces,
}

/// Returns the size in bytes up to which a snapshot stays in memory even if no follower needs it.
pub(crate) fn small_max() -> u64 {
    platform::limit("small snapshot", 1 << 20, 0..=2048) as u64
}

impl Held {
    pub(crate) fn new(position: Position, pieces: Pieces) -> Arc<Self> {
        Arc::new(Self { id: pieces.id(position), pieces })
    }

    /// Returns the form that a node retains: the whole snapshot if it is small, and otherwise only its id.
    pub(crate) fn kept(self: Arc<Self>) -> Arc<Self> {
        match self.id.bytes <= small_max() {
            true => self,
            false => Arc::new(Self { id: self.id, pieces: Pieces::default() }),
        }
    }

    /// Returns `true` if the snapshot's bytes are in memory.
    pub(crate) fn is_here(&self) -> bool {
        self.id.bytes == 0 || self.pieces.iter().len() > 0
    }
}

/// Hashes only the id, which identifies the bytes.
impl std::hash::Hash for Held {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.id.hash(state);
    }
}
