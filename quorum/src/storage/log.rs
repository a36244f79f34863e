//! The size of a node's log, which paces [compaction](super::rewrite).

use crate::storage::record::Record;

/// The number of bytes rewritten per newly logged byte, so that a rewrite finishes before the log grows much.
pub(super) const PACE: usize = 2;
/// The minimum number of extra bytes rewritten per probe round, so that a rewrite also finishes on an idle node.
const STEP: usize = 256 << 10;
/// The maximum number of probe rounds that a rewrite takes, subject to `BATCH`. The bound matters because a restart
/// discards the progress of a rewrite.
const STEPS: usize = 4096;

/// The size and the growth of a node's log, in bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    /// The approximate size of the log.
    pub(crate) bytes: usize,
    /// The number of bytes appended while handling the current input.
    pub(super) new: usize,
    /// The write budget that a rewrite has gained since the last compaction step.
    pub(super) budget: usize,
}

impl Log {
    /// Accounts for a `record` in the log.
    pub(crate) fn add(&mut self, record: &Record) {
        let bytes = record.size();
        self.bytes += bytes;
        self.new += bytes;
        self.budget = self.budget.saturating_add(bytes.saturating_mul(PACE));
    }

    /// Grants the budget for one probe round, so that a rewrite progresses without new writes. `needed` is the size of
    /// the live data.
    pub(crate) fn time_passes(&mut self, needed: usize) {
        self.budget = self
            .budget
            .saturating_add(platform::limit("rewrite step", STEP, 64..=4096).max(needed / STEPS));
    }
}
