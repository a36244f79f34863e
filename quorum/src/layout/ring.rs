//! Which nodes hold which keys.
//!
//! Think of a clock face. Every node paints itself on it many times over, at places that a hash of
//! its name decides; a key's hash is a place too, and its replicas are the first N different nodes
//! met clockwise from there. A node that joins takes over the stretches before its own marks and
//! nothing else moves (Karger et al., "Consistent Hashing and Random Trees", 1997, section 4).

use cluster::{InvalidConfig, Members, NodeId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::layout::datacentre::Datacentre;
use crate::version::Key;

/// Keeps the hashes of nodes apart from those of keys.
const NODE_SEED: u64 = 0x7175_6f72_756d_0001;

/// A consistent-hash ring with virtual nodes.
///
/// Guarantees:
/// 1. every key has exactly N replicas, all different nodes, in an order of preference;
/// 2. the same members, N and number of virtual nodes give the same replicas on every machine;
/// 3. when a node joins, a key's list changes only by that node entering it and the last leaving
///    it, and the other way round when a node leaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ring {
    /// Where the virtual nodes are.
    points: Points,
    /// For each point, the N nodes met from there on.
    lists: Vec<NodeId>,
    replication: usize,
    is_full: bool,
}

/// A key's place on a [`Ring`], found once and kept while an operation runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Place(pub(crate) usize);

/// Points on a ring, with an index: each request looks for its key among them several times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Points {
    /// Ascending; at least one.
    all: Vec<u64>,
    /// For each of some equal arcs of the ring, how many points come before it.
    before: Vec<u32>,
}

impl Points {
    fn new(all: Vec<u64>) -> Self {
        let arcs = 4 * all.len();
        let mut before = Vec::with_capacity(arcs);
        for (count, &point) in (0..).zip(&all) {
            before.resize(arc_of(point, arcs) + 1, count);
        }
        before.resize(arcs, all.len() as u32);
        Self { all, before }
    }

    pub(crate) fn as_slice(&self) -> &[u64] {
        &self.all
    }

    /// The place of `key`: the first point from its hash on.
    #[inline]
    pub(crate) fn place(&self, key: &Key) -> Place {
        self.from(xxh3_64(key.as_str().as_bytes()))
    }

    #[inline]
    fn from(&self, hash: u64) -> Place {
        let first = self.before[arc_of(hash, self.before.len())] as usize;
        let next = self.all[first..].iter().position(|&point| point >= hash);
        Place(next.map_or(0, |next| first + next))
    }
}

/// In which of so many equal arcs `point` is.
#[inline]
fn arc_of(point: u64, arcs: usize) -> usize {
    ((u128::from(point) * arcs as u128) >> 64) as usize
}

impl Ring {
    /// A ring of `members` with so many points each, and so many replicas of each key.
    ///
    /// # Errors
    /// When either number is zero, or there are to be more replicas than nodes.
    pub fn new(
        members: &Members,
        virtual_nodes: usize,
        replication: usize,
    ) -> Result<Self, InvalidConfig> {
        let everywhere = Datacentre::new("all", members.iter()).with_replication(replication);
        Self::across(members, virtual_nodes, &[everywhere])
    }

    /// The same across `datacentres`: a key's list has the replicas of the first, then those of the second, and so on.
    /// Two are in one zone only where no other zone of their datacentre is free.
    ///
    /// # Errors
    /// When a number is zero, or a datacentre is to have more replicas than nodes.
    pub fn across(
        members: &Members,
        virtual_nodes: usize,
        datacentres: &[Datacentre],
    ) -> Result<Self, InvalidConfig> {
        Self::weighted(members, |_| virtual_nodes, datacentres)
    }

    /// The same, where each node has its own number of points. Its first points are the same whatever that is, so a new
    /// weight moves only the keys that this node gains or loses.
    pub(crate) fn weighted(
        members: &Members,
        points: impl Fn(NodeId) -> usize,
        datacentres: &[Datacentre],
    ) -> Result<Self, InvalidConfig> {
        if members.iter().any(|node| points(node) == 0) {
            return Err(InvalidConfig::new("virtual_nodes", 0, "at least 1"));
        }
        for datacentre in datacentres {
            let (replication, nodes) = (datacentre.replication(), datacentre.nodes().count());
            if replication == 0 || replication > nodes {
                let expected = match datacentres {
                    [_] => format!("between 1 and {nodes}, the nodes of the cluster"),
                    _ => format!("between 1 and {nodes}, the nodes of {}", datacentre.name()),
                };
                return Err(InvalidConfig::new("replication", replication, expected));
            }
        }
        // Nodes by their place among the members: which datacentre and zone each is in is found once.
        let home = |node| {
            let zones = datacentres.iter().map(|datacentre| datacentre.zone_of(node));
            zones.enumerate().find_map(|(datacentre, zone)| Some((datacentre, zone?)))
        };
        let nodes: Vec<(NodeId, Option<Home>)> = members.iter().map(|it| (it, home(it))).collect();
        let mut marks: Vec<(u64, usize)> = (0..nodes.len())
            .flat_map(|place| (0..points(nodes[place].0)).map(move |count| (place, count)))
            .map(|(place, count)| (point(nodes[place].0, count), place))
            .collect();
        marks.sort_unstable();
        let replication = datacentres.iter().map(Datacentre::replication).sum();
        let mut lists = Vec::with_capacity(marks.len() * replication);
        let mut choice = Choice::default();
        for start in 0..marks.len() {
            for (place, datacentre) in datacentres.iter().enumerate() {
                let met = marks[start..].iter().chain(&marks[..start]).map(|&(_, it)| nodes[it]);
                let here = met.filter_map(|(node, home)| {
                    home.filter(|home| home.0 == place).map(|(_, zone)| (node, zone))
                });
                lists.extend_from_slice(choice.of(here, datacentre));
            }
        }
        let points = Points::new(marks.into_iter().map(|(point, _)| point).collect());
        Ok(Self { points, lists, replication, is_full: replication == nodes.len() })
    }

    /// The replicas of `key`, in order of preference. No allocation.
    pub fn replicas(&self, key: &Key) -> &[NodeId] {
        self.at(self.place(key))
    }

    /// Whether each of its nodes holds every key.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Whether `node` is a replica of `key`.
    #[inline]
    pub(crate) fn has(&self, key: &Key, node: NodeId) -> bool {
        self.at(if self.is_full { Place(0) } else { self.place(key) }).contains(&node)
    }

    /// Where `key` is.
    #[inline]
    pub(crate) fn place(&self, key: &Key) -> Place {
        self.points.place(key)
    }

    /// Where the virtual nodes are, ascending.
    pub(crate) fn points(&self) -> &[u64] {
        self.points.as_slice()
    }

    /// The replicas of the keys that end at `point`, which is on this ring or another.
    pub(crate) fn from(&self, point: u64) -> &[NodeId] {
        self.at(self.points.from(point))
    }

    /// How much of all keys `node` holds: from 0 to 1.
    pub fn share(&self, node: NodeId) -> f64 {
        part_of_all(self.points(), |point| self.from(point).contains(&node))
    }

    /// How much of all keys `node` holds on this ring, and not on the one `before`.
    pub(crate) fn gained(&self, before: &Self, node: NodeId) -> f64 {
        let is_gained = |at| self.from(at).contains(&node) && !before.from(at).contains(&node);
        part_of_all(self.points_with(before).as_slice(), is_gained)
    }

    /// The points of both rings.
    pub(crate) fn points_with(&self, other: &Self) -> Points {
        let mut points = [self.points(), other.points()].concat();
        points.sort_unstable();
        points.dedup();
        Points::new(points)
    }

    /// The replicas of all places.
    pub(crate) fn lists(&self) -> impl Iterator<Item = &[NodeId]> {
        self.lists.chunks(self.replication)
    }

    /// The replicas of the keys at `place`.
    pub(crate) fn at(&self, place: Place) -> &[NodeId] {
        &self.lists[place.0 * self.replication..][..self.replication]
    }
}

/// How much of all keys are in the stretches that end at some of `points`: from 0 to 1.
fn part_of_all(points: &[u64], counts: impl Fn(u64) -> bool) -> f64 {
    // A single point has everything, and no distance from itself.
    if let [only] = points {
        return f64::from(counts(*only));
    }
    let before = points.iter().cycle().skip(points.len() - 1);
    let stretches = points.iter().zip(before).filter(|&(&point, _)| counts(point));
    let lengths = stretches.map(|(point, before)| u128::from(point.wrapping_sub(*before)));
    lengths.sum::<u128>() as f64 / 2_f64.powi(64)
}

/// The places of a node's datacentre, and of its zone there.
type Home = (usize, usize);

/// The replicas of a key in one datacentre, while they are chosen.
#[derive(Default)]
struct Choice {
    /// Of different zones, as long as there are any.
    chosen: Vec<NodeId>,
    zones: Vec<usize>,
    /// Those that share a zone with one that is chosen.
    others: Vec<NodeId>,
}

impl Choice {
    /// `met` are the nodes of `datacentre` on the ring from the key's place on, with their zones.
    fn of(
        &mut self,
        met: impl Iterator<Item = (NodeId, usize)>,
        datacentre: &Datacentre,
    ) -> &[NodeId] {
        let Self { chosen, zones, others } = self;
        chosen.clear();
        zones.clear();
        others.clear();
        let replication = datacentre.replication();
        let apart = replication.min(datacentre.zones());
        for (node, zone) in met {
            if !zones.contains(&zone) {
                zones.push(zone);
                chosen.push(node);
            } else if !chosen.contains(&node) && !others.contains(&node) {
                others.push(node);
            }
            if chosen.len() == apart && chosen.len() + others.len() >= replication {
                break;
            }
        }
        chosen.append(others);
        chosen.truncate(replication);
        chosen
    }
}

/// Where virtual node number `count` of `node` is.
fn point(node: NodeId, count: usize) -> u64 {
    let mut name = [0; 12];
    name[..4].copy_from_slice(&node.get().to_le_bytes());
    name[4..].copy_from_slice(&(count as u64).to_le_bytes());
    xxh3_64_with_seed(&name, NODE_SEED)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_index_finds_what_a_search_finds(
            points in prop::collection::btree_set(prop_oneof![any::<u64>(), 0..3u64, u64::MAX - 2..], 1..40),
            hash in any::<u64>(),
        ) {
            let all: Vec<u64> = points.into_iter().collect();
            let points = Points::new(all.clone());
            for hash in all.iter().flat_map(|&it| [it, it.wrapping_add(1)]).chain([hash]) {
                let next = all.partition_point(|&point| point < hash) % all.len();
                prop_assert_eq!(points.from(hash), Place(next));
            }
        }
    }
}
