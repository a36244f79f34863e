//! PostgreSQL and Redis, each as a primary with a standby.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Result;
use cluster::Cuts;
use engines::{Postgres, Redis, Server};
use failures::processes::{Relays, Route};

use super::Engine;
use crate::child::Host;
use crate::network::{CLIENTS, host, to_servers};

const PRIMARY: usize = 0;
const STANDBY: usize = 1;

/// A setup of PostgreSQL.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setup {
    Asynchronous,
    Synchronous,
    /// Synchronous, with PgBouncer in front of each server.
    Pooled,
}

enum Servers {
    /// The servers, and their poolers if they have any.
    Postgres([Postgres; 2], Vec<Server>),
    Redis([Redis; 2]),
}

struct Pair {
    servers: Servers,
    leader: usize,
    /// The server that each client's address of Redis leads to, as a DNS name or a proxy would.
    routes: Arc<[AtomicUsize; CLIENTS]>,
}

impl Pair {
    fn boxed(servers: Servers) -> Box<dyn Engine> {
        Box::new(Self { servers, leader: PRIMARY, routes: Arc::default() })
    }
}

pub(crate) fn postgres(relays: &mut Relays, setup: Setup) -> Result<Box<dyn Engine>> {
    // The page cache survives the crash of a process, so `fsync` would only slow down the recovery.
    let primary = Postgres::start(
        "--fsync=off --ssl=off --shared_buffers=8MB --wal_retrieve_retry_interval=200ms",
    )?;
    // Clients reconnect often, and password hashing would dominate the processor time of a run.
    fs::write(
        primary.server.home().join("data/pg_hba.conf"),
        "host all,replication app 127.0.0.1/32 trust\n",
    )?;
    primary.query("SELECT pg_reload_conf()")?;
    // Create the schema first, so that even a lagging standby has it.
    primary.query(dlock::backend::postgres::SCHEMA)?;
    let relay = to_servers(relays, host(STANDBY), &[primary.server.address()])?[PRIMARY];
    let standby = primary.standby_via(relay)?;
    if setup != Setup::Asynchronous {
        primary.make_synchronous()?;
    }
    let poolers = match setup {
        Setup::Pooled => vec![primary.pgbouncer()?.0, standby.pgbouncer()?.0],
        _ => Vec::new(),
    };
    Ok(Pair::boxed(Servers::Postgres([primary, standby], poolers)))
}

pub(crate) fn redis(relays: &mut Relays) -> Result<Box<dyn Engine>> {
    let primary = Redis::start("")?;
    let relay = to_servers(relays, host(STANDBY), &[primary.server.address()])?[PRIMARY];
    let replica = primary.replica_via(relay)?;
    Ok(Pair::boxed(Servers::Redis([primary, replica])))
}

impl Engine for Pair {
    fn servers(&mut self) -> Vec<&mut dyn Host> {
        match &mut self.servers {
            Servers::Postgres([primary, standby], _) => {
                vec![&mut primary.server, &mut standby.server]
            }
            Servers::Redis([primary, replica]) => vec![&mut primary.server, &mut replica.server],
        }
    }

    fn url(&self, relays: &mut Relays, client: usize) -> Result<String> {
        match &self.servers {
            Servers::Postgres(_, poolers) if !poolers.is_empty() => {
                let targets = Vec::from_iter(poolers.iter().map(Server::address));
                Ok(Postgres::url_of(&to_servers(relays, client, &targets)?) + "?pgbouncer=true")
            }
            Servers::Postgres(both, _) => {
                let targets = both.each_ref().map(|it| it.server.address());
                Ok(Postgres::url_of(&to_servers(relays, client, &targets)?))
            }
            Servers::Redis(both) => {
                let targets = both.each_ref().map(|it| it.server.address());
                let routes = Arc::clone(&self.routes);
                Ok(Redis::url_of(relays.add(move |_| {
                    let server = routes[client].load(Ordering::SeqCst);
                    Route::new(client, host(server), targets[server])
                })?))
            }
        }
    }

    fn leader(&self) -> Option<usize> {
        Some(self.leader)
    }

    /// Promotes the standby if most clients can reach only the standby.
    fn supervise(&mut self, cuts: &Cuts) -> Result<()> {
        let clients_of =
            |server| (0..CLIENTS).filter(move |&client| !cuts.is_cut(client, host(server)));
        let is_reachable = [PRIMARY, STANDBY].map(|server| {
            self.servers()[server].is_alive() && clients_of(server).count() > CLIENTS / 2
        });
        if self.leader == PRIMARY && is_reachable == [false, true] {
            match &self.servers {
                Servers::Postgres([_, standby], _) => standby.promote()?,
                Servers::Redis([_, replica]) => replica.promote()?,
            }
            self.leader = STANDBY;
        }
        for client in clients_of(self.leader) {
            self.routes[client].store(self.leader, Ordering::SeqCst);
        }
        Ok(())
    }
}
