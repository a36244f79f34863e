//! Comparing what replicas hold, some keys at a time.
//!
//! A replica gets what it missed as a hint, or when the key is read. But a node may lose its hints, and clients may never
//! read the key. So each node goes through its keys, again and again, and asks the other replicas whether they hold the
//! same:
//!
//! ```text
//!  n1 ── Compare: up to f 71, up to m 38 ──▶ n2      a number is the digest of some keys with their versions
//!     ◀── Compared: the same; g v5, h v2 ───
//!     ── Store: h v4 ──▶
//! ```
//! It sends what is newer. What the other one has newer, that one sends when it goes through its own keys. And where all
//! replicas hold the same, their [tombstones](crate::repair::tombstones) may go.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;

use cluster::explore::Fingerprint;
use cluster::{NodeId, Now};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::config::Repair;
use crate::keyspace::Keyspace;
use crate::message::Message;
use crate::mutants::{Mutant, Planted};
use crate::node::{Out, Replica};
use crate::storage::found::{Found, Header};
use crate::version::{Key, OpId, Version};

/// How many keys a node goes through at a time.
const KEYS: usize = 2048;
/// How many of them have a digest together: if it differs, the other node names its own.
const PART_KEYS: usize = 64;
/// About how many bytes of keys a message names at most.
const KEY_BYTES: usize = 1 << 20;
/// How many keys the other node looks at for that, at most: it may hold many that the first one lacks.
const LOOKED_AT: usize = 4 * KEYS;
/// About how many bytes are sent to a replica that lacks them, at a time, and how many keys.
const SENT_BYTES: usize = 1 << 20;
const SENT_KEYS: usize = 1024;

/// How far a node has come.
#[derive(Clone, Debug, Default)]
pub(crate) struct AntiEntropy {
    /// The last key of those that were compared; none before the first.
    after: Option<Key>,
    step: Option<Step>,
    /// With which probe the next step begins.
    due_in: u32,
    /// How many changes the storage had seen when the last step began: what is newer may be on its way to all.
    settled: u64,
}

/// Some keys that are being compared.
#[derive(Clone, Debug, Hash)]
struct Step {
    op: OpId,
    parts: Vec<Part>,
    asked: BTreeSet<NodeId>,
    awaited: BTreeSet<NodeId>,
    /// The cells that are read so that replicas hold them alike: once each, for readers of one cell outbid each other.
    cells: BTreeSet<Key>,
    /// Whether a replica lacks more than it was sent.
    has_more: bool,
}

#[derive(Clone, Debug, Hash)]
struct Part {
    /// The last key.
    upto: Key,
    tombstones: Vec<(Key, Version)>,
    /// Whether a node has answered that it holds something else.
    differs: bool,
}

impl AntiEntropy {
    /// The operation that is under way, if one is.
    pub(crate) fn op(&self) -> Option<OpId> {
        self.step.as_ref().map(|step| step.op)
    }

    /// Gives up the step that is under way.
    pub(crate) fn stop(&mut self) {
        self.step = None;
    }

    /// What makes its state, for the search of every schedule.
    pub(crate) fn fingerprint(&self, into: &mut Fingerprint) {
        (&self.after, &self.step, self.due_in).hash(into);
    }
}

/// Of one key with its version, and whether it has a value. Those of several are added up.
fn digest(key: &Key, header: Header, planted: &Planted) -> u64 {
    if planted.is(Mutant::ComparesKeys) {
        return xxh3_64(key.as_str().as_bytes());
    }
    let (version, op) = (header.version, header.version.op());
    let mut bytes = [0; 25];
    bytes[..8].copy_from_slice(&version.counter().to_le_bytes());
    bytes[8..12].copy_from_slice(&version.writer().get().to_le_bytes());
    bytes[12..16].copy_from_slice(&op.incarnation.get().to_le_bytes());
    bytes[16..24].copy_from_slice(&op.count.to_le_bytes());
    bytes[24] = u8::from(header.is_tombstone());
    xxh3_64_with_seed(key.as_str().as_bytes(), xxh3_64(&bytes))
}

// The node that goes through its keys.
impl Replica {
    /// With each probe: begins the next step when it is due. If a node has not answered the last one, that is over.
    pub(crate) fn compare(&mut self, now: Now, out: &mut Out) {
        let is_possible = self.is_whole() && self.is_named() && !self.is_layout_changing();
        if self.config.repair() == Repair::Off || !is_possible {
            return;
        }
        self.anti_entropy.due_in = self.anti_entropy.due_in.saturating_sub(1);
        if self.anti_entropy.due_in == 0 && !self.tombstones.are_collected() {
            self.end_step(out);
            self.begin_step(now, out);
        }
    }

    fn begin_step(&mut self, now: Now, out: &mut Out) {
        let (horizon, mut expired, mut has_expired) = (self.horizon.at(now), Vec::new(), false);
        let after = self.anti_entropy.after.clone();
        let (mut parts, mut digests) = (Vec::<Part>::new(), BTreeMap::<NodeId, Vec<u64>>::new());
        let mut bytes = 0;
        let some = self.storage.after(after.as_ref()).take(KEYS).take_while(|(key, _)| {
            let has_room = bytes < KEY_BYTES;
            bytes += key.as_str().len();
            has_room
        });
        for (count, (key, found)) in some.enumerate() {
            if count % PART_KEYS == 0 {
                parts.push(Part { upto: key.clone(), tombstones: Vec::new(), differs: false });
            }
            let nth = parts.len() - 1;
            parts[nth].upto = key.clone();
            let may_go = match key.keyspace() {
                Keyspace::Cell => false,
                // All later writes of any key would have to exceed its stamp.
                Keyspace::Latest => !self.is_from_the_future(now, found.header.version.counter()),
                Keyspace::Register | Keyspace::Siblings => true,
            };
            if found.header.is_tombstone() && may_go {
                parts[nth].tombstones.push((key.clone(), found.header.version));
            }
            if let Some(until) = found.header.expiry.filter(|until| until.is_over(now.wall)) {
                has_expired = true;
                if Some(until) <= horizon {
                    expired.push(key.clone());
                }
            }
            let digest = digest(&key, found.header, &self.config.planted);
            for &node in self.placement.replicas(&key).iter().filter(|&&node| node != self.id) {
                let of_node = digests.entry(node).or_default();
                of_node.resize(parts.len(), 0);
                of_node[nth] = of_node[nth].wrapping_add(digest);
            }
        }
        if has_expired && self.storage.spilled().is_some() {
            self.horizon.found_on_disk();
        }
        self.drop_values(expired, out);
        // To those that are away nothing is to be said, and others are told by hints what they missed.
        digests.retain(|&node, _| self.counts_on(node) && !self.hints.any_for(node));
        let op = self.new_op();
        let asked: BTreeSet<NodeId> = digests.keys().copied().collect();
        for (node, mut digests) in digests {
            digests.resize(parts.len(), 0);
            let parts = parts.iter().map(|part| part.upto.clone()).zip(digests).collect();
            out.send_now(node, Message::Compare { op, after: after.clone(), parts });
        }
        let (awaited, cells) = (asked.clone(), BTreeSet::new());
        let step = Step { op, parts, asked, awaited, cells, has_more: false };
        self.anti_entropy.step = Some(step);
        self.anti_entropy.due_in = self.config.anti_entropy_probes();
    }

    /// Sends `from` what it lacks of the keys that it was asked for.
    pub(crate) fn on_compared(
        &mut self,
        now: Now,
        from: NodeId,
        op: OpId,
        held: &[Option<Vec<(Key, Version)>>],
        out: &mut Out,
    ) {
        let is_awaited = |step: &mut Step| step.op == op && step.awaited.remove(&from);
        let Some(mut step) = self.anti_entropy.step.take_if(is_awaited) else {
            self.counts.late += 1;
            return;
        };
        let (mut room, mut after) = (SENT_BYTES, self.anti_entropy.after.as_ref());
        let mut cells = Vec::new();
        for (nth, part) in step.parts.iter_mut().enumerate() {
            let held = held.get(nth);
            part.differs |= held != Some(&None);
            if let Some(Some(held)) = held {
                let newer = self.newer(now, from, (after, &part.upto), held);
                for (key, header) in newer {
                    if room == 0 {
                        step.has_more = true;
                        break;
                    }
                    room = room.saturating_sub(header.row.bytes().max(SENT_BYTES / SENT_KEYS));
                    if key.is_cell() {
                        if step.cells.insert(key.clone()) {
                            cells.push(key);
                        }
                        continue;
                    }
                    self.counts.repairs += 1;
                    let entry = self.raw_entry(&key);
                    out.send_now(from, Message::Store { op, key, entry });
                }
            }
            after = Some(&part.upto);
        }
        cells.into_iter().for_each(|key| self.mend_cell(now, key, out));
        let is_over = step.awaited.is_empty();
        self.anti_entropy.step = Some(step);
        if is_over {
            self.end_step(out);
        }
    }

    /// Returns the entries between two keys that `node` lacks, given the versions that it has `held`.
    fn newer(
        &self,
        now: Now,
        node: NodeId,
        (after, upto): (Option<&Key>, &Key),
        held: &[(Key, Version)],
    ) -> Vec<(Key, Header)> {
        let held: BTreeMap<&Key, Version> = held.iter().map(|(key, it)| (key, *it)).collect();
        let between = self.storage.after(after).take_while(|(key, _)| key <= upto);
        let shared = between.filter(|(key, _)| self.placement.has(key, node));
        let is_settled = |found: &Found<'_>| found.revision <= self.anti_entropy.settled;
        let shared: Vec<_> = shared.map(|(key, it)| (key, it.header, is_settled(&it))).collect();
        // If the digests differ although all versions are equal, one of the replicas has dropped a value as expired.
        let may_lack_values = shared.len() == held.len()
            && shared.iter().all(|(key, header, is_settled)| {
                *is_settled && held.get(key) == Some(&header.version)
            });
        let is_lacking = |(key, header, is_settled): &(Key, Header, bool)| match may_lack_values {
            true => header.expiry.is_some_and(|until| !until.is_over(now.wall)),
            false => *is_settled && held.get(key).is_none_or(|&held| held < header.version),
        };
        shared.into_iter().filter(is_lacking).map(|(key, header, _)| (key, header)).collect()
    }

    /// Goes on to the next keys, unless a replica lacks more of these.
    fn end_step(&mut self, out: &mut Out) {
        let Some(step) = self.anti_entropy.step.take() else { return };
        self.anti_entropy.settled = self.storage.revision();
        if step.has_more {
            self.anti_entropy.due_in = 1;
            return;
        }
        self.anti_entropy.after = step.parts.last().map(|part| part.upto.clone());
        if !step.awaited.is_empty() {
            return;
        }
        let is_everywhere = |(key, version): &(Key, Version)| {
            let mut others = self.placement.replicas(key).iter().filter(|&&node| node != self.id);
            let is_held = |found: Found<'_>| {
                found.header.version == *version && found.persisted <= self.durable
            };
            others.all(|node| step.asked.contains(node))
                && self.storage.find(key).is_some_and(is_held)
        };
        let alike = step.parts.iter().filter(|part| !part.differs);
        let tombstones = alike.flat_map(|part| &part.tombstones).filter(|it| is_everywhere(it));
        let tombstones: Vec<_> = tombstones.cloned().collect();
        if !tombstones.is_empty() {
            self.anti_entropy.due_in = 1;
            self.begin_collection(tombstones, out);
        }
    }
}

// The others.
impl Replica {
    /// Answers for each part what it holds of the keys that are also of `from`, or that it is the same.
    pub(crate) fn on_compare(
        &self,
        from: NodeId,
        op: OpId,
        after: Option<&Key>,
        parts: &[(Key, u64)],
        out: &mut Out,
    ) {
        if !self.is_whole() || self.is_layout_changing() {
            return;
        }
        let mut entries = self.storage.after(after).peekable();
        let (mut looked_at, mut bytes) = (0, 0);
        let mut answer = Vec::with_capacity(parts.len());
        'parts: for (upto, theirs) in parts {
            let (mut own, mut is_safe, mut held) = (0_u64, true, Vec::new());
            let before = bytes;
            while let Some((key, found)) = entries.next_if(|(key, _)| key <= upto) {
                looked_at += 1;
                if looked_at > LOOKED_AT {
                    break 'parts;
                }
                if self.placement.has(&key, from) {
                    own = own.wrapping_add(digest(&key, found.header, &self.config.planted));
                    is_safe &= found.persisted <= self.durable;
                    // What it does not name it is sent, and knows already.
                    if bytes < KEY_BYTES {
                        bytes += key.as_str().len();
                        held.push((key, found.header.version));
                    }
                }
            }
            let differs = own != *theirs || !is_safe;
            bytes = if differs { bytes } else { before };
            answer.push(differs.then_some(held));
        }
        out.send_now(from, Message::Compared { op, parts: answer });
    }
}
