//! A model checker that explores every schedule of a small cluster of real nodes.
//!
//! The simulator runs a single schedule per seed. This module visits every reachable state instead. A state consists of
//! the nodes' memory, their disks, the messages in flight and the clients' observations. Each step is a single event:
//!
//! - A message is delivered, lost or duplicated.
//! - A disk completes a sync.
//! - A timer fires.
//! - A client submits a request.
//! - A node crashes, keeping any prefix of its unsynced records, or restarts.
//!
//! The nodes are the production code, not a model of it. Any [`Node`](crate::Node) can be explored if it can be cloned
//! and can fingerprint its state ([`Explorable`]).
//!
//! ```text
//!                  ┌ n2 ← n1 ┐          ┌ n3's disk syncs ┐
//!   start ─ n1 ────┤ n3 ← n1 ├──── … ───┤ n1 crashes      ├── …      level by level: the first
//!         times    │ n2 times│          │ …               │         broken property found has a
//!         out      └ out     ┘          └ (seen: merged)  ┘         shortest way that leads there
//! ```
//! [`Bounds`] makes the search finite by limiting timer firings, crashes, losses and duplicates. Within the bounds, and
//! subject to the limitations below, the search is complete, so "exhausted" is a proof and not a statistic. A bug that
//! needs more events than the bounds allow is not found.
//!
//! # Limitations
//! - **Time.** With [`Clocks::Free`], a node's clock advances only when its timer fires, and then jumps to the
//!   deadline. Timers of different nodes fire in any order and any number of times between two messages, as if clocks
//!   ran at arbitrary speeds. To check properties that depend on synchronized clocks, use [`Clocks::Alike`]. In both
//!   modes, inputs arrive only at times that are some node's deadline.
//! - **Randomness.** A node's random number generator is reset before each input ([`Explorable::reseed`]), so each draw
//!   has a single outcome per node. With free clocks, the length of a randomized timeout is irrelevant. With
//!   synchronized clocks, other outcomes are not explored.
//! - **Loss** needs no step of its own if links are unordered and the number of messages in flight is unbounded,
//!   because a message that is never delivered is equivalent to a lost message. If the number is bounded, excess
//!   messages are lost.
//! - **Batches.** Each input is a separate batch, so the coalescing of several inputs is not explored.
//! - A **disk** either behaves as [`Disk`] specifies, or the node crashes. A crash never loses synced records.

mod boxed_property;
mod host;
mod property;
mod search;
mod step_cache;
mod world;

use crate::{InvalidConfig, Members, NodeId};

pub use crate::contract::fingerprint::{Explorable, Fingerprint, Frame};
pub use property::{Always, AtEnd, Ended, Happened, Property, Step, View};
pub use search::{Audit, Broken, Counterexample, Limits, Report, Space, Verdict, search};

#[doc(hidden)]
pub use crate::compat::explore::Play;

use step_cache::StepCache;
use world::World;

/// The input of a search: a cluster, its client requests and the bounds.
#[derive(Clone, Debug)]
pub struct Model<N: Explorable> {
    /// The configuration of every node.
    pub config: N::Config,
    /// The members of the cluster.
    pub members: Members,
    /// The client requests, each submitted at most once. Limited to 32 requests.
    pub script: Vec<Ask<N::Request>>,
    /// The fixed steps that run before the search starts. They do not count against the bounds.
    pub opening: Vec<OpeningStep>,
    /// The bounds of the search.
    pub bounds: Bounds,
}

/// A request that a client may make.
#[derive(Clone, Debug)]
pub struct Ask<Q> {
    /// The request to submit.
    pub request: Q,
    /// The target node, or `None` for any node.
    pub at: Option<NodeId>,
    /// The script index of a request that must complete before this request is submitted.
    pub after: Option<usize>,
    /// Whether this request is interchangeable with the previous request. If so, it is always submitted after that
    /// request, because the reverse order is equivalent.
    pub like_last: bool,
}

impl<Q> Ask<Q> {
    /// Creates a request that may be submitted to any node at any time.
    pub fn anyone(request: Q) -> Self {
        Self { request, at: None, after: None, like_last: false }
    }

    /// Creates a request that may be submitted to `node` at any time.
    pub fn of(node: NodeId, request: Q) -> Self {
        Self { at: Some(node), ..Self::anyone(request) }
    }

    /// Delays this request until the request at index `place` of the script has completed.
    #[must_use]
    pub fn after(self, place: usize) -> Self {
        Self { after: Some(place), ..self }
    }

    /// Marks this request as interchangeable with the previous request.
    #[must_use]
    pub fn like_last(self) -> Self {
        Self { like_last: true, ..self }
    }
}

/// One step of an [opening](Model::opening).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OpeningStep {
    /// Submits the request at this script index to this node.
    Ask(usize, NodeId),
    /// Fires the node's timer.
    Fire(NodeId),
    /// Completes a sync of the node's disk.
    Sync(NodeId),
    /// Delivers all messages in flight on a link, in order.
    Deliver {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
    },
    /// Drops all messages in flight on a link.
    Lose {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
    },
    /// Crashes the node, which loses all unsynced records.
    Crash(NodeId),
    /// Restarts the node.
    Restart(NodeId),
    /// Completes syncs and delivers messages until the cluster is quiescent.
    Settle,
}

/// The bounds of a search, and its models of time, network and disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounds {
    /// The clock model.
    pub clocks: Clocks,
    /// The maximum number of crashes. Restarts are not limited.
    pub crashes: u8,
    /// The maximum number of crashes that also erase the node's disk. The node then restarts with a different boot
    /// seed.
    pub wipes: u8,
    /// The maximum number of messages dropped by an explicit step.
    pub losses: u8,
    /// The maximum number of duplicated messages.
    pub duplicates: u8,
    /// The maximum number of messages in flight. Further messages are lost.
    pub flight: usize,
    /// The delivery order of messages.
    pub links: Links,
    /// The model of disk syncs.
    pub disk: Disk,
    /// Whether to merge states that differ only by a permutation of the node ids. Has no effect unless the nodes are
    /// [`Explorable::INTERCHANGEABLE`], or if a request that the opening does not submit targets a specific node.
    pub symmetry: bool,
}

impl Default for Bounds {
    /// Returns bounds with no timer firings and no faults, unordered links, and syncs that can complete at any step.
    fn default() -> Self {
        Self {
            clocks: Clocks::Free { firings: 0, firings_each: 0 },
            crashes: 0,
            wipes: 0,
            losses: 0,
            duplicates: 0,
            flight: usize::MAX,
            links: Links::Unordered,
            disk: Disk::Whole,
            symmetry: true,
        }
    }
}

/// The clock model of a search.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Clocks {
    /// Each node's clock runs independently, so any timer may fire at any step.
    Free {
        /// The maximum number of timer firings across all nodes.
        firings: u8,
        /// The maximum number of timer firings per node.
        firings_each: u8,
    },
    /// All clocks are synchronized. Each tick advances time to the next deadline, and happens only when no timer is
    /// due.
    Alike {
        /// The maximum number of ticks.
        ticks: u8,
        /// The maximum number of ticks that a message may stay in flight, or 255 for no limit. With 0, a tick also
        /// waits for all disks to sync.
        delay_max: u8,
        /// The number of ticks after which no crash, restart, explicit loss or duplication occurs.
        faults_before: u8,
    },
}

/// The delivery order of messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Links {
    /// Any message in flight may be delivered next.
    Unordered,
    /// Each link delivers messages in FIFO order.
    Ordered,
}

/// The model of when writes become durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disk {
    /// Writes are durable immediately, so no crash occurs between a write and its sync.
    Instant,
    /// A sync is a separate step that makes all pending writes durable.
    Whole,
    /// A sync is a separate step that makes the oldest pending batch of writes durable.
    Batches,
}

impl<N: Explorable> Model<N> {
    /// Explores every schedule within the bounds, and checks each schedule with its own copy of `property`.
    ///
    /// # Errors
    /// Returns an error if [`Node::validate`](crate::Node::validate) rejects the configuration, or if the script or the opening refers to a
    /// node or request that does not exist.
    pub fn explore<P: Property<N>>(
        &self,
        property: P,
        limits: &Limits,
    ) -> Result<Report, InvalidConfig> {
        N::validate(&self.config, &self.members)?;
        self.check()?;
        // An audit looks for nodes that have equal fingerprints but behave differently. The step cache would hide such
        // differences.
        let turns = if limits.audit.is_none() { StepCache::new() } else { StepCache::disabled() };
        Ok(search(&World::new(self, Box::new(property), turns), limits))
    }

    /// Returns `true` if states that differ only by a permutation of the node ids can be merged.
    fn is_symmetric(&self) -> bool {
        let asked_already = |place: usize| {
            self.opening
                .iter()
                .any(|step| matches!(step, OpeningStep::Ask(asked, _) if *asked == place))
        };
        let names_nobody =
            |(place, ask): (usize, &Ask<N::Request>)| ask.at.is_none() || asked_already(place);
        // Each node has its own random stream. With synchronized clocks, the draws decide which timer is due first, so
        // permuting the ids changes behaviour.
        let draws_show = matches!(self.bounds.clocks, Clocks::Alike { .. });
        // An overflow drops the messages sent last, and nodes send in id order, which breaks symmetry.
        let overflows = !matches!(self.bounds.flight, 0 | usize::MAX);
        self.bounds.symmetry
            && N::INTERCHANGEABLE
            && !draws_show
            && !overflows
            && self.script.iter().enumerate().all(names_nobody)
    }

    fn check(&self) -> Result<(), InvalidConfig> {
        let requests = self.script.len();
        if requests > 32 {
            return Err(InvalidConfig::new("script", requests, "at most 32 requests"));
        }
        for (place, ask) in self.script.iter().enumerate() {
            if let Some(node) = ask.at.filter(|&node| !self.members.contains(node)) {
                return Err(InvalidConfig::new("script", node, "a member"));
            }
            if let Some(before) = ask.after.filter(|&before| before >= place) {
                let expected = format!("a request before request {place}");
                return Err(InvalidConfig::new("script", before, expected));
            }
        }
        for step in &self.opening {
            let nodes = match *step {
                OpeningStep::Ask(request, _) if request >= requests => {
                    return Err(InvalidConfig::new("opening", request, "a request of the script"));
                }
                OpeningStep::Ask(_, node)
                | OpeningStep::Fire(node)
                | OpeningStep::Sync(node)
                | OpeningStep::Crash(node)
                | OpeningStep::Restart(node) => vec![node],
                OpeningStep::Deliver { from, to } | OpeningStep::Lose { from, to } => {
                    vec![from, to]
                }
                OpeningStep::Settle => Vec::new(),
            };
            if let Some(node) = nodes.into_iter().find(|&node| !self.members.contains(node)) {
                return Err(InvalidConfig::new("opening", node, "a member"));
            }
        }
        Ok(())
    }
}
