//! The settings that nodes compare when they connect.

use std::collections::BTreeSet;

use cluster::{Members, NodeId, Settings};

use super::Config;
use crate::StateMachine;

impl<S: StateMachine> Config<S> {
    /// Returns the settings on which safety depends.
    ///
    /// Limits that affect the replicated state are not included, because the leader writes them to the log.
    pub(crate) fn settings(&self, members: &Members) -> Settings {
        // A lease relies on followers withholding their votes for the minimum election timeout.
        let lease = match self.lease_drift_ppm {
            Some(_) => format!("{:?}", self.election_timeout.start()),
            None => "off".to_owned(),
        };
        let all: BTreeSet<NodeId> = members.iter().collect();
        Settings::new()
            .with("lease", lease)
            .with("durable-machine", self.machine.durable_opener().is_some())
            .with("trusting-disks", self.trusts_disks)
            // Nodes that disagree on the initial voters could elect separate leaders.
            .with_founding("voters", format_args!("{:?}", self.voters.as_ref().unwrap_or(&all)))
            .with_founding("witnesses", format_args!("{:?}", self.witnesses))
    }
}
