//! State fingerprints, and the normalization of ids, times and counts within a state.

use std::cell::Cell;
use std::hash::{Hash, Hasher};

use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::contract::digest::little_endian_integers;
use crate::{Members, Node, NodeId, PersistCount, Timestamp};

/// A node that the exhaustive search can explore.
///
/// **Two nodes with equal fingerprints must behave identically for all future inputs.** Omitting relevant state from
/// the fingerprint silently skips states, whereas including irrelevant state only slows the search. Each implementation
/// should justify its omissions, and [`Limits::audit`](crate::explore::Limits::audit) tests them.
pub trait Explorable:
    Node<Config: Sync, Request: Sync, Response: Sync, Message: Sync, Record: Sync, Event: Sync>
    + Clone
    + Sync
{
    /// Whether the protocol is symmetric under permutations of the node ids, so that no node is preferred because of
    /// its id.
    ///
    /// If `true`, the methods below must write ids through [`Frame::name`], and must write per-member state in the
    /// order of [`Frame::places`].
    const INTERCHANGEABLE: bool = false;

    /// Whether a node's behaviour depends on its boot seed. If `false`, [`reseed`](Self::reseed) must compensate for
    /// the seed being the same on every boot.
    const BOOT_SEED_MATTERS: bool = true;

    /// Resets the node's random number generator, if any, to `seed`. Called before every input, so that the generator
    /// is not part of the node's state.
    fn reseed(&mut self, seed: u64);

    /// Writes all state that affects the node's future behaviour.
    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint);

    /// Writes a message to the fingerprint.
    fn fingerprint_message(message: &Self::Message, _frame: &Frame<'_>, into: &mut Fingerprint) {
        message.hash(into);
    }

    /// Writes a record that is not yet durable to the fingerprint.
    fn fingerprint_record(record: &Self::Record, _frame: &Frame<'_>, into: &mut Fingerprint) {
        record.hash(into);
    }

    /// Writes the state that a boot would recover from `records`, the durable prefix of a disk. Prefixes with equal
    /// fingerprints must be equivalent regardless of the records that follow.
    fn fingerprint_disk(records: &[Self::Record], frame: &Frame<'_>, into: &mut Fingerprint) {
        records.iter().for_each(|record| Self::fingerprint_record(record, frame, into));
    }
}

/// A [`Hasher`] that computes a 128-bit fingerprint (XXH3) of a state.
///
/// With n states, the probability of any collision is about n²/2^129, or 1.5 in 10^25 for ten million states. Integers
/// are written in little-endian order.
pub struct Fingerprint {
    /// The first `written` bytes are the input. Extending a vector instead costs a fifth of the search time in test
    /// builds.
    buffer: Vec<u8>,
    written: usize,
}

impl Fingerprint {
    /// Returns the fingerprint of the data that `write` writes.
    pub fn of(write: impl FnOnce(&mut Self)) -> u128 {
        thread_local! {
            // A reusable buffer. It is taken out while in use, so that fingerprints can be nested.
            static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
        }
        let mut gathered = Self { buffer: SPARE.take(), written: 0 };
        write(&mut gathered);
        let print = xxh3_128(&gathered.buffer[..gathered.written]);
        SPARE.set(gathered.buffer);
        print
    }
}

impl Hasher for Fingerprint {
    fn finish(&self) -> u64 {
        xxh3_64(&self.buffer[..self.written])
    }

    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        let end = self.written + bytes.len();
        if end > self.buffer.len() {
            self.buffer.resize(2 * end, 0);
        }
        self.buffer[self.written..end].copy_from_slice(bytes);
        self.written = end;
    }

    little_endian_integers!();
}

/// A permutation of the nodes.
#[derive(Clone, Debug)]
pub(crate) struct Naming {
    members: Members,
    /// Maps each original member index to the permuted index.
    new: Vec<u32>,
    /// Maps each permuted index to the original member index.
    old: Vec<usize>,
}

impl Naming {
    /// Returns the identity permutation.
    pub(crate) fn plain(members: &Members) -> Self {
        let old: Vec<usize> = (0..members.count()).collect();
        Self::of(members, old)
    }

    /// Returns all permutations, starting with the identity.
    pub(crate) fn all(members: &Members) -> Vec<Self> {
        let mut orders = vec![Vec::new()];
        for count in 0..members.count() {
            orders = orders
                .iter()
                .flat_map(|order: &Vec<usize>| {
                    (0..=count).rev().map(move |place| {
                        let mut order = order.clone();
                        order.insert(place, count);
                        order
                    })
                })
                .collect();
        }
        orders.into_iter().map(|old| Self::of(members, old)).collect()
    }

    fn of(members: &Members, old: Vec<usize>) -> Self {
        let mut new = vec![0; old.len()];
        for (place, &whose) in old.iter().enumerate() {
            new[whose] = place as u32;
        }
        Self { members: members.clone(), new, old }
    }

    /// Returns the permuted index of the member at index `place`.
    pub(crate) fn place(&self, place: usize) -> u32 {
        self.new[place]
    }
}

/// A frame of reference that normalizes node ids, times and persist counts, so that equivalent states have equal
/// fingerprints.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    pub(crate) now: Timestamp,
    pub(crate) written: PersistCount,
    pub(crate) timed: bool,
    pub(crate) naming: &'a Naming,
}

impl<'a> Frame<'a> {
    /// Returns the permuted name of `node`. If nodes are interchangeable, write this instead of the id.
    pub fn name(&self, node: NodeId) -> u32 {
        match self.naming.members.index_of(node) {
            Some(place) => self.naming.place(place),
            None => node.get() | 1 << 31,
        }
    }

    /// Returns the member indexes, sorted by permuted name. Write per-member state in this order.
    pub fn places(&self) -> impl ExactSizeIterator<Item = usize> + use<'a> {
        self.naming.old.iter().copied()
    }

    /// Returns the nanoseconds until `at`, or 0 if `at` has passed. Use this for a deadline whose exact value is
    /// irrelevant after expiry.
    pub fn until(&self, at: Timestamp) -> u64 {
        if at == Timestamp::MAX {
            return u64::MAX;
        }
        at.as_nanos().saturating_sub(self.now.as_nanos())
    }

    /// Returns the nanoseconds until `at`, which are negative if `at` has passed. Use this for a time whose value still
    /// matters afterwards.
    pub fn span(&self, at: Timestamp) -> i64 {
        at.as_nanos().wrapping_sub(self.now.as_nanos()) as i64
    }

    /// Normalizes a deadline that the node observes only through its timer, and that is the node's only deadline while
    /// it is relevant.
    ///
    /// With free clocks, such a timer can fire at any step, so the result is 0. With synchronized clocks, this is the
    /// same as [`until`](Frame::until).
    pub fn alarm(&self, at: Timestamp) -> u64 {
        if self.timed { self.until(at) } else { 0 }
    }

    /// Returns a frame in which `alarm` always returns the remaining time. Use this for a node that embeds another node
    /// and shares a timer with it.
    #[must_use]
    pub fn measured(self) -> Self {
        Self { timed: true, ..self }
    }

    /// Returns the number of records persisted after `count`.
    pub fn behind(&self, count: PersistCount) -> u64 {
        self.written.0.wrapping_sub(count.0)
    }
}

/// Mixes a small number into the fingerprint `print`.
pub(crate) fn salted(print: u128, salt: u64) -> u128 {
    const ODD: u128 = 0x2360_ED05_1FC6_5DA4_4385_DF64_9FCC_F645;
    if salt == 0 {
        return print;
    }
    let mixed = (print ^ u128::from(salt).wrapping_mul(ODD)).wrapping_mul(ODD);
    mixed ^ mixed >> 64
}
