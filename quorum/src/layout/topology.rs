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

use std::collections::BTreeMap;

use cluster::NodeId;

use crate::env::Env;
use crate::layout::datacentre::Datacentre;
use crate::layout::{Layout, Layouts};
use crate::message::Message;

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

impl Env<'_> {
    /// Requests a report from each member that no other source names. Called once per probe interval, so that a node
    /// can correct its location by restarting.
    pub(crate) fn request_locations(&mut self) {
        let is_asked = |&node: &NodeId| {
            is_unlocated(&self.topology.configured, node) && !self.layouts.current.contains(node)
        };
        for node in self.members.others(self.id).filter(is_asked).collect::<Vec<_>>() {
            self.report_location(node, true);
        }
    }

    /// Stores the `report` of `from`, and replies with this node's report if the peer `asks` for it.
    pub(crate) fn on_location(&mut self, from: NodeId, report: Layout, asks: bool) {
        if asks {
            self.report_location(from, false);
        }
        match report.is_shaped_as(&self.layouts.current) {
            true => drop(self.topology.reports.insert(from, report)),
            false => self.counts.dropped += 1,
        }
    }

    fn report_location(&mut self, to: NodeId, asks: bool) {
        let layouts = Box::new(Layouts::first(&self.members, &self.config).tentative());
        let incarnation = self.incarnation;
        self.out.send_now(to, Message::Layouts { incarnation, layouts, is_filled: false, asks });
    }
}
