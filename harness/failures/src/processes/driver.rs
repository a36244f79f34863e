//! The interface to a program under test, which defines how to start its nodes and how to send requests to them.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use cluster::{ClockFault, Damage, DiskFault, Epoch, Fault, NoAnswer, NodeId, Role};
use serde::{Deserialize, Serialize};

use crate::operations::{Answer, Op};

use super::process::Launch;

/// The id, addresses and directory of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeSpec {
    /// The node's id.
    pub id: NodeId,
    /// The address on which the node must listen for peers.
    pub peers: SocketAddr,
    /// The address on which the node must listen for clients.
    pub clients: SocketAddr,
    /// The node's data directory. It exists, and is empty for a new node.
    pub dir: PathBuf,
}

/// The faults of a node that persist across restarts until they are healed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct NodeFaults {
    /// The disk fault.
    pub disk: DiskFault,
    /// The clock drift, and the sum of all wall-clock jumps.
    pub clock: ClockFault,
}

/// An adapter that lets the suite run a program as a cluster of processes.
pub trait ProcessDriver: Send + Sync + 'static {
    /// The client for a single node.
    type Client: Client;

    /// Returns the command that starts or restarts the node described by `spec`.
    ///
    /// `peers` lists the address to dial for each node, including this node. That is either the node's own address or
    /// the address of a relay, which differs for each dialling node. `faults` is empty unless the program
    /// [obeys](ProcessDriver::obeys).
    fn launch(
        &self,
        spec: &NodeSpec,
        peers: &[(NodeId, SocketAddr)],
        faults: &NodeFaults,
    ) -> Launch;

    /// Returns a client for the node described by `spec`.
    fn client(&self, spec: &NodeSpec) -> Self::Client;

    /// Returns `true` if a new cluster is ready for clients, given the state that each node reports. By default, all
    /// nodes must report the same leader, or all must be leaderless replicas.
    fn ready(&self, looks: &[NodeView]) -> bool {
        let replicas = looks.iter().all(|look| look.role == Role::Replica);
        let leader = looks.first().and_then(|look| look.leader);
        replicas || leader.is_some() && looks.iter().all(|look| look.leader == leader)
    }

    /// Returns `true` if nodes can dial their peers at addresses other than the peers' listen addresses, as relays
    /// require.
    fn takes_relays(&self) -> bool {
        true
    }

    /// Returns `true` if the program's processes can inject faults into themselves ([`Client::order`]): clock faults,
    /// disk faults, and a crash after a number of effects.
    ///
    /// The driver must then also support [rot](ProcessDriver::rot), and a node must report its state as soon as it
    /// runs, regardless of the other nodes.
    fn obeys(&self) -> bool {
        false
    }

    /// Corrupts a record in a node's directory, as [`Fault::Rot`] specifies. Called only if `obeys` returns `true`.
    ///
    /// # Errors
    /// Returns any I/O error.
    fn rot(&self, _dir: &Path, _at_ppm: u32, _damage: Damage) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Returns the reason why this program does not support `fault`, although processes in general do.
    fn refuses(&self, _fault: &Fault) -> Option<&'static str> {
        None
    }
}

/// A client for a single node. It is called concurrently, and only from threads that can reach the node.
pub trait Client: Send + Sync + 'static {
    /// Sends `op` and waits for the reply, for at most about a second. After a timeout, a read is reported as
    /// unavailable and any other operation as [`Refusal::Unknown`](crate::operations::Refusal::Unknown).
    ///
    /// # Errors
    /// Returns [`NoAnswer`] if the port is closed or the connection breaks.
    fn call(&self, op: Op) -> Result<Answer, NoAnswer>;

    /// Returns the state that the node reports, or `None` if it does not reply promptly.
    fn look(&self) -> Option<NodeView>;

    /// Instructs the process to inject `fault` into itself. A paused process receives the instruction when it resumes.
    /// Called only if the program [obeys](ProcessDriver::obeys).
    ///
    /// # Errors
    /// Returns the reason why the fault was not injected.
    fn order(&self, _fault: &Fault, _is_paused: bool) -> Result<(), &'static str> {
        Err("the program cannot inject faults into itself")
    }
}

impl Client for Box<dyn Client> {
    fn call(&self, op: Op) -> Result<Answer, NoAnswer> {
        self.as_ref().call(op)
    }

    fn look(&self) -> Option<NodeView> {
        self.as_ref().look()
    }

    fn order(&self, fault: &Fault, is_paused: bool) -> Result<(), &'static str> {
        self.as_ref().order(fault, is_paused)
    }
}

/// The state that a node reports about itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeView {
    /// The node's own identifier for itself. It is stable for as long as the node keeps its directory.
    pub name: u64,
    /// The node's role.
    pub role: Role,
    /// The node's current epoch (term).
    pub epoch: Epoch,
    /// The `name` of the node's leader, if it has one.
    pub leader: Option<u64>,
}
