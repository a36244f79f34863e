//! Messages in flight, and the rules that decide whether a [`Rig`](crate::rig::Rig) delivers them.

use cluster::NodeId;
use quorum::Message;

/// A message in flight.
#[derive(Clone, Debug)]
pub(crate) struct Letter {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) message: Message,
}

/// The action applied to a message in flight. `Keep` leaves the message on the wire.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Deliver,
    Drop,
    Twice,
    Keep,
}

/// Delivers every message.
pub(crate) fn all(_: &Letter) -> Fate {
    Fate::Deliver
}

/// Delivers the messages between `nodes`, and drops all others.
pub(crate) fn among(nodes: &[NodeId]) -> impl Fn(&Letter) -> Fate + '_ {
    |letter| match nodes.contains(&letter.from) && nodes.contains(&letter.to) {
        true => Fate::Deliver,
        false => Fate::Drop,
    }
}

/// Drops the messages that satisfy `is_lost`, and delivers all others.
pub(crate) fn dropping(
    is_lost: impl Fn(&Letter) -> bool + Copy,
) -> impl Fn(&Letter) -> Fate + Copy {
    move |letter| if is_lost(letter) { Fate::Drop } else { Fate::Deliver }
}

/// Keeps the messages that satisfy `is_late` on the wire, and delivers all others.
pub(crate) fn delaying(
    is_late: impl Fn(&Letter) -> bool + Copy,
) -> impl Fn(&Letter) -> Fate + Copy {
    move |letter| if is_late(letter) { Fate::Keep } else { Fate::Deliver }
}

pub(crate) fn is_store(letter: &Letter) -> bool {
    matches!(letter.message, Message::Store { .. })
}

pub(crate) fn sent_to(node: NodeId) -> impl Fn(&Letter) -> bool + Copy {
    move |letter| letter.to == node
}

pub(crate) fn stores_to(node: NodeId) -> impl Fn(&Letter) -> bool + Copy {
    move |letter| is_store(letter) && letter.to == node
}

/// Matches the messages without which `node` keeps the tombstones that the other nodes collect.
pub(crate) fn collection_at(node: NodeId) -> impl Fn(&Letter) -> bool + Copy {
    move |letter| match letter.message {
        Message::Collect { .. } => letter.to == node,
        Message::Compare { .. } => letter.from == node,
        _ => false,
    }
}
