//! The last step of a join.

use std::time::Duration;

use cluster::{NodeId, Role};

use crate::{CallError, CallErrorKind, Change, Handle, StateMachine};

/// The time that a node has for naming the leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// The reason why an attempt to complete a join has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PromotionError {
    #[error("no node knows a leader")]
    Leaderless,
    #[error(transparent)]
    Call(#[from] CallError),
}

impl<S: StateMachine> Handle<S> {
    /// Makes the joining node `here` a voter, or renews it if it replaces a lost voter. A learner stays a learner.
    pub(crate) fn promote(&self, here: NodeId) -> Result<(), PromotionError> {
        let leader = self.find_leader().ok_or(PromotionError::Leaderless)?;
        let leader = self.status(leader).wait()?;
        // A node may still name a former leader, such as the node that `here` replaces.
        if leader.role != Role::Leader {
            return Err(PromotionError::Leaderless);
        }
        if leader.configuration.learners().contains(&here) {
            return Ok(());
        }
        let status = self.status(here).wait()?;
        match self.change(Change::AddVoter(here)).wait() {
            Ok(configuration) if configuration.votes_on(here, status.disk) => {}
            // Adding a voter again succeeds without effect while the leader has not seen its new disk.
            Ok(_) => drop(self.change(Change::Renew(here)).wait()?),
            // The leader refuses to add a witness that votes already.
            Err(error)
                if error.kind() == CallErrorKind::Witness
                    && status.configuration.votes_on(here, status.disk) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn find_leader(&self) -> Option<NodeId> {
        let brief = self.with_timeout(LEADER_TIMEOUT);
        self.members().iter().find_map(|&node| brief.status(node).wait().ok()?.leader)
    }
}
