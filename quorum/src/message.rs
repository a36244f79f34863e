//! The messages that nodes exchange.

use std::collections::BTreeMap;

use cluster::NodeId;
use serde::{Deserialize, Serialize};

use crate::layout::Layouts;
use crate::storage::record::Collected;
use crate::version::{Entry, Incarnation, Key, OpId, Version};

/// A message between nodes.
///
/// Most variants form pairs of a request and a reply. A coordinator also sends requests to itself, bypassing the
/// network. The protocol tolerates the loss, delay and duplication of any message.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Message {
    /// A liveness probe. The reply is [`Message::Pong`].
    Ping,
    /// The reply to `Ping`.
    Pong,
    /// Requests the entry of a key. The reply is [`Message::Held`].
    Read {
        /// The id of the operation.
        op: OpId,
        /// The key to read.
        key: Key,
    },
    /// The reply to `Read`, sent once the entry is durable.
    Held {
        /// The id of the operation.
        op: OpId,
        /// The replica's entry. A key that was never written has version zero.
        entry: Entry,
    },
    /// Requests the version of a key. The reply is [`Message::Tag`].
    Query {
        /// The id of the operation.
        op: OpId,
        /// The key to query.
        key: Key,
    },
    /// The reply to `Query`. The version may not be durable yet, so it serves only as an upper bound on the replica's
    /// versions.
    Tag {
        /// The id of the operation.
        op: OpId,
        /// The replica's version.
        version: Version,
    },
    /// Stores an entry, unless the replica holds a higher version. The reply is [`Message::Stored`].
    Store {
        /// The id of the operation.
        op: OpId,
        /// The key to write.
        key: Key,
        /// The entry to store.
        entry: Entry,
    },
    /// Acknowledges that the entry, or a higher version, is durable.
    Stored {
        /// The id of the operation.
        op: OpId,
        /// The version from the request.
        version: Version,
    },
    /// Delivers a write that the replica missed. The replica stores it unless it holds a higher version. The reply is
    /// [`Message::HintStored`].
    Hint {
        /// The key to write.
        key: Key,
        /// The entry to store.
        entry: Entry,
    },
    /// Acknowledges that the hinted entry, or a higher version, is durable.
    HintStored {
        /// The key of the hint.
        key: Key,
        /// The version of the hint.
        version: Version,
    },
    /// Announces that the sender booted with an empty disk, so the recipient must discard the sender's earlier replies.
    /// The reply is [`Message::Noted`].
    Emptied {
        /// The sender's incarnation.
        incarnation: Incarnation,
    },
    /// Confirms that the sender has discarded the earlier replies of the node that sent `Emptied`.
    Noted {
        /// The incarnation from the `Emptied` message.
        incarnation: Incarnation,
        /// Whether the sender has all its data, as opposed to rebuilding.
        is_whole: bool,
        /// The recipient's latest incarnation known to the sender.
        heard: Incarnation,
        /// The sender's layouts. A sender without a stored layout derives a layout from its member list, with number 0.
        layouts: Option<Box<Layouts>>,
    },
    /// Requests a page of the entries for which the sender is a replica. The reply is [`Message::Page`].
    Fetch {
        /// The id of the request.
        op: OpId,
        /// The key after which the page starts, or `None` for the first page.
        after: Option<Key>,
        /// If set, restricts the page to the keys that the sender gains in the layout with this number.
        layout: Option<u64>,
    },
    /// The reply to `Fetch`: a page of entries in key order.
    Page {
        /// The id of the request.
        op: OpId,
        /// Each key with its entry and the ballot that the sender has promised for it, or zero. The last item may be
        /// another node's key with version zero, which only marks the end of the page.
        entries: Vec<(Key, Entry, Version)>,
        /// Whether this is the last page. Any other page without entries means that the sender is rebuilding too.
        is_last: bool,
        /// The summary that replaces the tombstones that the sender has dropped.
        collected: Collected,
    },
    /// The reply to [`Message::Ping`] from a node that is rebuilding a wiped disk. The node is live, but counts towards
    /// no quorum.
    Rebuilding,
    /// The reply to [`Message::Store`] from a rebuilding node. The entry, or a higher version, is durable, but the
    /// reply counts towards no quorum.
    Kept {
        /// The id of the operation.
        op: OpId,
        /// The version from the request.
        version: Version,
    },
    /// Requests a page of the recipient's keys. The reply is [`Message::Listed`].
    List {
        /// The id of the operation.
        op: OpId,
        /// The prefix of the keys to list.
        prefix: Key,
        /// The key after which the page starts, or `None` for the first page.
        after: Option<Key>,
        /// The maximum number of keys.
        max: usize,
    },
    /// The reply to `List`: a page of keys in sorted order.
    Listed {
        /// The id of the operation.
        op: OpId,
        /// Each key with its version and whether it has a value.
        keys: Vec<(Key, Version, bool)>,
        /// Whether this is the last page.
        is_last: bool,
    },
    /// The CASPaxos prepare request for a [cell](Key::cell). The replica promises to accept no lower ballot and returns
    /// its entry. Ballot zero only reads the entry. The reply is [`Message::Promised`] or [`Message::Refused`].
    Prepare {
        /// The id of the operation.
        op: OpId,
        /// The key of the cell.
        key: Key,
        /// The ballot to promise.
        ballot: Version,
        /// The number of earlier attempts. A proposer with more attempts has priority.
        tries: u32,
    },
    /// The successful reply to `Prepare`, sent once the promise and the entry are durable.
    Promised {
        /// The id of the operation.
        op: OpId,
        /// The ballot from the request.
        ballot: Version,
        /// The replica's entry.
        entry: Entry,
        /// Whether the sender may have fetched the entry instead of accepting it. If so, the reply is no evidence that
        /// the entry was chosen.
        is_copy: bool,
    },
    /// Rejects a `Prepare` or a [`Message::Store`] for a cell, because the replica has made a conflicting promise.
    Refused {
        /// The id of the operation.
        op: OpId,
        /// The rejected ballot.
        ballot: Version,
        /// The ballot that a retry must exceed.
        promised: Version,
    },
    /// An anti-entropy request with digests of the keys that both nodes replicate. The reply is [`Message::Compared`].
    Compare {
        /// The id of the operation.
        op: OpId,
        /// The key after which the first range starts, or `None` to start at the first key.
        after: Option<Key>,
        /// Consecutive key ranges, each given by its last key and the digest of the sender's entries in the range.
        parts: Vec<(Key, u64)>,
    },
    /// The reply to `Compare`, with one result per key range. Results for the last ranges may be missing.
    Compared {
        /// The id of the operation.
        op: OpId,
        /// For each range, `None` if the digests match, and otherwise the sender's keys and versions.
        parts: Vec<Option<Vec<(Key, Version)>>>,
    },
    /// Requests the recipient's oldest unfinished operation. The reply is [`Message::UnderWay`].
    Pending {
        /// The id of the operation.
        op: OpId,
    },
    /// The reply to `Pending`: all of the sender's operations before `oldest` have ended.
    UnderWay {
        /// The id of the operation.
        op: OpId,
        /// The id of the next operation that the sender will start.
        next: OpId,
        /// The id of the oldest unfinished operation, or `next` if there is none.
        oldest: OpId,
    },
    /// Rejects a [`Message::Store`] or a [`Message::Hint`] from an incarnation that the sender has fenced off. The
    /// recipient must continue with an incarnation after `incarnation`.
    Outlived {
        /// The incarnation in the sender's fence for the recipient.
        incarnation: Incarnation,
    },
    /// A batched `Query`. The reply is a [`Message::Tag`] whose counter is at least the counter of every key.
    QueryMany {
        /// The id of the operation.
        op: OpId,
        /// The keys to query.
        keys: Vec<Key>,
    },
    /// A batched `Read`. The reply is [`Message::HeldMany`].
    ReadMany {
        /// The id of the operation. The individual reads use the following operation numbers.
        op: OpId,
        /// The keys to read.
        keys: Vec<Key>,
    },
    /// The reply to `ReadMany`, containing only durable entries. Each omitted entry follows in a separate
    /// [`Message::Held`].
    HeldMany {
        /// The id of the operation.
        op: OpId,
        /// The entries, in the order of the requested keys.
        entries: Vec<Option<Entry>>,
    },
    /// A batched `Store`. The reply is a [`Message::Stored`] with the version of the first entry.
    StoreMany {
        /// The id of the operation.
        op: OpId,
        /// The keys and entries to store.
        entries: Vec<(Key, Entry)>,
    },
    /// Instructs the recipient to drop tombstones that all replicas hold.
    Collect {
        /// The keys and versions of the tombstones.
        tombstones: Vec<(Key, Version)>,
        /// For each coordinator, the first operation whose messages may still write a collected key.
        fences: BTreeMap<NodeId, OpId>,
    },
    /// Announces the layouts that the sender uses for its requests in this incarnation.
    Layouts {
        /// The sender's incarnation.
        incarnation: Incarnation,
        /// The sender's layouts.
        layouts: Box<Layouts>,
        /// Whether the sender has fetched all its data for the next layout.
        is_filled: bool,
        /// Whether the recipient should reply with its own layouts.
        asks: bool,
    },
    /// Requests the recipient's wall-clock time. The reply is [`Message::Time`].
    ReadClock {
        /// The id of the operation.
        op: OpId,
    },
    /// The reply to `ReadClock`.
    Time {
        /// The id of the operation.
        op: OpId,
        /// The wall-clock time, in nanoseconds since the Unix epoch.
        nanos: u64,
    },
    /// Like [`Message::Stored`], for a key in [`latest`](Key::latest) of which the sender holds or held a later
    /// version.
    Superseded {
        /// The id of the operation.
        op: OpId,
        /// The version from the request.
        version: Version,
        /// The counter that the restamped write must exceed.
        counter: u64,
    },
    /// Like [`Message::StoreMany`], from another datacentre. The recipient also relays the write as
    /// [`Message::Forwarded`].
    Forward {
        /// The id of the operation.
        op: OpId,
        /// The keys and entries to store.
        entries: Vec<(Key, Entry)>,
        /// The replicas to relay the write to.
        others: Vec<NodeId>,
    },
    /// Like [`Message::StoreMany`], relayed on behalf of `coordinator`. The reply goes directly to the coordinator.
    Forwarded {
        /// The coordinator of the write.
        coordinator: NodeId,
        /// The id of the coordinator's operation.
        op: OpId,
        /// The keys and entries to store.
        entries: Vec<(Key, Entry)>,
    },
}

/// The checks that a message must pass before it is delivered.
pub(crate) enum Class {
    /// A request whose reply reports the replica's state.
    Read(OpId),
    /// A request that changes the replica's entries.
    Write(OpId),
    /// A request for the coordinator's oldest operation.
    Poll(OpId),
    /// A reply, which shows that the sender is live.
    Reply,
    Other,
}

impl Message {
    #[inline]
    pub(crate) fn class(&self) -> Class {
        match *self {
            Self::Read { op, .. }
            | Self::ReadMany { op, .. }
            | Self::Query { op, .. }
            | Self::QueryMany { op, .. }
            | Self::List { op, .. }
            | Self::Prepare { op, .. } => Class::Read(op),
            Self::Store { op, .. } | Self::StoreMany { op, .. } => Class::Write(op),
            Self::Pending { op } => Class::Poll(op),
            Self::Pong
            | Self::Rebuilding
            | Self::Promised { .. }
            | Self::Refused { .. }
            | Self::Listed { .. }
            | Self::Stored { .. }
            | Self::Kept { .. }
            | Self::Superseded { .. }
            | Self::Compared { .. }
            | Self::UnderWay { .. }
            | Self::Held { .. }
            | Self::HeldMany { .. }
            | Self::Tag { .. }
            | Self::HintStored { .. } => Class::Reply,
            _ => Class::Other,
        }
    }
}
