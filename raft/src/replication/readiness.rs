//! Tracks whether a node has caught up with a leader since it started, which decides its readiness.
//!
//! A node that lags may not know the latest configuration, and thus that its own disk does not count. An operator who
//! took it for ready and stopped the next node could lose the majority.

use crate::message::Append;
use crate::node::Raft;
use crate::replication::readiness_target::ReadinessTarget;
use crate::{Entry, Position, StateMachine};

impl<S: StateMachine> Raft<S> {
    /// Takes the target from a leader's first append.
    pub(crate) fn note_readiness_target(&mut self, append: &Append<S::Command>) {
        // A later leader may lack the entries up to the target of an earlier one.
        let is_outdated = |it: ReadinessTarget| it.term != append.term && self.commit < it.index;
        if self.readiness_target.is_none_or(is_outdated) {
            // A new leader's commit index may lag, but it will commit its entire log.
            let index = append.commit.max(append.prev.index);
            self.readiness_target = Some(ReadinessTarget { term: append.term, index });
        }
    }

    pub(crate) fn is_catching_up(&self) -> bool {
        let lags = self.readiness_target.is_none_or(|target| self.commit < target.index);
        self.leader.is_some() && lags || self.is_foreign()
    }

    /// Returns `true` if `append` contradicts an entry that this node has committed, and notes that.
    ///
    /// Every later leader has such an entry (§5.4.3). This node's log is therefore that of another cluster, or the
    /// cluster was restored or recovered without it.
    pub(crate) fn note_contradiction(&mut self, append: &Append<S::Command>) -> bool {
        if append.prev.index > self.commit {
            return false;
        }
        // By log matching, the last committed position decides for all earlier ones.
        let committed = append.entries.iter().take_while(|it| it.index <= self.commit);
        let Position { index, term } = committed.last().map_or(append.prev, Entry::position);
        let is_contradiction =
            self.log.term_at(index).map_or(term > self.log.base().term, |own| own != term);
        if is_contradiction {
            self.contradicted_at = Some(self.commit);
        }
        is_contradiction
    }

    /// Returns `true` if a leader has contradicted this node's log, and no snapshot has replaced the log since.
    pub(crate) fn is_foreign(&self) -> bool {
        self.contradicted_at == Some(self.commit)
    }

    /// Describes the state of a node whose log a leader has contradicted.
    pub(crate) fn foreign_log(&self) -> Option<String> {
        self.is_foreign().then(|| {
            "has committed other entries than the leader, so its journal is not of this cluster: put the right \
             directory back, or replace the node as after a lost disk"
                .into()
        })
    }
}
