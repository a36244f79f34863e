//! The records that a node persists.

use cluster::{Effects, NodeId};
use serde::{Deserialize, Serialize};

use crate::log::entries::Entries;
use crate::message::Message;
use crate::snapshot::{Chunk, SnapshotId};
use crate::{NodeMetadata, Position, Term};

/// The first record of a snapshot. It contains all persistent state except the snapshot's own bytes, which follow in
/// [`Record::Piece`]s.
///
/// Once all pieces are written, the records before the checkpoint are redundant.
#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint<C> {
    /// The position of the last entry that the snapshot covers.
    pub position: Position,
    /// The node's term.
    pub term: Term,
    /// The candidate that the node voted for in that term.
    pub vote: Option<NodeId>,
    /// The entries after `position`, which may be none. A long log continues in [`Record::Rest`].
    pub entries: Entries<C>,
    /// The node's metadata.
    pub papers: NodeMetadata,
}

/// A record that a node writes to its disk.
#[derive(Clone, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record<C> {
    /// The node's new term and vote.
    Ballot {
        /// The term.
        term: Term,
        /// The candidate that the node voted for in that term.
        vote: Option<NodeId>,
    },
    /// Entries that replace the log from the index of the first entry onward. Never empty.
    Entries(Entries<C>),
    /// The start of a snapshot (§7).
    Checkpoint(Box<Checkpoint<C>>),
    /// The next chunk of the snapshot that the last checkpoint began.
    Piece {
        /// The byte offset of `chunk` in the snapshot.
        offset: u64,
        /// The snapshot data.
        chunk: Chunk,
        /// The snapshot's id if this is the last chunk, and `None` otherwise.
        id: Option<SnapshotId>,
    },
    /// The node's new metadata.
    Papers(NodeMetadata),
    /// Further entries that did not fit into the last checkpoint, in order. Recovery ignores them if that checkpoint's
    /// snapshot was never finished, and uses the earlier log instead.
    Rest(Entries<C>),
}

/// The effects of a node with the response type `P` and the event type `E`.
pub(crate) type Outbox<C, P, E> = Effects<Message<C>, Record<C>, P, E>;
