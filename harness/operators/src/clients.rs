//! The applications that use the cluster, through the libraries' own clients.

mod connection;
mod elections;
mod locks;
mod store;
mod url;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use cluster::Rng;
use crossbeam_channel::Receiver;
use machines::Process;
use platform::thread::sleep;

pub(crate) use self::connection::Connection;
pub(crate) use self::locks::TTL;
pub(crate) use self::url::{connect as connect_by_url, url};
use crate::plan::Rarity;
use crate::program::Program;
use crate::site::{SECOND, Site};

/// The time for the longest check, which reads all keys.
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);

/// The applications delete every second key once they have this many newer ones. The audit notices a key that returns.
const RETENTION: usize = 16;

/// The running applications. One keeps its connection, and one keeps connecting to any machine that runs a node. Others
/// use the Redis port, if there is one, and the further keyspaces of `quorum`.
pub(crate) struct Clients {
    site: Arc<Site>,
    names: Vec<&'static str>,
    processes: Vec<Process>,
}

impl Clients {
    pub(crate) fn new(site: &Arc<Site>) -> Self {
        let has_redis = site.options.contains("--redis");
        let further: &[_] = match site.program {
            Program::Raft if has_redis => &["redis", "counter"],
            // Their reads of a majority could miss a write.
            Program::Quorum if site.rarity == Some(Rarity::SingleCopy) => &[],
            Program::Quorum if has_redis => &["redis"],
            Program::Quorum => &["keyspaces"],
            _ => &[],
        };
        Self { names: [&["steady", "roaming"], further].concat(), ..Self::none(site) }
    }

    /// Returns an empty set of applications.
    pub(crate) fn none(site: &Arc<Site>) -> Self {
        Self { site: Arc::clone(site), names: Vec::new(), processes: Vec::new() }
    }

    pub(crate) fn stop(&mut self) {
        self.processes.drain(..).for_each(|process| process.kill());
    }

    /// Starts the applications, unless they are running.
    pub(crate) fn start(&mut self) {
        for &name in self.names.iter().skip(self.processes.len()) {
            let site = Arc::clone(&self.site);
            self.processes
                .push(self.site.machine(0).spawn(&[name], move || use_cluster(&site, name)));
        }
    }
}

fn use_cluster(site: &Site, name: &str) -> ! {
    match name {
        "redis" => crate::redis::use_port(site),
        "counter" => crate::redis::count(site),
        "keyspaces" => store::use_keyspaces(site),
        _ => {}
    }
    let mut rng = Rng::from_seed(platform::random());
    let mut keys =
        Vec::from_iter(site.ledger().keys().into_iter().filter(|key| key.starts_with(name)));
    loop {
        let running = site.hosts(|host| host.process.is_some());
        let (contacts, count) = match rng.pick(&running).filter(|_| name == "roaming") {
            Some(&host) => (site.address(host), 2),
            None => (site.contacts(0), usize::MAX),
        };
        if let Ok(connection) = Connection::open(site, &contacts) {
            for _ in 0..count {
                if keys.is_empty() || rng.below(3) > 0 {
                    keys.push(format!("{name}-{}", keys.len()));
                }
                // Failures are normal while the cluster is unavailable.
                let written = connection.write(site, &keys[keys.len() - 1], &mut rng);
                if written.is_err() && matches!(connection, Connection::Locks(_)) {
                    // The owner may still have a hold, which its further requests would extend.
                    break;
                }
                let _ = connection.read(site, &keys[rng.index(keys.len())]);
                if site.program == Program::Quorum && keys.len().is_multiple_of(2) {
                    let old = keys.len().checked_sub(RETENTION);
                    let _ = old.map(|index| connection.delete(site, &keys[index]));
                }
                sleep(rng.span(Duration::ZERO..=SECOND * 2 / 3));
            }
        }
        sleep(SECOND / 4);
    }
}

/// Runs `check` in a new client process that connects to the members.
fn with_connection(
    site: &Arc<Site>,
    check: impl FnOnce(&Site, &Connection) -> anyhow::Result<()> + Send + 'static,
) -> Result<(), String> {
    let check = |site: &Arc<Site>| check(site, &Connection::open(site, &site.contacts(0))?);
    Application::start(site, check).finish().map_err(|error| format!("{error:#}"))
}

/// A process on the clients' machine that performs a check.
pub(crate) struct Application<T = ()> {
    process: Process,
    result: Receiver<anyhow::Result<T>>,
}

impl<T: Send + 'static> Application<T> {
    pub(crate) fn start(
        site: &Arc<Site>,
        check: impl FnOnce(&Arc<Site>) -> anyhow::Result<T> + Send + 'static,
    ) -> Self {
        let (own, (sender, result)) = (Arc::clone(site), crossbeam_channel::bounded(1));
        let process =
            site.machine(0).spawn(&["check"], move || u8::from(sender.send(check(&own)).is_err()));
        Self { process, result }
    }

    pub(crate) fn set_frozen(&self, is_frozen: bool) {
        self.process.set_frozen(is_frozen);
    }

    /// Waits for the result of the check.
    pub(crate) fn finish(self) -> anyhow::Result<T> {
        self.process.wait(CHECK_TIMEOUT);
        self.result.try_recv().context("the application does not finish")?
    }
}

impl<T> Drop for Application<T> {
    fn drop(&mut self) {
        self.process.kill();
    }
}

/// Checks that a new client can write.
pub(crate) fn probe(site: &Arc<Site>) -> Result<(), String> {
    with_connection(site, |site, connection| {
        let mut rng = Rng::from_seed(platform::random());
        connection.write(site, &format!("probe-{:x}", rng.next() >> 32), &mut rng)
    })
}

/// Reads every key. The applications must be stopped.
pub(crate) fn audit(site: &Arc<Site>) -> Result<(), String> {
    with_connection(site, |site, connection| {
        let keys = site.ledger().keys();
        // A read may fail during an election.
        let read = |key| {
            (0..5).fold(connection.read(site, key), |it, _| {
                it.or_else(|_| connection.read(site, key))
            })
        };
        keys.iter().map(String::as_str).try_for_each(read)
    })
}
