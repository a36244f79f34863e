//! The application of `dlock` that connects by URL.

use anyhow::Context;
use cluster::Rng;
use dlock::Client;
use dlock::client::LockRequest;

use super::locks::{LOCK, TTL};
use crate::site::{CALL_TIMEOUT, CLUSTER, Site, option};

/// Returns the URL of the nodes at `contacts`. Each node has the id with which it runs.
pub(crate) fn url(site: &Site, contacts: &str) -> String {
    let entry = |host| {
        let (line, address) = (site.host(host, |it| it.line.clone()), site.address(host));
        let id = option(&line, "--id").filter(|_| contacts.split(',').any(|it| it == address))?;
        Some((id.to_owned(), address))
    };
    let nodes =
        std::collections::BTreeMap::from_iter(site.hosts(|_| true).into_iter().filter_map(entry));
    let nodes = Vec::from_iter(nodes.iter().map(|(id, address)| format!("{id}={address}")));
    let tls = site.application_files().map(|[ca, certificate, key]| {
        format!("?sslrootcert={ca}&sslcert={certificate}&sslkey={key}")
    });
    format!("dlock://{}/{CLUSTER}{}", nodes.join(","), tls.unwrap_or_default())
}

pub(crate) fn connect(site: &Site, contacts: &str) -> anyhow::Result<Client> {
    let options = dlock::ConnectOptions::new().with_timeout(CALL_TIMEOUT);
    Ok(options.connect(&url(site, contacts)).wait()?.with_ttl(TTL))
}

/// Acquires the lock, holds it for a while, and releases it.
pub(super) fn work(site: &Site, client: &Client, rng: &mut Rng) -> anyhow::Result<()> {
    let (floor, owner) = (site.ledger().floor(), format!("job {:x}", rng.next()));
    let client = client.with_owner(&owner).with_history(rng.below(3) as u8);
    let request = LockRequest::exclusive(LOCK).with_wait(2 * CALL_TIMEOUT);
    let guard = client.acquire(request).wait_for(4 * CALL_TIMEOUT).context("no reply")??;
    let token = guard.token().get();
    site.ledger().grant(floor, token, &owner);
    if rng.below(4) == 0 {
        guard.lost().wait_for(rng.span(TTL / 4..=TTL * 3 / 2));
        let holders = client.inspect(LOCK).wait()?.holders;
        guard.check()?;
        let holders = Vec::from_iter(holders.iter().map(|it| (&*it.owner, it.token.get())));
        let mut ledger = site.ledger();
        ledger.rely(token, &owner);
        ledger.compare("the holders", holders, vec![(&*owner, token)]);
    }
    Ok(guard.release().wait()?)
}
