//! Detects members that run a release which cannot decode the newer [writes](crate::program::map::Write::downgrade).

use std::time::Duration;

use cluster::NodeId;
use cluster::call::Caller;
use raft::protocol::{Raft, Reply, Request};
use raft::{Configuration, ReadLevel};

use crate::program::map::{Answer, Look, Map};

/// Returns whether all members that store commands can decode every write, or `None` if that depends on a member that
/// did not reply within `timeout`.
pub(super) fn is_complete(
    here: NodeId,
    configuration: &Configuration,
    nodes: &Caller<Raft<Map>>,
    timeout: Duration,
) -> Option<bool> {
    let members = configuration.nodes();
    let others = members.difference(configuration.witnesses()).filter(|&&node| node != here);
    let ask = |&node| nodes.call(node, Request::ReadAt(ReadLevel::Local, Look::CLOCKS), timeout);
    let calls: Vec<_> = others.map(ask).collect();
    let mut is_known = !members.is_empty();
    for call in calls {
        match call.wait() {
            // The same release added this answer and the newer writes.
            Ok(Ok(Reply::Answer(Answer::Clocks(_)))) => {}
            Ok(Ok(Reply::Answer(_))) => return Some(false),
            _ => is_known = false,
        }
    }
    is_known.then_some(true)
}
