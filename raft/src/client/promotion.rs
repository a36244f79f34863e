//! The last step of a join.

use cluster::NodeId;

use crate::{CallError, CallErrorKind, Change, Handle, StateMachine};

impl<S: StateMachine> Handle<S> {
    /// Makes the joining node `here` a voter, or renews it if it replaces a lost voter.
    pub(crate) fn promote(&self, here: NodeId) -> Result<(), CallError> {
        let status = self.status(here).wait()?;
        match self.change(Change::AddVoter(here)).wait() {
            Ok(configuration) if configuration.votes_on(here, status.disk) => Ok(()),
            // Adding a voter again succeeds without effect while the leader has not seen its new disk.
            Ok(_) => self.change(Change::Renew(here)).wait().map(drop),
            // The leader refuses to add a witness that votes already.
            Err(error)
                if error.kind() == CallErrorKind::Witness
                    && status.configuration.votes_on(here, status.disk) =>
            {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}
