//! Operator drills, which execute the procedures of the operations manual, and common mistakes in them, under faults.
//!
//! A [scenario](crate::scenario) injects faults into a cluster whose nodes all have the same configuration. A drill
//! also performs operator actions: it restarts nodes with different member lists or settings, and swaps their
//! directories.
//!
//! Drills of disk faults and of `quorum`'s layouts run in the simulator, with many seeds. The others run once, on real
//! [servers](cluster::net::Server) in this process, with loopback connections and temporary directories.

mod backups;
#[cfg(feature = "mutants")]
pub(crate) mod bugs;
#[cfg(feature = "processes")]
mod certificates;
#[cfg(feature = "processes")]
mod credentials;
mod disks;
mod growth;
mod joining;
mod machines;
mod members;
mod readiness;
mod rebuild;
mod restores;
#[cfg(feature = "processes")]
mod roles;
mod servers;
mod store;
mod stores;

use std::ops::Range;

use rayon::iter::{IntoParallelIterator, ParallelIterator};

use crate::implementation::World;
#[cfg(feature = "mutants")]
pub use bugs::{Planted, planted};

/// The default number of seeds for a simulated drill.
pub const SEEDS: u64 = 40;
/// The name of the drill that renews TLS certificates. The drill exists only with the `processes` feature.
pub const RENEW_CERTIFICATES: &str = "renew-certificates";
/// The names of the drills that need TLS. These drills exist only with the `processes` feature.
pub const NEED_TLS: &[&str] = &[RENEW_CERTIFICATES, ENFORCE_ROLES];
const ENFORCE_ROLES: &str = "enforce-roles";

/// An operating procedure for a specific implementation.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Drill {
    /// The drill's name on the command line.
    pub name: &'static str,
    /// The name of the implementation under test.
    pub implementation: &'static str,
    /// The world that selects the drill. Outside [`World::Sim`], a drill runs in real time.
    pub world: World,
    procedure: fn(&Setup) -> Result<(), String>,
}

/// A failed run of a drill.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, thiserror::Error)]
#[error("{problem}")]
#[non_exhaustive]
pub struct Failure {
    /// The seed of the run. It replays the run only in the simulator.
    pub seed: u64,
    /// A description of the expected and the actual result.
    pub problem: String,
}

/// The result of a drill, as the reports show it.
#[derive(Clone, Debug, serde::Serialize)]
#[non_exhaustive]
pub struct DrillResult {
    /// The name of the drill.
    pub name: &'static str,
    /// The name of the implementation under test.
    pub implementation: &'static str,
    /// The number of runs if all of them passed, and otherwise 0.
    pub runs: u64,
    /// The failure with the lowest seed, if any.
    pub failure: Option<Failure>,
}

impl Failure {
    /// Creates the failure of the run with `seed`.
    pub fn new(seed: u64, problem: String) -> Self {
        Self { seed, problem }
    }
}

impl DrillResult {
    /// Creates a result from the number of runs or the first failure.
    pub fn new(
        name: &'static str,
        implementation: &'static str,
        result: Result<u64, Failure>,
    ) -> Self {
        Self { name, implementation, runs: *result.as_ref().unwrap_or(&0), failure: result.err() }
    }

    /// Returns the problem and the command that repeats the run, if the drill failed.
    pub fn failure_message(&self) -> Option<String> {
        let Self { name, implementation, .. } = self;
        let Failure { seed, problem } = self.failure.as_ref()?;
        Some(format!(
            "{problem}\n  again: cargo xtask conformance -i {implementation} --drill {name} --first-seed {seed} --seeds 1"
        ))
    }
}

/// The inputs of one run.
#[derive(Clone, Default)]
struct Setup {
    implementation: &'static str,
    seed: u64,
    quorum: quorum::Config,
    /// The directory with the TLS files of the servers, if they use TLS.
    #[cfg(feature = "processes")]
    certificates: Option<std::path::PathBuf>,
    /// The roles that the servers grant, by certificate name.
    #[cfg(feature = "processes")]
    roles: &'static [(&'static str, cluster::Access)],
    #[cfg(feature = "mutants")]
    server_bug: Option<cluster::net::Bug>,
    #[cfg(feature = "mutants")]
    backup_bug: Option<raft::backup::Bug>,
}

/// Returns every drill.
pub fn all() -> Vec<Drill> {
    let simulated = stores::DRILLS.into_iter().chain([rebuild::DRILL]).chain(disks::drills());
    let drills =
        simulated.chain(servers::drills()).chain(members::drills()).chain(readiness::drills());
    let drills = drills.chain(growth::drills()).chain(joining::drills()).chain(restores::drills());
    #[cfg(feature = "processes")]
    let drills = drills.chain(certificates::drills()).chain(roles::drills());
    drills.collect()
}

impl Drill {
    /// Runs the drill with each of `seeds`, or once if it runs in real time. Returns the number of runs.
    ///
    /// # Errors
    /// Returns the failure with the lowest seed.
    pub fn run(&self, seeds: Range<u64>) -> Result<u64, Failure> {
        self.run_with(&Setup::default(), seeds)
    }

    /// Like [`run`](Self::run), but returns the result for the reports.
    pub fn result(&self, seeds: Range<u64>) -> DrillResult {
        DrillResult::new(self.name, self.implementation, self.run(seeds))
    }

    fn run_with(&self, setup: &Setup, mut seeds: Range<u64>) -> Result<u64, Failure> {
        if !self.world.replays() {
            seeds.end = seeds.end.min(seeds.start.saturating_add(1));
        }
        let runs = seeds.end.saturating_sub(seeds.start);
        let failure = seeds.into_par_iter().find_map_first(|seed| {
            let setup = Setup { implementation: self.implementation, seed, ..setup.clone() };
            let problem = (self.procedure)(&setup).err()?;
            Some(Failure { seed, problem })
        });
        failure.map_or(Ok(runs), Err)
    }
}
