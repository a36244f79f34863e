//! The messages between nodes that run durable machines.

use serde::{Deserialize, Serialize};

use crate::{Chunk, DiskId, LogIndex, Term};

/// A message that only nodes with a durable machine exchange.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub struct MachineMessage(pub(super) Body);

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) enum Body {
    /// Requests the part of a snapshot at `offset`. A new `id` with an offset of zero requests a new snapshot. The
    /// response is `Part` or `Gone`.
    Fetch { id: u64, offset: u64 },
    /// A part of a snapshot, with the sender's current term.
    Part { id: u64, term: Term, part: Part },
    /// The snapshot has expired, or the machine could not read it.
    Gone { id: u64 },
    /// The digest of the sender's machine at `index`, which also shows that the machine is responsive. There is no response.
    Digest { disk: DiskId, index: LogIndex, digest: Option<u64> },
    /// The hash of the sender's whole state at `index`. It is sent only after the first stamped command.
    Audit { disk: DiskId, index: LogIndex, hash: Option<u64> },
}

/// The bit of a digest's index that a node sets if it supports stamps. Such a node also hashes other columns than
/// 7e28fff, which accepts the message but never reaches the index.
pub(super) const SUPPORTS_STAMPS: u64 = 1 << 63;

/// A part of a snapshot stream. Between nodes, the stream consists of the length of a bookmark (eight bytes,
/// little-endian), the bookmark, and the machine's snapshot.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) offset: u64,
    pub(super) chunk: Chunk,
    /// The XXH3 hash of the whole stream. Set only in the last part.
    pub(super) checksum: Option<u64>,
}

impl Part {
    pub(super) fn end(&self) -> u64 {
        self.offset + self.chunk.len() as u64
    }
}

impl MachineMessage {
    /// Returns the approximate encoded size, in bytes.
    pub(crate) fn size(&self) -> usize {
        match &self.0 {
            Body::Part { part, .. } => size_of::<Self>() + part.chunk.len(),
            Body::Fetch { .. } | Body::Gone { .. } | Body::Digest { .. } | Body::Audit { .. } => {
                size_of::<Self>()
            }
        }
    }
}

impl Body {
    pub(super) fn wrap<R>(self) -> cluster::Extended<R, MachineMessage> {
        cluster::Extended::Extension(MachineMessage(self))
    }
}
