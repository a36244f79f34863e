//! The network of a cluster of processes: its hosts, their addresses, and the links between them.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;

use cluster::{Cuts, LinkFault, NodeId};

use super::Kind;
use super::driver::NodeSpec;
use super::namespaces::{Namespaces, address};
use super::relays::Relays;
use super::space::Space;
use super::tool::find;
use crate::implementation::Setting;

/// The fixed ports for peers and clients. Each host has its own namespace, so the ports never conflict.
const PEERS: u16 = 7_001;
const CLIENTS: u16 = 7_002;

/// The hosts, addresses and links of a cluster.
pub(super) struct TestNetwork {
    specs: Vec<NodeSpec>,
    links: Links,
    /// The path of `setpriv`, if installed. It kills a program when the thread that started the program ends.
    setpriv: Option<PathBuf>,
    nsenter: PathBuf,
}

enum Links {
    /// A network namespace for each host.
    Namespaces(Namespaces),
    /// The loopback interface, with relays between the nodes if the program supports them.
    Loopback(Option<Relays>),
}

/// A handle to a network namespace from which all nodes are reachable. On loopback, no namespace is needed.
#[derive(Clone)]
pub(super) struct NetworkView(Option<Arc<Space>>);

impl NetworkView {
    /// Permanently moves the calling thread into the namespace.
    pub(super) fn enter(&self) -> io::Result<()> {
        self.0.as_ref().map_or(Ok(()), |hub| hub.enter())
    }

    /// Runs `f` in the namespace.
    pub(super) fn visit<T: Send>(&self, f: impl FnOnce() -> T + Send) -> io::Result<T> {
        match &self.0 {
            Some(hub) => hub.inside(f),
            None => Ok(f()),
        }
    }
}

impl TestNetwork {
    /// Creates a network for `homes`, which lists each node with its existing directory.
    pub(super) fn new(
        kind: Kind,
        homes: &[(NodeId, PathBuf)],
        setting: &Setting,
        takes_relays: bool,
    ) -> io::Result<Self> {
        let (specs, links) = match kind {
            Kind::Namespaces => in_namespaces(homes, setting)?,
            Kind::Loopback => on_loopback(homes, takes_relays, setting.sim.seed)?,
        };
        let nsenter = find("nsenter").unwrap_or_else(|| "nsenter".into());
        Ok(Self { specs, links, setpriv: find("setpriv"), nsenter })
    }

    pub(super) fn specs(&self) -> &[NodeSpec] {
        &self.specs
    }

    pub(super) fn view(&self) -> NetworkView {
        NetworkView(match &self.links {
            Links::Namespaces(all) => Some(Arc::clone(all.hub())),
            Links::Loopback(_) => None,
        })
    }

    /// Returns the command prefix that runs a program on the host with index `place`.
    pub(super) fn prefix(&self, place: usize) -> Vec<String> {
        let mut prefix = Vec::new();
        if let Some(setpriv) = &self.setpriv {
            prefix.push(setpriv.display().to_string());
            prefix.extend(["--pdeathsig", "KILL", "--"].map(str::to_owned));
        }
        if let Some(host) = self.host(place) {
            prefix.extend(host.prefix(&self.nsenter));
        }
        prefix
    }

    /// Returns the address at which the node with index `place` dials each node.
    pub(super) fn peers_of(&self, place: usize) -> Vec<(NodeId, SocketAddr)> {
        let relay = |to| match &self.links {
            Links::Loopback(Some(relays)) => relays.address(place, to),
            _ => None,
        };
        let specs = self.specs.iter().enumerate();
        specs.map(|(to, spec)| (spec.id, relay(to).unwrap_or(spec.peers))).collect()
    }

    /// Replaces the active cuts and link faults.
    ///
    /// # Errors
    /// Returns the reason if the faults cannot be applied. The links are then unchanged.
    pub(super) fn rule(&self, cuts: &Cuts, links: &LinkFault) -> Result<(), &'static str> {
        match &self.links {
            Links::Namespaces(all) => {
                all.rule(cuts, links).map_err(|_| "the kernel rejected the rules")
            }
            Links::Loopback(Some(relays)) => relays.rule(cuts, links),
            Links::Loopback(None) if !cuts.any() && *links == LinkFault::default() => Ok(()),
            Links::Loopback(None) => Err(
                "its nodes share one list of addresses: on loopback no relay can tell them apart",
            ),
        }
    }

    /// Limits the bandwidth to each host to `kilobits` per second. `None` removes the limit.
    ///
    /// # Errors
    /// Returns an error on loopback, or if the kernel rejects the change.
    pub(super) fn narrow(&self, kilobits: Option<u32>) -> io::Result<()> {
        match &self.links {
            Links::Namespaces(all) => all.narrow(kilobits),
            Links::Loopback(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Runs `f` in a mount namespace that can see the directory of the host with index `place`.
    pub(super) fn with_disk<T: Send>(
        &self,
        place: usize,
        f: impl FnOnce() -> T + Send,
    ) -> io::Result<T> {
        match self.host(place) {
            Some(host) => host.with_disk(f),
            None => Ok(f()),
        }
    }

    /// Makes the disk of the host with index `place` full, or restores its free space.
    ///
    /// # Errors
    /// Returns the reason if the disk cannot be resized. The disk is then unchanged.
    pub(super) fn fill(&self, place: usize, full: bool) -> Result<(), &'static str> {
        match self.host(place).filter(|host| host.has_small_disk()) {
            Some(host) => host.fill(full).map_err(|_| "the kernel did not resize the disk"),
            None if full => Err("its directory is not a separate file system"),
            None => Ok(()),
        }
    }

    fn host(&self, place: usize) -> Option<&Space> {
        match &self.links {
            Links::Namespaces(all) => Some(all.host(place)),
            Links::Loopback(_) => None,
        }
    }
}

fn in_namespaces(
    homes: &[(NodeId, PathBuf)],
    setting: &Setting,
) -> io::Result<(Vec<NodeSpec>, Links)> {
    let dirs: Vec<PathBuf> = homes.iter().map(|(_, dir)| dir.clone()).collect();
    let all = Namespaces::new(&dirs, setting.small_disks, setting.sim.seed)?;
    let specs = homes.iter().cloned().enumerate().map(|(place, (id, dir))| {
        let host = address(place);
        NodeSpec { id, peers: (host, PEERS).into(), clients: (host, CLIENTS).into(), dir }
    });
    Ok((specs.collect(), Links::Namespaces(all)))
}

fn on_loopback(
    homes: &[(NodeId, PathBuf)],
    takes_relays: bool,
    seed: u64,
) -> io::Result<(Vec<NodeSpec>, Links)> {
    // Keep the listeners open until all ports are chosen, so that no port is chosen twice.
    let free = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let mut held = Vec::new();
    let mut specs = Vec::new();
    for (id, dir) in homes.iter().cloned() {
        let (peers, clients) = (free()?, free()?);
        specs.push(NodeSpec {
            id,
            peers: peers.local_addr()?,
            clients: clients.local_addr()?,
            dir,
        });
        held.extend([peers, clients]);
    }
    let listening: Vec<SocketAddr> = specs.iter().map(|spec| spec.peers).collect();
    let relays = takes_relays.then(|| Relays::new(&listening, seed)).transpose()?;
    Ok((specs, Links::Loopback(relays)))
}
