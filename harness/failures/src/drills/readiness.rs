//! The drill of a rolling restart that is paced only by readiness.

use cluster::CATCHING_UP;
use cluster::net::Server;
use dlock::LockNode;
use raft::Raft;

use super::machines::{Machines, id, wait};
use super::members::Replicated;
use super::store::Outcome;
use super::{Drill, Setup};
use crate::implementations::raft::Registers;

/// The number of writes that each node misses.
const MISSED: u32 = 50;
/// The number of probes without a pause. A node catches up faster than [`wait`] polls.
const PROBES: usize = 1_000;

pub(super) fn drills() -> [Drill; 2] {
    [
        Drill::on_servers::<Raft<Registers>>("rolling-restart", restart::<Raft<Registers>>),
        Drill::on_servers::<LockNode>("rolling-restart", restart::<LockNode>),
    ]
}

/// Each node misses writes while it is down. It must have them when it becomes ready, which stops the next node.
fn restart<N: Replicated>(setup: &Setup) -> Outcome {
    let mut machines = Machines::<N>::found(setup)?;
    let mut keys = Vec::new();
    for node in 0..3 {
        let other = (node + 1) % 3;
        machines.stop(node);
        for _ in 0..MISSED {
            let key = keys.len() as u32;
            machines.write(other, key)?;
            keys.push(key);
        }
        let missed = wait("the commit index", || {
            gauge(&machines.servers[other].as_ref()?.gauges()?, "committed")
        })?;
        machines.start(node)?;
        let (commit, leads) = wait("the restarted node to become ready", || {
            (0..PROBES).find_map(|_| probe(machines.servers[node].as_ref()?))
        })?;
        // A new leader has all entries, but its commit index may lag.
        if commit < missed && !leads {
            return Err(format!("{} is ready at index {commit} of {missed}", id(node)));
        }
    }
    machines.verify(0, &keys)
}

/// Returns the commit index of a ready node, and whether the node leads.
fn probe<N: Replicated>(server: &Server<N>) -> Option<(u64, bool)> {
    let standing = server.state().standing()?;
    let (leader, gauges) = (standing.leader?, server.gauges()?);
    let is_ready = gauge(&gauges, CATCHING_UP)? == 0 && server.state().standing()? == standing;
    is_ready.then_some((gauge(&gauges, "committed")?, leader == server.id()))
}

fn gauge(gauges: &[(&str, u64)], name: &str) -> Option<u64> {
    gauges.iter().find(|it| it.0 == name).map(|it| it.1)
}
