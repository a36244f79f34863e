//! Schedules the audits, in which the replicas hash their whole states at the same index, and compares the results.
//!
//! Idle replicas are at the same index anyway. Busy replicas audit before the first command of each period of the log's
//! time. Each node derives its period from the cost of its last audit. Periods are powers of two, so they line up.

use std::time::Duration;

use cluster::Timestamp;

use super::digests::Digests;
use super::stamped::Stamp;
use crate::{LogIndex, Raft, StateMachine};

const PERIOD_MIN: Duration = Duration::from_secs(8);
/// The pause after an audit, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 100;

#[derive(Default)]
pub(super) struct Audits {
    pub(super) hashes: Digests,
    /// The index of the last conclusive comparison, and whether a majority agreed on another state than this node's.
    verdict: (LogIndex, bool),
    running_since: Option<Timestamp>,
    ended_at: Option<Timestamp>,
    pause: Duration,
    /// The time of a command in the current period.
    period_millis: Option<u64>,
    /// The applied index at the last call of `is_due_while_idle`.
    seen: LogIndex,
}

impl Audits {
    pub(super) fn is_new_period(&self, stamp: Stamp) -> bool {
        let period = self.pause.max(PERIOD_MIN).as_secs().next_power_of_two() * 1000;
        self.period_millis.is_none_or(|millis| millis / period != stamp.millis / period)
    }

    /// Enters the period of `stamp`. Returns `true` if an audit is due.
    pub(super) fn enter_period(&mut self, stamp: Stamp) -> bool {
        self.period_millis.replace(stamp.millis).is_some() && self.running_since.is_none()
    }

    /// Returns `true` if nothing was applied since the last call, and an audit is due.
    pub(super) fn is_due_while_idle(&mut self, now: Timestamp, applied: LogIndex) -> bool {
        let is_repeated = self.hashes.latest().is_some_and(|(index, _)| index == applied);
        let pause = if is_repeated { self.pause.max(PERIOD_MIN) } else { self.pause };
        std::mem::replace(&mut self.seen, applied) == applied
            && self.running_since.is_none()
            && self.ended_at.is_none_or(|ended| ended + pause <= now)
    }

    pub(super) fn begin(&mut self, now: Timestamp) {
        self.running_since = Some(now);
    }

    /// Returns `false` if the audit was of a state that a snapshot has replaced.
    pub(super) fn end(&mut self, now: Timestamp) -> bool {
        let Some(since) = self.running_since.take() else { return false };
        (self.ended_at, self.pause) = (Some(now), now.since(since) * PAUSE_FACTOR);
        true
    }

    /// Compares the voters' hashes at `index`. Returns `true` if this node has just been outvoted.
    pub(super) fn judge<S: StateMachine>(&mut self, index: LogIndex, core: &Raft<S>) -> bool {
        let Some(own) = self.hashes.own(index).filter(|_| index >= self.verdict.0) else {
            return false;
        };
        let voters = core.configuration().voters() - core.configuration().witnesses();
        let hash = |&node| if node == core.id { Some(own) } else { self.hashes.of(node, index) };
        let hashes = Vec::from_iter(voters.iter().filter_map(hash));
        let is_common =
            |hash: &&u64| 2 * hashes.iter().filter(|it| it == hash).count() > voters.len();
        let is_outvoted = match hashes.iter().find(is_common) {
            None if hashes.len() < voters.len() => return false,
            common => common.is_some_and(|&common| common != own),
        };
        !std::mem::replace(&mut self.verdict, (index, is_outvoted)).1 && is_outvoted
    }

    pub(super) fn is_outvoted(&self) -> bool {
        self.verdict.1
    }

    pub(super) fn problem(&self) -> Option<String> {
        let advice =
            ". A majority agrees on another state, so replace this node like a lost machine";
        Some(self.hashes.problem()? + if self.is_outvoted() { advice } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_audit_lengthens_the_pause_and_the_period() {
        let (mut audits, at) = (Audits::default(), Timestamp::from_millis);
        let stamp = |millis| Stamp { millis, ..Stamp::default() };
        assert!(!audits.enter_period(stamp(0)) && !audits.end(at(0)));
        assert_eq!([7_999, 8_000].map(|it| audits.is_new_period(stamp(it))), [false, true]);
        audits.begin(at(0));
        assert!(!audits.enter_period(stamp(40_000)), "an audit is running");
        assert!(!audits.is_due_while_idle(at(100), LogIndex::ZERO) && audits.end(at(200)));
        assert_eq!([63_999, 64_000].map(|it| audits.is_new_period(stamp(it))), [false, true]);
        let due = [(20_199, 0), (20_200, 0), (30_000, 1), (30_000, 1)]
            .map(|(time, applied)| audits.is_due_while_idle(at(time), LogIndex::new(applied)));
        assert_eq!(due, [false, true, false, true]);
    }
}
