//! Exchanges the reports in which nodes state their own locations.

use cluster::NodeId;

use super::is_unlocated;
use crate::env::Env;
use crate::layout::{Layout, Layouts};
use crate::message::Message;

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
