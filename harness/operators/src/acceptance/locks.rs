//! Checks the queues, the expiry and the listings of locks, with both clients of `dlock`.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cluster::Rng;
use cluster::call::Caller;
use dlock::client::LockRequest;
use dlock::reentrant::LockError;
use dlock::{Error, Locks};
use platform::thread::sleep;

use super::{Outcome, Tester, judge, row, same};
use crate::clients::{Application, connect_by_url, url};
use crate::site::{SECOND, Site, wait};

/// The most by which a grant may follow the end of the previous lease.
const SLACK: Duration = Duration::from_millis(400);

pub(super) fn check(tester: &mut Tester) -> Outcome {
    match tester.rng.below(5) {
        0 => tester.apply(|site, rng| check_queue(site, rng)),
        1 => tester.apply(|site, _| check_both_clients(site)),
        2 => check_paused_waiter(tester),
        3 => check_dead_holder(tester),
        _ => check_listings(tester),
    }
}

pub(super) fn owners<const N: usize>(site: &Site) -> Outcome<[Locks; N]> {
    let caller = Caller::over(site.connect(&site.contacts(0))?);
    Ok(std::array::from_fn(|_| Locks::new(caller.clone(), "tester")))
}

/// Runs a command with `--url`. It must exit with `code` and print all of `texts`.
pub(super) fn expect_by_url(
    site: &Site,
    command: &str,
    code: u8,
    texts: &[&str],
) -> Outcome<String> {
    let command = format!("{command} --url {}", url(site, &site.contacts(0)));
    site.typed(0, format_args!("dlock {command}"));
    judge(&command, wait(&site.spawn(&site.machine(0), &command)), code, texts)
}

/// Lets waiters queue behind a holder that never releases its lock.
fn check_queue(site: &Site, mut rng: Rng) -> Outcome {
    let ([holder, impatient, cancelled, first, second], ttl) =
        (owners(site)?, rng.span(3 * SECOND..=6 * SECOND));
    for invalid in [Duration::from_millis(1), 7200 * SECOND] {
        let refused = holder.try_acquire("queue", Some(invalid)).wait();
        ensure!(
            matches!(refused, Err(LockError::Refused(Error::InvalidTtl { .. }))),
            "a TTL of {invalid:?} gives {refused:?}"
        );
    }
    let lease = holder.try_acquire("queue", Some(SECOND)).wait()?;
    let (start, lease) = (platform::now(), holder.renew(&lease, Some(ttl)).wait()?);
    let valid = |fraction| lease.is_valid(start + ttl.mul_f64(fraction));
    same(
        "the validity of a lease before and at its end",
        [valid(0.75), valid(1.0)],
        [true, false],
    )?;
    let queue = |locks: &Locks, timeout| {
        let call = locks.acquire("queue", Some(SECOND), timeout);
        sleep(SECOND / 4);
        call
    };
    let (timed_out, dropped) = (queue(&impatient, 2 * SECOND), queue(&cancelled, 20 * SECOND));
    let (first_turn, second_turn) = (queue(&first, 20 * SECOND), queue(&second, 20 * SECOND));
    let info = holder.info("queue").wait()?.context("the lock is free")?;
    same("the waiters, renewals and TTL", (info.waiters, info.renewals, info.ttl), (4, 1, ttl))?;
    let left = ttl - platform::since(start);
    ensure!(
        info.remaining.abs_diff(left) < SLACK,
        "{:?} remain, expected {left:?}",
        info.remaining
    );
    drop(dropped);
    let refused = timed_out.wait();
    ensure!(
        matches!(refused, Err(LockError::Refused(Error::WaitTimedOut))),
        "a short wait gives {refused:?}"
    );
    let (granted, elapsed) = (first_turn.wait()?, platform::since(start));
    ensure!(
        (ttl..ttl + SLACK).contains(&elapsed),
        "a lease of {ttl:?} passes on after {elapsed:?}"
    );
    ensure!(holder.release(&lease).wait().is_err(), "an expired lease is released");
    let released = platform::now();
    first.release(&granted).wait()?;
    let last = second_turn.wait()?;
    ensure!(
        platform::since(released) < SLACK / 2,
        "a released lock passes on after {:?}",
        platform::since(released)
    );
    ensure!(
        lease.token < granted.token && granted.token < last.token,
        "the tokens do not increase"
    );
    Ok(second.release(&last).wait()?)
}

/// Suspends a waiter until it has left the queue. It must queue again, and receive the lock when the lease ends.
fn check_paused_waiter(tester: &mut Tester) -> Outcome {
    let (name, ttl) = (format!("paused-{:x}", tester.rng.next()), 20 * SECOND);
    let application = Application::start(&tester.site, move |site| {
        let [holder, waiter] = owners(site)?;
        let (start, _lease) = (platform::now(), holder.try_acquire(&*name, Some(ttl)).wait()?);
        let lease = waiter.acquire(&*name, Some(SECOND), 3 * ttl).wait()?;
        ensure!(platform::since(start) >= ttl, "the lock passes on early");
        Ok(waiter.release(&lease).wait()?)
    });
    let waiters = |expected| {
        same(
            "the waiters",
            tester.site.metric(tester.leader()?.1, "cluster_waiters"),
            Some(expected),
        )
    };
    sleep(2 * SECOND);
    waiters(1)?;
    application.set_frozen(true);
    sleep(ttl / 2);
    waiters(0)?;
    application.set_frozen(false);
    sleep(2 * SECOND);
    waiters(1)?;
    application.finish()
}

/// Kills a holder that has connected by URL. Its lock must pass to a guard of `Locks`, which must renew it in time.
fn check_dead_holder(tester: &mut Tester) -> Outcome {
    let (name, ttl) = (format!("orphan-{:x}", tester.rng.next()), 3 * SECOND);
    let own = name.clone();
    let holder: Application = Application::start(&tester.site, move |site| {
        let client = connect_by_url(site, &site.contacts(0))?;
        let _guard = client.with_ttl(ttl).lock(&own).wait()?;
        loop {
            sleep(60 * SECOND);
        }
    });
    sleep(2 * SECOND);
    tester.apply(move |site, _| {
        let [locks] = owners(site)?;
        let mut turn = locks.acquire(&*name, Some(ttl), 10 * ttl);
        ensure!(turn.wait_for(2 * ttl).is_none(), "a live holder loses its lock");
        drop(holder);
        let lease = turn.wait_for(ttl + SECOND).context("a dead holder keeps its lock")??;
        let guard = locks.keep(lease, ttl);
        sleep(ttl * 3 / 2);
        let info = locks.info(&*name).wait()?.context("a guard loses its lock")?;
        same("the renewals in one and a half TTLs", info.renewals, 4)?;
        Ok(guard.release().wait()?)
    })
}

/// Passes a lock between `Locks` and clients that connect by URL.
fn check_both_clients(site: &Site) -> Outcome {
    let ([locks], client) = (owners(site)?, connect_by_url(site, &site.contacts(0))?);
    let other = connect_by_url(site, &site.contacts(0))?;
    let lease = locks.try_acquire("shared", Some(5 * SECOND)).wait()?;
    match client.try_lock("shared").wait() {
        Err(error) if error.to_string().contains("tester") => {}
        result => bail!("a lock of `Locks` gives a URL client {:?}", result.map(|it| it.is_some())),
    }
    locks.release(&lease).wait()?;
    let guard = client.lock("shared").wait()?;
    ensure!(locks.try_acquire("shared", None).wait().is_err(), "both clients hold a lock");
    let holder = locks.info("shared").wait()?.context("`Locks` sees no holder")?;
    same("the holder", holder.owner.as_str(), "a dlock:// client")?;
    let mut watch = other.watch("shared");
    watch.changed().wait()?;
    let waiter = other.acquire(LockRequest::exclusive("shared").with_min_hold(SECOND));
    sleep(SECOND / 2);
    same("the waiters", client.inspect("shared").wait()?.waiters.len(), 1)?;
    let (first, released) = (guard.token(), platform::now());
    guard.release().wait()?;
    let guard = waiter.wait()?;
    ensure!(
        platform::since(released) < SLACK / 2,
        "a released lock passes on after {:?}",
        platform::since(released)
    );
    let (second, queued) = (guard.token(), locks.acquire("shared", Some(SECOND), 10 * SECOND));
    let holders = watch.changed().wait()?.holders;
    same("the watched holders", Vec::from_iter(holders.iter().map(|it| it.token)), [second])?;
    guard.release().wait()?;
    let last = queued.wait()?;
    ensure!(
        lease.token < first && first < second && second < last.token,
        "the tokens do not increase"
    );
    Ok(locks.release(&last).wait()?)
}

/// Compares the commands and the metrics with an application that holds and awaits locks.
fn check_listings(tester: &mut Tester) -> Outcome {
    let site = tester.site.clone();
    tester.eventually(|| same("the sessions", tester.total("cluster_lock_sessions"), 0))?;
    let application = Application::start(&site, |site| {
        let ([holder, waiter], client) = (owners(site)?, connect_by_url(site, &site.contacts(0))?);
        let lease = holder.try_acquire("listed", Some(30 * SECOND)).wait()?;
        let queued = waiter.acquire("listed", Some(SECOND), 30 * SECOND);
        let guard = client.with_owner("cron").with_history(2).lock("nightly").wait()?;
        guard.lost().wait_for(20 * SECOND).context("the holder does not notice its eviction")?;
        holder.release(&lease).wait()?;
        Ok(waiter.release(&queued.wait()?).wait()?)
    });
    sleep(2 * SECOND);
    let metrics = tester.metrics(tester.leader()?.1)?;
    // The URL client's subscription is a queued request too.
    for (name, count) in
        [("locks", 1), ("waiters", 1), ("requests_in_line", 2), ("lock_sessions", 1)]
    {
        same(name, metrics.get(&format!("cluster_{name}")), Some(count))?;
    }
    let [records, bytes] =
        ["cluster_lock_records", "cluster_lock_record_bytes"].map(|it| metrics.get(it));
    ensure!(Some(0) < records && records < bytes, "{records:?} locks have {bytes:?} bytes");
    // Holders and waiters need only a few requests per second, for renewals and long polls.
    sleep(2 * SECOND);
    let [before, after] = [&metrics, &tester.metrics(tester.leader()?.1)?]
        .map(|it| it.labelled("cluster_requests_total", "answered"));
    ensure!(after <= before + 40, "idle clients send {} requests in 2 s", after - before);
    let table = tester.expect("locks", 0, &["waiters"])?;
    let cells = row(&table, "listed")?;
    same("the TTL and the waiters", [cells[3], cells[5]], ["30s", "1"])?;
    tester.expect("inspect nightly", 2, &["use --url"])?;
    let by_url = |command: &str, texts: &[&str]| expect_by_url(&site, command, 0, texts);
    let table = by_url("locks", &[])?;
    let cells = row(&table, "nightly")?;
    same("the owner and the state", [cells[1], cells[3]], ["cron", "held"])?;
    by_url("force-release nightly", &[&format!("from \"cron\", token {}", cells[2])])?;
    by_url("force-release nightly", &["has no holder"])?;
    same("the history", &row(&by_url("inspect nightly", &[])?, "nightly")?[..3], &cells[..3])?;
    application.finish()
}
