//! Where the nodes are.

use cluster::{InvalidConfig, Members, NodeId};
use serde::{Deserialize, Serialize};

/// The nodes of one place, close to each other and far from all others, and how many of them hold each key.
///
/// ```
/// use quorum::cluster::NodeId;
/// use quorum::{Config, Datacentre, Level};
///
/// let [a, b, c, d, e, f] = [1, 2, 3, 4, 5, 6].map(NodeId::new);
/// // Two machines of one rack fail together: no key has two replicas there while another rack is free.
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
    /// How many nodes of a datacentre hold each key, unless it says otherwise.
    pub const REPLICATION: usize = 3;

    /// A datacentre in which each node fails by itself.
    pub fn new(name: impl Into<String>, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        Self::with_zones(name, nodes.into_iter().map(|node| [node]))
    }

    /// A datacentre in which the nodes of a zone may fail together: those of a rack, or of a building.
    pub fn with_zones(
        name: impl Into<String>,
        zones: impl IntoIterator<Item = impl IntoIterator<Item = NodeId>>,
    ) -> Self {
        let zones = zones.into_iter().map(|zone| zone.into_iter().collect()).collect();
        Self { name: name.into(), zones, replication: Self::REPLICATION }
    }

    /// How many of its nodes hold each key.
    #[must_use]
    pub fn with_replication(mut self, replication: usize) -> Self {
        self.replication = replication;
        self
    }

    /// What it is called.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// How many of its nodes hold each key.
    pub fn replication(&self) -> usize {
        self.replication
    }

    /// Its nodes, zone by zone.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.zones.iter().flatten().copied()
    }

    /// The same with those of its nodes that are among `nodes`.
    pub(crate) fn of_these(&self, nodes: &Members) -> Self {
        let of_these = |zone: &Vec<NodeId>| {
            zone.iter().copied().filter(|&node| nodes.contains(node)).collect::<Vec<_>>()
        };
        let zones = self.zones.iter().map(of_these).filter(|zone| !zone.is_empty()).collect();
        Self { name: self.name.clone(), zones, replication: self.replication }
    }

    /// Formats its zones in ascending order, as `n1+n2, n3`.
    pub(crate) fn describe_zones(&self) -> String {
        let mut zones = self.zones.clone();
        zones.iter_mut().for_each(|zone| zone.sort_unstable());
        zones.sort_unstable();
        let zone =
            |zone: &Vec<NodeId>| zone.iter().map(ToString::to_string).collect::<Vec<_>>().join("+");
        zones.iter().map(zone).collect::<Vec<_>>().join(", ")
    }

    /// How many zones have nodes.
    pub(crate) fn zones(&self) -> usize {
        self.zones.iter().filter(|zone| !zone.is_empty()).count()
    }

    /// In which of its zones `node` is, if it is here.
    pub(crate) fn zone_of(&self, node: NodeId) -> Option<usize> {
        self.zones.iter().position(|zone| zone.contains(&node))
    }
}

/// That each of `members` is in one of `datacentres`, and in no other.
pub(crate) fn check(datacentres: &[Datacentre], members: &Members) -> Result<(), InvalidConfig> {
    let invalid = |value: String, expected: &str| {
        Err(InvalidConfig::new("datacentres", value, expected.to_owned()))
    };
    for (place, datacentre) in datacentres.iter().enumerate() {
        let Datacentre { name, replication, .. } = datacentre;
        if name.is_empty() || datacentres[..place].iter().any(|other| other.name == *name) {
            return invalid(format!("{name:?}"), "a name for each, and no name twice");
        }
        let nodes = datacentre.nodes().count();
        if !(1..=nodes).contains(replication) {
            let expected = format!("between 1 and {nodes}, its nodes");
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
            return invalid(format!("{node} {count} times"), expected);
        }
    }
    Ok(())
}
