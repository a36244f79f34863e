//! The planted bugs that drills must catch.

use cluster::net::Bug;

use super::{Drill, Failure, SEEDS, Setup, all};

/// The bugs of `quorum` that only a drill can reach, each with that drill.
pub(crate) const OF_QUORUM: [(quorum::Bug, &str); 3] = [
    (quorum::Bug::CountsUnlistedReplicas, "replace-machine"),
    (quorum::Bug::FoundsDifferentLayouts, "found-with-short-list"),
    (quorum::Bug::TrustsTable, "table-goes-back"),
];
/// The bugs of servers, each with the drill that reaches it and the implementation to run it on.
const OF_SERVERS: [(Bug, &str, &str); 3] = [
    (Bug::IgnoresSettings, "other-settings", "quorum"),
    (Bug::ForgetsDisks, "old-copy", "quorum"),
    (Bug::HidesReplacedDisk, "emptied-disk", "bully"),
];

/// A planted bug, and the drill that must catch it.
#[non_exhaustive]
pub struct Planted {
    /// The crate that has the bug.
    pub place: &'static str,
    /// The name of the bug.
    pub name: String,
    /// The drill.
    pub drill: Drill,
    setup: Setup,
}

impl std::fmt::Display for Planted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.place, self.name)
    }
}

impl Planted {
    /// Runs the drill as an ordinary conformance run does, and returns its failure.
    pub fn hunt(&self) -> Option<Failure> {
        self.drill.run_with(&self.setup, 1..1 + SEEDS).err()
    }
}

/// Returns every bug that drills must catch.
pub fn planted() -> Vec<Planted> {
    let drill = |name, implementation| {
        let is_it = |drill: &Drill| drill.name == name && drill.implementation == implementation;
        all().into_iter().find(is_it).expect("the drill exists")
    };
    // Scenarios catch this bug too. It shows that the drill notices an incomplete backup.
    let in_backups = (quorum::Bug::ListingSkipsOverflow, "restore-backup");
    let of_quorum = OF_QUORUM.into_iter().chain([in_backups]).map(|(bug, name)| Planted {
        place: "quorum",
        name: format!("{bug:?}"),
        drill: drill(name, "quorum"),
        setup: Setup { quorum: quorum::Config::default().plant_bug(bug), ..Setup::default() },
    });
    let of_servers = OF_SERVERS.map(|(bug, name, implementation)| Planted {
        place: "cluster",
        name: format!("{bug:?}"),
        drill: drill(name, implementation),
        setup: Setup { server_bug: Some(bug), ..Setup::default() },
    });
    of_quorum.chain(of_servers).collect()
}
