//! The placement of `quorum` nodes in a site with two datacentres. Odd ids are in the east, and even ids in the west.

use crate::site::Id;

/// The options of `run` that only such a site has.
pub(crate) const OPTIONS: &str = "--replication 2";
/// The number of replicas in each datacentre.
pub(crate) const REPLICAS: usize = 2;
/// The start of each `--datacentre` value without a rack and with one. A node keeps its rack when others leave.
const RACKS: [(&str, &str); 2] = [("east=1,3", "east=1+3"), ("west=2,4", "west=2+4")];

/// Returns the arguments of `run` that place `nodes`, each after a space.
pub(crate) fn arguments(nodes: &[Id], has_rack: bool) -> String {
    let argument = |(name, first)| {
        let ids = Vec::from_iter(neighbours(first, nodes).map(|id| id.to_string()));
        format!(" --datacentre {name}={}", ids.join(","))
    };
    with_racks(&[("east", 1), ("west", 2)].map(argument).concat(), has_rack)
}

/// Returns the command line `line` with the racks added or removed.
pub(crate) fn with_racks(line: &str, has_rack: bool) -> String {
    RACKS.iter().fold(line.to_owned(), |line, (apart, together)| match has_rack {
        true => line.replace(apart, together),
        false => line.replace(together, apart),
    })
}

/// Returns those of `nodes` that are in the same datacentre as `id`.
pub(crate) fn neighbours(id: Id, nodes: &[Id]) -> impl Iterator<Item = Id> {
    nodes.iter().copied().filter(move |other| other % 2 == id % 2)
}
