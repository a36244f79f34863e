//! The log entries whose commands were not applied, which watchers must not see.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::LogIndex;

/// The indexes of duplicate commands, and of commands in sessions that had ended.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Skipped {
    /// Entries up to this index are no longer tracked.
    known_after: LogIndex,
    /// In ascending order.
    indexes: VecDeque<LogIndex>,
}

impl Skipped {
    pub(crate) fn push(&mut self, index: LogIndex) {
        self.indexes.push_back(index);
    }

    pub(crate) fn contains(&self, index: LogIndex) -> bool {
        self.indexes.binary_search(&index).is_ok()
    }

    pub(crate) fn known_after(&self) -> LogIndex {
        self.known_after
    }

    /// Stops tracking the entries up to `base`.
    pub(crate) fn compact(&mut self, base: LogIndex) {
        self.known_after = self.known_after.max(base);
        self.indexes.drain(..self.indexes.partition_point(|&index| index <= base));
    }
}
