//! Executes the steps of a script, including those that control clients and messages.

use cluster::Unsupported;

use crate::clients::Worker;
use crate::scenario::case::Action;
use crate::scenario::manual::{Delivery, Manual};

use super::Run;

impl Run {
    /// Executes `action` immediately.
    ///
    /// # Errors
    /// Returns [`Unsupported`] if the implementation does not support the action, if a client cannot send the request,
    /// or if the message is not held.
    pub fn perform(&mut self, action: &Action) -> Result<(), Unsupported> {
        match action {
            Action::Move(wanted) => self.make(wanted),
            Action::Manual(manual) => self.control(*manual),
        }
    }

    /// Returns whether each client is paused, by client number.
    pub fn paused_clients(&self) -> Vec<bool> {
        self.clients.iter().map(Worker::is_paused).collect()
    }

    /// Returns control to the clients and the network.
    pub(super) fn end_manual_control(&mut self) -> Result<(), Unsupported> {
        if self.subject.held_messages().is_some() {
            self.subject.control_messages(Delivery::Release)?;
        }
        self.stop_clients(false);
        Ok(())
    }

    fn control(&mut self, manual: Manual) -> Result<(), Unsupported> {
        self.reached = None;
        self.was_manual = true;
        match manual {
            Manual::StopClients => self.stop_clients(true),
            Manual::StartClients => self.stop_clients(false),
            Manual::Messages(delivery) => self.subject.control_messages(delivery)?,
            Manual::Request { client, node, op } => {
                let index = client as usize;
                let sent = if index < self.clients.len() {
                    self.with_client(index, |client, context| client.request(context, node, op))
                } else {
                    Err("the client does not exist")
                };
                let fault = format!("the request of client {client}");
                sent.map_err(|reason| Unsupported { fault, reason })?;
            }
        }
        Ok(())
    }

    fn stop_clients(&mut self, stopped: bool) {
        self.clients.iter_mut().for_each(|client| client.set_stopped(stopped));
    }
}
