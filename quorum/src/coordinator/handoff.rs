//! Hinted handoff.

use cluster::NodeId;

use crate::config::Repair;
use crate::coordinator::hints::{Hints, Kept};
use crate::env::{Common, Env};
use crate::message::Message;
use crate::request::Event;
use crate::storage::record::Record;
use crate::version::{Entry, Key, Version};

/// The maximum number of hints dropped per node and probe interval after the hint window has passed. Each drop writes a
/// log record.
const DROPPED: usize = 4096;

impl Hints {
    /// Sends the next batch of hints to each live node. A hint is removed when the node acknowledges it, and is
    /// otherwise resent with backoff.
    pub(super) fn replay_hints(&mut self, env: &mut Env) {
        if self.count() == 0 {
            return;
        }
        for node in env.members.others(env.id).collect::<Vec<_>>() {
            if self.is_beyond_window(env, node) {
                let count = platform::limit("dropped hints", DROPPED, 1..=16);
                for (key, entry) in self.batch(node, count, usize::MAX) {
                    self.forget_hint(env, node, &key, entry.version);
                    env.counts.hints_dropped += 1;
                }
            } else if env.peers.is_live(node) && self.any_for(node) && env.peers.are_hints_due(node)
            {
                let count = env.config.hint_replay_batch();
                let batch = self.batch(node, count, env.peers.next_hint_bytes(node));
                let is_cut = batch.len() < count.min(self.count_for(node));
                env.peers.sent_hints(node, batch.len(), is_cut);
                for (key, entry) in batch {
                    env.out.send_now(node, Message::Hint { key, entry });
                }
            }
        }
    }

    /// Returns `true` if `node` has been unresponsive for longer than the hint window. Anti-entropy repairs the node
    /// when it returns.
    fn is_beyond_window(&self, env: &Common, node: NodeId) -> bool {
        let silence = env.config.probe_interval().saturating_mul(env.peers.misses(node));
        silence > env.config.hint_window()
            && !env.peers.is_live(node)
            && env.config.repair() != Repair::Off
    }

    pub(crate) fn on_hint_stored(
        &mut self,
        env: &mut Env,
        from: NodeId,
        key: &Key,
        version: Version,
    ) {
        if self.forget_hint(env, from, key, version) {
            env.peers.answered_hint(from);
            env.counts.hints_replayed += 1;
            if !self.any_for(from) {
                env.out.emit(Event::HintsDrained { node: from });
            }
        } else {
            env.counts.late += 1;
        }
    }

    /// Stores `entry` as a hint for the replica `to`, if the hint limits allow it.
    pub(crate) fn hint(&mut self, env: &mut Env, to: NodeId, key: &Key, entry: &Entry) -> Kept {
        if env.awaits_table || self.is_beyond_window(env, to) {
            return Kept::NoRoom;
        }
        let kept = self.keep(to, key, entry);
        if kept == Kept::Yes {
            env.write(Record::Hinted { to, key: key.clone(), entry: entry.clone() });
        }
        kept
    }

    /// Stores `entry` as a hint for a replica that will get no further resend. If the hint does not fit, reports it as
    /// dropped.
    pub(super) fn hint_at_last(&mut self, env: &mut Env, to: NodeId, key: &Key, entry: &Entry) {
        if self.hint(env, to, key, entry) == Kept::NoRoom {
            env.counts.hints_dropped += 1;
            env.out.emit(Event::HintDropped { node: to, key: key.clone() });
        }
    }

    /// Removes the hint for `to` and `key` unless it is newer than `version`. Returns `true` if a hint was removed.
    pub(super) fn forget_hint(
        &mut self,
        env: &mut Env,
        to: NodeId,
        key: &Key,
        version: Version,
    ) -> bool {
        let done = self.done(to, key, version);
        if done {
            env.write(Record::HintDone { to, key: key.clone() });
        }
        done
    }

    /// Removes the hints for keys that have moved away from their target node.
    pub(crate) fn forget_moved(&mut self, env: &mut Env) {
        let lost = self.iter().filter(|(to, key, _)| !env.places(key, *to));
        let lost: Vec<_> = lost.map(|(to, key, entry)| (to, key.clone(), entry.version)).collect();
        for (to, key, version) in lost {
            self.forget_hint(env, to, &key, version);
        }
    }
}
