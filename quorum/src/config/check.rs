//! Validation of a configuration.

use std::time::Duration;

use cluster::{InvalidConfig, Members, Settings};

use super::Config;
use crate::layout::datacentre::{self, Datacentre};
use crate::level::Needed;

impl Config {
    /// Checks that this configuration is valid for a cluster of `members`.
    ///
    /// # Errors
    /// Returns the first invalid field, with its value and the expected range.
    pub fn check(&self, members: &Members) -> Result<(), InvalidConfig> {
        if !self.datacentres.is_empty() {
            datacentre::check(&self.datacentres, members)?;
        }
        let n = self.replication();
        let most = members.count().min(Self::REPLICATION_MAX);
        if (members.count() + 1..=Self::REPLICATION_MAX).contains(&n) {
            let expected = format!(
                "at most {most}, the number of nodes: correct the options, so that the node lists all its peers or joins them"
            );
            return Err(InvalidConfig::new("replication", n, expected));
        }
        range("replication", n, 1, most, "the nodes of the cluster, and 64")?;
        range("read_quorum", self.read_quorum(), 1, n, "the replication")?;
        range("write_quorum", self.write_quorum(), 1, n, "the replication")?;
        range("virtual_nodes", self.virtual_nodes, 1, 4096, "4096")?;
        range("hint_replay_batch", self.hint_replay_batch, 1, usize::MAX, "anything")?;
        range("operations_max", self.operations_max, 1, usize::MAX, "anything")?;
        let (bytes, bytes_max) = (self.entry_bytes_max, Self::ENTRY_BYTES_MAX);
        range("entry_bytes_max", bytes, 0, bytes_max, "the capacity of a log record")?;
        range("stale_bytes_max", self.stale_bytes_max, 1 << 10, usize::MAX, "anything")?;
        positive("timeout", self.timeout)?;
        positive("resend_interval", self.resend_interval)?;
        positive("probe_interval", self.probe_interval)?;
        if self.suspect_after < self.probe_interval {
            let value = format!("{:?}", self.suspect_after);
            let expected = format!("at least the probe interval, {:?}", self.probe_interval);
            return Err(InvalidConfig::new("suspect_after", value, expected));
        }
        Ok(())
    }

    /// Like `check`, but allows the datacentres to name nodes that have left, and to omit nodes that have joined.
    pub(crate) fn check_changed(&self, members: &Members) -> Result<(), InvalidConfig> {
        if self.datacentres.is_empty() {
            return self.check(members);
        }
        self.check(&Members::new(self.datacentres.iter().flat_map(Datacentre::nodes))?)
    }

    /// Returns the settings that must be equal on all nodes for their quorums to intersect.
    ///
    /// The member list and the zones are excluded. They change one node at a time, and key placement depends on the
    /// layout instead.
    pub(crate) fn settings(&self) -> Settings {
        let replication = match &self.datacentres[..] {
            [] => self.replication.to_string(),
            datacentres => {
                let each =
                    datacentres.iter().map(|it| format!("{} in {}", it.replication(), it.name()));
                each.collect::<Vec<_>>().join(", ")
            }
        };
        // `2` and `quorum` are the same level if there are three replicas.
        let spread = self.spread();
        let level = |level| match spread.needed(level, 0) {
            Needed::Any(count) => count.to_string(),
            Needed::Local { .. } | Needed::Each => level.to_string(),
        };
        Settings::new()
            .with("replication", replication)
            .with("read-quorum", level(self.read_level))
            .with("write-quorum", level(self.write_level))
            .with("virtual-nodes", self.virtual_nodes)
            .with("entry-bytes-max", self.entry_bytes_max)
            .with("versioning", format_args!("{:?}", self.versioning))
    }
}

fn range(
    field: &'static str,
    value: usize,
    least: usize,
    most: usize,
    most_is: &str,
) -> Result<(), InvalidConfig> {
    if (least..=most).contains(&value) {
        return Ok(());
    }
    let expected = if most == usize::MAX {
        format!("at least {least}")
    } else {
        format!("between {least} and {most} (at most {most_is})")
    };
    Err(InvalidConfig::new(field, value, expected))
}

/// Checks that `span` is at least a microsecond. With a shorter interval, a node would spend all its time on timers.
fn positive(field: &'static str, span: Duration) -> Result<(), InvalidConfig> {
    if span >= Duration::from_micros(1) {
        return Ok(());
    }
    Err(InvalidConfig::new(field, format!("{span:?}"), "at least 1µs"))
}
