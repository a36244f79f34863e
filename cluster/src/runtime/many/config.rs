//! The configuration of a multi-group node, which must be the same on all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use super::GroupId;
use super::bundles::Limits;
use super::mutants::Planted;
use crate::InvalidConfig;

/// The configuration of a multi-group node, including the configuration of each group.
///
/// | setting | default |
/// |---|---|
/// | [`tick`](Config::with_tick) | 5 ms |
/// | [`bundle_max`](Config::with_bundle_max) | 1024 messages |
/// | [`bundle_bytes_max`](Config::with_bundle_bytes_max) | 4 MiB |
/// | [`spare`](Config::with_spare) | 4096 records |
#[derive(Clone, Debug)]
pub struct Config<C> {
    pub(super) groups: BTreeMap<GroupId, C>,
    pub(super) tick: Duration,
    pub(super) limits: Limits,
    pub(super) spare: u64,
    pub(super) planted: Planted,
}

impl<C> Config<C> {
    /// Creates a configuration from the groups and their configurations. If an id occurs twice, the last entry wins.
    pub fn new(groups: impl IntoIterator<Item = (GroupId, C)>) -> Self {
        Self {
            groups: groups.into_iter().collect(),
            tick: Duration::from_millis(5),
            limits: Limits { messages: 1024, bytes: 4 << 20 },
            spare: 4096,
            planted: Planted::default(),
        }
    }

    /// Applies `change` to the configuration of each group.
    #[must_use]
    pub fn map(mut self, mut change: impl FnMut(GroupId, C) -> C) -> Self {
        let groups = self.groups.into_iter();
        self.groups = groups.map(|(group, config)| (group, change(group, config))).collect();
        self
    }

    /// Returns the groups in ascending order.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = GroupId> + '_ {
        self.groups.keys().copied()
    }

    /// Sets the timer granularity. Deadlines are rounded up to a multiple of `tick`, so that nearby timers fire
    /// together and their messages share a bundle. Keep this well below the heartbeat interval. Zero disables rounding.
    #[must_use]
    pub fn with_tick(mut self, tick: Duration) -> Self {
        self.tick = tick;
        self
    }

    /// Sets the maximum number of messages in a bundle. Must be at least 1.
    #[must_use]
    pub fn with_bundle_max(mut self, messages: usize) -> Self {
        self.limits.messages = messages;
        self
    }

    /// Sets the maximum total size of the messages in a bundle, as measured by
    /// [`Node::message_size`](crate::Node::message_size). Must be at least 1. A bundle with a single message may be
    /// larger.
    ///
    /// A transport's frame limit must allow for this size plus a few bytes per message, and also for the largest single
    /// message of a group.
    #[must_use]
    pub fn with_bundle_bytes_max(mut self, bytes: usize) -> Self {
        self.limits.bytes = bytes;
        self
    }

    /// Sets the number of records by which the log may exceed twice the number of live records before lagging groups
    /// are copied. A smaller value saves disk space but causes more copying.
    #[must_use]
    pub fn with_spare(mut self, records: u64) -> Self {
        self.spare = records;
        self
    }

    /// Enables a planted bug, for testing the checkers.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn plant(mut self, mutant: super::Mutant) -> Self {
        self.planted = Planted::of(mutant);
        self
    }

    /// Returns the maximum size of a bundle, including an estimated overhead per message.
    pub(super) fn bundle_max(&self) -> usize {
        const MESSAGE_HEAD: usize = 16;
        let heads = self.limits.messages.saturating_mul(MESSAGE_HEAD);
        self.limits.bytes.saturating_add(heads)
    }

    pub(super) fn validate(&self) -> Result<(), InvalidConfig> {
        for (field, value) in [
            ("groups", self.groups.len()),
            ("bundle_max", self.limits.messages),
            ("bundle_bytes_max", self.limits.bytes),
        ] {
            if value == 0 {
                return Err(InvalidConfig::new(field, value, "at least 1"));
            }
        }
        Ok(())
    }
}
