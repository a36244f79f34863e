//! Describes an implementation under test and how to start it.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster::{InvalidConfig, NodeId, sim};
use serde::{Deserialize, Serialize};

use crate::checkers::guarantee::Guarantee;
use crate::operations::ReadPath;
#[cfg(feature = "processes")]
use crate::processes::{self, OwnNode};
use crate::processes::{OwnPattern, Serve};
use crate::system::{InSim, InThreads, Pattern, SystemUnderTest, Variant};

/// The runtime in which a cluster runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum World {
    /// The deterministic simulator, with virtual time. A run can be replayed from its seed.
    Sim,
    /// A single process with as many threads as nodes, in real time.
    Threads,
    /// One process per node, in real time. Each node gets its own virtual host where possible; see [`processes`].
    Net,
}

impl World {
    /// All runtimes.
    pub const ALL: [Self; 3] = [Self::Sim, Self::Threads, Self::Net];

    /// Returns the name used on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sim => "sim",
            Self::Threads => "threads",
            Self::Net => "net",
        }
    }

    /// Returns `true` if the seed fully determines a run.
    pub const fn replays(self) -> bool {
        match self {
            Self::Sim => true,
            Self::Threads | Self::Net => false,
        }
    }
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The kind of requests that the clients send.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Requests that a node act as the leader.
    Elections,
    /// Reads and writes of registers.
    Registers,
    /// Lock operations.
    Locks,
}

/// The parameters for starting a cluster.
#[derive(Clone, Debug)]
pub struct Setting {
    /// The runtime. It must be in [`Implementation::worlds`].
    pub world: World,
    /// The number of nodes.
    pub nodes: usize,
    /// The simulator's options. Other runtimes use the seed for all choices that do not depend on the scheduler.
    pub sim: sim::Options,
    /// Whether the scenario fills disks. If so, each node process gets its own small disk.
    pub small_disks: bool,
    /// The program that each node process runs. It must call [`become_node`](crate::processes::become_node). Defaults
    /// to the current executable, which must then call that function.
    pub program: Option<PathBuf>,
}

impl Setting {
    /// Creates a setting for `nodes` nodes in `world`, with the default simulator options for `seed`.
    pub fn new(world: World, nodes: usize, seed: u64) -> Self {
        Self { world, nodes, sim: sim::Options::seeded(seed), small_disks: false, program: None }
    }
}

/// A function that starts a cluster.
pub type Start =
    dyn Fn(&Setting) -> Result<Box<dyn SystemUnderTest>, NoStart> + Send + Sync + 'static;

/// The reason why a cluster did not start.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NoStart {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The configuration is valid, but the processes failed to start.
    #[error("no cluster came up: {0}")]
    Unborn(String),
}

/// An implementation under test, with the guarantees that it claims.
#[derive(Clone)]
pub struct Implementation {
    /// The name used on the command line.
    pub name: &'static str,
    /// A one-sentence description.
    pub summary: &'static str,
    /// The guarantees that must hold in every run.
    pub claims: &'static [Guarantee],
    /// The guarantees that the implementation does not provide. The suite checks them anyway, to find counterexamples.
    pub disclaims: &'static [Guarantee],
    /// The kind of requests that the clients send.
    pub workload: Workload,
    /// The linearizable read paths of a register workload. The clients use all of them, or the default path if the list
    /// is empty.
    pub reads: &'static [ReadPath],
    /// Whether the set of voters can be changed.
    pub reconfigures: bool,
    /// Returns whether a node is a witness, which votes but stores no data. A witness cannot report the committed
    /// commands, and the operator never removes it.
    pub witness: fn(NodeId) -> bool,
    /// The supported runtimes.
    pub worlds: &'static [World],
    /// The default cluster size.
    pub nodes: usize,
    /// Maps the cluster size to the number of nodes that must be up and connected for availability to be required.
    pub service_needs: fn(usize) -> usize,
    /// The time after the last fault within which the cluster must become available in simulation.
    pub grace: Duration,
    /// Starts a cluster.
    pub start: Arc<Start>,
    /// Runs a node in the current process. Set only for this workspace's implementations that support `World::Net`.
    pub serve: Option<Arc<Serve>>,
}

impl Implementation {
    /// Adds support for running each node of `P` in its own process.
    ///
    /// Use this only for an implementation that [`all`](crate::implementations::all) lists with the same configuration,
    /// because a node process receives only the name and looks up the rest in that list.
    pub(crate) fn among_processes<P: OwnPattern>(
        self,
        config: <P::Node as cluster::Node>::Config,
    ) -> Self {
        self.among_processes_each::<P>(move |_| config.clone())
    }

    /// Like `among_processes`, for a configuration that depends on the cluster size.
    #[cfg(feature = "processes")]
    pub(crate) fn among_processes_each<P: OwnPattern>(
        self,
        config: impl Fn(usize) -> <P::Node as cluster::Node>::Config + Send + Sync + 'static,
    ) -> Self {
        let (name, elsewhere) = (self.name, self.start);
        let start: Arc<Start> = Arc::new(move |setting| match setting.world {
            World::Net => {
                let driver = OwnNode::<P>::new(name, setting)?.driver;
                Ok(Box::new(processes::Cluster::start(driver, setting)?))
            }
            World::Sim | World::Threads => elsewhere(setting),
        });
        let serve: Arc<Serve> = Arc::new(move |process| {
            processes::serve::<P::Node>(config(process.nodes.len()), P::farewell(), process)
        });
        Self { start, serve: Some(serve), worlds: &World::ALL, ..self }
    }

    /// Returns `true` if the suite checks `guarantee`, which is the case if it is claimed or disclaimed.
    pub fn judges(&self, guarantee: Guarantee) -> bool {
        self.claims.contains(&guarantee) || self.disclaims.contains(&guarantee)
    }

    /// Returns `true` if a run in `world` can detect a violation of `guarantee`. Some violations are visible only in
    /// the nodes' internal state, which only the simulator can inspect.
    pub fn judges_in(&self, guarantee: Guarantee, world: World) -> bool {
        let shows_to_clients = match guarantee {
            Guarantee::ElectionSafety | Guarantee::NoSplitBrain => {
                self.workload == Workload::Elections
            }
            Guarantee::StateMachineSafety => self.workload == Workload::Registers,
            // A client cannot see whether its read was served under a lease.
            Guarantee::LeaseExclusion => self.workload != Workload::Registers,
            Guarantee::LogMatching
            | Guarantee::LeaderCompleteness
            | Guarantee::Convergence
            | Guarantee::VersionSafety => false,
            _ => true,
        };
        self.judges(guarantee) && (world == World::Sim || shows_to_clients)
    }
}

impl fmt::Debug for Implementation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Implementation").field(&self.name).finish()
    }
}

/// The runtimes that support every [`cluster::Node`].
pub const NODE_WORLDS: &[World] = &[World::Sim, World::Threads];

/// Returns a function that starts clusters of `P` with `config` in any of [`NODE_WORLDS`].
pub fn start_with<P: Pattern>(config: <P::Node as cluster::Node>::Config) -> Arc<Start>
where
    <P::Node as cluster::Node>::Config: Sync,
{
    Arc::new(move |setting| start::<P>(config.clone(), Variant::of::<P>(), setting))
}

/// Starts a cluster that checks the invariants of `P` and sends the requests of `variant`.
pub(crate) fn start<P: Pattern>(
    config: <P::Node as cluster::Node>::Config,
    variant: Variant<P::Node>,
    setting: &Setting,
) -> Result<Box<dyn SystemUnderTest>, NoStart> {
    match setting.world {
        World::Sim => Ok(Box::new(InSim::<P>::start(config, setting)?.with(variant))),
        World::Threads => Ok(Box::new(InThreads::<P>::start(config, setting)?.with(variant))),
        World::Net => Err(InvalidConfig::new("world", "net", "sim or threads").into()),
    }
}

/// Returns the size of a majority of `nodes` nodes.
pub fn majority(nodes: usize) -> usize {
    nodes / 2 + 1
}
