//! The ownership of a request, from its registration to its release.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use calls::spawn;

use super::context::Context;
use super::record::{EndReason, Record};
use super::request::{LockRequest, check_length};
use super::session::{Session, released, revoked};
use super::{exit, sweep};
use crate::FencingToken;
use crate::backend::task::{after, retry};
use crate::backend::{Call, Error};

/// A request that is registered with a session.
pub(super) struct Ticket {
    pub(super) id: u64,
    pub(super) session: Arc<Session>,
    context: Context,
    names: Arc<[String]>,
    /// The number of updates that are running, have failed or were cancelled. Their writes may still take effect.
    unconfirmed: AtomicUsize,
}

impl Ticket {
    pub(super) async fn update<T>(
        &self,
        edit: impl FnMut(&mut [Record]) -> T,
    ) -> Result<(T, Vec<Record>), Error> {
        self.unconfirmed.fetch_add(1, Ordering::SeqCst);
        let updated = self.context.store.update(&self.names, edit).await?;
        self.unconfirmed.fetch_sub(1, Ordering::SeqCst);
        Ok(updated)
    }

    fn is_holder(&self, records: &[Record]) -> bool {
        records.iter().all(|record| record.is_held_by(self.id))
    }

    /// Removes the request from its records and its session. Returns `false` if it was found not to hold its locks.
    ///
    /// A request without a `token` was never returned to the caller, so it leaves no history and no reservation.
    async fn withdraw(&self, token: FencingToken) -> Result<bool, Error> {
        // The entries of a lost session must expire, so that their lock delays apply.
        self.session.id().await.inspect_err(|loss| {
            self.session.set_hold(self.id, Err(loss.clone()));
            self.session.leave(self.id, false);
        })?;
        self.session.set_hold(self.id, Err(released()));
        let mut attempts = 0;
        let withdrawn = retry(after(self.context.timeout), || {
            attempts += 1;
            self.update(|records| {
                let was_held = self.is_holder(records);
                for record in records {
                    match token {
                        FencingToken::ZERO => drop(record.take(self.id)),
                        _ => record.end(self.id, EndReason::Released, None),
                    }
                }
                was_held
            })
        })
        .await;
        let ended = self.session.leave(self.id, self.unconfirmed.load(Ordering::SeqCst) > 0);
        if let Some(session) = ended.filter(|_| withdrawn.is_ok()) {
            // If this fails, the session expires.
            let _ = self.context.store.backend.close_session(session).await;
        }
        let (was_held, records) = withdrawn?;
        if was_held {
            sweep::after_release(&self.context, &records);
        }
        // An attempt whose reply was lost may have removed the entries.
        Ok(was_held || attempts > 1)
    }
}

/// A held lock, which is renewed in the background and released on drop.
///
/// The lock can be lost, for example during a long outage. Code that works in steps should call
/// [`check`](Guard::check) before each step, and async code should stop when [`lost`](Guard::lost) completes. Neither
/// protects against a paused process or a suspended machine, so also pass the [`token`](Guard::token) to the resource.
///
/// Dropping the guard starts the release without blocking. On Unix, a thread that ends waits up to a second for the
/// releases that it has started, so a return from `main` hands the lock over. On Windows and with musl, call
/// [`release`](Guard::release) or [`Client::settle`](crate::Client::settle) before the process exits.
#[must_use = "the lock is released when its guard is dropped"]
pub struct Guard {
    pub(super) ticket: Arc<Ticket>,
    pub(super) token: FencingToken,
    /// The id of the session, while the backend may have entries of this request.
    pub(super) session: Option<u64>,
}

impl Guard {
    /// Registers a request that holds nothing yet.
    pub(super) fn pending(context: &Context, request: &LockRequest) -> Self {
        let (id, session) = context.register(request);
        let (context, names) = (context.clone(), Arc::clone(&request.names));
        let ticket = Ticket { id, session, context, names, unconfirmed: AtomicUsize::new(0) };
        Self { ticket: Arc::new(ticket), token: FencingToken::ZERO, session: None }
    }

    /// Returns the id of the session that keeps the lock alive.
    #[doc(hidden)]
    pub fn session(&self) -> u64 {
        self.session.expect("a granted request has a session")
    }

    /// Returns the fencing token, which is greater than that of every earlier grant of the same lock.
    pub fn token(&self) -> FencingToken {
        self.token
    }

    /// Returns the instant until which the lease is valid without another renewal. This call performs no I/O.
    ///
    /// # Errors
    /// Fails with [`Lost`](super::ErrorKind::Lost) if the lock is lost. A loss is final.
    pub fn check(&self) -> Result<Instant, Error> {
        self.ticket.session.valid_until(self.ticket.id)
    }

    /// Waits until the lock is lost or released, and returns the reason. If renewals fail, the call completes a tenth
    /// of the TTL before the lease expires. Dropping the call has no effect on the lock.
    pub fn lost(&self) -> calls::Call<Error> {
        let ticket = Arc::clone(&self.ticket);
        calls::Call::run(async move { ticket.session.lost(ticket.id).await })
    }

    /// Replaces the [value](crate::LockRequest::with_value) that other clients see.
    ///
    /// # Errors
    /// Fails if the value is too long, the lock is lost, or the backend is unavailable. If the backend is unavailable
    /// or the call is dropped, the value may still change.
    pub fn publish(&self, value: impl Into<String>) -> Call<()> {
        publish(Arc::clone(&self.ticket), value.into())
    }

    /// Releases the lock. If the call is dropped or times out, the release continues in the background.
    ///
    /// # Errors
    /// Fails with [`Lost`](super::ErrorKind::Lost) if the lock was lost before this call, and with
    /// [`Unavailable`](super::ErrorKind::Unavailable) if the backend did not confirm the release in time.
    pub fn release(self) -> Call<()> {
        let in_progress = self.ticket.context.attempts.begin();
        Call::run(async move {
            let (_in_progress, mut guard) = (in_progress, self);
            let validity = guard.check();
            let was_held = guard.ticket.withdraw(guard.token).await;
            guard.session = None;
            validity.and(was_held)?.ok_or_else(revoked)
        })
    }
}

pub(super) fn publish(ticket: Arc<Ticket>, value: String) -> Call<()> {
    Call::run(async move {
        check_length("value", &value)?;
        ticket.session.valid_until(ticket.id)?;
        let edit = |records: &mut [Record]| {
            let entries = records.iter_mut().flat_map(|record| &mut record.entries);
            for entry in entries.filter(|it| it.ticket == ticket.id && it.token().is_some()) {
                entry.value = Some(value.clone());
            }
        };
        let ((), records) = retry(after(ticket.context.timeout), || ticket.update(edit)).await?;
        if !ticket.is_holder(&records) {
            ticket.session.set_hold(ticket.id, Err(revoked()));
        }
        ticket.session.valid_until(ticket.id).map(drop)
    })
}

impl Drop for Guard {
    fn drop(&mut self) {
        let (ticket, token) = (Arc::clone(&self.ticket), self.token);
        if self.session.is_none() {
            ticket.session.leave(ticket.id, false);
            return;
        }
        let in_progress = (ticket.context.attempts.begin(), exit::delay());
        spawn(async move {
            // After a failure, the session removes the entries or expires with them.
            let _ = ticket.withdraw(token).await;
            drop(in_progress);
        });
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut guard = f.debug_struct("Guard");
        guard.field("names", &self.ticket.names).field("token", &self.token).finish_non_exhaustive()
    }
}
