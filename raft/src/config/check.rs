//! Validation of a configuration.

use cluster::store::RECORD_MAX;
use cluster::{InvalidConfig, Members};

use super::Config;
use crate::{Snapshot, StateMachine};

/// The upper limit for the payload of one record, in bytes. It is half of the journal's record limit, because sizes are
/// estimated by the state machine and every entry also has a header.
const CARRIED_MAX: usize = RECORD_MAX / 2;

impl<S: StateMachine> Config<S> {
    /// Checks that these settings are valid for `members`.
    ///
    /// # Errors
    /// Returns an error that names the invalid setting, its value and the expected values.
    pub fn validate(&self, members: &Members) -> Result<(), InvalidConfig> {
        self.check_values()?;
        self.check_voters(members)
    }

    /// Checks the settings that do not depend on the member list.
    pub(crate) fn check_values(&self) -> Result<(), InvalidConfig> {
        if self.heartbeat.is_zero() {
            return Err(InvalidConfig::new("heartbeat", "0", "a nonzero duration"));
        }
        let (low, high) = (*self.election_timeout.start(), *self.election_timeout.end());
        if low <= self.heartbeat || high <= low {
            let expected = format!(
                "a range that starts above the heartbeat interval ({:?}) and ends above its start",
                self.heartbeat
            );
            let value = format!("{:?}", self.election_timeout);
            return Err(InvalidConfig::new("election_timeout", value, expected));
        }
        for (field, value) in [
            ("entries_max", self.entries_max),
            ("inflight_max", self.inflight_max),
            ("pending_max", self.pending_max),
            ("pending_bytes_max", self.pending_bytes_max),
            ("entry_bytes_max", self.entry_bytes_max),
            ("append_bytes_max", self.append_bytes_max),
            ("inflight_bytes_max", self.inflight_bytes_max),
        ] {
            if value == 0 {
                return Err(InvalidConfig::new(field, value, "at least 1"));
            }
        }
        if self.spare_interval > self.heartbeat / 2 {
            let value = format!("{:?}", self.spare_interval);
            return Err(InvalidConfig::new(
                "spare_interval",
                value,
                "at most half of the heartbeat interval",
            ));
        }
        if self.lease_drift_ppm.is_some() && !(self.stickiness && self.check_quorum) {
            let expected = "stickiness and check_quorum to be on as well";
            return Err(InvalidConfig::new("lease", "on", expected));
        }
        for (field, value) in [
            ("snapshot_every", self.snapshot_every),
            ("snapshot_bytes", self.snapshot_bytes),
            ("chunk_bytes", self.chunk_bytes as u64),
            ("sessions_max", u64::from(self.sessions_max)),
        ] {
            if value == 0 {
                return Err(InvalidConfig::new(field, value, "at least 1"));
            }
        }
        self.check_records()?;
        if self.lag_max < self.keep_behind {
            let expected = format!("at least {}, the value of keep_behind", self.keep_behind);
            return Err(InvalidConfig::new("lag_max", self.lag_max, expected));
        }
        if let Err(unreadable) = S::Snapshot::check(&self.machine) {
            let expected = "a state machine that can be restored from its snapshot";
            return Err(InvalidConfig::new("machine", unreadable, expected));
        }
        Ok(())
    }

    fn check_voters(&self, members: &Members) -> Result<(), InvalidConfig> {
        let first = self.first_configuration(members);
        if first.voters().is_empty() || first.voters().iter().any(|&node| !members.contains(node)) {
            let expected = format!(
                "a non-empty subset of the nodes {:?}; omit the setting if the cluster exists",
                members.as_slice()
            );
            return Err(InvalidConfig::new("voters", format!("{:?}", first.voters()), expected));
        }
        let strangers = !self.witnesses.is_subset(first.voters());
        if strangers || first.too_many_witnesses().is_some() {
            let value = format!("{:?}", self.witnesses);
            let expected = format!("at most half of the voters {:?}", first.voters());
            return Err(InvalidConfig::new("witnesses", value, expected));
        }
        Ok(())
    }

    /// Checks that the largest record that these settings allow fits into a journal.
    fn check_records(&self) -> Result<(), InvalidConfig> {
        let carried = [
            ("entry_bytes_max", self.entry_bytes_max),
            ("append_bytes_max", self.append_bytes_max),
            ("chunk_bytes", self.chunk_bytes),
        ];
        match carried.into_iter().find(|&(_, bytes)| bytes > CARRIED_MAX) {
            Some((field, bytes)) => {
                let expected = format!("at most {CARRIED_MAX}, the limit for a journal record");
                Err(InvalidConfig::new(field, bytes, expected))
            }
            None => Ok(()),
        }
    }
}
