//! Datacentres and zones.

use cluster::{InvalidConfig, Members, NodeId};
use serde::{Deserialize, Serialize};

/// A group of nodes that are close to each other and far from all other nodes, with its own replication factor.
///
/// ```
/// use quorum::cluster::NodeId;
/// use quorum::{Config, Datacentre, Level};
///
/// let [a, b, c, d, e, f] = [1, 2, 3, 4, 5, 6].map(NodeId::new);
/// // `a` and `b` share a rack. A key gets two replicas there only if every other rack already has a replica.
/// let washington = Datacentre::with_zones("washington", [vec![a, b], vec![c], vec![d]]);
/// let config = Config::default()
///     .with_datacentres([washington, Datacentre::new("frankfurt", [e, f]).with_replication(2)])
///     .with_levels(Level::LocalQuorum, Level::LocalQuorum);
/// assert_eq!(config.replication(), 3 + 2);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Datacentre {
    name: String,
    zones: Vec<Vec<NodeId>>,
    replication: usize,
}

impl Datacentre {
    /// The default number of replicas of each key in a datacentre.
    pub const REPLICATION: usize = 3;

    /// Creates a datacentre whose nodes fail independently, so each node is its own zone.
    pub fn new(name: impl Into<String>, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        Self::with_zones(name, nodes.into_iter().map(|node| [node]))
    }

    /// Creates a datacentre from zones. A zone is a group of nodes that may fail together, such as a rack or a
    /// building.
    pub fn with_zones(
        name: impl Into<String>,
        zones: impl IntoIterator<Item = impl IntoIterator<Item = NodeId>>,
    ) -> Self {
        let zones = zones.into_iter().map(|zone| zone.into_iter().collect()).collect();
        Self { name: name.into(), zones, replication: Self::REPLICATION }
    }

    /// Sets the number of replicas of each key in this datacentre.
    #[must_use]
    pub fn with_replication(mut self, replication: usize) -> Self {
        self.replication = replication;
        self
    }

    /// Returns the name of the datacentre.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the number of replicas of each key in this datacentre.
    pub fn replication(&self) -> usize {
        self.replication
    }

    /// Returns the nodes of the datacentre, zone by zone.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.zones.iter().flatten().copied()
    }

    /// Returns a copy of the datacentre that is restricted to `nodes`.
    pub(crate) fn of_these(&self, nodes: &Members) -> Self {
        let of_these = |zone: &Vec<NodeId>| {
            zone.iter().copied().filter(|&node| nodes.contains(node)).collect::<Vec<_>>()
        };
        let zones = self.zones.iter().map(of_these).filter(|zone| !zone.is_empty()).collect();
        Self { name: self.name.clone(), zones, replication: self.replication }
    }

    /// Adds `node` if `source` contains it. The node joins the zone of a node that shares its zone in `source`.
    pub(crate) fn copy_node(&mut self, node: NodeId, source: &Self) {
        let Some(zone) = source.zone_of(node) else { return };
        match source.zones[zone].iter().find_map(|&neighbour| self.zone_of(neighbour)) {
            Some(zone) => self.zones[zone].push(node),
            None => self.zones.push(vec![node]),
        }
    }

    /// Formats the zones in ascending order, as `n1+n2, n3`.
    pub(crate) fn describe_zones(&self) -> String {
        let mut zones = self.zones.clone();
        zones.iter_mut().for_each(|zone| zone.sort_unstable());
        zones.sort_unstable();
        let zone =
            |zone: &Vec<NodeId>| zone.iter().map(ToString::to_string).collect::<Vec<_>>().join("+");
        zones.iter().map(zone).collect::<Vec<_>>().join(", ")
    }

    /// Returns the number of non-empty zones.
    pub(crate) fn zones(&self) -> usize {
        self.zones.iter().filter(|zone| !zone.is_empty()).count()
    }

    /// Returns the index of the zone that contains `node`, or `None` if the node is not in this datacentre.
    pub(crate) fn zone_of(&self, node: NodeId) -> Option<usize> {
        self.zones.iter().position(|zone| zone.contains(&node))
    }
}

/// Checks that the datacentres have unique names and valid replication factors, and that each member is in exactly one
/// datacentre.
pub(crate) fn check(datacentres: &[Datacentre], members: &Members) -> Result<(), InvalidConfig> {
    let invalid = |value: String, expected: &str| {
        Err(InvalidConfig::new("datacentres", value, expected.to_owned()))
    };
    for (place, datacentre) in datacentres.iter().enumerate() {
        let Datacentre { name, replication, .. } = datacentre;
        if name.is_empty() || datacentres[..place].iter().any(|other| other.name == *name) {
            return invalid(format!("{name:?}"), "a unique, non-empty name for each");
        }
        let nodes = datacentre.nodes().count();
        if !(1..=nodes).contains(replication) {
            let expected = format!("between 1 and {nodes}, its number of nodes");
            return invalid(format!("{replication} replicas in {name}"), &expected);
        }
        if let Some(stranger) = datacentre.nodes().find(|&node| !members.contains(node)) {
            return invalid(format!("{stranger} in {name}"), "nodes of the cluster");
        }
    }
    for node in members.iter() {
        let count = datacentres.iter().flat_map(Datacentre::nodes).filter(|&it| it == node).count();
        if count != 1 {
            let expected = "each node in one datacentre, once";
            let found = match count {
                0 => format!("a list without {node}"),
                _ => format!("a list with {node} {count} times"),
            };
            return invalid(found, expected);
        }
    }
    Ok(())
}
