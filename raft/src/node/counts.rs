//! A node's diagnostic counters.

/// The event counters that a node reports as gauges.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) pre_votes: u64,
    pub(crate) campaigns: u64,
    pub(crate) leaderships: u64,
    /// Step-downs caused by a lost majority or a stalled disk, not by a higher term.
    pub(crate) abdications: u64,
    /// Vote requests ignored because of leader stickiness.
    pub(crate) ignored_candidates: u64,
    /// Catch-up entries received from voters during a pre-vote.
    pub(crate) borrowed: u64,
    /// Appends rejected because of a log mismatch.
    pub(crate) refusals: u64,
    /// Snapshots that this node took.
    pub(crate) snapshots: u64,
    /// Snapshots that this node began to receive.
    pub(crate) transfers: u64,
    /// Snapshot transfers that were resumed by another leader.
    pub(crate) resumed: u64,
    /// Snapshots that this node finished while it was sending a snapshot to a follower.
    pub(crate) beside: u64,
    /// Snapshots that this node received and restored.
    pub(crate) installs: u64,
    /// Received snapshots that could not be restored, and own snapshots skipped because they would be unreadable.
    pub(crate) unreadable: u64,
    /// Duplicate commands in a session.
    pub(crate) repeats: u64,
    /// Votes withheld because the other initial voters had not confirmed this node's disk.
    pub(crate) withheld: u64,
    /// Messages rejected because the leader expected the other kind (witness or full replica).
    pub(crate) misfits: u64,
    /// Messages ignored because they came from a copy or an old backup of a disk.
    pub(crate) impostors: u64,
    /// Invalid messages: sent by a non-member, malformed, or in conflict with committed entries.
    pub(crate) dropped: u64,
}
