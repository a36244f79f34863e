//! The application of `dlock`.

use std::time::Duration;

use cluster::Rng;
use dlock::{Lease, Locks};

use crate::site::{CALL_TIMEOUT, SECOND, Site};

/// The longest lease that a client takes.
pub(crate) const TTL: Duration = SECOND;
pub(super) const LOCK: &str = "job";

/// Acquires the lock, uses it in one of several ways, and releases it.
pub(super) fn work(site: &Site, locks: &Locks, rng: &mut Rng) -> anyhow::Result<()> {
    let floor = site.ledger().floor();
    let lease = locks.acquire(LOCK, Some(TTL), 2 * CALL_TIMEOUT).wait()?;
    // An owner that acquires its own lock again keeps its token.
    site.ledger().grant(floor, lease.token.get(), locks.owner().as_str());
    match rng.below(8) {
        0 => keep(site, locks, lease, rng),
        1 => reenter(site, locks, &lease),
        _ => Ok(locks.release(&lease).wait()?),
    }
}

/// Holds the lock with a guard, possibly for longer than its TTL.
fn keep(site: &Site, locks: &Locks, lease: Lease, rng: &mut Rng) -> anyhow::Result<()> {
    let (token, guard) = (lease.token, locks.keep(lease, TTL));
    if let Some(lost) = guard.lost().wait_for(rng.span(TTL / 4..=TTL * 3 / 2)) {
        return Err(lost.into());
    }
    site.ledger().compare("the token after renewals", guard.lease()?.token, token);
    site.ledger().rely(guard.token().get(), locks.owner().as_str());
    let mut lost = guard.lost();
    if rng.below(2) == 0 {
        guard.release().wait()?;
    } else {
        drop(guard);
        locks.settle().wait();
    }
    let is_certain = lost.wait_for(TTL).map(|it| it.is_certain);
    site.ledger().compare("the loss of a released lock", is_certain, Some(true));
    let holder = locks.info(LOCK).wait()?.map(|it| it.token);
    anyhow::ensure!(holder != Some(token), "the lock was not released");
    Ok(())
}

/// Acquires the lock a second time, and compares what the service reports about it.
fn reenter(site: &Site, locks: &Locks, lease: &Lease) -> anyhow::Result<()> {
    let again = locks.try_acquire(LOCK, Some(TTL)).wait()?;
    let (is_locked, info, list) = (locks.is_locked(LOCK), locks.info(LOCK), locks.list());
    let (is_locked, reports) = (is_locked.wait()?, [Vec::from_iter(info.wait()?), list.wait()?]);
    if lease.is_valid(platform::now()) {
        let mut ledger = site.ledger();
        ledger.rely(lease.token.get(), locks.owner().as_str());
        ledger.compare(
            "a second hold",
            (again.token, again.holds > lease.holds, is_locked),
            (lease.token, true, true),
        );
        for report in reports {
            let holders = Vec::from_iter(report.iter().map(|it| (&it.owner, it.token)));
            ledger.compare("the holders", holders, vec![(locks.owner(), lease.token)]);
        }
    }
    Ok(locks.release_all(&again).wait()?)
}
