//! The file format of manual actions.

use cluster::sim::MessageNumber;

use crate::scenario::case::field::{Parsed, Place};
use crate::scenario::case::nodes::Node;
use crate::scenario::manual::{Delivery, Manual};

use super::{RawStep, required, some, up_to};

impl RawStep {
    /// Reads the fields of `action`, or returns `None` if it is not a manual action.
    pub(super) fn manual(
        &mut self,
        action: &str,
        nodes: usize,
        clients: u32,
        place: Place,
    ) -> Parsed<Option<Manual>> {
        let mut message =
            || required(&mut self.message, "message", action, place).map(MessageNumber);
        Ok(Some(match action {
            "stop-clients" => Manual::StopClients,
            "start-clients" => Manual::StartClients,
            "hold-messages" => Manual::Messages(Delivery::Hold),
            "release-messages" => Manual::Messages(Delivery::Release),
            "deliver" => Manual::Messages(Delivery::Deliver(message()?)),
            "drop" => Manual::Messages(Delivery::Drop(message()?)),
            "request" => {
                let at = self.node.as_ref().map_or(place, Place::of);
                let node = required(&mut self.node, "node", action, place)?;
                Manual::Request {
                    client: up_to(&mut self.client, "client", 0, 0, clients - 1)?,
                    node: node.id(nodes).map_err(|why| (at, why))?,
                    op: required(&mut self.op, "op", action, place)?,
                }
            }
            _ => return Ok(None),
        }))
    }

    /// Sets the fields for `manual`, and returns the name of the action.
    pub(super) fn fill_manual(&mut self, manual: Manual) -> &'static str {
        match manual {
            Manual::StopClients => "stop-clients",
            Manual::StartClients => "start-clients",
            Manual::Messages(Delivery::Hold) => "hold-messages",
            Manual::Messages(Delivery::Release) => "release-messages",
            Manual::Messages(Delivery::Deliver(number)) => {
                self.message = some(number.0);
                "deliver"
            }
            Manual::Messages(Delivery::Drop(number)) => {
                self.message = some(number.0);
                "drop"
            }
            Manual::Request { client, node, op } => {
                self.client = some(client);
                self.node = some(Node::Number(node.get()));
                self.op = some(op);
                "request"
            }
        }
    }
}
