//! Anti-entropy: the incremental comparison of replicas in the background.
//!
//! A replica receives a missed write through a hint or through read repair. However, hints can be lost, and clients may
//! never read the key. Each node therefore scans its keys continuously and compares them with the other replicas:
//!
//! ```text
//!  n1 ── Compare: up to f 71, up to m 38 ──▶ n2      each number is the digest of a range's keys and versions
//!     ◀── Compared: the same; g v5, h v2 ───
//!     ── Store: h v4 ──▶
//! ```
//!
//! The scanning node sends the entries for which it has a newer version. The peer sends its own newer entries during
//! its own scan. If all replicas agree on a key range, the [tombstones](crate::repair::tombstones) in that range can be
//! dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;

use cluster::NodeId;
use cluster::explore::Fingerprint;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::config::Repair;
use crate::coordinator::hints::Hints;
use crate::env::Env;
use crate::keyspace::Keyspace;
use crate::message::Message;
use crate::mutants::{Mutant, Planted};
use crate::repair::horizon::Horizon;
use crate::repair::tombstones::Collector;
use crate::replica::LocalReplica;
use crate::storage::found::{Found, Header};
use crate::version::{Key, OpId, Version};

/// The maximum number of keys in one step.
const KEYS: usize = 2048;
/// The number of keys covered by one digest. If the digest differs, the peer lists its keys in that range.
const PART_KEYS: usize = 64;

/// Returns the approximate maximum total size of the keys in one message.
fn key_bytes_max() -> usize {
    platform::limit("compared bytes", 1 << 20, 128..=1024)
}

/// The maximum number of keys that a peer scans for one comparison. The peer may hold many keys that the sender lacks.
const LOOKED_AT: usize = 4 * KEYS;
/// The approximate maximum number of bytes sent to a stale replica in one step. `SENT_KEYS` limits the number of keys.
const SENT_BYTES: usize = 1 << 20;
const SENT_KEYS: usize = 1024;

/// The progress of a node's anti-entropy scan.
#[derive(Clone, Debug, Default)]
pub(crate) struct AntiEntropy {
    /// The last key that was compared, or `None` at the start of a scan.
    after: Option<Key>,
    step: Option<Step>,
    /// The number of probe intervals until the next step.
    due_in: u32,
    /// The storage revision at the end of the previous step. Newer writes are not sent, because they may still be in
    /// transit to the other replicas.
    settled: u64,
    /// Whether the next step has one digest per key, because a peer could not scan even the first range, or because
    /// the values that it may lack did not fit into a step.
    is_detailed: bool,
}

/// The comparison of one batch of keys.
#[derive(Clone, Debug, Hash)]
struct Step {
    op: OpId,
    parts: Vec<Part>,
    asked: BTreeSet<NodeId>,
    awaited: BTreeSet<NodeId>,
    /// The cells for which this step has started a repair read. Each cell is read once, because concurrent reads would
    /// preempt each other.
    cells: BTreeSet<Key>,
    /// Whether a replica lacks more entries than this step could send.
    has_more: bool,
    /// The number of leading parts that every reply has covered. A peer with many more keys covers fewer than all.
    covered: usize,
}

#[derive(Clone, Debug, Hash)]
struct Part {
    /// The last key in the range.
    upto: Key,
    tombstones: Vec<(Key, Version)>,
    /// Whether any peer failed to confirm that its digest for the range matches.
    differs: bool,
}

impl AntiEntropy {
    /// Returns the operation id of the step in progress, if any.
    pub(crate) fn op(&self) -> Option<OpId> {
        self.step.as_ref().map(|step| step.op)
    }

    /// Abandons the step in progress.
    pub(crate) fn stop(&mut self) {
        self.step = None;
    }

    /// Hashes the state for the model checker.
    pub(crate) fn fingerprint(&self, into: &mut Fingerprint) {
        (&self.after, &self.step, self.due_in, self.is_detailed).hash(into);
    }
}

/// Returns the digest of a key, its version and whether it has a value. The digest of a range is the sum of the digests
/// of its keys.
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

// The scanning node's side.
impl AntiEntropy {
    /// Starts the next step when it is due, ending the previous step even if replies are outstanding. Called once per
    /// probe interval.
    pub(super) fn compare(
        &mut self,
        env: &mut Env,
        replica: &mut LocalReplica,
        hints: &Hints,
        collector: &mut Collector,
        horizon: &mut Horizon,
    ) {
        let is_possible = env.is_whole() && env.is_named();
        if env.config.repair() == Repair::Off || !is_possible {
            return;
        }
        self.due_in = self.due_in.saturating_sub(1);
        if self.due_in == 0 && !collector.is_collecting() {
            self.end_step(env, replica, collector);
            self.begin_step(env, replica, hints, horizon);
        }
    }

    fn begin_step(
        &mut self,
        env: &mut Env,
        replica: &mut LocalReplica,
        hints: &Hints,
        horizon: &mut Horizon,
    ) {
        let (upto, mut expired, mut has_expired) = (horizon.at(env.now), Vec::new(), false);
        let after = self.after.clone();
        let (mut parts, mut digests) = (Vec::<Part>::new(), BTreeMap::<NodeId, Vec<u64>>::new());
        let mut bytes = 0;
        let some = replica
            .storage()
            .after(after.as_ref())
            .take(platform::limit("compared keys", KEYS, 8..=64))
            .take_while(|(key, _)| {
                let has_room = bytes < key_bytes_max();
                bytes += key.as_str().len();
                has_room
            });
        let part_keys = platform::limit("keys per digest", PART_KEYS, 1..=16);
        for (count, (key, found)) in some.enumerate() {
            if self.is_detailed || count % part_keys == 0 {
                parts.push(Part { upto: key.clone(), tombstones: Vec::new(), differs: false });
            }
            let nth = parts.len() - 1;
            parts[nth].upto = key.clone();
            let may_go = match key.keyspace() {
                Keyspace::Cell => false,
                // Keep a tombstone with a future timestamp. Once it is dropped, later writes to any key would have to
                // exceed that timestamp.
                Keyspace::Latest => {
                    !env.is_from_the_future(env.now, found.header.version.counter())
                }
                Keyspace::Register | Keyspace::Siblings => true,
            };
            if found.header.is_tombstone() && may_go {
                parts[nth].tombstones.push((key.clone(), found.header.version));
            }
            if let Some(until) = found.header.expiry.filter(|until| until.is_over(env.now.wall)) {
                has_expired = true;
                if Some(until) <= upto {
                    expired.push(key.clone());
                }
            }
            let digest = digest(&key, found.header, &env.config.planted);
            for &node in env.placement.replicas(&key).iter().filter(|&&node| node != env.id) {
                let of_node = digests.entry(node).or_default();
                of_node.resize(parts.len(), 0);
                of_node[nth] = of_node[nth].wrapping_add(digest);
            }
        }
        if has_expired && replica.storage().spilled().is_some() {
            horizon.found_on_disk();
        }
        replica.drop_values(env, expired);
        // Skip the peers that are suspected or rebuilding, and the peers that pending hints will update.
        digests.retain(|&node, _| env.counts_on(node) && !hints.any_for(node));
        let op = env.new_op();
        let asked: BTreeSet<NodeId> = digests.keys().copied().collect();
        for (node, mut digests) in digests {
            digests.resize(parts.len(), 0);
            let parts = parts.iter().map(|part| part.upto.clone()).zip(digests).collect();
            env.out.send_now(node, Message::Compare { op, after: after.clone(), parts });
        }
        let (awaited, cells, covered) = (asked.clone(), BTreeSet::new(), parts.len());
        let step = Step { op, parts, asked, awaited, cells, has_more: false, covered };
        self.step = Some(step);
        self.due_in = env.config.anti_entropy_probes();
    }

    /// Handles the reply to `Compare` by sending `from` the entries that it lacks. Returns the cells that need a repair
    /// read, and whether all peers have replied.
    pub(crate) fn on_compared(
        &mut self,
        env: &mut Env,
        replica: &LocalReplica,
        from: NodeId,
        op: OpId,
        held: &[Option<Vec<(Key, Version)>>],
    ) -> (Vec<Key>, bool) {
        let is_awaited = |step: &mut Step| step.op == op && step.awaited.remove(&from);
        let Some(mut step) = self.step.take_if(is_awaited) else {
            env.counts.late += 1;
            return (Vec::new(), false);
        };
        let bytes_max = platform::limit("repaired bytes", SENT_BYTES, 1024..=8192);
        let bytes_min = bytes_max / platform::limit("repaired keys", SENT_KEYS, 1..=16);
        let (mut room, mut after) = (bytes_max, self.after.as_ref());
        let (mut cells, mut has_guessed) = (Vec::new(), false);
        step.covered = step.covered.min(held.len());
        for (nth, part) in step.parts.iter_mut().enumerate() {
            let held = held.get(nth);
            part.differs |= held != Some(&None);
            if let Some(Some(held)) = held {
                let newer = self.newer(env, replica, from, (after, &part.upto), held);
                for (key, header) in newer {
                    if room == 0 {
                        step.has_more = true;
                        break;
                    }
                    has_guessed |= held.iter().any(|it| it.0 == key && it.1 == header.version);
                    room = room.saturating_sub(header.row.bytes().max(bytes_min));
                    if key.is_cell() {
                        if step.cells.insert(key.clone()) {
                            cells.push(key);
                        }
                        continue;
                    }
                    env.counts.repairs += 1;
                    let entry = replica.raw_entry(&key);
                    env.out.send_now(from, Message::Store { op, key, entry });
                }
            }
            after = Some(&part.upto);
        }
        // A digest of several keys does not show which value is missing, so a repetition would send the same ones.
        self.is_detailed |= step.has_more && has_guessed;
        let is_over = step.awaited.is_empty();
        self.step = Some(step);
        (cells, is_over)
    }

    /// Returns the entries between two keys that `node` lacks, given the versions that the node reported in `held`.
    fn newer(
        &self,
        env: &Env,
        replica: &LocalReplica,
        node: NodeId,
        (after, upto): (Option<&Key>, &Key),
        held: &[(Key, Version)],
    ) -> Vec<(Key, Header)> {
        let held: BTreeMap<&Key, Version> = held.iter().map(|(key, it)| (key, *it)).collect();
        let between = replica.storage().after(after).take_while(|(key, _)| key <= upto);
        let shared = between.filter(|(key, _)| env.placement.has(key, node));
        let is_settled = |found: &Found<'_>| found.revision <= self.settled;
        let shared: Vec<_> = shared.map(|(key, it)| (key, it.header, is_settled(&it))).collect();
        // If the digests differ although all versions are equal, one of the replicas has dropped a value as expired.
        let may_lack_values = shared.len() == held.len()
            && shared.iter().all(|(key, header, is_settled)| {
                *is_settled && held.get(key) == Some(&header.version)
            });
        let is_lacking = |(key, header, is_settled): &(Key, Header, bool)| match may_lack_values {
            true => header.expiry.is_some_and(|until| !until.is_over(env.now.wall)),
            false => *is_settled && held.get(key).is_none_or(|&held| held < header.version),
        };
        shared.into_iter().filter(is_lacking).map(|(key, header, _)| (key, header)).collect()
    }

    /// Ends the step and advances past the compared keys, unless a replica still lacks entries from this step. Starts
    /// collecting the tombstones that all replicas hold.
    pub(super) fn end_step(
        &mut self,
        env: &mut Env,
        replica: &LocalReplica,
        collector: &mut Collector,
    ) {
        let Some(step) = self.step.take() else { return };
        self.settled = replica.storage().revision();
        let needs_detail = step.covered == 0 && !step.parts.is_empty() && !self.is_detailed;
        if step.has_more || needs_detail {
            self.is_detailed |= needs_detail;
            self.due_in = 1;
            return;
        }
        // A single key is skipped if a peer has too many keys before it. Those reach this node through the peer's scan.
        self.after = step.parts.get(step.covered.saturating_sub(1)).map(|part| part.upto.clone());
        self.is_detailed = false;
        if !step.awaited.is_empty() {
            return;
        }
        let is_everywhere = |(key, version): &(Key, Version)| {
            let mut others = env.placement.replicas(key).iter().filter(|&&node| node != env.id);
            let is_held = |found: Found<'_>| {
                found.header.version == *version && found.persisted <= env.durable
            };
            others.all(|node| step.asked.contains(node))
                && replica.storage().find(key).is_some_and(is_held)
        };
        let alike = step.parts.iter().filter(|part| !part.differs);
        let tombstones = alike.flat_map(|part| &part.tombstones).filter(|it| is_everywhere(it));
        let tombstones: Vec<_> = tombstones.cloned().collect();
        if !tombstones.is_empty() {
            self.due_in = 1;
            collector.begin_collection(env, tombstones);
        }
    }
}

// The peer's side.
impl LocalReplica {
    /// Compares the digest of each range over the keys that this node shares with `from`. Replies with this node's keys
    /// and versions for the ranges that differ.
    pub(crate) fn on_compare(
        &self,
        env: &mut Env,
        from: NodeId,
        op: OpId,
        after: Option<&Key>,
        parts: &[(Key, u64)],
    ) {
        let mut entries = self.storage().after(after).peekable();
        let (mut looked_at, mut bytes) = (0, 0);
        let mut answer = Vec::with_capacity(parts.len());
        'parts: for (upto, theirs) in parts {
            let (mut own, mut is_safe, mut held) = (0_u64, true, Vec::new());
            let before = bytes;
            while let Some((key, found)) = entries.next_if(|(key, _)| key <= upto) {
                looked_at += 1;
                if looked_at > platform::limit("keys scanned for digests", LOOKED_AT, 64..=256) {
                    break 'parts;
                }
                if env.placement.has(&key, from) {
                    own = own.wrapping_add(digest(&key, found.header, &env.config.planted));
                    is_safe &= found.persisted <= env.durable;
                    // Omitting a key is safe: the sender then resends an entry that this node already has.
                    if bytes < key_bytes_max() {
                        bytes += key.as_str().len();
                        held.push((key, found.header.version));
                    }
                }
            }
            let differs = own != *theirs || !is_safe;
            bytes = if differs { bytes } else { before };
            answer.push(differs.then_some(held));
        }
        env.out.send_now(from, Message::Compared { op, parts: answer });
    }
}
