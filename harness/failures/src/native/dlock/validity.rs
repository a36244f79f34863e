//! Checks the remaining time of a lease, as replies report it, against the lock table.

use std::time::Duration;

use ::dlock::{Error, LogTime, Reply, Response};
use cluster::Cluster;

use super::{Sim, broken, resource};
use crate::checkers::guarantee::{Guarantee, Violation};
use crate::native::Ended;

/// Returns the latest log time that any node has applied. A request sent from here on cannot get an earlier timestamp.
pub(super) fn log_time(sim: &Sim) -> LogTime {
    let nodes = sim.members().iter().filter_map(|&node| sim.node(node));
    nodes.map(|node| node.table().time()).max().unwrap_or(LogTime::ZERO)
}

/// Checks that a reply reports no more time than the lease had left at `asked`, when its request was first sent.
///
/// The end of a lease never moves back, so the answering leader's table bounds it while the holder is the same.
pub(super) fn judge(sim: &Sim, end: &Ended<Response>, asked: LogTime) -> Result<(), Violation> {
    let leader = sim.node(end.node).filter(|_| sim.peek(end.node).leads());
    let Some(lock) = leader.and_then(|it| it.table().info(&resource(), asked)) else {
        return Ok(());
    };
    let reported = match &end.response {
        Some(Ok(Reply::Acquired(grant))) if grant.token == lock.token => grant.valid_for,
        Some(Ok(Reply::Info(Some(info)))) if info.token == lock.token => info.remaining,
        Some(Err(Error::Held { owner, remaining }))
            if *owner == lock.owner && lock.held_for > Duration::ZERO =>
        {
            *remaining
        }
        _ => return Ok(()),
    };
    if reported <= lock.remaining {
        return Ok(());
    }
    let what = format!("a lease with {:?} left was reported as {:?}", lock.remaining, end.response);
    broken(Guarantee::LeaseExclusion, what)
}
