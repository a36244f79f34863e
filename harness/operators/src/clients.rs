//! The applications that use the cluster, through the libraries' own clients.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use cluster::Rng;
use machines::{Exit, Process};
use platform::thread::sleep;

use crate::program::Program;
use crate::site::{CLUSTER, SECOND, Site};

const TIMEOUT: Duration = Duration::from_secs(2);
/// The longest lease that a client takes.
pub(crate) const TTL: Duration = SECOND;
/// The time for reading all keys.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(120);

/// A connection to the cluster.
enum Connection {
    Election(bully::Election),
    Candidates(bully::Election, String),
    Map(raft::program::Entries),
    Locks(dlock::Locks),
    Store(quorum::Store),
}

impl Connection {
    fn open(site: &Site, contacts: &str) -> anyhow::Result<Self> {
        Ok(match site.program {
            Program::Bully => {
                let election =
                    bully::Election::connect_to(CLUSTER, contacts)?.with_timeout(TIMEOUT);
                match site.options.contains("--candidates") {
                    true => Self::Candidates(election, contacts.to_owned()),
                    false => Self::Election(election),
                }
            }
            Program::Raft => {
                Self::Map(raft::program::Entries::connect_to(CLUSTER, contacts, TIMEOUT)?)
            }
            Program::Dlock => Self::Locks(
                dlock::Locks::connect_to(CLUSTER, contacts, "job")?.with_timeout(TIMEOUT),
            ),
            Program::Quorum => {
                Self::Store(quorum::Store::connect_to(CLUSTER, contacts)?.with_timeout(TIMEOUT))
            }
        })
    }

    /// Writes `key`, or obtains a token, and records the result.
    fn write(&self, site: &Site, key: &str, rng: &mut Rng) -> anyhow::Result<()> {
        let floor = site.ledger().floor();
        match self {
            Self::Election(election) => {
                let leader = election.leader().wait()?;
                site.ledger().grant(floor, leader.epoch.get(), &leader.node.to_string());
            }
            Self::Candidates(election, contacts) => {
                let node = *rng.pick(election.members()).context("no members")?;
                let candidate =
                    bully::Candidate::connect_to(CLUSTER, contacts, node)?.with_timeout(TIMEOUT);
                let guard = candidate.campaign().wait_for(2 * TIMEOUT).context("not elected")??;
                site.ledger().grant(
                    floor,
                    guard.token().get(),
                    &format!("candidate {:x}", rng.next()),
                );
                guard.resign().wait()?;
            }
            Self::Locks(locks) => {
                let lease = locks.acquire("job", Some(TTL), TIMEOUT).wait()?;
                // An owner that acquires its own lock again keeps its token.
                site.ledger().grant(floor, lease.token.get(), &locks.owner().to_string());
                locks.release(&lease).wait()?;
            }
            Self::Map(map) => {
                Self::put(site, key, rng, |value| Ok(map.set(key, value.as_bytes())?))?;
            }
            Self::Store(store) => Self::put(site, key, rng, |value| {
                Ok(store.put(store_key(key), value.as_bytes()).wait().map(drop)?)
            })?,
        }
        Ok(())
    }

    fn put(
        site: &Site,
        key: &str,
        rng: &mut Rng,
        put: impl FnOnce(&str) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let value = site.ledger().begin_write(key);
        // Long values fill journal segments and TCP windows.
        put(&format!("{value:<width$}", width = 1 << rng.below(13)))?;
        site.ledger().acknowledge(key, site.world.elapsed());
        Ok(())
    }

    /// Reads `key` and checks the result, if the program stores keys.
    fn read(&self, site: &Site, key: &str) -> anyhow::Result<()> {
        let parse = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().parse().unwrap_or(0);
        let found = match self {
            Self::Map(map) => map.get(key)?.as_deref().map(parse),
            Self::Store(store) => {
                store.get(store_key(key)).wait()?.value.as_ref().map(|it| parse(it.as_bytes()))
            }
            Self::Election(_) | Self::Candidates(..) | Self::Locks(_) => return Ok(()),
        };
        site.ledger().read(key, found);
        Ok(())
    }
}

/// Spreads the keys over the keyspaces that are linearizable.
fn store_key(key: &str) -> quorum::Key {
    if key.ends_with(['3', '7']) { quorum::Key::cell(key) } else { key.into() }
}

/// The running applications. One keeps its connection, and one keeps connecting to any machine that runs a node. A third
/// uses the Redis port, if there is one.
pub(crate) struct Clients {
    site: Arc<Site>,
    names: &'static [&'static str],
    processes: Vec<Process>,
}

impl Clients {
    pub(crate) fn new(site: &Arc<Site>) -> Self {
        let names = &["steady", "roaming", "redis"];
        Self {
            names: &names[..2 + usize::from(site.options.contains("--redis"))],
            ..Self::none(site)
        }
    }

    /// Returns an empty set of applications.
    pub(crate) fn none(site: &Arc<Site>) -> Self {
        Self { site: Arc::clone(site), names: &[], processes: Vec::new() }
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
    if name == "redis" {
        crate::redis::use_port(site);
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
    let own = Arc::clone(site);
    let process = site.machine(0).spawn(&["check"], move || {
        let checked = Connection::open(&own, &own.contacts(0)).and_then(|it| check(&own, &it));
        checked
            .map_or_else(|error| cluster::complain!("{error:#}"), |()| platform::process::exit(0));
        1
    });
    let exit = process.wait(AUDIT_TIMEOUT);
    process.kill();
    if exit == Some(Exit::Code(0)) { Ok(()) } else { Err(process.output().trim().to_owned()) }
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
