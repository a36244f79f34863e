//! Finds the datacentre and zone of a node that joined after this node was configured.
//!
//! The first of these sources that names a node determines its location:
//!
//! 1. This node's configuration.
//! 2. The next layout, and then the current layout.
//! 3. The node's own configuration, which it reports as a [tentative](Layouts::tentative) layout.
//!
//! Quorums are counted by the layout alone, so nodes may disagree about a location. A location only affects the layouts
//! that this node proposes, the routes of its messages, and its timeouts.

mod reports;

use std::collections::BTreeMap;

use cluster::NodeId;

use crate::layout::datacentre::Datacentre;
use crate::layout::{Layout, Layouts};

/// The sources of locations other than the layouts.
#[derive(Clone, Debug)]
pub(crate) struct Topology {
    configured: Vec<Datacentre>,
    /// The latest report of each node.
    reports: BTreeMap<NodeId, Layout>,
}

impl Topology {
    pub(crate) fn new(configured: &[Datacentre]) -> Self {
        Self { configured: configured.to_vec(), reports: BTreeMap::new() }
    }

    /// Returns the configured datacentres, extended by all nodes whose location is known.
    pub(crate) fn datacentres(&self, layouts: &Layouts) -> Vec<Datacentre> {
        let mut known = self.configured.clone();
        let stored = layouts.next.iter().chain([&layouts.current]);
        let holders = stored.flat_map(|it| it.nodes().into_iter().map(move |node| (node, it)));
        for (node, source) in holders.chain(self.reports.iter().map(|(&node, it)| (node, it))) {
            if is_unlocated(&known, node) {
                let pairs = known.iter_mut().zip(&source.datacentres);
                pairs.for_each(|(own, theirs)| own.copy_node(node, theirs));
            }
        }
        known
    }
}

/// Returns `true` if there are `datacentres`, and none of them contains `node`.
pub(crate) fn is_unlocated(datacentres: &[Datacentre], node: NodeId) -> bool {
    !datacentres.is_empty() && datacentres.iter().all(|it| it.zone_of(node).is_none())
}
