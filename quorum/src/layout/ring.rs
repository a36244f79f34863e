//! The consistent-hash ring, which maps keys to nodes.
//!
//! Each node has many points on a circle, at positions derived from a hash of its id. The hash of a key is also a
//! position on the circle, and the key's replicas are the first N distinct nodes clockwise from there. A joining node
//! takes over the arcs that precede its points, and no other keys move (Karger et al., "Consistent Hashing and Random
//! Trees", 1997, section 4).

use cluster::{InvalidConfig, Members, NodeId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::layout::datacentre::Datacentre;
use crate::version::Key;

/// The hash seed for node points, which makes them independent of key hashes.
const NODE_SEED: u64 = 0x7175_6f72_756d_0001;

/// A consistent-hash ring with virtual nodes.
///
/// Guarantees:
/// 1. Every key has exactly N replicas on distinct nodes, in order of preference.
/// 2. The same members, N and number of virtual nodes produce the same replicas on every machine.
/// 3. When a node joins, a key's replica list changes only by gaining that node and losing its last node. The reverse
///    happens when a node leaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ring {
    /// The positions of the virtual nodes.
    points: Points,
    /// The concatenated replica lists: for each point, the first N distinct nodes clockwise from that point.
    lists: Vec<NodeId>,
    replication: usize,
    is_full: bool,
}

/// A key's position on a [`Ring`], as the index of a point. An operation computes the position once and keeps it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Place(pub(crate) usize);

/// The points of a ring, with a lookup index, because each request looks up its key several times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Points {
    /// The points in ascending order. Never empty.
    all: Vec<u64>,
    /// The lookup index. The ring is divided into equal arcs, and each element is the number of points before that arc.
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

    /// Returns the position of `key`: the first point at or after the key's hash.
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

/// Returns the index of the arc that contains `point`, when the ring is divided into `arcs` equal arcs.
#[inline]
fn arc_of(point: u64, arcs: usize) -> usize {
    ((u128::from(point) * arcs as u128) >> 64) as usize
}

impl Ring {
    /// Creates a ring of `members`, with `virtual_nodes` points per node and `replication` replicas per key.
    ///
    /// # Errors
    /// Fails if either number is zero, or if `replication` exceeds the number of nodes.
    pub fn new(
        members: &Members,
        virtual_nodes: usize,
        replication: usize,
    ) -> Result<Self, InvalidConfig> {
        let everywhere = Datacentre::new("all", members.iter()).with_replication(replication);
        Self::across(members, virtual_nodes, &[everywhere])
    }

    /// Creates a ring that spans `datacentres`. A key's replica list contains the replicas in the first datacentre,
    /// then those in the second, and so on. Two replicas share a zone only if every zone of their datacentre already
    /// has a replica.
    ///
    /// # Errors
    /// Fails if `virtual_nodes` or a replication factor is zero, or if a datacentre has more replicas than nodes.
    pub fn across(
        members: &Members,
        virtual_nodes: usize,
        datacentres: &[Datacentre],
    ) -> Result<Self, InvalidConfig> {
        Self::weighted(members, |_| virtual_nodes, datacentres)
    }

    /// Like `across`, with a separate number of points for each node. The positions of a node's points do not depend on
    /// that number, so changing a weight moves only the keys that this node gains or loses.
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
        // Look up each node's datacentre and zone once. The code below refers to nodes by member index.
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

    /// Returns the replicas of `key`, in order of preference. Does not allocate.
    pub fn replicas(&self, key: &Key) -> &[NodeId] {
        self.at(self.place(key))
    }

    /// Returns `true` if every node holds every key.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Whether `node` is a replica of `key`.
    #[inline]
    pub(crate) fn has(&self, key: &Key, node: NodeId) -> bool {
        self.at(if self.is_full { Place(0) } else { self.place(key) }).contains(&node)
    }

    /// Returns the ring position of `key`.
    #[inline]
    pub(crate) fn place(&self, key: &Key) -> Place {
        self.points.place(key)
    }

    /// Returns the positions of the virtual nodes, in ascending order.
    pub(crate) fn points(&self) -> &[u64] {
        self.points.as_slice()
    }

    /// Returns the replicas of the keys in the arc that ends at `point`. The point may belong to another ring.
    pub(crate) fn from(&self, point: u64) -> &[NodeId] {
        self.at(self.points.from(point))
    }

    /// Returns the fraction of all keys that `node` holds, from 0 to 1.
    pub fn share(&self, node: NodeId) -> f64 {
        part_of_all(self.points(), |point| self.from(point).contains(&node))
    }

    /// Returns the fraction of all keys that `node` holds on this ring but not on the ring `before`.
    pub(crate) fn gained(&self, before: &Self, node: NodeId) -> f64 {
        let is_gained = |at| self.from(at).contains(&node) && !before.from(at).contains(&node);
        part_of_all(self.points_with(before).as_slice(), is_gained)
    }

    /// Returns the union of the points of both rings.
    pub(crate) fn points_with(&self, other: &Self) -> Points {
        let mut points = [self.points(), other.points()].concat();
        points.sort_unstable();
        points.dedup();
        Points::new(points)
    }

    /// Returns the replica list of every ring position.
    pub(crate) fn lists(&self) -> impl Iterator<Item = &[NodeId]> {
        self.lists.chunks(self.replication)
    }

    /// Returns the replicas of the keys at `place`.
    pub(crate) fn at(&self, place: Place) -> &[NodeId] {
        &self.lists[place.0 * self.replication..][..self.replication]
    }
}

/// Returns the fraction of the ring covered by the arcs whose end point satisfies `counts`.
fn part_of_all(points: &[u64], counts: impl Fn(u64) -> bool) -> f64 {
    // A single point covers the whole ring, although its distance to itself is zero.
    if let [only] = points {
        return f64::from(counts(*only));
    }
    let before = points.iter().cycle().skip(points.len() - 1);
    let stretches = points.iter().zip(before).filter(|&(&point, _)| counts(point));
    let lengths = stretches.map(|(point, before)| u128::from(point.wrapping_sub(*before)));
    lengths.sum::<u128>() as f64 / 2_f64.powi(64)
}

/// The index of a node's datacentre, and the index of the node's zone within that datacentre.
type Home = (usize, usize);

/// Reusable buffers for choosing the replicas of a key in one datacentre.
#[derive(Default)]
struct Choice {
    /// The first node found in each zone.
    chosen: Vec<NodeId>,
    zones: Vec<usize>,
    /// The nodes that share a zone with a chosen node. They are used if there are too few zones.
    others: Vec<NodeId>,
}

impl Choice {
    /// Chooses the replicas in `datacentre`. `met` yields the datacentre's nodes with their zones, clockwise from the
    /// key's position.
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
        debug_assert!(
            chosen.iter().enumerate().all(|(at, node)| !chosen[..at].contains(node)),
            "the replicas {chosen:?} are distinct"
        );
        chosen
    }
}

/// Returns the position of virtual node number `count` of `node`.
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
        fn indexed_lookup_matches_binary_search(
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
