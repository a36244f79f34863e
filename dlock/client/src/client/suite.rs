//! Tests for implementations of [`Backend`].

#![allow(clippy::disallowed_methods, reason = "the tests use real engines")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::{Call, Client, EndReason, ErrorKind, Guard, LockRequest};
use crate::backend::task::random_id;
use crate::backend::{Backend, Stored, Write};

/// A timeout that expires only if a test fails.
const LONG: Duration = Duration::from_secs(60);
const SHORT: Duration = Duration::from_millis(300);

/// Tests a backend's records and sessions, and every feature of [`Client`] on top of them. It injects no engine faults.
///
/// Each call of `connect` must return an independent connection to the same engine. The tests take a few seconds, and
/// leave records whose names start with `suite-`.
///
/// # Panics
/// Panics if a test fails.
///
/// # Examples
/// ```no_run
/// # use dlock_client as dlock;
/// dlock::client::suite::run(|| dlock::backend::open("file:target/locks").wait().unwrap());
/// ```
pub fn run(mut connect: impl FnMut() -> Arc<dyn Backend>) {
    let backends = [connect(), connect()];
    let [a, b] = backends.clone().map(|it| Client::new(it).with_ttl(2 * LONG).with_timeout(LONG));
    let mut suite =
        Suite { backends, a: a.with_owner("a"), b: b.with_owner("b"), name: String::new() };
    for test in [
        Suite::writes_are_conditional,
        Suite::writes_of_several_records_are_atomic,
        Suite::sessions_expire_and_stay_expired,
        Suite::names_are_data,
        Suite::contenders_exclude_each_other,
        Suite::waiters_are_served_in_order,
        Suite::readers_do_not_overtake_a_writer,
        Suite::semaphore_limits_its_holders,
        Suite::several_locks_are_acquired_together,
        Suite::minimum_hold_outlasts_the_holder,
        Suite::lock_delay_follows_only_a_loss,
        Suite::lock_delay_runs_without_a_waiter,
        Suite::forced_release_reaches_the_holder,
        Suite::observer_follows_the_leader,
    ] {
        suite.name = format!("suite-{}", random_id());
        test(&suite);
    }
}

struct Suite {
    backends: [Arc<dyn Backend>; 2],
    a: Client,
    b: Client,
    name: String,
}

#[track_caller]
fn ok<T>(mut call: Call<T>) -> T {
    call.wait_for(LONG).expect("the call completes").expect("the call succeeds")
}

#[track_caller]
fn eventually(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + LONG;
    while !condition() {
        assert!(Instant::now() < deadline, "the condition did not become true");
        thread::sleep(Duration::from_millis(5));
    }
}

impl Suite {
    fn exclusive(&self) -> LockRequest {
        LockRequest::exclusive(&self.name)
    }

    #[track_caller]
    fn assert_busy(&self, request: LockRequest) {
        let result = self.b.acquire(request.with_wait(Duration::ZERO)).wait();
        assert_eq!(result.err().map(|error| error.kind()), Some(ErrorKind::Busy));
    }

    /// Starts a request, and returns when it is in the queue.
    fn queue(&self, owner: &str, request: LockRequest) -> Call<Guard> {
        let call = self.b.with_owner(owner).acquire(request);
        eventually(|| ok(self.a.inspect(&self.name)).waiters.iter().any(|it| it == owner));
        call
    }

    /// Acquires a lock in a session of its own, and then ends that session.
    fn expired_holder(&self, request: LockRequest) -> Guard {
        let client = Client::new(Arc::clone(&self.backends[0])).with_ttl(LONG).with_timeout(LONG);
        let guard = ok(client.with_owner("a").acquire(request));
        ok(self.backends[0].close_session(guard.session()));
        guard
    }

    /// Writes `bytes` to each of the records `names`, which must have the versions `expected`.
    fn write(&self, names: &[String], expected: &[u64], bytes: &[u8]) -> Option<u64> {
        let write =
            |(name, &expected): (&String, _)| Write::new(name.clone(), expected, bytes.into());
        ok(self.backends[0].write(names.iter().zip(expected).map(write).collect(), vec![1]))
    }

    fn writes_are_conditional(&self) {
        let reader = &self.backends[1];
        let [high, low] = [2, 1].map(|number| vec![format!("{}/{number}", self.name)]);
        let first = self.write(&high, &[0], b"\0\xff").expect("the record is missing");
        assert_eq!(self.write(&high, &[0], b"x"), None);
        assert_eq!(self.write(&high, &[first + 1], b"x"), None);
        assert_eq!(ok(reader.read(high.clone())), [Stored::new(first, b"\0\xff".into())]);
        let other = self.write(&low, &[0], b"x").expect("the record is missing");
        assert_eq!(ok(reader.names(self.name.clone(), 1)), low);
        assert_eq!(ok(reader.names(low[0].clone(), 1)), high);
        assert!(self.write(&low, &[other], b"").is_some());
        assert!(self.write(&high, &[first], b"").is_some());
        assert_eq!(ok(reader.read(high.clone())), [Stored::default()]);
        assert_eq!(self.write(&high, &[first], b"x"), None);
        let second = self.write(&high, &[0], b"x").expect("the record is deleted");
        assert!(second > first, "a deletion must not reset versions");
        assert!(self.write(&high, &[second], b"").is_some());
    }

    fn writes_of_several_records_are_atomic(&self) {
        let reader = &self.backends[1];
        if !reader.supports_transactions() {
            return;
        }
        let names = [2, 1].map(|number| format!("{}/{number}", self.name));
        let first = self.write(&names, &[0, 0], b"first").expect("the records are missing");
        assert_eq!(self.write(&names, &[first, 0], b"x"), None);
        assert_eq!(self.write(&names, &[first + 1, first], b"x"), None);
        assert_eq!(ok(reader.read(names.to_vec())), vec![Stored::new(first, b"first".into()); 2]);
        assert!(self.write(&names, &[first, first], b"").is_some());
        assert_eq!(ok(reader.read(names.to_vec())), vec![Stored::default(); 2]);
        let second = self.write(&names, &[0, 0], b"x").expect("the records are deleted");
        assert!(second > first, "a deletion must not reset versions");
        assert!(self.write(&names, &[second, second], b"").is_some());
    }

    fn sessions_expire_and_stay_expired(&self) {
        let [a, b] = &self.backends;
        let long = ok(a.open_session(2 * LONG));
        let opened = Instant::now();
        let short = ok(a.open_session(SHORT));
        eventually(|| ok(b.sessions(vec![long, short]))[1].is_none());
        assert!(opened.elapsed() >= SHORT, "the session expired early");
        assert!(!ok(a.renew_session(short, SHORT)));
        let status = || ok(b.sessions(vec![long]))[0].expect("the session is open");
        let before = status();
        assert!(before.is_connected);
        assert!(before.remaining <= 2 * LONG + Duration::from_secs(1), "the TTL was prolonged");
        eventually(|| ok(a.renew_session(long, 2 * LONG)) && status().remaining > before.remaining);
        ok(a.close_session(long));
        ok(a.close_session(long));
        assert!(!ok(a.renew_session(long, 2 * LONG)));
        assert_eq!(ok(b.sessions(vec![long, short])), [None, None]);
    }

    fn names_are_data(&self) {
        let long = "x".repeat(1_024 - self.name.len());
        let odd =
            ["'); DROP TABLE x; --", "/../a", "/../A", "%2F?&#", "{*}\r\n\"\\", "é 锁", &long];
        let mut names = odd.map(|odd| format!("{}{odd}", self.name));
        let _guards = names.each_ref().map(|name| ok(self.a.lock(name)));
        let listed = ok(self.b.list()).into_iter().map(|lock| lock.name);
        names.sort();
        assert_eq!(listed.filter(|name| name.starts_with(&self.name)).collect::<Vec<_>>(), names);
    }

    fn contenders_exclude_each_other(&self) {
        let latest = AtomicU64::new(0);
        let contend = |client: &Client| {
            for _ in 0..10 {
                let guard = ok(client.lock(&self.name));
                let token = guard.token().get();
                assert!(latest.swap(token, Ordering::SeqCst) < token);
                assert_eq!(ok(client.inspect(&self.name)).holders.len(), 1);
                assert_eq!(latest.load(Ordering::SeqCst), token);
            }
        };
        thread::scope(|scope| {
            for client in [&self.a, &self.a, &self.b, &self.b] {
                scope.spawn(|| contend(client));
            }
        });
        assert_eq!(ok(self.a.inspect(&self.name)).history.len(), 10);
    }

    fn waiters_are_served_in_order(&self) {
        let holder = ok(self.a.lock(&self.name));
        let [first, cancelled, last] = ["1", "2", "3"].map(|it| self.queue(it, self.exclusive()));
        let timed_out = self.b.acquire(self.exclusive().with_wait(SHORT)).wait();
        assert_eq!(timed_out.err().map(|error| error.kind()), Some(ErrorKind::Busy));
        drop(cancelled);
        eventually(|| ok(self.a.inspect(&self.name)).waiters == ["1", "3"]);
        ok(holder.release());
        assert!(ok(self.a.try_lock(&self.name)).is_none());
        ok(ok(first).release());
        ok(ok(last).release());
        let history = ok(self.a.inspect(&self.name)).history;
        assert_eq!(history.iter().map(|it| &it.owner).collect::<Vec<_>>(), ["3", "1", "a"]);
    }

    fn readers_do_not_overtake_a_writer(&self) {
        let read = || LockRequest::shared(&self.name);
        let readers = [ok(self.a.acquire(read())), ok(self.b.acquire(read()))];
        let writer = self.queue("writer", self.exclusive());
        self.assert_busy(read());
        let later = ["1", "2"].map(|owner| self.queue(owner, read()));
        drop(readers);
        let token = ok(writer).token();
        assert!(later.map(ok).iter().all(|reader| reader.token() > token));
    }

    fn semaphore_limits_its_holders(&self) {
        let permit = |permits| LockRequest::semaphore(&self.name, permits);
        let [first, _second] = [&self.a, &self.b].map(|client| ok(client.acquire(permit(2))));
        self.assert_busy(permit(3));
        let third = self.queue("third", permit(2));
        drop(first);
        let _third = ok(third);
        self.assert_busy(permit(2));
    }

    fn several_locks_are_acquired_together(&self) {
        let other = format!("{}/other", self.name);
        if !self.backends[0].supports_transactions() {
            let refusal = self.a.acquire(LockRequest::all([&self.name, &other])).wait().err();
            return assert_eq!(refusal.map(|error| error.kind()), Some(ErrorKind::Unsupported));
        }
        let holder = ok(self.a.lock(&other));
        let first = self.queue("1", LockRequest::all([&self.name, &other]));
        let second = self.queue("2", LockRequest::all([&other, &self.name, &other]));
        assert_eq!(ok(self.a.inspect(&self.name)).holders, []);
        drop(holder);
        for call in [first, second] {
            let guard = ok(call);
            for name in [&self.name, &other] {
                assert_eq!(ok(self.a.inspect(name)).holders[0].token, guard.token());
            }
        }
    }

    fn minimum_hold_outlasts_the_holder(&self) {
        let started = Instant::now();
        ok(ok(self.a.acquire(self.exclusive().with_min_hold(SHORT))).release());
        let next = ok(self.b.acquire(self.exclusive().with_min_hold(LONG)));
        assert!(started.elapsed() >= SHORT);
        ok(next.release());
        self.assert_busy(self.exclusive());
        ok(self.a.force_release(&self.name));
        let _expired = self.expired_holder(self.exclusive().with_min_hold(LONG));
        self.assert_busy(self.exclusive());
        assert!(ok(self.b.inspect(&self.name)).is_reserved);
    }

    fn lock_delay_follows_only_a_loss(&self) {
        let request = self.exclusive().with_lock_delay(LONG).with_wait(Duration::ZERO);
        ok(ok(self.a.acquire(request.clone())).release());
        let _without_delay = self.expired_holder(request.clone().with_lock_delay(Duration::ZERO));
        let _expired = self.expired_holder(request);
        self.assert_busy(self.exclusive());
        let status = ok(self.b.inspect(&self.name));
        assert_eq!((status.is_reserved, status.history[0].reason), (true, EndReason::Expired));
    }

    fn lock_delay_runs_without_a_waiter(&self) {
        let request = self.exclusive().with_lock_delay(SHORT);
        let guard = ok(self.a.with_ttl(5 * SHORT).acquire(request));
        let timer = guard.ticket.session.delay_timer().expect("the session has a lock delay");
        ok(self.backends[0].close_session(guard.session()));
        eventually(|| ok(self.backends[1].sessions(vec![timer])) == [None]);
        assert!(ok(self.b.try_lock(&self.name)).is_some());
    }

    fn forced_release_reaches_the_holder(&self) {
        let old = ok(self.a.lock(&self.name));
        let unrelated = ok(self.a.lock(format!("{}/other", self.name)));
        assert_eq!(ok(self.a.force_release(&self.name))[0].token, old.token());
        let new = ok(self.a.lock(&self.name));
        assert_eq!(old.lost().wait_for(LONG).map(|error| error.kind()), Some(ErrorKind::Lost));
        assert!(old.release().wait().is_err() && unrelated.check().is_ok());
        let status = ok(self.b.inspect(&self.name));
        assert_eq!(
            (status.holders[0].token, status.history[0].reason),
            (new.token(), EndReason::Forced)
        );
    }

    fn observer_follows_the_leader(&self) {
        let mut watch = self.b.election(&self.name).observe();
        let value = |change| ok::<super::LockStatus>(change).holders.pop().map(|it| it.value);
        assert_eq!(value(watch.changed()), None);
        let change = watch.changed();
        let leader = ok(self.a.election(&self.name).with_value("starting").campaign());
        assert_eq!(value(change).as_deref(), Some("starting"));
        ok(leader.publish("ready"));
        drop(watch.changed());
        assert_eq!(value(watch.changed()).as_deref(), Some("ready"));
        assert_eq!(
            ok(self.b.election(&self.name).leader()).map(|it| it.token),
            Some(leader.token())
        );
        drop(leader);
        assert_eq!(value(watch.changed()), None);
    }
}
