//! The leader's lease in guarded mode, computed from the voters' acknowledgements.

use std::collections::VecDeque;
use std::time::Duration;

use cluster::{Members, NodeId, Timestamp};

use crate::message::Round;
use crate::mutants::{Mutant, Planted};

/// A time-limited right to act as leader.
///
/// ```text
///   leader   sends #7 ───────────── lease ───────────▶|  ends
///                 \                                      (leader's clock, shortened by drift)
///   voter          ▼ receives #7 ──── bound ─────────────▶|  may vote for another node
/// ```
/// A voter is bound to the leader from the moment it receives a round. The lease starts earlier, when the leader sends
/// the round, and is shortened by the maximum clock drift, so the lease expires first. Any two majorities share a
/// voter, so no other node can hold a lease at the same time.
///
/// Invariant: `rounds` is sorted by both round number and time.
#[derive(Clone, Debug)]
pub(crate) struct Lease {
    span: Duration,
    own: usize,
    /// The number of other nodes that form a majority together with this node.
    others_needed: usize,
    /// The rounds sent within the last `span`, with their send times.
    rounds: VecDeque<(Round, Timestamp)>,
    /// For each member, the send time of the latest round that it acknowledged.
    supports: Vec<Option<Timestamp>>,
    /// The expiry time, derived from `supports` or inherited from the previous voters.
    until: Option<Timestamp>,
    planted: Planted,
}

impl Lease {
    /// Creates the lease of node `own`, with no acknowledgements yet. An acknowledgement is valid for `span`.
    pub(crate) fn new(own: NodeId, members: &Members, span: Duration, planted: Planted) -> Self {
        let others_needed = members.majority() - 1;
        Self {
            span,
            own: members.index_of(own).expect("a node is a member of its cluster"),
            others_needed,
            rounds: VecDeque::new(),
            supports: vec![None; members.count()],
            until: (others_needed == 0).then_some(Timestamp::MAX),
            planted,
        }
    }

    /// Returns a lease that only `voters` can renew. It inherits the remaining time of this lease, up to one `span`.
    pub(crate) fn continued(&self, own: NodeId, voters: &Members, now: Timestamp) -> Self {
        let next = Self::new(own, voters, self.span, self.planted);
        Self { until: next.until.max(Some(now + self.grantable(now))), ..next }
    }

    /// Returns `true` if a majority has acknowledged a round of this lease.
    pub(crate) fn has_majority(&self) -> bool {
        self.majority_word().is_some()
    }

    /// Returns the rounds sent within the last `span`, with their send times.
    pub(crate) fn rounds(&self) -> &VecDeque<(Round, Timestamp)> {
        &self.rounds
    }

    /// Returns, for each member, the send time of the latest round that it acknowledged.
    pub(crate) fn supports(&self) -> &[Option<Timestamp>] {
        &self.supports
    }

    /// Records that `round` is sent no earlier than `now`.
    pub(crate) fn sent(&mut self, round: Round, now: Timestamp) {
        while self.rounds.front().is_some_and(|&(_, at)| at + self.span <= now) {
            self.rounds.pop_front();
        }
        self.rounds.push_back((round, now));
    }

    /// Returns `true` if `round` was sent and is recent enough to be tracked.
    pub(crate) fn knows(&self, round: Round) -> bool {
        self.sent_at(round).is_some()
    }

    /// Records that the member at index `voter` acknowledged `round`.
    ///
    /// Returns `false` and changes nothing if the round was never sent or is too old.
    pub(crate) fn support(&mut self, voter: usize, round: Round, now: Timestamp) -> bool {
        let mut sent_at = self.sent_at(round);
        if self.planted.is(Mutant::StaleAckCounts) {
            sent_at = self.rounds.back().map(|&(_, at)| at);
        }
        if self.planted.is(Mutant::LeaseFromReply) {
            sent_at = sent_at.map(|_| now);
        }
        let Some(sent_at) = sent_at else { return false };
        let support = &mut self.supports[voter];
        if *support < Some(sent_at) {
            *support = Some(sent_at);
            self.until = self.until.max(self.majority_word());
        }
        true
    }

    /// Returns `true` if the member at index `voter` acknowledged a round sent within the last `span`.
    pub(crate) fn is_backed_by(&self, voter: usize, now: Timestamp) -> bool {
        self.supports[voter].is_some_and(|at| at + self.span > now)
    }

    /// Returns the expiry time, or `None` if a majority has not acknowledged any round yet.
    pub(crate) fn until(&self) -> Option<Timestamp> {
        self.until
    }

    /// Returns the longest lead that the leader can grant at `now`.
    pub(crate) fn grantable(&self, now: Timestamp) -> Duration {
        // A single-node cluster has an infinite lease. Limit the lead anyway, because members may be added later.
        self.until.map_or(Duration::ZERO, |until| until.since(now)).min(self.span)
    }

    fn majority_word(&self) -> Option<Timestamp> {
        if self.others_needed == 0 {
            return Some(Timestamp::MAX);
        }
        let mut others: Vec<Timestamp> = self
            .supports
            .iter()
            .enumerate()
            .filter_map(|(index, at)| at.filter(|_| index != self.own))
            .collect();
        // Form a majority from the newest acknowledgements. The oldest of these determines the expiry.
        others.sort_unstable_by(|a, b| b.cmp(a));
        others.get(self.others_needed - 1).map(|&at| at + self.span)
    }

    pub(crate) fn is_valid(&self, now: Timestamp) -> bool {
        self.until().is_some_and(|until| until > now)
    }

    fn sent_at(&self, round: Round) -> Option<Timestamp> {
        let place = self.rounds.binary_search_by_key(&round, |&(sent, _)| sent).ok()?;
        Some(self.rounds[place].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPAN: Duration = Duration::from_millis(100);

    fn at(millis: u64) -> Timestamp {
        Timestamp::from_millis(millis)
    }

    fn lease(members: usize) -> Lease {
        let members = Members::first(members).unwrap();
        Lease::new(NodeId::new(1), &members, SPAN, Planted::default())
    }

    #[test]
    fn lease_starts_at_the_send_time_of_the_latest_round_acknowledged_by_a_majority() {
        let mut lease = lease(5);
        lease.sent(Round::new(7), at(10));
        lease.sent(Round::new(8), at(30));
        lease.sent(Round::new(9), at(50));
        assert!(lease.support(1, Round::new(9), at(60)));
        assert_eq!(lease.until(), None);
        assert!(lease.support(2, Round::new(7), at(60)));
        assert_eq!(lease.until(), Some(at(110)));
        assert!(lease.support(3, Round::new(8), at(60)));
        assert_eq!(lease.until(), Some(at(130)));
        assert!(lease.is_valid(at(129)) && !lease.is_valid(at(130)));
    }

    #[test]
    fn unknown_duplicate_and_stale_acks_do_not_extend_the_lease() {
        let mut lease = lease(3);
        lease.sent(Round::new(7), at(10));
        lease.sent(Round::new(8), at(30));
        assert!(!lease.support(1, Round::new(6), at(40)));
        assert!(!lease.support(1, Round::new(99), at(40)));
        assert_eq!(lease.until(), None);
        lease.support(1, Round::new(8), at(40));
        lease.support(1, Round::new(8), at(90));
        lease.support(1, Round::new(7), at(90));
        assert_eq!(lease.until(), Some(at(130)));
        // The leader's own acknowledgement is not counted twice.
        lease.support(0, Round::new(8), at(40));
        assert_eq!(lease.until(), Some(at(130)));
    }

    #[test]
    fn expired_rounds_are_discarded() {
        let mut lease = lease(3);
        for count in 0..10_000 {
            lease.sent(Round::new(count), at(count));
        }
        assert!(lease.rounds.len() <= 101);
        assert!(!lease.knows(Round::new(0)));
    }

    #[test]
    fn single_node_lease_is_valid_without_acks() {
        assert!(lease(1).is_valid(at(1_000_000)));
    }
}
