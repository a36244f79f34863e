//! A virtual network for a cluster. Each host has its own network namespace and is connected to a central hub.
//!
//! ```text
//!   n1  10.77.0.1 ──── h1 ┐                       ┌ h2 ──── 10.77.0.2  n2
//!                         ├── hub, 10.77.0.254 ───┤
//!   n3  10.77.0.3 ──── h3 ┘    │  rules           └ h4 ──── 10.77.0.4  n4
//!                            relay                        clients live in the hub
//! ```
//!
//! The namespaces are anonymous and are not connected to the machine's own network. All clusters can therefore use the
//! same addresses without interfering, and a network disappears with the last process that holds it.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::{Cuts, LinkFault, Rng};

use super::relay::Relay;
use super::rules::{self, HELD, LINK, RELAY, RELAY_FAR};
use super::space::Space;
use super::tool::run;

/// The address of the hub, which is the hosts' gateway and the clients' source address.
const HUB: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 254);
/// The address of the hub's end of the relay device.
const RELAY_NEAR: Ipv4Addr = Ipv4Addr::new(10, 77, 1, 1);
/// The id of the routing table that leads to the relay.
const ROUTES: u32 = 7;
/// The maximum number of hosts, which is limited by the address range.
const HOSTS_MAX: usize = 200;
/// The `tc` burst size and maximum queueing delay of a rate-limited link.
const BURST: &str = "burst 16kb latency 400ms";

/// Returns the address of the host with index `place`.
pub(super) fn address(place: usize) -> Ipv4Addr {
    let number = u8::try_from(place + 1).expect("there are at most HOSTS_MAX hosts");
    Ipv4Addr::new(10, 77, 0, number)
}

/// Hosts and the links between them.
pub(super) struct Namespaces {
    hub: Arc<Space>,
    hosts: Vec<Space>,
    relay: Relay,
}

impl Namespaces {
    /// Creates a host for each of `dirs`. With `small_disks`, each directory is a small file system that only the
    /// processes on that host can see. `seed` determines the relay's packet delays.
    pub(super) fn new(dirs: &[PathBuf], small_disks: bool, seed: u64) -> io::Result<Self> {
        if dirs.len() > HOSTS_MAX {
            let why = format!("{} hosts, at most {HOSTS_MAX}", dirs.len());
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }
        let hub = Space::new()?;
        let host =
            |dir: &PathBuf| if small_disks { Space::with_small_disk(dir) } else { Space::new() };
        let hosts = dirs.iter().map(host).collect::<io::Result<Vec<_>>>()?;
        hub.inside(set_up_forwarding)??;
        hub.ip(&hub_links(&hosts))?;
        for (place, host) in hosts.iter().enumerate() {
            host.ip(&host_link(place))?;
        }
        let relay = Relay::new(&hub, Rng::from_seed(seed))?;
        hub.ip(&relay_links())?;
        let all = Self { hub: Arc::new(hub), hosts, relay };
        all.rule(&Cuts::none(dirs.len()), &LinkFault::default())?;
        Ok(all)
    }

    /// Returns the hub's namespace, in which the clients run.
    pub(super) fn hub(&self) -> &Arc<Space> {
        &self.hub
    }

    /// Returns the namespace of the host with index `place`.
    pub(super) fn host(&self, place: usize) -> &Space {
        &self.hosts[place]
    }

    /// Atomically replaces the active cuts and link faults.
    pub(super) fn rule(&self, cuts: &Cuts, links: &LinkFault) -> io::Result<()> {
        let addresses: Vec<_> = (0..self.hosts.len()).map(address).collect();
        let table = rules::table(&addresses, cuts, links);
        self.relay.hold_for(links.delay_max);
        self.hub.inside(|| run("nft", &["-f", "-"], &table))??;
        Ok(())
    }

    /// Limits the bandwidth to each host to `kilobits` per second. `None` removes the limit.
    pub(super) fn narrow(&self, kilobits: Option<u32>) -> io::Result<()> {
        for number in 1..=self.hosts.len() {
            let device = format!("{LINK}{number}");
            let line = match kilobits {
                Some(rate) => {
                    format!("qdisc replace dev {device} root tbf rate {rate}kbit {BURST}")
                }
                None => format!("qdisc del dev {device} root"),
            };
            self.hub.inside(|| run("tc", &["-batch", "-"], &line))??;
        }
        Ok(())
    }
}

/// Enables IP forwarding in the calling thread's namespace. Also disables reverse-path filtering for devices created
/// afterwards, because it would drop the packets that come out of the relay.
fn set_up_forwarding() -> io::Result<()> {
    let settings =
        [("ip_forward", "1"), ("conf/all/rp_filter", "0"), ("conf/default/rp_filter", "0")];
    settings
        .into_iter()
        .try_for_each(|(name, value)| fs::write(format!("/proc/sys/net/ipv4/{name}"), value))
}

/// Returns the `ip` commands that connect the hub to every host.
fn hub_links(hosts: &[Space]) -> Vec<String> {
    let mut lines = vec!["link set lo up".to_owned()];
    for (place, host) in hosts.iter().enumerate() {
        let (near, host_address) = (format!("{LINK}{}", place + 1), address(place));
        lines.push(format!("link add {near} type veth peer name eth0 netns {}", host.path()));
        lines.push(format!("addr add {HUB}/32 dev {near}"));
        lines.push(format!("link set {near} up"));
        lines.push(format!("route add {host_address}/32 dev {near} src {HUB}"));
    }
    lines
}

/// Returns the `ip` commands that connect the host with index `place` to the hub, and through it to the other hosts.
fn host_link(place: usize) -> Vec<String> {
    vec![
        "link set lo up".to_owned(),
        format!("addr add {}/32 dev eth0", address(place)),
        "link set eth0 up".to_owned(),
        format!("route add {HUB} dev eth0"),
        format!("route add default via {HUB} dev eth0"),
    ]
}

/// Returns the `ip` commands that route marked packets to the relay.
fn relay_links() -> Vec<String> {
    vec![
        format!("addr add {RELAY_NEAR} peer {RELAY_FAR} dev {RELAY}"),
        format!("rule add fwmark {HELD} lookup {ROUTES}"),
        format!("route add default dev {RELAY} table {ROUTES}"),
    ]
}

/// Checks that a network can be created on this machine.
pub(super) fn try_out() -> io::Result<()> {
    let dirs = [Path::new("/").to_owned()];
    Namespaces::new(&dirs, false, 0).map(drop)
}
