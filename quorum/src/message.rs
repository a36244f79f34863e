//! What nodes tell each other.

use std::collections::BTreeMap;

use cluster::NodeId;
use serde::{Deserialize, Serialize};

use crate::layout::Layouts;
use crate::repair::tombstones::Collected;
use crate::version::{Entry, Incarnation, Key, OpId, Version};

/// What nodes tell each other.
///
/// The first of each pair is sent by a coordinator (to itself, too, without the network), the
/// second answers it. Each may be lost, delayed or doubled without harm.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Message {
    /// Are you there? Answered by [`Message::Pong`].
    Ping,
    /// I am.
    Pong,
    /// What do you hold? Answered by [`Message::Held`].
    Read {
        /// For which operation.
        op: OpId,
        /// Of which key.
        key: Key,
    },
    /// This, on disk. What was never written is an answer too, with version zero.
    Held {
        /// For which operation.
        op: OpId,
        /// What.
        entry: Entry,
    },
    /// Which version do you hold? Answered by [`Message::Tag`].
    Query {
        /// For which operation.
        op: OpId,
        /// Of which key.
        key: Key,
    },
    /// This one, though a crash may yet undo it: it bounds what exists, and promises nothing.
    Tag {
        /// For which operation.
        op: OpId,
        /// Which.
        version: Version,
    },
    /// Store this, unless you hold a greater version. Answered by [`Message::Stored`].
    Store {
        /// For which operation.
        op: OpId,
        /// Under which key.
        key: Key,
        /// What.
        entry: Entry,
    },
    /// It, or a greater version, is on my disk.
    Stored {
        /// For which operation.
        op: OpId,
        /// Which version was to be stored.
        version: Version,
    },
    /// You missed this; store it, unless you hold a greater version. Answered by
    /// [`Message::HintStored`].
    Hint {
        /// Under which key.
        key: Key,
        /// What.
        entry: Entry,
    },
    /// It, or a greater version, is on my disk.
    HintStored {
        /// Under which key.
        key: Key,
        /// Which version was to be stored.
        version: Version,
    },
    /// My disk was empty when I came up: count nothing that I have answered before. Answered by [`Message::Noted`].
    Emptied {
        /// As which time it came up.
        incarnation: Incarnation,
    },
    /// I count none of it.
    Noted {
        /// What it said.
        incarnation: Incarnation,
        /// Whether my own disk has all that it ever had.
        is_whole: bool,
        /// The last of your lives that I have heard of.
        heard: Incarnation,
        /// The sender's layouts. A sender that has none on its disk derives one from its member list, and numbers it 0.
        layouts: Option<Box<Layouts>>,
    },
    /// What do you hold of my keys? Answered by [`Message::Page`].
    Fetch {
        /// For which question.
        op: OpId,
        /// From the first key after this one on; from the first of all if that is none.
        after: Option<Key>,
        /// Only those that the sender gains by the layout of this number.
        layout: Option<u64>,
    },
    /// These, in their order.
    Page {
        /// For which question.
        op: OpId,
        /// Each key with its entry, and with the ballot that the sender has promised for it, or zero. The last one may be
        /// another node's key, with version zero: it says how far the page goes.
        entries: Vec<(Key, Entry, Version)>,
        /// Whether there are no more.
        is_last: bool,
        /// What replaces the tombstones that the sender has dropped.
        collected: Collected,
    },
    /// I am there, and count towards no quorum: my disk was emptied, and I fetch what it lacks. Answers
    /// [`Message::Ping`].
    Rebuilding,
    /// It, or a greater version, is on my disk, which was emptied: this counts towards no quorum. Answers
    /// [`Message::Store`].
    Kept {
        /// For which operation.
        op: OpId,
        /// Which version was to be stored.
        version: Version,
    },
    /// Which keys do you hold? Answered by [`Message::Listed`].
    List {
        /// For which operation.
        op: OpId,
        /// Those that begin so.
        prefix: Key,
        /// Those after this one, if there is one.
        after: Option<Key>,
        /// How many at most.
        max: usize,
    },
    /// These, in their order.
    Listed {
        /// For which operation.
        op: OpId,
        /// Each with its version, and whether it has a value.
        keys: Vec<(Key, Version, bool)>,
        /// Whether there are no more.
        is_last: bool,
    },
    /// Accept nothing below this ballot, and tell what you hold; that alone, if it is zero. Of a [cell](Key::cell). Answered
    /// by [`Message::Promised`] or [`Message::Refused`].
    Prepare {
        /// For which operation.
        op: OpId,
        /// Of which cell.
        key: Key,
        /// Which.
        ballot: Version,
        /// How often this was tried before: who has tried more often goes first.
        tries: u32,
    },
    /// So I will, and this is on my disk.
    Promised {
        /// For which operation.
        op: OpId,
        /// Which ballot.
        ballot: Version,
        /// What.
        entry: Entry,
        /// Whether the sender may have fetched it, instead of accepting it: then it is no sign that the entry is chosen.
        is_copy: bool,
    },
    /// I have promised more. Answers [`Message::Store`], too, of a cell.
    Refused {
        /// For which operation.
        op: OpId,
        /// Which ballot was too low.
        ballot: Version,
        /// What it has to exceed.
        promised: Version,
    },
    /// Do you hold the same of the keys that we both have? Answered by [`Message::Compared`].
    Compare {
        /// For which operation.
        op: OpId,
        /// From the first key after this one on; from the first of all if that is none.
        after: Option<Key>,
        /// The digest of what the sender holds up to each of these keys in turn.
        parts: Vec<(Key, u64)>,
    },
    /// Nothing, if it is the same; else what I hold, part by part. The last parts may be missing.
    Compared {
        /// For which operation.
        op: OpId,
        /// Which keys in which versions.
        parts: Vec<Option<Vec<(Key, Version)>>>,
    },
    /// What have you begun that is not over? Answered by [`Message::UnderWay`].
    Pending {
        /// For which operation.
        op: OpId,
    },
    /// Nothing older than this.
    UnderWay {
        /// For which operation.
        op: OpId,
        /// The next that I shall begin.
        next: OpId,
        /// The oldest that is not over; the next one if all are.
        oldest: OpId,
    },
    /// I take no message any more that names you by this life or an earlier one. Answers [`Message::Store`] and
    /// [`Message::Hint`].
    Outlived {
        /// Which.
        incarnation: Incarnation,
    },
    /// Which versions do you hold? Answered by [`Message::Tag`], with a counter that none of theirs exceeds.
    QueryMany {
        /// For which operation.
        op: OpId,
        /// Of which keys.
        keys: Vec<Key>,
    },
    /// What do you hold of these? Answered by [`Message::HeldMany`].
    ReadMany {
        /// For which operation; the numbers after its own are those of the keys.
        op: OpId,
        /// Of which keys.
        keys: Vec<Key>,
    },
    /// These, on disk, in the order of their keys. What is missing follows in a [`Message::Held`] of its own.
    HeldMany {
        /// For which operation.
        op: OpId,
        /// What.
        entries: Vec<Option<Entry>>,
    },
    /// Store these, unless you hold greater versions. Answered by [`Message::Stored`] with the version of the first.
    StoreMany {
        /// For which operation.
        op: OpId,
        /// What, and under which keys.
        entries: Vec<(Key, Entry)>,
    },
    /// All replicas have these tombstones: drop them.
    Collect {
        /// Of which keys, in which versions.
        tombstones: Vec<(Key, Version)>,
        /// The first operation of each coordinator whose messages may still write such a key.
        fences: BTreeMap<NodeId, OpId>,
    },
    /// I go by these, and so do my requests of this life.
    Layouts {
        /// Which it is.
        incarnation: Incarnation,
        /// Which.
        layouts: Box<Layouts>,
        /// Whether I have all that I am to hold by the next one.
        is_filled: bool,
        /// Whether I want to know the same of you.
        asks: bool,
    },
    /// What does your wall clock show? Answered by [`Message::Time`].
    ReadClock {
        /// For which operation.
        op: OpId,
    },
    /// This.
    Time {
        /// For which operation.
        op: OpId,
        /// Since 1970.
        nanos: u64,
    },
    /// As [`Message::Stored`], of a key in [`latest`](Key::latest) of which I hold or held a later version.
    Superseded {
        /// For which operation.
        op: OpId,
        /// Which version was to be stored.
        version: Version,
        /// What its counter has to exceed.
        counter: u64,
    },
    /// As [`Message::StoreMany`], from another datacentre. Pass it on as [`Message::Forwarded`].
    Forward {
        /// For which operation.
        op: OpId,
        /// What, and under which keys.
        entries: Vec<(Key, Entry)>,
        /// To which replicas.
        others: Vec<NodeId>,
    },
    /// As [`Message::StoreMany`] from that coordinator, which gets the answer.
    Forwarded {
        /// Which one.
        coordinator: NodeId,
        /// For which of its operations.
        op: OpId,
        /// What, and under which keys.
        entries: Vec<(Key, Entry)>,
    },
}
