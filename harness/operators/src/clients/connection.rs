//! The basic operations of an application, for each of the programs.

use cluster::Rng;
use cluster::call::Caller;

use super::{elections, locks, url};
use crate::program::Program;
use crate::site::{CALL_TIMEOUT, CLUSTER, Site};

/// A connection to the cluster.
pub(crate) enum Connection {
    Election(bully::Election),
    Candidates(Caller<bully::Elector>),
    Map(raft::program::Entries),
    Locks(dlock::Locks),
    Url(dlock::Client),
    Store(quorum::Store),
}

impl Connection {
    pub(crate) fn open(site: &Site, contacts: &str) -> anyhow::Result<Self> {
        Ok(match site.program {
            Program::Bully if site.options.contains("--candidates") => {
                Self::Candidates(Caller::over(site.connect(contacts)?))
            }
            Program::Bully => Self::Election(bully::Election::new(
                Caller::over(site.connect(contacts)?),
                CALL_TIMEOUT,
            )),
            Program::Raft => Self::Map(raft::program::Entries::connect_to(
                CLUSTER,
                contacts,
                site.tls()?,
                CALL_TIMEOUT,
            )?),
            Program::Dlock if site.uses_url => Self::Url(url::connect(site, contacts)?),
            Program::Dlock => Self::Locks(
                dlock::Locks::new(Caller::over(site.connect(contacts)?), "job")
                    .with_timeout(CALL_TIMEOUT),
            ),
            Program::Quorum => {
                Self::Store(quorum::Store::new(Caller::over(site.connect(contacts)?), CALL_TIMEOUT))
            }
        })
    }

    /// Writes `key`, or obtains a token, and records the result.
    pub(crate) fn write(&self, site: &Site, key: &str, rng: &mut Rng) -> anyhow::Result<()> {
        match self {
            Self::Election(election) => elections::follow(site, election),
            Self::Candidates(caller) => elections::campaign(site, caller, rng),
            Self::Locks(locks) => locks::work(site, locks, rng),
            Self::Url(client) => url::work(site, client, rng),
            // Long values fill journal segments and TCP windows. On-disk storage keeps the longest ones separately.
            Self::Map(_) | Self::Store(_) => {
                let width = if rng.below(64) == 0 { 20 << 10 } else { 1 << rng.below(13) };
                self.touch(site, key, width)
            }
        }
    }

    /// Makes the simplest call that needs a majority. It writes a value of `width` bytes, if the program stores keys.
    pub(crate) fn touch(&self, site: &Site, key: &str, width: usize) -> anyhow::Result<()> {
        match self {
            Self::Election(election) => Ok(election.leader().wait().map(drop)?),
            Self::Candidates(_) => anyhow::bail!("electors serve only campaigns"),
            Self::Locks(locks) => Ok(locks
                .release_all(&locks.try_acquire(key, Some(locks::TTL * 5)).wait()?)
                .wait()?),
            Self::Url(client) => {
                Ok(client.with_ttl(locks::TTL * 5).lock(key).wait()?.release().wait()?)
            }
            Self::Map(map) => put(site, key, width, |value| Ok(map.set(key, value.as_bytes())?)),
            Self::Store(store) => put(site, key, width, |value| {
                Ok(store.put(store_key(key), value.as_bytes()).wait().map(drop)?)
            }),
        }
    }

    /// Deletes `key` and records the result, if the program keeps tombstones.
    pub(crate) fn delete(&self, site: &Site, key: &str) -> anyhow::Result<()> {
        if let Self::Store(store) = self {
            site.ledger().begin_deletion(key);
            store.delete(store_key(key)).wait()?;
            site.ledger().acknowledge(key, site.world.elapsed());
        }
        Ok(())
    }

    /// Reads `key` and checks the result, if the program stores keys.
    pub(crate) fn read(&self, site: &Site, key: &str) -> anyhow::Result<()> {
        let parse = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().parse().unwrap_or(0);
        let found = match self {
            Self::Map(map) => map.get(key)?.as_deref().map(parse),
            Self::Store(store) => {
                store.get(store_key(key)).wait()?.value.as_ref().map(|it| parse(it.as_bytes()))
            }
            Self::Election(_) | Self::Candidates(..) | Self::Locks(_) | Self::Url(_) => {
                return Ok(());
            }
        };
        site.ledger().read(key, found);
        Ok(())
    }
}

fn put(
    site: &Site,
    key: &str,
    width: usize,
    put: impl FnOnce(&str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let value = site.ledger().begin_write(key);
    put(&format!("{value:<width$}"))?;
    site.ledger().acknowledge(key, site.world.elapsed());
    Ok(())
}

/// Spreads the keys over the keyspaces that are linearizable.
fn store_key(key: &str) -> quorum::Key {
    if key.ends_with(['3', '7']) { quorum::Key::cell(key) } else { key.into() }
}
