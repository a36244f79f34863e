//! The placement of `quorum` nodes in a site with two datacentres. Odd ids are in the east, and even ids in the west.

use crate::site::Id;

/// The options of `run` that only such a site has.
pub(crate) const OPTIONS: &str = "--replication 2";
/// The number of replicas in each datacentre.
pub(crate) const REPLICAS: usize = 2;

/// Returns the arguments of `run` that place `nodes`, each after a space. A rack has two nodes.
pub(crate) fn arguments(nodes: &[Id], has_rack: bool) -> String {
    let argument = |(name, first)| {
        let ids = Vec::from_iter(neighbours(first, nodes).map(|id| id.to_string()));
        format!(" --datacentre {name}={}", ids.join(",").replacen(',', "+", has_rack.into()))
    };
    [("east", 1), ("west", 2)].map(argument).concat()
}

/// Returns those of `nodes` that are in the same datacentre as `id`.
pub(crate) fn neighbours(id: Id, nodes: &[Id]) -> impl Iterator<Item = Id> {
    nodes.iter().copied().filter(move |other| other % 2 == id % 2)
}
