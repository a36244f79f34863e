//! Rare states of a replicated store without a leader.

use ::quorum::{Replica, Request};

use crate::system::Seen;

use super::{Marks, gauge};

/// The names of the rare states.
pub(crate) const CATALOGUE: &[&str] = &[
    "a node keeps a hint for another",
    "a node keeps a hint for each of three keys",
    "a hint has been delivered",
    "a node is suspected",
    "a suspected node is trusted again",
    "a reader writes back",
    "a reader repairs a replica",
    "an operation fails for want of replicas",
    "an operation ends for want of time",
    "a request to a replica is sent again",
    "an answer comes after its operation has ended",
    "three operations are under way at one node",
    "a node boots with keys on its disk",
    "a client asks: Get",
    "a client asks: Put",
    "a client asks: Delete",
    "a client asks: Status",
    "a client asks: Read",
    "a client asks: Write",
    "a client asks: List",
    "a client asks: Layout",
    "a client asks: Replace",
    "a client asks: Usage",
    "a hint is dropped",
];

/// Returns the catalogue index for `request`. Every request type has an entry, which forces the suite to send it.
pub(crate) fn asked(request: &Request) -> usize {
    match request {
        Request::Get { .. } => 13,
        Request::Put { .. } => 14,
        Request::Delete { .. } => 15,
        Request::Status => 16,
        Request::Read { .. } => 17,
        Request::Write { .. } => 18,
        Request::List { .. } => 19,
        Request::Layout { .. } => 20,
        Request::Replace { .. } => 21,
        Request::Usage => 22,
    }
}

/// The state of a node at the previous observation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Last {
    incarnation: u32,
    hints: usize,
    suspects: bool,
    /// The highest node id in the cluster, or zero before the first observation.
    highest: u32,
}

/// Marks the rare states that the node has reached since `last`, and updates `last`.
pub(crate) fn notice(last: &mut Last, (_, node, _): Seen<'_, Replica>, marks: &mut Marks) {
    let before = *last;
    // The suite numbers nodes from 1, and the first layout contains all of them.
    let highest = match before.highest {
        0 => node.layouts().current.nodes().into_iter().max().map_or(0, cluster::NodeId::get),
        known => known,
    };
    let mut members = (1..=highest).map(cluster::NodeId::new);
    *last = Last {
        incarnation: node.incarnation().get(),
        hints: node.hint_count(),
        highest,
        suspects: members.any(|peer| !node.believes_live(peer)),
    };
    if last.incarnation != before.incarnation {
        marks.set_if(12, before.incarnation > 0 && node.entries().next().is_some());
        return;
    }
    marks.set_if(0, last.hints > 0);
    marks.set_if(1, last.hints >= 3);
    marks.set_if(2, last.hints < before.hints);
    marks.set_if(3, last.suspects);
    marks.set_if(4, before.suspects && !last.suspects);
}

/// Marks the rare states that a node's gauges indicate.
pub(crate) fn notice_gauges(gauges: &[(&'static str, u64)], marks: &mut Marks) {
    marks.set_if(5, gauge(gauges, "write-backs") > 0);
    marks.set_if(6, gauge(gauges, "repairs") > 0);
    marks.set_if(7, gauge(gauges, "unavailable") > 0);
    marks.set_if(8, gauge(gauges, "timeouts") > 0);
    marks.set_if(9, gauge(gauges, "resends") > 0);
    marks.set_if(10, gauge(gauges, "late") > 0);
    marks.set_if(11, gauge(gauges, "operations") >= 3);
    marks.set_if(23, gauge(gauges, "hints-dropped") > 0);
}
