//! Tests of the client with lost, delayed and unanswered requests.

use std::future::pending;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use dlock::backend::{
    Backend, Call, Durability, Error, ErrorKind, Notifier, SessionStatus, Stored, Write,
};
use dlock::{Client, LockRequest};
use tempfile::TempDir;
use testkit::{LONG, eventually};

use crate::support::{HOUR, await_waiters, connect, directory, fails, ok, open};

/// A backend that injects faults, and whose waiters do not poll.
pub(crate) struct Faulty {
    inner: Arc<dyn Backend>,
    /// Makes all requests fail without effect.
    is_down: AtomicBool,
    /// Makes the next write or renewal take effect and then fail.
    loses_reply: AtomicBool,
    /// Makes the next write hang, and stores it in `delayed`.
    delays_write: AtomicBool,
    delayed: Mutex<Option<Vec<Write>>>,
    /// An earlier version of a record, which writes may give in place of the later version.
    reused_version: Mutex<Option<(u64, u64)>>,
    /// Drops the notifications to other clients.
    is_silent: AtomicBool,
    /// Reports all sessions as disconnected.
    hides_connections: AtomicBool,
    renewals: AtomicU64,
    /// The locks of the latest renewal.
    renewed: Mutex<Option<Vec<String>>>,
    writes: AtomicU64,
    last_session: Arc<AtomicU64>,
}

impl Faulty {
    pub(crate) fn connect(url: &str) -> (Arc<Self>, Client) {
        let faulty = Arc::new(Self {
            inner: open(url),
            is_down: false.into(),
            loses_reply: false.into(),
            delays_write: false.into(),
            delayed: Mutex::default(),
            reused_version: Mutex::default(),
            is_silent: false.into(),
            renewed: Mutex::default(),
            hides_connections: false.into(),
            renewals: 0.into(),
            writes: 0.into(),
            last_session: Arc::default(),
        });
        (faulty.clone(), Client::new(faulty).with_ttl(HOUR).with_timeout(LONG))
    }

    fn send<T>(&self, request: impl FnOnce(&dyn Backend) -> Call<T>) -> Call<T> {
        if self.is_down.load(SeqCst) { Call::ready(Err(outage())) } else { request(&*self.inner) }
    }

    fn reply<T: Send + 'static>(&self, call: Call<T>) -> Call<T> {
        if self.loses_reply.swap(false, SeqCst) {
            Call::run(async { call.await.and(Err(outage())) })
        } else {
            call
        }
    }

    /// Makes the client renew its latest session now.
    fn renew_now(&self) {
        self.notifier().notify(self.last_session.load(SeqCst));
    }

    fn record(&self, name: &str) -> Stored {
        ok(self.inner.read(vec![name.to_owned()])).remove(0)
    }

    /// Puts an earlier record back, as a failover to a lagging replica does.
    fn roll_back(&self, name: &str, earlier: Stored) {
        let write = Write::new(name.to_owned(), self.record(name).version, earlier.bytes);
        assert!(ok(self.inner.write(vec![write], Vec::new())).is_some());
        self.notifier().reconnected();
    }
}

fn outage() -> Error {
    Error::new(ErrorKind::Unavailable, "injected outage")
}

impl Backend for Faulty {
    fn durability(&self) -> Durability {
        self.inner.durability()
    }

    fn notifier(&self) -> &Notifier {
        self.inner.notifier()
    }

    fn channel(&self) -> Option<std::num::NonZeroU8> {
        self.inner.channel()
    }

    fn poll_interval(&self) -> Duration {
        HOUR
    }

    fn read(&self, names: Vec<String>) -> Call<Vec<Stored>> {
        self.send(|it| it.read(names))
    }

    fn write(&self, mut writes: Vec<Write>, topics: Vec<u64>) -> Call<Option<u64>> {
        self.writes.fetch_add(1, SeqCst);
        writes
            .iter_mut()
            .filter(|_| self.is_silent.load(SeqCst))
            .for_each(|it| it.recipients.clear());
        if let Some((earlier, later)) = *self.reused_version.lock().unwrap() {
            writes
                .iter_mut()
                .filter(|it| it.expected == earlier)
                .for_each(|it| it.expected = later);
        }
        if self.delays_write.swap(false, SeqCst) {
            *self.delayed.lock().unwrap() = Some(writes);
            return Call::run(pending());
        }
        self.reply(self.send(|it| it.write(writes, topics)))
    }

    fn names(&self, after: String, limit: usize) -> Call<Vec<String>> {
        self.send(|it| it.names(after, limit))
    }

    fn open_session(&self, ttl: Duration) -> Call<u64> {
        let (opened, last) = (self.send(|it| it.open_session(ttl)), self.last_session.clone());
        // A longer session measures a lock delay.
        if ttl > HOUR {
            return opened;
        }
        Call::run(async move { opened.await.inspect(|&id| last.store(id, SeqCst)) })
    }

    fn renew_session(&self, id: u64, ttl: Duration) -> Call<bool> {
        self.renewals.fetch_add(1, SeqCst);
        self.reply(self.send(|it| it.renew_session(id, ttl)))
    }

    fn renew_holds(&self, session: u64, names: Vec<String>) -> Call<()> {
        *self.renewed.lock().unwrap() = Some(names.clone());
        self.send(|it| it.renew_holds(session, names))
    }

    fn close_session(&self, id: u64) -> Call<()> {
        self.send(|it| it.close_session(id))
    }

    fn sessions(&self, ids: Vec<u64>) -> Call<Vec<Option<SessionStatus>>> {
        let (call, hides) = (self.send(|it| it.sessions(ids)), self.hides_connections.load(SeqCst));
        Call::run(async move {
            let mut statuses = call.await?;
            statuses.iter_mut().flatten().for_each(|it| it.is_connected &= !hides);
            Ok(statuses)
        })
    }
}

/// Returns a faulty backend, its client, and a healthy client.
fn setup() -> (TempDir, Arc<Faulty>, Client, Client) {
    let (directory, url) = directory();
    let (faulty, client) = Faulty::connect(&url);
    (directory, faulty, client, connect(&url))
}

#[test]
fn reconnection_neither_evicts_waiters_nor_causes_repeated_writes() {
    let ((faulty, client), other) = (Faulty::connect("memory:outage"), connect("memory:outage"));
    let (_holder, _waiter) = (ok(other.lock("a")), other.lock("a"));
    await_waiters(&other, "a", 1);
    let before = faulty.record("a");
    faulty.hides_connections.store(true, SeqCst);
    faulty.notifier().reconnected();
    (0..3).for_each(|_| assert!(ok(client.try_lock("a")).is_none()));
    assert_eq!((faulty.record("a"), faulty.writes.load(SeqCst)), (before, 1));
}

#[test]
fn lost_replies_are_retried() {
    let (_directory, faulty, client, other) = setup();
    faulty.loses_reply.store(true, SeqCst);
    let guard = ok(client.lock("a"));
    let holders = ok(other.inspect("a")).holders;
    assert_eq!((holders.len(), holders[0].token), (1, guard.token()));

    faulty.loses_reply.store(true, SeqCst);
    faulty.renew_now();
    eventually("the renewal is not retried", || (faulty.renewals.load(SeqCst) >= 2).then_some(()));

    let next = other.lock("a");
    faulty.loses_reply.store(true, SeqCst);
    ok(guard.release());
    ok(ok(next).release());
}

#[test]
fn grant_that_arrives_after_its_cancellation_is_released() {
    let (_directory, faulty, client, other) = setup();
    let unrelated = ok(client.lock("b"));
    faulty.delays_write.store(true, SeqCst);
    let call = client.lock("a");
    let writes = eventually("nothing is written", || faulty.delayed.lock().unwrap().take());
    drop(call);
    client.settle().wait();
    assert!(ok(faulty.inner.write(writes, Vec::new())).is_some());
    faulty.renew_now();
    ok(ok(other.lock("a")).release());
    ok(unrelated.release());
}

#[test]
fn delayed_release_does_not_free_a_later_hold_of_the_same_client() {
    let (_directory, faulty, client, other) = setup();
    let _unrelated = ok(client.lock("b"));
    let first = ok(client.with_timeout(Duration::from_millis(50)).lock("a"));
    faulty.delays_write.store(true, SeqCst);
    fails(first.release(), ErrorKind::Unavailable, "in time");
    let release = faulty.delayed.lock().unwrap().take().expect("the release was sent");
    ok(other.force_release("a"));
    let second = ok(client.lock("a"));
    assert_eq!(ok(faulty.inner.write(release, Vec::new())), None);
    assert_eq!(ok(other.inspect("a")).holders[0].token, second.token());
}

#[test]
fn lock_survives_failed_renewals_within_its_ttl() {
    let (_directory, faulty, client, other) = setup();
    let guard = ok(client.lock("a"));
    let valid_until = guard.check().unwrap();
    faulty.is_down.store(true, SeqCst);
    faulty.renew_now();
    eventually("the renewal is not retried", || (faulty.renewals.load(SeqCst) >= 3).then_some(()));
    faulty.is_down.store(false, SeqCst);
    eventually("the lease is not renewed", || (guard.check().unwrap() > valid_until).then_some(()));
    assert!(ok(other.try_lock("a")).is_none());
}

#[test]
fn lock_is_released_when_its_thread_panics() {
    let (_directory, _, client, other) = setup();
    let guard = ok(client.lock("a"));
    let holder = std::thread::spawn(move || {
        let _guard = guard;
        panic!("the holder fails");
    });
    assert!(holder.join().is_err());
    ok(ok(other.lock("a")).release());
}

#[cfg(target_os = "linux")]
#[test]
fn directory_notifies_a_waiter_of_another_client() {
    let (_directory, _, client, other) = setup();
    let (holder, waiter) = (ok(other.lock("a")), client.lock("a"));
    await_waiters(&other, "a", 1);
    ok(holder.release());
    ok(ok(waiter).release());
}

#[test]
fn thread_completes_its_releases_before_it_ends() {
    let (faulty, client) = Faulty::connect("memory:exit");
    // A busy machine may outlast the thread's wait.
    eventually("no release completes", || {
        let (guard, own) = (ok(client.lock("a")), faulty.clone());
        let holder = std::thread::spawn(move || {
            own.is_down.store(true, SeqCst);
            drop(guard);
            own.is_down.store(false, SeqCst);
        });
        holder.join().unwrap();
        ok(client.inspect("a")).holders.is_empty().then_some(())
    });
}

#[test]
fn waiter_acquires_the_lock_without_a_notification() {
    let (_directory, faulty, client, other) = setup();
    faulty.is_silent.store(true, SeqCst);
    let (holder, waiter) = (ok(client.lock("a")), other.lock("a"));
    await_waiters(&client, "a", 1);
    ok(holder.release());
    ok(ok(waiter).release());
}

#[test]
fn failed_release_completes_after_the_outage() {
    let (_directory, faulty, client, other) = setup();
    let unrelated = ok(client.lock("b"));
    let guard = ok(client.with_timeout(Duration::from_millis(50)).lock("a"));
    faulty.is_down.store(true, SeqCst);
    fails(guard.release(), ErrorKind::Unavailable, "injected outage");
    faulty.is_down.store(false, SeqCst);
    faulty.renew_now();
    ok(ok(other.lock("a")).release());
    ok(unrelated.release());
}

#[test]
fn guard_whose_grant_was_rolled_back_leaves_the_queue() {
    let (_directory, faulty, client, other) = setup();
    let (holder, waiter) = (ok(client.lock("a")), client.lock("a"));
    await_waiters(&other, "a", 1);
    let queued = faulty.record("a");
    ok(holder.release());
    let guard = ok(waiter);
    faulty.roll_back("a", queued);
    assert_eq!(guard.lost().wait_for(LONG).map(|error| error.kind()), Some(ErrorKind::Lost));
    ok(ok(other.lock("a")).release());
    fails(guard.release(), ErrorKind::Lost, "the backend lost it");
}

#[test]
fn guard_that_lost_one_lock_keeps_its_other_locks() {
    let (_directory, faulty, client, other) = setup();
    let guard = ok(client.acquire(LockRequest::all(["a", "b"])));
    faulty.roll_back("a", Stored::default());
    assert_eq!(guard.lost().wait_for(LONG).map(|error| error.kind()), Some(ErrorKind::Lost));
    ok(ok(other.lock("a")).release());
    assert!(ok(other.try_lock("b")).is_none());
    drop(guard);
    ok(ok(other.lock("b")).release());
}

#[test]
fn record_from_before_a_failover_does_not_replace_one_with_the_same_version() {
    let (_directory, faulty, client, other) = setup();
    ok(ok(client.lock("a")).release());
    let earlier = faulty.record("a").version;
    let holder = ok(other.lock("a"));
    *faulty.reused_version.lock().unwrap() = Some((earlier, faulty.record("a").version));
    faulty.notifier().reconnected();
    assert!(ok(client.try_lock("a")).is_none());
    ok(holder.release());
}

#[test]
fn cancelled_grant_starts_no_minimum_hold() {
    let (_directory, faulty, client, other) = setup();
    faulty.delays_write.store(true, SeqCst);
    let call = client.acquire(LockRequest::exclusive("a").with_min_hold(HOUR));
    let writes = eventually("nothing is written", || faulty.delayed.lock().unwrap().take());
    assert!(ok(faulty.inner.write(writes, Vec::new())).is_some());
    drop(call);
    client.settle().wait();
    assert!(ok(other.try_lock("a")).is_some());
}

#[test]
fn releasing_a_lost_lock_keeps_its_lock_delay() {
    let (_directory, faulty, client, other) = setup();
    let guard = ok(client.acquire(LockRequest::exclusive("a").with_lock_delay(HOUR)));
    ok(faulty.close_session(faulty.last_session.load(SeqCst)));
    faulty.renew_now();
    assert!(guard.lost().wait_for(LONG).is_some());
    fails(guard.release(), ErrorKind::Lost, "expired");
    assert!(ok(other.inspect("a")).is_reserved);
}

#[test]
fn contending_tasks_need_three_writes_each() {
    let (_directory, faulty, client, _) = setup();
    let cycle = |lock: Call<dlock::client::Guard>| Call::run(async { lock.await?.release().await });
    let tasks: Vec<_> = (0..100).map(|_| cycle(client.lock("a"))).collect();
    tasks.into_iter().for_each(ok);
    assert!(faulty.writes.load(SeqCst) <= 300, "{:?} writes", faulty.writes);
}

#[test]
fn renewal_skips_the_locks_that_are_only_awaited() {
    let (_directory, faulty, client, other) = setup();
    let _requests = (ok(client.lock("held")), ok(other.lock("awaited")), client.lock("awaited"));
    await_waiters(&other, "awaited", 1);
    faulty.renew_now();
    assert_eq!(
        eventually("nothing is renewed", || faulty.renewed.lock().unwrap().take()),
        ["held"]
    );
}

#[test]
fn idle_session_is_closed() {
    let (_directory, faulty, client, _) = setup();
    ok(ok(client.lock("a")).release());
    faulty.renew_now();
    let session = faulty.last_session.load(SeqCst);
    eventually("the session stays open", || {
        ok(faulty.sessions(vec![session]))[0].is_none().then_some(())
    });
    ok(ok(client.lock("a")).release());
}

#[test]
fn waiter_whose_session_has_ended_gets_a_valid_lock() {
    let (_directory, faulty, client, other) = setup();
    let holder = ok(other.lock("a"));
    let waiter = client.lock("a");
    await_waiters(&other, "a", 1);
    let session = faulty.last_session.load(SeqCst);
    ok(faulty.close_session(session));
    eventually("the waiter keeps its session", || {
        faulty.notifier().reconnected();
        (faulty.last_session.load(SeqCst) != session).then_some(())
    });
    ok(holder.release());
    faulty.notifier().reconnected();
    let guard = ok(waiter);
    assert_eq!(ok(other.inspect("a")).holders[0].token, guard.token());
}

#[test]
fn clones_share_a_session_only_if_their_ttls_are_equal() {
    let (_directory, _, client, _) = setup();
    let [first, second, longer] = [("a", HOUR), ("b", HOUR), ("c", 2 * HOUR)]
        .map(|(name, ttl)| ok(client.with_ttl(ttl).lock(name)));
    assert_eq!(first.session(), second.session());
    assert_ne!(first.session(), longer.session());
}

#[test]
fn lock_is_renewed_beyond_its_ttl() {
    let (_directory, _, client, other) = setup();
    let ttl = Duration::from_secs(1);
    // A busy machine may miss a renewal, which is a legitimate loss.
    eventually("no lock outlasts its TTL", || {
        let guard = ok(client.with_ttl(ttl).lock("a"));
        let rival = other.acquire(LockRequest::exclusive("a").with_wait(2 * ttl)).wait();
        guard.check().ok().map(|_| assert!(rival.is_err(), "two holders"))
    });
}

#[test]
fn isolated_holder_loses_its_lock_before_the_next_grant() {
    let (_directory, faulty, client, other) = setup();
    let ttl = Duration::from_secs(1);
    let guard = ok(client.with_ttl(ttl).lock("a"));
    faulty.is_down.store(true, SeqCst);
    assert!(guard.check().ok() < Some(Instant::now() + ttl));
    let mut lost = guard.lost();
    let next = ok(other.lock("a"));
    assert!(guard.check().is_err() && next.token() > guard.token());
    assert_eq!(lost.wait_for(LONG).map(|error| error.kind()), Some(ErrorKind::Lost));
}

#[test]
fn run_cancels_its_work_and_campaigns_again() {
    let (_directory, _, client, _) = setup();
    let (sender, tokens) = mpsc::channel();
    let mut first_term = Some(sender);
    let run = Call::run(client.election("a").run(move |leadership| {
        let sender = first_term.take();
        async move {
            if let Some(sender) = &sender {
                sender.send(leadership.token()).unwrap();
                pending::<()>().await;
            }
            leadership.token()
        }
    }));
    let first = tokens.recv_timeout(LONG).expect("the work starts");
    ok(client.force_release("a"));
    assert!(ok(run) > first);
    assert_eq!(tokens.try_recv(), Err(mpsc::TryRecvError::Disconnected));
    assert_eq!(ok(client.election("a").leader()), None);
}
