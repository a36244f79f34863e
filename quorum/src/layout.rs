//! The assignment of data to nodes.
//!
//! The member list that a node starts with does not determine which nodes hold data. That is defined by a [`Layout`],
//! which every node stores on disk. Adding a node to the member list, or removing it, therefore moves no keys. Keys
//! move only when an operator [changes the layout](crate::Store::change_layout). See [`change`] for the protocol.

pub(crate) mod change;
mod conflict;
pub(crate) mod datacentre;
mod fill;
pub(crate) mod operator;
mod outcome;
pub(crate) mod placement;
pub(crate) mod ring;
pub(crate) mod topology;
mod unlisted;
pub(crate) mod write_levels;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use cluster::{InvalidConfig, Members, NodeId};
use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::layout::datacentre::Datacentre;
use crate::layout::ring::Ring;
use crate::layout::write_levels::WriteLevels;

thread_local! {
    /// A cache of the rings in use by the nodes on this thread.
    static RINGS: RefCell<Vec<(Layout, Weak<Ring>)>> = const { RefCell::new(Vec::new()) };
}

/// The nodes that hold the data, with their datacentres, zones and weights. A [`Ring`] is built from a layout.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct Layout {
    number: u64,
    datacentres: Vec<Datacentre>,
    virtual_nodes: usize,
    /// The weights that differ from the default.
    weights: BTreeMap<NodeId, u32>,
    /// Empty, except in the current layout of a log record.
    #[serde(skip)]
    pub(crate) write_levels: WriteLevels,
}

impl Layout {
    /// The default weight of a node.
    pub const WEIGHT: u32 = 100;
    /// The maximum weight of a node.
    pub const WEIGHT_MAX: u32 = 1_000;

    /// Creates a layout of `nodes`, with the datacentres and zones from `config`.
    pub(crate) fn new(number: u64, nodes: &Members, config: &Config) -> Self {
        let datacentres = match config.datacentres() {
            [] => {
                let everywhere = Datacentre::new("all", nodes.iter());
                vec![everywhere.with_replication(config.replication())]
            }
            datacentres => datacentres.iter().map(|it| it.of_these(nodes)).collect(),
        };
        Self {
            number,
            datacentres,
            virtual_nodes: config.virtual_nodes(),
            weights: BTreeMap::new(),
            write_levels: WriteLevels::default(),
        }
    }

    /// Returns the successor of this layout, consisting of `nodes`. Nodes that are not in `weights` keep their current
    /// weight.
    ///
    /// # Errors
    /// Fails if a weight is out of range or belongs to a node that is not in `nodes`.
    fn next(
        &self,
        nodes: &Members,
        weights: &BTreeMap<NodeId, u32>,
        config: &Config,
    ) -> Result<Self, String> {
        for (&node, weight) in weights {
            if !nodes.contains(node) {
                return Err(format!(
                    "{node} has a weight, but is not among the nodes that hold data"
                ));
            }
            if !(1..=Self::WEIGHT_MAX).contains(weight) {
                return Err(format!(
                    "{node} has weight {weight}, expected 1 to {}",
                    Self::WEIGHT_MAX
                ));
            }
        }
        let weighed = |node| (node, weights.get(&node).copied().unwrap_or(self.weight(node)));
        let weights = nodes.iter().map(weighed).filter(|it| it.1 != Self::WEIGHT).collect();
        Ok(Self { weights, ..Self::new(self.number + 1, nodes, config) })
    }

    /// Returns a node that is in different datacentres in the two layouts.
    fn moved_in(&self, next: &Self) -> Option<NodeId> {
        let pairs = self.datacentres.iter().zip(&next.datacentres);
        let mut leaving =
            pairs.flat_map(|(old, new)| old.nodes().filter(|&it| new.zone_of(it).is_none()));
        leaving.find(|&node| next.contains(node))
    }

    /// Returns the same placement under the next layout number. An aborted change ends with this layout.
    fn renumbered(&self) -> Self {
        Self { number: self.number + 1, ..self.clone() }
    }

    /// Returns `true` if both layouts have the same nodes, in the same datacentres and zones, with the same weights.
    fn is_like(&self, other: &Self) -> bool {
        self.places_like(&Self { virtual_nodes: self.virtual_nodes, ..other.clone() })
    }

    /// Returns whether both layouts put every key on the same nodes, whatever order their nodes were listed in.
    pub(crate) fn places_like(&self, other: &Self) -> bool {
        let is_alike = |(one, other): (&Datacentre, &Datacentre)| {
            one.describe_zones() == other.describe_zones()
        };
        self.is_shaped_as(other)
            && (self.virtual_nodes, &self.weights) == (other.virtual_nodes, &other.weights)
            && self.datacentres.iter().zip(&other.datacentres).all(is_alike)
    }

    /// Returns the number of ring points of `node`, as a percentage of the [configured
    /// number](Config::with_virtual_nodes). A node with twice the weight holds about twice as much data if the cluster
    /// is large enough, since no node holds a key twice.
    pub fn weight(&self, node: NodeId) -> u32 {
        self.weights.get(&node).copied().unwrap_or(Self::WEIGHT)
    }

    /// Returns the sequence number of this layout. The first layout of a store has number 1.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns the nodes that hold data, in ascending order.
    pub fn nodes(&self) -> Vec<NodeId> {
        let mut nodes: Vec<_> = self.datacentres.iter().flat_map(Datacentre::nodes).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Returns `true` if `node` holds data.
    pub fn contains(&self, node: NodeId) -> bool {
        self.datacentres.iter().any(|datacentre| datacentre.zone_of(node).is_some())
    }

    /// Returns the ring for this layout. Nodes on the same thread share the ring, because building it dominates a
    /// node's startup time and a simulation starts thousands of nodes.
    ///
    /// # Errors
    /// Fails if a datacentre has more replicas than nodes.
    pub(crate) fn ring(&self) -> Result<Arc<Ring>, InvalidConfig> {
        let known = RINGS.with_borrow_mut(|rings| {
            rings.retain(|(_, ring)| ring.strong_count() > 0);
            rings.iter().find(|(layout, _)| layout == self).and_then(|(_, ring)| ring.upgrade())
        });
        if let Some(ring) = known {
            return Ok(ring);
        }
        let nodes = Members::new(self.nodes())?;
        let points = |node| {
            let weight = self.weight(node).min(Self::WEIGHT_MAX) as usize;
            self.virtual_nodes.saturating_mul(weight).div_ceil(Self::WEIGHT as usize)
        };
        let ring = Arc::new(Ring::weighted(&nodes, points, &self.datacentres)?);
        RINGS.with_borrow_mut(|rings| rings.push((self.clone(), Arc::downgrade(&ring))));
        Ok(ring)
    }

    /// Returns `true` if both layouts have the same datacentres with the same replication factors, and thus equal
    /// quorum sizes.
    fn is_shaped_as(&self, other: &Self) -> bool {
        let is_alike = |(one, other): (&Datacentre, &Datacentre)| {
            one.name() == other.name() && one.replication() == other.replication()
        };
        self.datacentres.len() == other.datacentres.len()
            && self.datacentres.iter().zip(&other.datacentres).all(is_alike)
    }
}

/// Formats nodes for an error message, as `n1, n2`.
pub(crate) fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The current layout of a store, and the next layout during a change.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct Layouts {
    /// The layout in effect.
    pub current: Layout,
    /// The target of the change in progress. Both layouts are in effect until the data has moved.
    pub next: Option<Layout>,
}

/// A position in the sequence of layout changes: the current layout number, and whether a change is in progress.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub(crate) struct Stage {
    current: u64,
    is_changing: bool,
}

impl Layouts {
    /// Returns the layouts of a new store.
    pub(crate) fn first(members: &Members, config: &Config) -> Self {
        Self { current: Layout::new(1, members, config), next: None }
    }

    /// Returns the current layout under the number 0, which no node adopts. A node sends such a layout to show how it
    /// is configured.
    pub(crate) fn tentative(&self) -> Self {
        Self { current: Layout { number: 0, ..self.current.clone() }, next: None }
    }

    pub(crate) fn is_tentative(&self) -> bool {
        self.current.number == 0
    }

    pub(crate) fn stage(&self) -> Stage {
        Stage { current: self.current.number, is_changing: self.next.is_some() }
    }

    /// Returns the number of the newest layout that requests must use.
    #[inline]
    pub(crate) fn newest(&self) -> u64 {
        self.current.number + u64::from(self.next.is_some())
    }

    /// Checks that these layouts have the datacentres and replication factors of `config`.
    ///
    /// # Errors
    /// Describes the mismatch.
    pub(crate) fn check(&self, members: &Members, config: &Config) -> Result<(), String> {
        let own = Layout::new(1, members, config);
        for layout in std::iter::once(&self.current).chain(&self.next) {
            if !layout.is_shaped_as(&own) {
                let told = |layout: &Layout| {
                    let each = layout.datacentres.iter();
                    let each = each.map(|it| format!("{} in {}", it.replication(), it.name()));
                    each.collect::<Vec<_>>().join(", ")
                };
                return Err(format!(
                    "each key has these replicas: {}; but the node is configured for {}: start with the previous \
                     replication and datacentres; to change them, restore a backup into a new store",
                    told(layout),
                    told(&own)
                ));
            }
        }
        Ok(())
    }
}

impl Stage {
    /// Returns the number of the newest layout that requests use at this stage.
    fn newest(self) -> u64 {
        self.current + u64::from(self.is_changing)
    }
}

/// The end of a [refusal](LayoutStatus::refused) whose cause passes by itself.
pub(crate) const TRY_AGAIN: &str = ": try again in a moment";
/// The end of a refusal because of a silent node. The coordinator may not have heard from a new node yet.
pub(crate) const NEEDS_ALL: &str = ": a change needs all nodes of the new layout";

/// The reply to [`Request::Layout`](crate::Request::Layout): the nodes that hold the data, and the progress of any
/// change.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct LayoutStatus {
    /// The sequence number of the current layout.
    pub number: u64,
    /// The nodes of the current and the next layout, in ascending order.
    pub nodes: Vec<Holder>,
    /// Whether a change is in progress. Until the change completes, requests need quorums in both layouts.
    pub is_changing: bool,
    /// The nodes that the change is waiting for, because they are not known to have fetched all their new data.
    pub waits_for: Vec<NodeId>,
    /// The reason why the requested change was refused, if it was.
    pub refused: Option<String>,
}

/// A node's share of the data. Shares are fractions of all keys, from 0 to 1.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Holder {
    /// The id of the node.
    pub node: NodeId,
    /// The node's share in the current layout.
    pub holds: f64,
    /// The node's share in the next layout, during a change or in a preview.
    pub will_hold: Option<f64>,
    /// The share that the node must fetch for the next layout.
    pub fetches: f64,
    /// The node's [weight](Layout::weight), taken from the next layout if that layout contains the node.
    pub weight: u32,
}

impl LayoutStatus {
    fn new(current: &Layout, next: Option<&Layout>) -> Result<Self, InvalidConfig> {
        let ring = current.ring()?;
        let next_ring = next.map(Layout::ring).transpose()?;
        let mut nodes = current.nodes();
        nodes.extend(next.map(Layout::nodes).unwrap_or_default());
        nodes.sort_unstable();
        nodes.dedup();
        let holder = |&node: &NodeId| {
            let will_hold = next_ring.as_ref().map(|ring| ring.share(node));
            let fetches = next_ring.as_ref().map_or(0.0, |next| next.gained(&ring, node));
            let weight = next.filter(|next| next.contains(node)).unwrap_or(current).weight(node);
            Holder { node, holds: ring.share(node), will_hold, fetches, weight }
        };
        Ok(Self {
            number: current.number,
            nodes: nodes.iter().map(holder).collect(),
            is_changing: false,
            waits_for: Vec::new(),
            refused: None,
        })
    }
}
