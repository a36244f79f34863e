//! A session: the single lease that keeps all locks and queue entries of a client alive.
//!
//! Each renewal also reads the held locks, so that a holder learns of a forced release even if the notification is
//! lost. The renewal removes *orphans* as well: entries of this session that no request uses. An orphan appears if a
//! release fails, if an abandoned write arrives late, or if a failover loses a release or a grant.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use calls::spawn;

use super::mutants::Bug;
use super::observe;
use super::record::{EndReason, Entry, Record, Stage};
use super::request::SPAN_MAX;
use super::store::{Store, page_size};
use crate::backend::task::{locked, retry, timeout_at};
use crate::backend::{Error, ErrorKind, Notifier};

/// The topic of `Session::changes` that announces the result of opening the session. Other topics are tickets.
const OPENED: u64 = 0;

pub(super) struct Session {
    pub(super) store: Arc<Store>,
    ttl: Duration,
    /// The lock delay of all requests.
    lock_delay: Duration,
    /// A second session, which is renewed with this one and lasts longer by the lock delay. It is never closed.
    delay_timer: OnceLock<u64>,
    state: Mutex<State>,
    changes: Notifier,
}

#[derive(Default)]
struct State {
    /// The session's id and the end of its validity, once it is open.
    lease: Option<(u64, Instant)>,
    /// The reason why the session has ended.
    end: Option<Error>,
    /// The requests that have not ended, by ticket.
    requests: BTreeMap<u64, Request>,
    /// The locks in which an orphan may appear at any time. If there are any, the session accepts no new requests,
    /// which bounds this set.
    suspects: BTreeSet<String>,
}

struct Request {
    names: Arc<[String]>,
    /// `None` while the request waits, and an error once the hold has ended.
    hold: Option<Result<(), Error>>,
    /// Whether the request has stored a grant, or is trying to.
    may_hold: bool,
}

impl State {
    /// Returns the lease if it is valid, or `None` while the session is being opened. An error is final.
    fn lease(&self) -> Option<Result<(u64, Instant), Error>> {
        match (&self.end, self.lease) {
            (Some(error), _) => Some(Err(error.clone())),
            (None, Some((_, until))) if platform::now() >= until => {
                Some(Err(Error::lost("the lease was not renewed in time")))
            }
            (None, lease) => lease.map(Ok),
        }
    }

    /// Returns `true` if a request uses `entry`, which belongs to this session.
    ///
    /// If the backend loses a grant, the entry returns to the queue, but its request no longer waits. The entry would
    /// block all later waiters until the application drops the guard.
    fn uses(&self, entry: &Entry) -> bool {
        self.requests.get(&entry.ticket).is_some_and(|request| {
            entry.stage != Stage::Waiting || !matches!(request.hold, Some(Err(_)))
        })
    }
}

impl Session {
    pub(super) fn new(store: Arc<Store>, ttl: Duration, lock_delay: Duration) -> Arc<Self> {
        let (delay_timer, state, changes) = Default::default();
        Arc::new(Self { store, ttl, lock_delay, delay_timer, state, changes })
    }

    /// Opens the session, and renews it in the background until it is idle or lost.
    pub(super) fn start(self: Arc<Self>) {
        spawn(async move {
            if let Err(error) = self.run().await {
                let tickets: Vec<_> = {
                    let mut state = locked(&self.state);
                    state.end = Some(error.clone());
                    state.requests.keys().copied().collect()
                };
                for ticket in tickets {
                    self.set_hold(ticket, Err(error.clone()));
                    // A waiter must queue again with a new session.
                    self.store.backend.notifier().notify(ticket);
                }
                self.changes.notify(OPENED);
            }
        });
    }

    /// Registers a request. Returns `false` if the request needs a new session.
    pub(super) fn join(&self, ticket: u64, names: &Arc<[String]>) -> bool {
        let mut state = locked(&self.state);
        let is_usable = state.suspects.is_empty() && !matches!(state.lease(), Some(Err(_)));
        if is_usable {
            state
                .requests
                .insert(ticket, Request { names: Arc::clone(names), hold: None, may_hold: false });
        }
        is_usable
    }

    /// Unregisters a request. `may_leave_orphan` is `true` if the outcome of one of its writes is unknown.
    ///
    /// Returns the session's id if the session has ended with this request. Closing it then disposes of its orphans.
    pub(super) fn leave(&self, ticket: u64, may_leave_orphan: bool) -> Option<u64> {
        let mut state = locked(&self.state);
        let may_leave_orphan = may_leave_orphan && !Bug::KeepsOrphans.is_planted();
        let request = state.requests.remove(&ticket).filter(|_| may_leave_orphan)?;
        state.suspects.extend(request.names.iter().cloned());
        state.lease.filter(|_| state.requests.is_empty()).map(|(id, _)| id)
    }

    /// Waits until the session is open, and returns its id. Fails if the session has ended.
    pub(super) async fn id(&self) -> Result<u64, Error> {
        Ok(self.changes.until(OPENED, || locked(&self.state).lease()).await?.0)
    }

    pub(super) fn delay_timer(&self) -> Option<u64> {
        self.delay_timer.get().copied()
    }

    /// Records whether a request is about to store a grant.
    pub(super) fn expect_grant(&self, ticket: u64, may_hold: bool) {
        locked(&self.state)
            .requests
            .entry(ticket)
            .and_modify(|request| request.may_hold = may_hold);
    }

    /// Records that a request holds its locks, or the reason why it no longer does. The first reason is final.
    pub(super) fn set_hold(&self, ticket: u64, hold: Result<(), Error>) {
        let (was_held, names) = match locked(&self.state).requests.get_mut(&ticket) {
            None | Some(Request { hold: Some(Err(_)), .. }) => return,
            Some(request) => {
                (request.hold.replace(hold.clone()).is_some(), Arc::clone(&request.names))
            }
        };
        // Notify the holder first, because a log subscriber may block.
        self.changes.notify(ticket);
        match hold {
            Ok(()) => observe::hold_started(),
            Err(end) if was_held => {
                observe::hold_ended(&names, Some(&end).filter(|&it| *it != released()));
            }
            Err(_) => {}
        }
    }

    /// Returns the instant until which a request may rely on its locks.
    pub(super) fn valid_until(&self, ticket: u64) -> Result<Instant, Error> {
        let state = locked(&self.state);
        let hold = state.requests.get(&ticket).and_then(|request| request.hold.clone());
        match hold.zip(state.lease()) {
            Some((hold, lease)) => hold.and(lease).map(|(_, until)| until),
            None => Err(released()),
        }
    }

    /// Waits until a request no longer holds its locks, and returns the reason.
    pub(super) async fn lost(&self, ticket: u64) -> Error {
        self.changes.until(ticket, || self.valid_until(ticket).err()).await
    }

    async fn run(&self) -> Result<(), Error> {
        let backend = &self.store.backend;
        self.store.check_permissions().await?;
        let mut reconnections = backend.notifier().reconnections();
        let mut sent = platform::now();
        let id = backend.open_session(self.ttl).await?;
        if !self.lock_delay.is_zero() && self.ttl + self.lock_delay <= SPAN_MAX {
            let _ = self.delay_timer.set(backend.open_session(self.ttl + self.lock_delay).await?);
        }
        let mut notified = backend.notifier().listen(id);
        loop {
            // The last tenth of the TTL allows for clock drift, and gives the holder time to stop.
            let valid_until = sent + self.ttl - self.ttl / 10;
            self.extend(id, valid_until)?;
            timeout_at(sent + self.ttl / 3, notified).await;
            notified = backend.notifier().listen(id);
            if self.end_if_idle() {
                return backend.close_session(id).await;
            }
            // A process that resumes after a pause must not prolong locks that it has reported as lost.
            self.id().await?;
            let seen = std::mem::replace(&mut reconnections, backend.notifier().reconnections());
            // Giving up would lose every lock, so retry after any kind of error.
            let transient = |error| Error::new(ErrorKind::Unavailable, error);
            let renew = || async {
                self.renew(id, seen != reconnections)
                    .await
                    .inspect_err(observe::renewal_failed)
                    .map_err(transient)
            };
            let renewal = retry(valid_until, renew).await;
            sent = renewal
                .map_err(|error| Error::lost(format_args!("cannot renew the lease: {error}")))?
                .ok_or_else(|| Error::lost("the lease has expired"))?;
            observe::renewed(platform::since(sent));
            if Bug::CountsLeaseFromReply.is_planted() {
                sent = platform::now();
            }
        }
    }

    fn extend(&self, id: u64, valid_until: Instant) -> Result<(), Error> {
        let mut state = locked(&self.state);
        state.lease().transpose()?;
        state.lease = Some((id, valid_until));
        drop(state);
        self.changes.notify(OPENED);
        Ok(())
    }

    fn end_if_idle(&self) -> bool {
        let mut state = locked(&self.state);
        if state.requests.is_empty() {
            state.end = Some(released());
        }
        state.requests.is_empty()
    }

    /// Renews the session and verifies its entries. Returns the start of the new TTL, or `None` if the session has ended.
    async fn renew(&self, id: u64, has_reconnected: bool) -> Result<Option<Instant>, Error> {
        let sent = platform::now();
        if !self.store.backend.renew_session(id, self.ttl).await? {
            return Ok(None);
        }
        if let Some(timer) = self.delay_timer().filter(|_| !Bug::NeverRenewsDelay.is_planted())
            && !self.store.backend.renew_session(timer, self.ttl + self.lock_delay).await?
        {
            return Ok(None);
        }
        self.store.backend.renew_holds(id, self.possibly_held()).await?;
        let expected = self.expected_holders(has_reconnected);
        let names: Vec<_> = expected.keys().cloned().collect();
        for page in names.chunks(page_size()) {
            for (name, stored) in page.iter().zip(self.store.read_stored(page).await?) {
                // An unreadable record must not end the session's other locks.
                let record = Record::decode(name, &stored).unwrap_or_default();
                for &ticket in expected[name].iter().filter(|&&ticket| !record.is_held_by(ticket)) {
                    self.set_hold(ticket, Err(revoked()));
                }
                self.remove_orphans(id, name, record);
            }
        }
        Ok(Some(sent))
    }

    /// Includes the grants in progress, because a grant may be stored before this session learns of it.
    fn possibly_held(&self) -> Vec<String> {
        let state = locked(&self.state);
        let names = state.requests.values().filter(|it| it.may_hold).flat_map(|it| it.names.iter());
        BTreeSet::from_iter(names).into_iter().cloned().collect()
    }

    /// Returns the locks to verify, each with the tickets that hold it or whose hold has ended.
    fn expected_holders(&self, has_reconnected: bool) -> BTreeMap<String, Vec<u64>> {
        let recent = if has_reconnected { self.store.recently_used() } else { Vec::new() };
        let state = locked(&self.state);
        let suspects = state.suspects.iter().cloned().chain(recent);
        let mut expected: BTreeMap<_, _> = suspects.map(|name| (name, Vec::new())).collect();
        for (&ticket, request) in state.requests.iter().filter(|(_, it)| it.hold.is_some()) {
            for name in request.names.iter().filter(|_| !Bug::SkipsVerification.is_planted()) {
                expected.entry(name.clone()).or_default().push(ticket);
                if Bug::VerifiesFirstLockOnly.is_planted() {
                    break;
                }
            }
        }
        expected
    }

    /// Removes the orphans in `record` in the background, so that a contended lock cannot delay the renewal.
    fn remove_orphans(&self, id: u64, name: &str, record: Record) {
        let mut orphans = record.entries;
        let state = locked(&self.state);
        orphans.retain(|entry| entry.session == id && !state.uses(entry));
        drop(state);
        if !orphans.is_empty() {
            let (store, name, deadline) =
                (Arc::clone(&self.store), name.to_owned(), platform::now() + self.ttl);
            spawn(async move {
                // If the backend is unavailable for a whole TTL, the orphans expire with the session.
                let _ = retry(deadline, || store.evict(&name, &orphans, EndReason::Released)).await;
            });
        }
    }
}

/// Returns the error for a hold that its holder has ended.
pub(super) fn released() -> Error {
    Error::lost("it was released")
}

/// Returns the error for a hold that is missing from its record.
pub(super) fn revoked() -> Error {
    Error::lost("it was released by force, or the backend lost it")
}
