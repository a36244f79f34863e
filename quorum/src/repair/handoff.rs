//! Watching the other nodes, and handing them what they missed.

use cluster::NodeId;

use crate::config::Repair;
use crate::message::Message;
use crate::node::{Out, Replica};
use crate::repair::hints::Kept;
use crate::request::Event;
use crate::storage::record::Record;
use crate::version::{Entry, Key, Version};

/// How many hints for one node are dropped with each probe, once its window is over: each is a record.
const DROPPED: usize = 4096;

impl Replica {
    pub(crate) fn note_answer(&mut self, from: NodeId, out: &mut Out) {
        if self.peers.answered(from) {
            out.emit(Event::Recovered { node: from });
        }
    }

    pub(crate) fn probe(&mut self, out: &mut Out) {
        for (node, is_newly_suspected) in self.peers.probe() {
            if is_newly_suspected {
                out.emit(Event::Suspected { node });
            }
            out.send_now(node, Message::Ping);
        }
        self.replay_hints(out);
    }

    /// Sends each node that is believed live its next few hints. They are forgotten when it
    /// acknowledges them, and sent again, after a longer wait each time, if it does not.
    fn replay_hints(&mut self, out: &mut Out) {
        if self.hints.count() == 0 {
            return;
        }
        for node in self.members.others(self.id).collect::<Vec<_>>() {
            if self.is_beyond_window(node) {
                for (key, entry) in self.hints.batch(node, DROPPED) {
                    self.forget_hint(node, &key, entry.version, out);
                    self.counts.hints_dropped += 1;
                }
            } else if self.peers.is_live(node)
                && self.hints.any_for(node)
                && self.peers.are_hints_due(node)
            {
                let batch = self.hints.batch(node, self.config.hint_replay_batch());
                self.peers.sent_hints(node, batch.len());
                for (key, entry) in batch {
                    out.send_now(node, Message::Hint { key, entry });
                }
            }
        }
    }

    /// Whether `node` has been silent for longer than it gets hints. Anti-entropy repairs it when it is back.
    fn is_beyond_window(&self, node: NodeId) -> bool {
        let silence = self.config.probe_interval().saturating_mul(self.peers.misses(node));
        silence > self.config.hint_window()
            && !self.peers.is_live(node)
            && self.config.repair() != Repair::Off
    }

    pub(crate) fn on_hint_stored(
        &mut self,
        from: NodeId,
        key: &Key,
        version: Version,
        out: &mut Out,
    ) {
        if self.forget_hint(from, key, version, out) {
            self.peers.answered_hint(from);
            self.counts.hints_replayed += 1;
            if !self.hints.any_for(from) {
                out.emit(Event::HintsDrained { node: from });
            }
        } else {
            self.counts.late += 1;
        }
    }

    /// Keeps `entry` for a replica that has not acknowledged it, if there is room.
    pub(crate) fn hint(&mut self, to: NodeId, key: &Key, entry: &Entry, out: &mut Out) -> Kept {
        if self.is_beyond_window(to) {
            return Kept::NoRoom;
        }
        let kept = self.hints.keep(to, key, entry);
        if kept == Kept::Yes {
            self.write(Record::Hinted { to, key: key.clone(), entry: entry.clone() }, out);
        }
        kept
    }

    /// Keeps `entry` for a replica that has not acknowledged it and will not be asked again. Without room it is lost.
    pub(crate) fn hint_at_last(&mut self, to: NodeId, key: &Key, entry: &Entry, out: &mut Out) {
        if self.hint(to, key, entry, out) == Kept::NoRoom {
            self.counts.hints_dropped += 1;
            out.emit(Event::HintDropped { node: to, key: key.clone() });
        }
    }

    /// Forgets a hint that a replica has acknowledged. True if there was one.
    pub(crate) fn forget_hint(
        &mut self,
        to: NodeId,
        key: &Key,
        version: Version,
        out: &mut Out,
    ) -> bool {
        let done = self.hints.done(to, key, version);
        if done {
            self.write(Record::HintDone { to, key: key.clone() }, out);
        }
        done
    }
}
