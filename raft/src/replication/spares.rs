//! Batches the messages to followers that the leader does not need for a majority.
//!
//! Only the fastest majority determines the latency of a write or a read. The other followers, the *spares*, receive
//! their entries at most once per [interval](crate::Config::with_spare_interval), which saves messages and syncs. If
//! another follower fails or slows down, a spare overtakes it and takes its place. To the protocol, a deferred message
//! is only a slow message.

use cluster::Now;

use super::progress::Progress;
use crate::StateMachine;
use crate::node::{Raft, RoleState};

impl<S: StateMachine> Raft<S> {
    /// Returns `true` if this flush must skip the spares. Otherwise starts the next interval, and selects its spares.
    pub(crate) fn defers_spares(&mut self, now: Now) -> bool {
        let RoleState::Leader(leadership) = &mut self.role else { return false };
        leadership.spares.is_deferred = false;
        // Witnesses receive entries only after the full replicas, so a full replica is never spare.
        if self.config.spare_interval.is_zero() || leadership.has_witnesses {
            return false;
        }
        if now.monotonic < leadership.spares.next_at {
            return true;
        }
        leadership.spares.next_at = now.monotonic + self.config.spare_interval;
        let followers = &mut leadership.followers;
        let mut slowest = leadership.targets.clone();
        slowest.retain(|&place| place != self.place);
        sort_slowest_first(&mut slowest, followers);
        followers.iter_mut().for_each(|follower| follower.is_spare = false);
        for place in slowest {
            let remains = |other: usize| other != place && !followers[other].is_spare;
            followers[place].is_spare =
                self.log.effective().reached(&mut Vec::new(), &self.identities.peers, remains);
        }
        false
    }
}

/// This function is not a method of `Raft`, so that the sort is not compiled again for each state machine.
fn sort_slowest_first(places: &mut [usize], followers: &[Progress]) {
    places.sort_by_key(|&it| (followers[it].matched, followers[it].round, !followers[it].is_spare));
}
