//! The work that other threads send to the roster keeper.

use std::sync::Arc;

use crossbeam_channel::Sender;

use crate::NodeId;
use crate::net::refusal::{Reason, Refused};
use crate::net::roster::change::{ChangeReply, RosterChange};
use crate::net::roster::entries::Roster;
use crate::net::transport::budget::{Budget, Share};
use crate::net::transport::frame::{self, Frame};

pub(crate) enum RosterTask {
    /// A peer has sent its changes. The share covers the frame.
    Merge(NodeId, Roster, Share),
    /// A client has requested a change.
    Change(RosterChange, Box<dyn FnOnce(ChangeReply) + Send>),
    /// A peer's message has arrived for the first time since the start.
    FirstMessage,
    Stop,
}

impl RosterTask {
    /// Passes the roster in `frame` to the keeper.
    pub(crate) fn merge(
        tasks: &Sender<Self>,
        from: NodeId,
        frame: &Frame<'_>,
        budget: &Arc<Budget>,
    ) -> Result<(), Refused> {
        let full = || Refused::new(Reason::Overloaded, "the buffers are full");
        let share = budget.take(frame.len()).ok_or_else(full)?;
        // Sending fails if the server is stopping.
        let _ = tasks.send(Self::Merge(from, frame::read(frame.body)?, share));
        Ok(())
    }
}
