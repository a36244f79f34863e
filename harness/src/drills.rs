//! Operator drills: the procedures of the operations manual, and the usual mistakes in them, carried out under faults.
//!
//! A [scenario](crate::scenario) injects faults into a cluster whose nodes all have one configuration. A drill also does
//! what only an operator can: it restarts nodes with other member lists or settings, and swaps their directories.
//!
//! Drills of `quorum`'s layouts run in the simulator, with many seeds. The others run once, on
//! real [servers](cluster::net::Server) in this process, with loopback connections and temporary directories.

#[cfg(feature = "mutants")]
pub(crate) mod bugs;
mod machines;
mod members;
mod servers;
mod store;
mod stores;

use std::ops::Range;

use rayon::iter::{IntoParallelIterator, ParallelIterator};

use crate::implementation::World;
#[cfg(feature = "mutants")]
pub use bugs::{Planted, planted};

/// How many seeds a simulated drill runs with by default.
pub const SEEDS: u64 = 40;

/// One procedure, for one implementation.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Drill {
    /// Its name on the command line.
    pub name: &'static str,
    /// The name of the implementation that it operates.
    pub implementation: &'static str,
    /// [`World::Sim`], or [`World::Threads`] for a drill in real time.
    pub world: World,
    procedure: fn(&Setup) -> Result<(), String>,
}

/// A run of a drill that went wrong.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem}")]
#[non_exhaustive]
pub struct Failure {
    /// The seed of the run. It replays the run only in the simulator.
    pub seed: u64,
    /// A description of the expected and the actual result.
    pub problem: String,
}

/// The inputs of one run.
#[derive(Clone, Default)]
struct Setup {
    seed: u64,
    quorum: quorum::Config,
    #[cfg(feature = "mutants")]
    server_bug: Option<cluster::net::Bug>,
}

/// Returns every drill.
pub fn all() -> Vec<Drill> {
    stores::DRILLS.into_iter().chain(servers::drills()).chain(members::drills()).collect()
}

impl Drill {
    /// Runs the drill with each of `seeds`, or once if it runs in real time. Returns the number of runs.
    ///
    /// # Errors
    /// Returns the failure with the lowest seed.
    pub fn run(&self, seeds: Range<u64>) -> Result<u64, Failure> {
        self.run_with(&Setup::default(), seeds)
    }

    fn run_with(&self, setup: &Setup, mut seeds: Range<u64>) -> Result<u64, Failure> {
        if !self.world.replays() {
            seeds.end = seeds.end.min(seeds.start.saturating_add(1));
        }
        let runs = seeds.end.saturating_sub(seeds.start);
        let failure = seeds.into_par_iter().find_map_first(|seed| {
            let problem = (self.procedure)(&Setup { seed, ..setup.clone() }).err()?;
            Some(Failure { seed, problem })
        });
        failure.map_or(Ok(runs), Err)
    }
}
