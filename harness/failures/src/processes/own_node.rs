//! Runs this workspace's patterns as processes. It supports any [`Node`] with serializable messages.
//!
//! ```text
//!  suite's process                          process of n1: the same program, started again
//!  ┌──────────┐   Launch: HOSTS_POST=…      ┌──────────────────────────────────────────┐
//!  │ OwnNode  │ ───────────────────────────▶│ become_node ─▶ serve: net::Server         │
//!  │  client  │ ── Remote: Op, Answer ─────▶│   node's thread ── journal ── Files, Disk │
//!  │          │ ── orders: Look, Fault ────▶│   orders' thread ────────────────▲        │
//!  └──────────┘                             └──────────────────────────────────────────┘
//! ```
//!
//! A node is set up as a user would run it: a [`Server`](cluster::net::Server) with the default limits and a
//! write-ahead log in its directory. The suite adds two things. A control port lets the suite query the node's state
//! and inject clock and disk faults. A fault-injecting [`disk`] loses unsynced writes when the process dies.
//!
//! The process exits whenever its node dies, regardless of the cause.

mod control_client;
mod disk;
mod orders;
mod process;
mod rot;

use std::io;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use cluster::net::NetNode;
use cluster::{Damage, InvalidConfig, Node, NodeId};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::implementation::Setting;
use crate::system::Pattern;

use super::driver::{Client, NodeFaults, NodeSpec, ProcessDriver};
use super::process::Launch;

pub use control_client::ControlClient;
pub(crate) use process::serve;
pub use process::{ProcessConfig, Serve, become_node};

/// A [`Pattern`] whose node can run in its own process.
pub trait OwnPattern:
    Pattern<Node: NetNode + Node<Config: Sync, Record: Serialize + DeserializeOwned>>
{
}

impl<P> OwnPattern for P where
    P: Pattern<Node: NetNode + Node<Config: Sync, Record: Serialize + DeserializeOwned>>
{
}

/// The address to dial for each node.
type Peers = [(NodeId, SocketAddr)];

/// The id of every cluster. Clusters never contact each other, so they can share an id.
const CLUSTER: &str = "suite";

/// The process driver for an implementation from this workspace.
#[derive(Clone, Debug)]
pub struct OwnNode<P> {
    pub(crate) driver: NodeDriver,
    pattern: PhantomData<fn() -> P>,
}

/// An [`OwnNode`] without its type parameter, so that all patterns share one instantiation of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct NodeDriver {
    implementation: &'static str,
    program: PathBuf,
    seed: u64,
    /// Whether disks acknowledge syncs without performing them. This is the planted bug of this runtime.
    lying: bool,
    client: fn(&NodeSpec) -> Box<dyn Client>,
}

/// The path of the current executable, set once it has called `become_node` and so can act as a node.
static NODE_PROGRAM: OnceLock<PathBuf> = OnceLock::new();

impl<P: OwnPattern> OwnNode<P> {
    /// Creates a driver for the implementation with the given name, which must be listed in
    /// [`all`](crate::implementations::all).
    ///
    /// # Errors
    /// Returns [`InvalidConfig`] if `setting` names no program and the current program has not called `become_node`.
    pub fn new(implementation: &'static str, setting: &Setting) -> Result<Self, InvalidConfig> {
        let program = setting.program.as_ref().or_else(|| NODE_PROGRAM.get()).ok_or_else(|| {
            let expected = "one whose `main` begins with `processes::become_node`";
            InvalidConfig::new("program", "this one", expected)
        })?;
        let driver = NodeDriver {
            implementation,
            program: program.clone(),
            seed: setting.sim.seed,
            lying: setting.sim.syncs_too_soon(),
            client: |spec| Box::new(ControlClient::<P>::new(spec)),
        };
        Ok(Self { driver, pattern: PhantomData })
    }
}

impl<P: OwnPattern> ProcessDriver for OwnNode<P> {
    type Client = ControlClient<P>;

    fn launch(&self, spec: &NodeSpec, peers: &Peers, faults: &NodeFaults) -> Launch {
        self.driver.launch(spec, peers, faults)
    }

    fn client(&self, spec: &NodeSpec) -> ControlClient<P> {
        ControlClient::new(spec)
    }

    fn obeys(&self) -> bool {
        self.driver.obeys()
    }

    fn rot(&self, dir: &Path, at_ppm: u32, damage: Damage) -> io::Result<()> {
        self.driver.rot(dir, at_ppm, damage)
    }
}

impl ProcessDriver for NodeDriver {
    type Client = Box<dyn Client>;

    fn launch(&self, spec: &NodeSpec, peers: &Peers, faults: &NodeFaults) -> Launch {
        let config = ProcessConfig {
            implementation: self.implementation.to_owned(),
            here: spec.id,
            nodes: peers.to_vec(),
            listen: spec.peers,
            orders: spec.clients,
            dir: spec.dir.clone(),
            seed: self.seed,
            ills: *faults,
            lying: self.lying,
        };
        Launch { program: self.program.clone(), args: Vec::new(), env: vec![config.to_env()] }
    }

    fn client(&self, spec: &NodeSpec) -> Box<dyn Client> {
        (self.client)(spec)
    }

    fn obeys(&self) -> bool {
        true
    }

    fn rot(&self, dir: &Path, at_ppm: u32, damage: Damage) -> io::Result<()> {
        rot::rot(&dir.join(process::JOURNAL), at_ppm, damage)
    }
}
