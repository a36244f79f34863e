//! Acquires locks: joins the queues, waits, and takes the locks.
//!
//! A waiter takes a free lock with its own write. A lock is therefore never granted to a dead waiter, and a token is
//! used only after the backend has acknowledged the write that issued it.

use std::pin::pin;
use std::time::{Duration, Instant};

use super::context::Context;
use super::guard::{Guard, Ticket};
use super::observe;
use super::record::{Entry, Record, Stage};
use super::request::{LockRequest, check_length, check_span};
use super::store::CHECK_LIFETIME;
use crate::FencingToken;
use crate::backend::task::{after, retry, timeout_at};
use crate::backend::{Error, ErrorKind};

const TTL_MIN: Duration = Duration::from_millis(100);
/// The minimum interval between two checks for a session that is about to expire.
const EXPIRY_MIN: Duration = Duration::from_millis(5);
const POLL_MIN: Duration = Duration::from_millis(1);

pub(super) async fn acquire(context: &Context, request: &LockRequest) -> Result<Guard, Error> {
    request.validate()?;
    if request.names.len() > 1 && !context.store.backend.supports_transactions() {
        let message = "this backend cannot acquire several locks in one atomic step";
        return Err(Error::new(ErrorKind::Unsupported, message));
    }
    check_length("owner name", &context.owner)?;
    check_span("TTL", context.ttl, TTL_MIN)?;
    let _in_progress = context.attempts.begin();
    let acquisition = Acquisition {
        context,
        request,
        started: platform::now(),
        wait_until: after(request.wait),
        deadline: after(request.wait.saturating_add(context.timeout)),
    };
    let result = retry(acquisition.deadline, || async {
        // A request whose session expires starts again with a new session.
        acquisition.in_one_session().await.map_err(|error| match error.kind() {
            ErrorKind::Lost => {
                Error::new(ErrorKind::Unavailable, "the lease expired before the lock was acquired")
            }
            _ => error,
        })
    })
    .await;
    observe::acquisition(
        &request.names,
        platform::since(acquisition.started),
        result.as_ref().map(Guard::token),
    );
    result
}

struct Acquisition<'a> {
    context: &'a Context,
    request: &'a LockRequest,
    started: Instant,
    /// The end of the time in the queue.
    wait_until: Instant,
    /// The end of all retries.
    deadline: Instant,
}

enum Step {
    Granted,
    /// The locks are free, but the timer for the minimum hold time must start first.
    NeedsTimer,
    Blocked,
}

impl Acquisition<'_> {
    async fn in_one_session(&self) -> Result<Guard, Error> {
        let mut guard = Guard::pending(self.context, self.request);
        let entry = Entry {
            ticket: guard.ticket.id,
            session: guard.ticket.session.id().await?,
            stage: Stage::Waiting,
            mode: self.request.mode,
            owner: self.context.owner.to_string(),
            value: self.request.value.clone(),
            min_hold: None,
            lock_delay: self.request.lock_delay,
            history_max: self.context.history_max,
            delay_timer: None,
            channel: self.context.store.backend.channel(),
        };
        guard.session = Some(entry.session);
        // Retries use the same ticket, so the request keeps its place in the queue during a short outage.
        let token = retry(self.deadline, || self.wait(&guard.ticket, &entry)).await?;
        guard.ticket.session.set_hold(entry.ticket, Ok(()));
        guard.check()?;
        guard.token = token;
        Ok(guard)
    }

    async fn wait(&self, ticket: &Ticket, entry: &Entry) -> Result<FencingToken, Error> {
        let (store, names) = (&self.context.store, &self.request.names);
        let (mut timer, mut has_waited) = (None, false);
        loop {
            ticket.session.id().await?;
            let notified = store.backend.notifier().listen(ticket.id);
            let min_hold = timer.take();
            let is_last = platform::now() >= self.wait_until;
            let (step, mut records) =
                ticket.update(|records| self.step(records, ticket, entry, min_hold)).await?;
            match step {
                Step::Granted => return Ok(FencingToken::new(records[0].version)),
                Step::NeedsTimer => {
                    timer = Some(store.backend.start_timer(self.request.min_hold).await?);
                }
                Step::Blocked if is_last => {
                    if Box::pin(store.expire(names, &mut records, Some(entry.session)))
                        .await?
                        .is_some()
                    {
                        return Err(busy(names, &records, entry));
                    }
                }
                Step::Blocked => {
                    if !std::mem::replace(&mut has_waited, true) {
                        observe::waiting(names);
                    }
                    // Boxing keeps the future of an uncontended request small.
                    Box::pin(self.await_change(&mut records, entry, notified)).await?;
                }
            }
        }
    }

    /// Returns after a notification, after the removal of a dead entry, or when it is time to poll.
    async fn await_change(
        &self,
        records: &mut [Record],
        own: &Entry,
        notified: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        let (store, mut notified) = (&self.context.store, pin!(notified));
        let poll_at = after(self.poll_interval(&records[0], own)).min(self.wait_until);
        let monitored = monitored_by(own, records);
        // Most waits for a busy lock end before its sessions need another check.
        let is_new = platform::since(self.started) < CHECK_LIFETIME;
        let mut next_check = store.next_check(&monitored).filter(|_| is_new);
        loop {
            if next_check.is_none() {
                next_check = store.check(&monitored).await?;
            }
            if next_check.is_none() {
                next_check = store.expire(&self.request.names, records, Some(own.session)).await?;
            }
            let Some(pause) = next_check.take() else { return Ok(()) };
            let until = after(pause.max(EXPIRY_MIN)).min(poll_at);
            if timeout_at(until, &mut notified).await.is_some() || until == poll_at {
                return Ok(());
            }
        }
    }

    /// Waiters far from the head of the queue poll less often, so that a long queue does not overload the backend.
    fn poll_interval(&self, record: &Record, own: &Entry) -> Duration {
        let ahead = record.waiters().take_while(|waiter| waiter.ticket != own.ticket).count();
        let backend = &self.context.store.backend;
        let mut interval =
            match record.foreign_holder.is_none() && record.entry(own.ticket).is_some() {
                true => backend.queue_poll_interval(),
                // No client will notify this request.
                false => backend.poll_interval(),
            };
        if !backend.notifies_other_clients() {
            // Polling then lengthens a wait by at most an eighth.
            interval = interval.min(platform::since(self.started) / 8);
        }
        interval.max(POLL_MIN).saturating_mul(1 + ahead as u32 / 2)
    }

    fn step(
        &self,
        records: &mut [Record],
        ticket: &Ticket,
        entry: &Entry,
        min_hold: Option<u64>,
    ) -> Step {
        let is_admitted = records.iter().all(|record| record.admits(entry));
        ticket.session.expect_grant(ticket.id, is_admitted);
        if is_admitted {
            if min_hold.is_none() && !self.request.min_hold.is_zero() {
                return Step::NeedsTimer;
            }
            let delay_timer = ticket.session.delay_timer();
            records.iter_mut().for_each(|record| record.grant(entry, min_hold, delay_timer));
            return Step::Granted;
        }
        // A request joins all its queues in one write. Any two requests then have the same order in every queue that
        // they share, which prevents deadlock.
        if !records.iter().all(|record| record.is_awaited_by(entry.ticket)) {
            let has_room = records.iter().all(|record| record.has_room_for(entry.ticket));
            for record in records {
                record.take(entry.ticket);
                if has_room && !self.request.wait.is_zero() {
                    record.entries.push(entry.clone());
                }
            }
        }
        Step::Blocked
    }
}

/// Returns the entries whose expiry `waiter` must notice. A request outside a full queue monitors all entries.
fn monitored_by(waiter: &Entry, records: &[Record]) -> Vec<Entry> {
    if records[0].entry(waiter.ticket).is_none() {
        return records.iter().flat_map(|record| record.entries.clone()).collect();
    }
    let pairs = records.iter().flat_map(Record::monitored);
    pairs.filter(|(it, _)| it.ticket == waiter.ticket).map(|(_, ahead)| ahead.clone()).collect()
}

fn busy(names: &[String], records: &[Record], request: &Entry) -> Error {
    let blocked = records.iter().position(|record| !record.admits(request)).unwrap_or(0);
    let (name, record) = (&names[blocked], &records[blocked]);
    let holder = record.foreign_holder.iter().chain(record.holders().map(|it| &it.owner)).next();
    let message = match holder {
        Some(owner) => format!("{name:?} is held by {owner:?}"),
        None if record.is_reserved() => {
            format!("{name:?} is reserved by a minimum hold time or a lock delay")
        }
        None => format!("{name:?} has earlier waiters"),
    };
    Error::new(ErrorKind::Busy, message)
}
