//! Which nodes hold the data.
//!
//! Nodes are told of each other when they start, but which of them hold data is a thing of its own: a [`Layout`], which
//! every node has on its disk. So a node can be added to the list of nodes, or be gone from it, and no key moves. Keys move
//! when an operator [changes the layout](crate::Store::change_layout): [`change`] tells how.

mod change;
mod conflict;
pub(crate) mod datacentre;
mod fill;
mod operator;
mod outcome;
mod placement;
pub(crate) mod ring;
mod unlisted;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use cluster::{InvalidConfig, Members, NodeId, encoding};
use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::layout::datacentre::Datacentre;
use crate::layout::ring::Ring;
use crate::version::Value;

pub(crate) use change::Relayout;
pub(crate) use placement::Placement;

thread_local! {
    /// The rings of this thread's nodes.
    static RINGS: RefCell<Vec<(Layout, Weak<Ring>)>> = const { RefCell::new(Vec::new()) };
}

/// Which nodes hold the data, and where they are: what a [`Ring`] is made of.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct Layout {
    number: u64,
    datacentres: Vec<Datacentre>,
    virtual_nodes: usize,
    /// Those that are not the usual one.
    weights: BTreeMap<NodeId, u32>,
}

impl Layout {
    /// The weight of a node that was given none.
    pub const WEIGHT: u32 = 100;
    /// The greatest weight.
    pub const WEIGHT_MAX: u32 = 1_000;

    /// One of `nodes`, where `config` has them.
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
        }
    }

    /// The one after this, of `nodes`. Those without new `weights` keep theirs.
    ///
    /// # Errors
    /// Names a weight that is out of range, or of another node.
    fn next(
        &self,
        nodes: &Members,
        weights: &BTreeMap<NodeId, u32>,
        config: &Config,
    ) -> Result<Self, String> {
        for (&node, weight) in weights {
            if !nodes.contains(node) {
                return Err(format!(
                    "{node} has a weight, expected it among the nodes that hold data"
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

    /// Returns the same placement under the next number. It ends a change that is aborted.
    fn renumbered(&self) -> Self {
        Self { number: self.number + 1, ..self.clone() }
    }

    /// Whether both have the same nodes in the same places, with the same weights.
    fn is_like(&self, other: &Self) -> bool {
        self.datacentres == other.datacentres && self.weights == other.weights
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

    /// How many points of the ring `node` owns, in percent of the [usual number](Config::with_virtual_nodes). A node with
    /// twice the weight holds about twice as much, as far as there are nodes enough: none holds a key twice.
    pub fn weight(&self, node: NodeId) -> u32 {
        self.weights.get(&node).copied().unwrap_or(Self::WEIGHT)
    }

    /// How many layouts the store has had, with this one.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The nodes that hold data, ascending.
    pub fn nodes(&self) -> Vec<NodeId> {
        let mut nodes: Vec<_> = self.datacentres.iter().flat_map(Datacentre::nodes).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Whether `node` holds data.
    pub fn contains(&self, node: NodeId) -> bool {
        self.datacentres.iter().any(|datacentre| datacentre.zone_of(node).is_some())
    }

    /// Which of them hold which keys. The nodes of one thread share it: building it takes most of a node's start, and a
    /// simulation starts thousands.
    ///
    /// # Errors
    /// When a datacentre is to have more replicas than nodes.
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

    /// Whether both have the same datacentres with as many replicas each, so that quorums of both are of one size.
    fn is_shaped_as(&self, other: &Self) -> bool {
        let is_alike = |(one, other): (&Datacentre, &Datacentre)| {
            one.name() == other.name() && one.replication() == other.replication()
        };
        self.datacentres.len() == other.datacentres.len()
            && self.datacentres.iter().zip(&other.datacentres).all(is_alike)
    }
}

/// Formats nodes for an error message, as `n1, n2`.
fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The layout of a store, and the next one while it changes.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct Layouts {
    /// What the store goes by.
    pub current: Layout,
    /// What it goes by as well, until the data has moved.
    pub next: Option<Layout>,
}

/// How far a store is with its layouts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub(crate) struct Stage {
    current: u64,
    is_changing: bool,
}

impl Layouts {
    /// Those of a store that was never changed.
    pub(crate) fn first(members: &Members, config: &Config) -> Self {
        Self { current: Layout::new(1, members, config), next: None }
    }

    /// Returns the layout that an empty node would found a store with. Its number is 0, so no node adopts it.
    pub(crate) fn tentative(members: &Members, config: &Config) -> Self {
        Self { current: Layout::new(0, members, config), next: None }
    }

    pub(crate) fn is_tentative(&self) -> bool {
        self.current.number == 0
    }

    pub(crate) fn stage(&self) -> Stage {
        Stage { current: self.current.number, is_changing: self.next.is_some() }
    }

    /// The number of the last layout that requests are to go by.
    #[inline]
    pub(crate) fn newest(&self) -> u64 {
        self.current.number + u64::from(self.next.is_some())
    }

    /// That these can be used by a node that is configured so.
    ///
    /// # Errors
    /// What was expected.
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
                    "each key has these replicas: {}; and the node is configured for {}",
                    told(layout),
                    told(&own)
                ));
            }
        }
        Ok(())
    }
}

impl Stage {
    /// The number of the last layout that requests go by there.
    fn newest(self) -> u64 {
        self.current + u64::from(self.is_changing)
    }
}

/// Which nodes hold the data, and how far a change of that is: what [`Request::Layout`](crate::Request::Layout) is answered.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct LayoutStatus {
    /// How many layouts the store has had.
    pub number: u64,
    /// The nodes that hold data or are to, ascending.
    pub nodes: Vec<Holder>,
    /// Whether a change is under way: until it is complete, requests need the quorums of both layouts.
    pub is_changing: bool,
    /// The nodes that a change waits for: they have not fetched all that they are to hold, as far as is known.
    pub waits_for: Vec<NodeId>,
    /// Why the change that was asked for was not begun.
    pub refused: Option<String>,
}

/// How much a node holds, as a part of all keys: from 0 to 1.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Holder {
    /// Which node.
    pub node: NodeId,
    /// By the current layout.
    pub holds: f64,
    /// By the next one, if there is one or one was looked at.
    pub will_hold: Option<f64>,
    /// What it has to fetch for that.
    pub fetches: f64,
    /// Its [weight](Layout::weight), in the next layout if there is one.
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

impl TryFrom<&Value> for LayoutStatus {
    /// What is wrong with it.
    type Error = String;

    fn try_from(value: &Value) -> Result<Self, String> {
        encoding::read(value.as_bytes())
    }
}
