//! The work that other threads send to the roster keeper.

use crate::NodeId;
use crate::net::roster::change::{ChangeReply, RosterChange};
use crate::net::roster::entries::Roster;
use crate::net::transport::budget::Share;

pub(crate) enum RosterTask {
    /// A peer has sent its changes. The share covers the frame.
    Merge(NodeId, Roster, Share),
    /// A client has requested a change.
    Change(RosterChange, Box<dyn FnOnce(ChangeReply) + Send>),
    Stop,
}
