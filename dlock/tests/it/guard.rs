//! Tests of `Guard`, on threads and in real time.

use std::time::{Duration, Instant};

use cluster::threads::Threads;
use cluster::{Cluster, Fault, NodeId};
use dlock::{Error, Guard, LockError, LockNode, Locks};
use testkit::eventually;

use crate::support::ms;
use crate::threads::start;

/// A TTL longer than any test, so that a free lock must have been released and cannot have expired.
const LONG: Duration = Duration::from_secs(120);

/// Acquires the lock `r` and returns a guard for it. Later calls time out after `patience`.
fn keep(cluster: &Threads<LockNode>, ttl: Duration, patience: Duration) -> (Locks, Guard) {
    let locks = Locks::new(cluster.caller(), "ann");
    let lease = locks.acquire("r", Some(ttl), LONG).wait().expect("free");
    let locks = locks.with_timeout(patience);
    let guard = locks.keep(lease, ttl);
    (locks, guard)
}

fn inject(cluster: &mut Threads<LockNode>, fault: fn(NodeId) -> Fault) {
    for node in cluster.members().to_vec() {
        cluster.inject(&fault(node)).expect("threads can be stopped and started");
    }
}

#[test]
fn a_guard_renews_its_lock_and_releases_it() {
    let cluster = start();
    let (locks, guard) = keep(&cluster, ms(6_000), LONG);
    // After more than three renewals, the original lease would have expired.
    eventually("the lock is not renewed", || {
        let held = locks.info("r").wait().expect("an answer").expect("locked");
        assert_eq!(held.token, guard.token());
        (held.renewals > 3).then_some(())
    });
    assert_eq!(guard.lease().map(|lease| lease.token), Ok(guard.token()));
    guard.release().wait().expect("held");
    assert_eq!(locks.is_locked("r").wait(), Ok(false));
    cluster.shutdown();
}

/// The guard is dropped, as on an early return, during an outage that exceeds the client's call timeout.
#[test]
fn a_guard_that_is_dropped_releases_its_lock_even_after_an_outage() {
    let mut cluster = start();
    let (locks, guard) = keep(&cluster, LONG, ms(50));
    inject(&mut cluster, |node| Fault::Crash { node });
    let lost = guard.lost();
    drop(guard);
    assert!(lost.wait().is_certain, "dropping the guard is a final loss");
    locks.is_locked("r").wait().expect_err("all nodes are down");
    inject(&mut cluster, |node| Fault::Restart { node });
    locks.settle().wait();
    let locks = locks.with_timeout(LONG);
    assert_eq!(locks.is_locked("r").wait(), Ok(false));
    cluster.shutdown();
}

/// The outage is longer than the lease, but the service has not granted the lock to another owner.
#[test]
fn guard_regains_its_lock_after_an_outage() {
    let mut cluster = start();
    let (locks, guard) = keep(&cluster, ms(6_000), LONG);
    inject(&mut cluster, |node| Fault::Crash { node });
    let lost = guard.lost().wait();
    assert!(!lost.is_certain, "{lost}");
    assert_eq!(guard.lease().map_err(|lost| lost.is_certain), Err(false));
    inject(&mut cluster, |node| Fault::Restart { node });
    let lease = eventually("it is not renewed", || guard.lease().ok());
    let held = locks.info("r").wait().expect("an answer").expect("locked");
    assert_eq!(held.token, lease.token);
    cluster.shutdown();
}

/// The loss is reported at the next renewal, before the lease would have expired locally.
#[test]
fn guard_reports_why_its_lock_was_lost_at_the_next_renewal() {
    let cluster = start();
    let (locks, guard) = keep(&cluster, ms(6_000), LONG);
    let (lost, lease) = (guard.lost(), guard.lease().expect("held"));
    locks.release(&lease).wait().expect("held");
    let lost = pollster::block_on(lost);
    assert!(lease.is_valid(Instant::now()));
    assert_eq!(lost.why, LockError::Refused(Error::NotHolder));
    assert!(lost.is_certain);
    assert_eq!(guard.lease(), Err(lost));
    cluster.shutdown();
}
