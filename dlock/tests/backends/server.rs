//! Scenarios for the engines that run as servers.

use testkit::LONG;

use crate::faults::Faulty;
use crate::support::{await_waiters, connect, ok};

/// A client that never polls learns of releases, new leaders and forced releases, before and after a crash. A held lock
/// survives the crash.
pub(crate) fn notifications_survive_a_crash(url: &str, crash_engine: impl FnOnce()) {
    let ((_, client), other) = (Faulty::connect(url), connect(url));
    let hand_over = |name: &str| {
        let mut watch = client.watch(name);
        ok(watch.changed());
        let change = watch.changed();
        let leader = ok(other.election(name).campaign());
        assert_eq!(ok(change).holders.len(), 1);
        let waiter = client.lock(name);
        await_waiters(&other, name, 1);
        drop(leader);
        let guard = ok(waiter);
        // Without a published value, a release notifies only the channel of the next waiter.
        let next = other.lock(name);
        await_waiters(&other, name, 1);
        ok(guard.release());
        let (holder, waiter) = (ok(next), client.lock(name));
        await_waiters(&other, name, 1);
        ok(holder.release());
        let guard = ok(waiter);
        ok(other.force_release(name));
        assert!(guard.lost().wait_for(LONG).is_some());
    };
    hand_over("before");
    let held = ok(client.lock("held"));
    crash_engine();
    hand_over("after");
    assert!(ok(other.try_lock("held")).is_none());
    ok(held.release());
}
