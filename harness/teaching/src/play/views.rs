//! The logs and timers of the nodes, in the page's format.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::NodeId;
use serde_json::{Value, json};

use failures::system::SystemUnderTest;
use failures::view::LogView;

/// The last known log of each node, which the page displays while the node is down.
#[derive(Default)]
pub(super) struct Views {
    logs: BTreeMap<NodeId, LogView>,
}

impl Views {
    /// Records the logs of the running nodes. Must be called before each fault.
    pub(super) fn remember(&mut self, subject: &dyn SystemUnderTest) {
        let log = |&node: &NodeId| Some((node, subject.view(node)?.log?));
        self.logs.extend(subject.members().iter().filter_map(log));
    }

    /// Returns each node's log, and the times at which its election timer and its lease expire.
    pub(super) fn current(&self, subject: &dyn SystemUnderTest) -> Value {
        let expiry = |left: Duration| (subject.now() + left).as_nanos();
        let view = |&node: &NodeId| {
            let view = subject.view(node).unwrap_or_default();
            let on_disk = self.logs.get(&node).filter(|_| subject.durable(node) != Some(0));
            json!({
                "log": view.log.as_ref().or(on_disk),
                "election": view.election_in.map(expiry),
                "lease": view.lease_left.map(expiry),
            })
        };
        subject.members().iter().map(view).collect()
    }
}
