//! An etcd cluster, alone or behind a Kubernetes API server.

use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Result;
use engines::{Etcd, Kubernetes, Server, User};
use failures::processes::{Relays, Route};

use super::Engine;
use crate::child::Host;
use crate::network::{host, to_servers, url};

pub(crate) const MEMBERS: usize = 3;
/// The index of the API server, which follows the members.
const API_SERVER: usize = MEMBERS;
/// The limit of the wait for the first request on a connection between members.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn start(relays: &mut Relays) -> Result<Box<dyn Engine>> {
    Ok(Box::new(start_members(relays)?))
}

/// The API server opens too many connections for a relay, so it reaches even an isolated member.
pub(crate) fn start_kubernetes(relays: &mut Relays) -> Result<Box<dyn Engine>> {
    Ok(Box::new(Kubernetes::start_on(start_members(relays)?, "")?))
}

/// All members must dial the same address for a peer, so its relay identifies the caller by the first request.
fn start_members(relays: &mut Relays) -> engines::Result<Etcd> {
    let advertised = Arc::<[OnceLock<SocketAddr>; MEMBERS]>::default();
    Etcd::start_via(MEMBERS, "", |member, target| {
        let known = Arc::clone(&advertised);
        let relay = relays.add(move |connection| {
            // Probes and forwarded renewals are anonymous. Any other member is on the far side of an isolated member.
            let from = caller(connection, &*known).unwrap_or((member + 1) % MEMBERS);
            Route::new(host(from), host(member), target)
        })?;
        Ok(*advertised[member].get_or_init(|| relay))
    })
}

fn caller(connection: &TcpStream, advertised: &[OnceLock<SocketAddr>]) -> Option<usize> {
    let mut head = [0; 1_024];
    connection.set_read_timeout(Some(REQUEST_TIMEOUT)).ok()?;
    let length = connection.peek(&mut head).ok()?;
    let head = String::from_utf8_lossy(&head[..length]).to_ascii_lowercase();
    let address =
        head.lines().find_map(|line| line.strip_prefix("x-peerurls: http://"))?.parse().ok()?;
    advertised.iter().position(|it| it.get() == Some(&address))
}

impl Engine for Etcd {
    fn servers(&mut self) -> Vec<&mut dyn Host> {
        self.members.iter_mut().map(|it| it as &mut dyn Host).collect()
    }

    fn url(&self, relays: &mut Relays, client: usize) -> Result<String> {
        let addresses: Vec<_> = self.members.iter().map(Server::address).collect();
        Ok(url("etcd", &to_servers(relays, client, &addresses)?))
    }

    fn leader(&self) -> Option<usize> {
        self.current_leader()
    }
}

impl Engine for Kubernetes {
    fn servers(&mut self) -> Vec<&mut dyn Host> {
        let mut servers = self.etcd.servers();
        servers.push(&mut self.server);
        servers
    }

    fn url(&self, relays: &mut Relays, client: usize) -> Result<String> {
        let route = Route::new(client, host(API_SERVER), self.server.address());
        let kubeconfig = self.kubeconfig_via(User::Admin, relays.add(move |_| route)?.port())?;
        Ok(format!("kubernetes:?kubeconfig={}&namespace=default", kubeconfig.display()))
    }

    fn leader(&self) -> Option<usize> {
        self.etcd.current_leader()
    }
}
