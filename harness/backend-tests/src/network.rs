//! The numbering of a deployment's hosts, and the relays between them. The clients come first, and then the servers.

use std::io;
use std::net::SocketAddr;

use cluster::NodeId;
use failures::processes::{Relays, Route};

/// The number of client processes.
pub(crate) const CLIENTS: usize = 3;

/// Returns the id of the host with `index`.
pub(crate) const fn node(index: usize) -> NodeId {
    NodeId::new(index as u32 + 1)
}

/// Returns the host index of a server.
pub(crate) const fn host(server: usize) -> usize {
    CLIENTS + server
}

/// Returns the addresses at which the host `from` reaches the servers, which listen at `targets`.
pub(crate) fn to_servers(
    relays: &mut Relays,
    from: usize,
    targets: &[SocketAddr],
) -> io::Result<Vec<SocketAddr>> {
    let relay = |(server, &target)| match host(server) {
        to if to == from => Ok(target),
        to => relays.add(move |_| Route::new(from, to, target)),
    };
    targets.iter().enumerate().map(relay).collect()
}

/// Returns a URL that lists `addresses`.
pub(crate) fn url(scheme: &str, addresses: &[SocketAddr]) -> String {
    let hosts: Vec<_> = addresses.iter().map(SocketAddr::to_string).collect();
    format!("{scheme}://{}", hosts.join(","))
}
