//! The rules on which the guarantees of guarded mode rest.
//!
//! A miscounted majority causes a split brain only if another node campaigns at the right time. These rules fail at the
//! step that miscounts. They compare what a leader believes about its voters with the state of those voters.

use std::collections::BTreeMap;

use cluster::{Epoch, Members, NodeId, Now};

use super::Violation;
use crate::Bully;

/// Checks each leader against the state of the other nodes.
///
/// Unlike [`Monitor`](super::Monitor), this type must observe every step.
#[derive(Debug, Default)]
pub struct StepMonitor {
    /// The voters of the leader of each epoch, and the set that these have replaced, whose lease may still last.
    voters: BTreeMap<Epoch, [Members; 2]>,
}

impl StepMonitor {
    /// Checks the nodes that are running or paused, each with the reading of its clocks at the same instant.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn observe(&mut self, running: &[(&Bully, Now)]) -> Result<(), Violation> {
        for &(leader, now) in running.iter().filter(|it| it.0.config().is_guarded()) {
            let Some(epoch) = leader.elected_epoch() else { continue };
            let (id, voters) = (leader.id(), leader.voters());
            // A voter that has recovered from the loss of its disk has promised the epoch to itself.
            let has_voted = |voter: &Bully, _| {
                let is_kept = voter.promised_to().is_some_and(|to| to == id || to == voter.id());
                voter.promised() > epoch || voter.promised() == epoch && is_kept
            };
            if !self.voters.contains_key(&epoch) && !has_majority(voters, running, has_voted) {
                return Err(Violation::election_safety(format!(
                    "{id} wins {epoch} without a majority"
                )));
            }
            let sets = self.voters.entry(epoch).or_insert_with(|| [voters.clone(), voters.clone()]);
            if sets[0] != *voters {
                *sets = [voters.clone(), sets[0].clone()];
            }
            let is_bound = |voter: &Bully, now| voter.id() == id || voter.votes_only_for(id, now);
            if leader.lease_left(now).is_some()
                && !sets.iter().any(|voters| has_majority(voters, running, is_bound))
            {
                let what =
                    format!("{id} has a lease in {epoch}, but a majority may vote for others");
                return Err(Violation::no_split_brain(what));
            }
        }
        Ok(())
    }
}

/// Returns `true` if `supports` holds for a majority of `voters`.
///
/// A voter that is down or has lost its disk counts, because it votes for no node until its earlier support has expired.
fn has_majority(
    voters: &Members,
    running: &[(&Bully, Now)],
    supports: impl Fn(&Bully, Now) -> bool,
) -> bool {
    let counts = |id: &NodeId| {
        let voter = running.iter().find(|it| it.0.id() == *id);
        voter.is_none_or(|&(voter, now)| voter.is_recovering() || supports(voter, now))
    };
    2 * voters.iter().filter(counts).count() > voters.count()
}
