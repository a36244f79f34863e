//! The planted bugs that drills must catch.

use cluster::net::Bug;

use super::{Drill, Failure, SEEDS, Setup, all};
use crate::checkers::guarantee::Guarantee;

/// The bugs of `quorum` that only a drill can reach, each with that drill.
const OF_QUORUM: [(quorum::Bug, &str); 4] = [
    (quorum::Bug::CountsUnlistedReplicas, "replace-machine"),
    (quorum::Bug::FoundsDifferentLayouts, "found-with-short-list"),
    (quorum::Bug::TrustsTable, "table-goes-back"),
    (quorum::Bug::RebuildWaitsForever, "rebuild-waits"),
];
/// Scenarios catch this bug too. It shows that the drill notices an incomplete backup.
const IN_BACKUPS: (quorum::Bug, &str) = (quorum::Bug::ListingSkipsOverflow, "restore-backup");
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
    pub(super) setup: Setup,
    /// The guarantee that the failure must name, if other failures do not count.
    pub(super) breaks: Option<Guarantee>,
}

impl std::fmt::Display for Planted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.place, self.name)
    }
}

impl Planted {
    /// Runs the drill as an ordinary conformance run does, and returns its failure.
    pub fn hunt(&self) -> Option<Failure> {
        let failure = self.drill.run_with(&self.setup, 1..1 + SEEDS).err()?;
        self.breaks.is_none_or(|it| failure.problem.contains(&it.to_string())).then_some(failure)
    }
}

/// Returns every bug that drills must catch.
pub fn planted() -> Vec<Planted> {
    let drill = |name, implementation| {
        let matches = |drill: &Drill| drill.name == name && drill.implementation == implementation;
        all().into_iter().find(matches).expect("the drill exists")
    };
    let of_quorum = OF_QUORUM.into_iter().chain([IN_BACKUPS]).map(|(bug, name)| Planted {
        place: "quorum",
        name: format!("{bug:?}"),
        drill: drill(name, "quorum"),
        setup: Setup { quorum: quorum::Config::default().plant_bug(bug), ..Setup::default() },
        breaks: (bug == quorum::Bug::RebuildWaitsForever).then_some(Guarantee::Availability),
    });
    let of_servers = OF_SERVERS.map(|(bug, name, implementation)| Planted {
        place: "cluster",
        name: format!("{bug:?}"),
        drill: drill(name, implementation),
        setup: Setup { server_bug: Some(bug), ..Setup::default() },
        breaks: None,
    });
    let others = [super::growth::planted(), super::joining::planted(), super::restores::planted()];
    of_quorum.chain(of_servers).chain(others.into_iter().flatten()).collect()
}

/// Returns `true` if only a drill can reach the bug `name` of the crate `place`.
pub(crate) fn needs_drill(place: &str, name: &str) -> bool {
    name != format!("{:?}", IN_BACKUPS.0)
        && planted().iter().any(|it| it.place == place && it.name == name)
}
