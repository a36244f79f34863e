//! Log replication (§5.3): the leader's side, the follower's side, and applying entries to the state machine.

pub(crate) mod apply;
pub(crate) mod disk_watch;
pub(crate) mod follower;
pub(crate) mod leader;
pub(crate) mod leadership;
pub(crate) mod progress;
pub(crate) mod proposals;
pub(crate) mod readiness;
pub(crate) mod readiness_target;
pub(crate) mod skipped;
pub(crate) mod spares;
