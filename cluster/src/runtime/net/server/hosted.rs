//! The interfaces through which a server uses its node without knowing the node's type.

use std::sync::Arc;

use super::intake::{PLACE, RequestGate, RequestIntake};
use super::session::Session;
use crate::net::node::NetNode;
use crate::net::refusal::Refused;
use crate::net::transport::context::NetContext;
use crate::net::transport::frame::{self, Frame};
use crate::runtime::threads::host::FailureNotice;
use crate::runtime::threads::mailbox::{Control, Mail, News, OnDelivered};
use crate::runtime::threads::workers::{Panic, WorkerPool};
use crate::{InvalidConfig, Members, Node, NodeId, Settings};

/// A protocol with its configuration. The methods correspond to the items of [`Node`].
pub(crate) trait Protocol: Send {
    fn pattern(&self) -> &'static str;
    fn tracks_disks(&self) -> bool;
    fn changes_members(&self) -> bool;
    fn message_max(&self) -> usize;
    fn settings(&self, members: &Members) -> Settings;
    fn configured_voters(&self, members: &Members) -> Option<Members>;
    fn founders(&self) -> Option<Members>;
    fn holds_only_copies(&self) -> bool;
    fn validate(&self, members: &Members) -> Result<(), InvalidConfig>;
    fn validate_changed(&self, members: &Members) -> Result<(), InvalidConfig>;
}

pub(crate) struct Configured<N: Node>(pub(crate) N::Config);

impl<N: Node> Protocol for Configured<N> {
    fn pattern(&self) -> &'static str {
        N::PATTERN
    }

    fn tracks_disks(&self) -> bool {
        N::TRACKS_DISKS
    }

    fn changes_members(&self) -> bool {
        N::CHANGES_MEMBERS
    }

    fn message_max(&self) -> usize {
        N::message_max(&self.0)
    }

    fn settings(&self, members: &Members) -> Settings {
        N::settings(&self.0, members)
    }

    fn configured_voters(&self, members: &Members) -> Option<Members> {
        N::configured_voters(&self.0, members)
    }

    fn founders(&self) -> Option<Members> {
        N::founders(&self.0)
    }

    fn holds_only_copies(&self) -> bool {
        N::holds_only_copies(&self.0)
    }

    fn validate(&self, members: &Members) -> Result<(), InvalidConfig> {
        N::validate(&self.0, members)
    }

    fn validate_changed(&self, members: &Members) -> Result<(), InvalidConfig> {
        N::validate_changed(&self.0, members)
    }
}

/// The inbox of a node. Messages and requests wake no worker, so the caller must [run the node](Workers::run_inline).
pub(crate) trait Inbox: Send + Sync {
    fn gate(&self) -> &Arc<RequestGate>;

    /// Decodes and delivers a message from a peer. Drops the message if the buffers are full.
    fn deliver(&self, from: NodeId, frame: &Frame<'_>, net: &NetContext) -> Result<(), Refused>;

    /// Decodes and submits a request from a client.
    fn request(&self, session: &Arc<Session>, frame: &Frame<'_>) -> Result<(), Refused>;

    fn tell(&self, news: News);

    /// Returns `false` if the host has stopped.
    fn control(&self, control: Control) -> bool;

    fn has_mail(&self) -> bool;
}

impl<N: NetNode> Inbox for RequestIntake<N> {
    fn gate(&self) -> &Arc<RequestGate> {
        &self.gate
    }

    fn deliver(&self, from: NodeId, frame: &Frame<'_>, net: &NetContext) -> Result<(), Refused> {
        let body = frame::read(frame.body)?;
        // The share is held until the message has been delivered to the node.
        let Some(share) = net.budget.take(frame.len()) else {
            net.counters.dropped_inbound();
            return Ok(());
        };
        let on_delivered: OnDelivered = Box::new(share);
        let mail = Mail::Message { from, body, due: None, on_delivered: Some(on_delivered) };
        // Sending fails if the node has panicked.
        let _ = self.mailbox.send(mail);
        Ok(())
    }

    fn request(&self, session: &Arc<Session>, frame: &Frame<'_>) -> Result<(), Refused> {
        session.request(self, frame)
    }

    fn tell(&self, news: News) {
        self.mailbox.send_and_wake(Mail::News(news));
    }

    fn control(&self, control: Control) -> bool {
        self.mailbox.send_and_wake(Mail::Control(control))
    }

    fn has_mail(&self) -> bool {
        self.mailbox.has_mail()
    }
}

/// The worker pool of a node.
pub(crate) trait Workers: Send + Sync {
    /// Boots the node, and runs it until it stops.
    fn run(&self);

    /// Runs the node on the current thread, unless it is busy or needs the disk.
    fn run_inline(&self);

    fn failure(&self) -> &FailureNotice;

    fn take_panic(&self) -> Option<Panic>;
}

impl<N: Node> Workers for WorkerPool<N> {
    fn run(&self) {
        self.work(PLACE);
    }

    fn run_inline(&self) {
        self.serve_now(PLACE);
    }

    fn failure(&self) -> &FailureNotice {
        self.notice(PLACE)
    }

    fn take_panic(&self) -> Option<Panic> {
        self.take_panics().into_iter().next()
    }
}
