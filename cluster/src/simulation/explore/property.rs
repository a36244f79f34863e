//! The properties that a search checks, and their view of a state.

use std::sync::Arc;

use crate::{Node, NodeId, Now};

use super::Explorable;
use super::host::Host;
use super::search::Broken;
use crate::contract::fingerprint::{Fingerprint, Frame};

/// A property that must hold in every state or for every history.
///
/// The property is part of the explored state, so each path has its own copy. Any data that the property stores must be
/// included in its fingerprint.
pub trait Property<N: Explorable>: Clone + Send + Sync {
    /// Checks the nodes and their outputs after a step.
    ///
    /// # Errors
    /// Returns the violation, if any.
    fn observe(&mut self, view: &View<'_, N>, happened: &Happened<'_, N>) -> Result<(), Broken>;

    /// Checks a terminal state, in which no step is enabled.
    ///
    /// # Errors
    /// Returns a violation if a required outcome has not been reached.
    fn end(&self, _view: &View<'_, N>) -> Result<(), Broken> {
        Ok(())
    }

    /// Writes the property's state to the fingerprint.
    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint);
}

/// A stateless invariant that must hold in every state.
pub struct Always<N: Explorable>(pub fn(&View<'_, N>) -> Result<(), Broken>);

/// A stateless condition that must hold in every terminal state.
pub struct AtEnd<N: Explorable>(pub fn(&View<'_, N>) -> Result<(), Broken>);

impl<N: Explorable> Clone for Always<N> {
    fn clone(&self) -> Self {
        Self(self.0)
    }
}

impl<N: Explorable> Clone for AtEnd<N> {
    fn clone(&self) -> Self {
        Self(self.0)
    }
}

impl<N: Explorable> Property<N> for Always<N> {
    fn observe(&mut self, view: &View<'_, N>, _happened: &Happened<'_, N>) -> Result<(), Broken> {
        (self.0)(view)
    }

    fn fingerprint(&self, _frame: &Frame<'_>, _into: &mut Fingerprint) {}
}

impl<N: Explorable> Property<N> for AtEnd<N> {
    fn observe(&mut self, _view: &View<'_, N>, _happened: &Happened<'_, N>) -> Result<(), Broken> {
        Ok(())
    }

    fn end(&self, view: &View<'_, N>) -> Result<(), Broken> {
        (self.0)(view)
    }

    fn fingerprint(&self, _frame: &Frame<'_>, _into: &mut Fingerprint) {}
}

/// The conjunction of two properties.
impl<N: Explorable, A: Property<N>, B: Property<N>> Property<N> for (A, B) {
    fn observe(&mut self, view: &View<'_, N>, happened: &Happened<'_, N>) -> Result<(), Broken> {
        self.0.observe(view, happened)?;
        self.1.observe(view, happened)
    }

    fn end(&self, view: &View<'_, N>) -> Result<(), Broken> {
        self.0.end(view)?;
        self.1.end(view)
    }

    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        self.0.fingerprint(frame, into);
        self.1.fingerprint(frame, into);
    }
}

/// A read-only view of a state.
pub struct View<'a, N: Explorable> {
    pub(super) hosts: &'a [Arc<Host<N>>],
    pub(super) flying: usize,
    pub(super) ticks: u8,
}

impl<'a, N: Explorable> View<'a, N> {
    /// Returns the running nodes in ascending order, each with its clock readings.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &'a N, Now)> + use<'a, N> {
        let hosts = self.hosts;
        hosts.iter().filter_map(|host| Some((host.id, host.node()?, host.now())))
    }

    /// Whether every node is up.
    pub fn all_up(&self) -> bool {
        self.hosts.iter().all(|host| host.node().is_some())
    }

    /// Returns the durable records of each node, in ascending order of node id.
    pub fn disks(&self) -> impl Iterator<Item = (NodeId, &'a [N::Record])> + use<'a, N> {
        let hosts = self.hosts;
        hosts.iter().map(|host| (host.id, host.durable()))
    }

    /// Returns the number of messages in flight.
    pub fn flying(&self) -> usize {
        self.flying
    }

    /// Returns `true` if no message is in flight and all writes are durable.
    pub fn is_quiet(&self) -> bool {
        self.flying == 0 && self.hosts.iter().all(|host| host.unsynced() == 0)
    }

    /// Returns the number of ticks so far, with synchronized clocks.
    pub fn ticks(&self) -> u8 {
        self.ticks
    }
}

/// A step and its outputs.
pub struct Happened<'a, N: Node> {
    /// The step that was taken.
    pub step: Step,
    /// The requests that completed in this step, by script index.
    pub ended: &'a [(usize, Ended<N::Response>)],
    /// The events that nodes emitted in this step.
    pub events: &'a [(NodeId, N::Event)],
}

/// The outcome of a request.
#[derive(Clone, Debug)]
pub enum Ended<P> {
    /// The node sent this response.
    Answered(P),
    /// The node went down before it answered.
    Lost,
}

/// A single transition in the search.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The initial state, in which all nodes have booted and their initial writes are durable.
    Start,
    /// A message arrived.
    Delivered {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
    },
    /// A message was lost.
    Lost {
        /// The sender.
        from: NodeId,
        /// The intended receiver.
        to: NodeId,
    },
    /// A node's disk completed a sync.
    Synced(NodeId),
    /// A node's timer fired.
    Fired(NodeId),
    /// A client submitted a request to a node.
    Asked {
        /// The script index of the request.
        request: usize,
        /// The node that received the request.
        node: NodeId,
    },
    /// A node crashed.
    Crashed(NodeId),
    /// A node crashed and lost its disk.
    Wiped(NodeId),
    /// A node restarted.
    Restarted(NodeId),
    /// Time advanced on all nodes.
    Ticked,
}
