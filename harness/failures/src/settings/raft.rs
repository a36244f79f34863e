//! The settings of `raft`.

use std::ops::RangeInclusive;
use std::time::Duration;

use ::raft::{Config, StateMachine};

use super::{Draws, TRUSTING_DISKS, millis};

/// Returns election timeouts that do not exceed the default, so that the usual availability deadline still applies.
pub(super) fn election_timeouts() -> [RangeInclusive<Duration>; 2] {
    [[100, 200], [130, 290]].map(millis).map(|[least, most]| least..=most)
}

pub(crate) fn vary<S: StateMachine>(draws: Draws<Config<S>>) -> Draws<Config<S>> {
    draws
        .set("election_timeout", &election_timeouts(), Config::with_election_timeout)
        .set("heartbeat", &millis([20, 30]), Config::with_heartbeat)
        .set("lease", &[false], |config, _| config.without_lease())
        .set("disk_patience", &[0, 2, 8], Config::with_disk_patience)
        .set("entry_bytes_max", &[16, 64], Config::with_entry_bytes_max)
        .set("chunk_bytes", &[512, 4096], Config::with_chunk_bytes)
        .set(TRUSTING_DISKS, &[true], |config, _| config.trusting_disks())
        .limit("pre_vote", &[false], Config::with_pre_vote)
        // Leases require both stickiness and check-quorum.
        .limit("stickiness", &[false], |config, on| config.without_lease().with_stickiness(on))
        .limit("check_quorum", &[false], |config, on| config.without_lease().with_check_quorum(on))
        .limit("rank", &[2, 3], |config, ranks| config.with_rank(move |node| node.get() % ranks))
        .limit("entries_max", &[1, 3, 16], Config::with_entries_max)
        .limit("inflight_max", &[1, 2, 8], Config::with_inflight_max)
        .limit("append_bytes_max", &[16, 64], Config::with_append_bytes_max)
        .limit("inflight_bytes_max", &[32, 256], Config::with_inflight_bytes_max)
        .limit("pending_max", &[2, 4, 16], Config::with_pending_max)
        .limit("pending_bytes_max", &[64, 256], Config::with_pending_bytes_max)
        .limit("sessions_max", &[2, 3], Config::with_sessions_max)
        .limit("snapshot_every", &[2, 5, 12], Config::with_snapshot_every)
        .limit("snapshot_bytes", &[64, 256], Config::with_snapshot_bytes)
        .limit("keep_behind", &[0, 1, 4], Config::with_keep_behind)
        .limit("lag_max", &[8, 30], Config::with_lag_max)
        .limit("kept_bytes_max", &[0, 128], Config::with_kept_bytes_max)
        .set("spare_interval", &millis([2, 10]), Config::with_spare_interval)
}
