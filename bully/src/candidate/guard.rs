//! The ownership and renewal of a term.

use std::future::poll_fn;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use cluster::Epoch;
use cluster::call::{Call, spawn};

use super::error::CandidateError;
use super::link::Link;
use crate::elector::protocol::{CandidateReply, CandidateRequest};

/// The minimum interval between renewals, which applies when the lease is about to expire.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_millis(1);

/// Identifies a campaign and its term, and resigns on drop.
#[derive(Debug)]
pub(super) struct Ticket {
    pub(super) id: u64,
    link: Link,
    has_resigned: bool,
}

impl Ticket {
    pub(super) fn new(link: Link) -> Self {
        Self { id: platform::random(), link, has_resigned: false }
    }

    fn resign(&mut self) -> Call<Result<CandidateReply, CandidateError>> {
        self.has_resigned = true;
        self.link.send(CandidateRequest::Resign { ticket: self.id }, self.link.timeout)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if !self.has_resigned {
            let resignation = self.resign();
            // If this fails, the ticket expires.
            spawn(async { drop(resignation.await) });
        }
    }
}

/// The owner of one term as the leader. The guard renews its lease in the background, and resigns on drop.
///
/// Code that works in steps should call [`check`](Guard::check) before each step, and async code should stop when
/// [`lost`](Guard::lost) completes. Neither protects against a paused process, so also pass the
/// [`token`](Guard::token) to the resource.
///
/// No other candidate leads until the guard is dropped or its lease expires, even after a loss.
#[derive(Debug)]
#[must_use = "the candidate resigns when its guard is dropped"]
pub struct Guard {
    term: Arc<Term>,
    _renewal: Call<()>,
    ticket: Ticket,
}

impl Guard {
    pub(super) fn new(ticket: Ticket, epoch: Epoch, valid_until: Instant) -> Self {
        let state = Mutex::new(State { valid_until: Ok(valid_until), listeners: Vec::new() });
        let term = Arc::new(Term { link: ticket.link.clone(), ticket: ticket.id, epoch, state });
        Self { _renewal: Call::run(Arc::clone(&term).keep_renewing()), term, ticket }
    }

    /// Returns the fencing token, which is greater than that of every earlier term.
    pub fn token(&self) -> Epoch {
        self.term.epoch
    }

    /// Returns a handle to the term. The handle does not keep the term alive.
    pub fn leadership(&self) -> Leadership {
        Leadership(Arc::clone(&self.term))
    }

    /// Returns the instant until which the candidate may act without another renewal. This call performs no I/O.
    ///
    /// # Errors
    /// Returns the reason if the leadership is lost. A loss is final.
    pub fn check(&self) -> Result<Instant, CandidateError> {
        self.term.check()
    }

    /// Waits until the leadership is lost or resigned, and returns the reason. If renewals fail, the call completes a
    /// tenth of a [lease](crate::Config::lease) before the lease expires. Dropping the call has no effect on the term.
    pub fn lost(&self) -> Call<CandidateError> {
        let (term, mut listener) = (Arc::clone(&self.term), None);
        Call::run(poll_fn(move |context| {
            let mut state = term.state();
            if let Err(reason) = &state.valid_until {
                return Poll::Ready(reason.clone());
            }
            let waker = listener.insert(Arc::new(context.waker().clone()));
            state.listeners.retain(|listener| listener.strong_count() > 0);
            state.listeners.push(Arc::downgrade(waker));
            Poll::Pending
        }))
    }

    /// Replaces the value that observers see.
    ///
    /// # Errors
    /// Fails like [`Leadership::publish`].
    pub fn publish(&self, value: impl Into<String>) -> Call<Result<(), CandidateError>> {
        self.leadership().publish(value)
    }

    /// Ends the term. Another candidate may lead immediately, so stop all work first.
    ///
    /// # Errors
    /// Fails if the leadership was lost before this call. Also fails if the node does not reply, in which case the term
    /// ends when its lease expires.
    pub fn resign(mut self) -> Call<Result<(), CandidateError>> {
        let validity = self.check();
        self.term.end(CandidateError::SteppedDown);
        let resignation = self.ticket.resign();
        Call::run(async { validity.and(resignation.await).map(drop) })
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.term.end(CandidateError::SteppedDown);
    }
}

/// A handle to one term as the leader, which [`Candidate::run`](crate::Candidate::run) passes to its work.
#[derive(Clone, Debug)]
pub struct Leadership(Arc<Term>);

impl Leadership {
    /// Returns the fencing token, which is greater than that of every earlier term.
    pub fn token(&self) -> Epoch {
        self.0.epoch
    }

    /// Replaces the value that observers see.
    ///
    /// # Errors
    /// Fails if the value is too long, the leadership is lost, or the node does not reply. If the node does not reply or
    /// the call is dropped, the value may still change.
    pub fn publish(&self, value: impl Into<String>) -> Call<Result<(), CandidateError>> {
        let (term, value) = (Arc::clone(&self.0), value.into());
        Call::run(async move { term.renew(Some(value)).await })
    }
}

#[derive(Debug)]
struct Term {
    link: Link,
    ticket: u64,
    epoch: Epoch,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    valid_until: Result<Instant, CandidateError>,
    /// The wakers of the pending `lost` calls.
    listeners: Vec<Weak<Waker>>,
}

impl Term {
    /// Locks the state, and records the loss if the lease has expired.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.valid_until.as_ref().is_ok_and(|&until| until <= platform::now()) {
            state.valid_until = Err(CandidateError::Expired);
        }
        state
    }

    fn check(&self) -> Result<Instant, CandidateError> {
        self.state().valid_until.clone()
    }

    fn remaining(&self) -> Result<Duration, CandidateError> {
        Ok(self.check()?.saturating_duration_since(platform::now()))
    }

    /// Records the loss unless an earlier one is recorded, and completes the `lost` calls.
    fn end(&self, reason: CandidateError) {
        let mut state = self.state();
        if state.valid_until.is_ok() {
            state.valid_until = Err(reason);
        }
        let listeners = mem::take(&mut state.listeners);
        // Waking a call polls it on this thread.
        drop(state);
        listeners.iter().filter_map(Weak::upgrade).for_each(|waker| waker.wake_by_ref());
    }

    async fn keep_renewing(self: Arc<Self>) {
        while let Ok(remaining) = self.remaining() {
            if !self.link.sleep((remaining / 8).max(RENEWAL_INTERVAL_MIN)).await {
                break;
            }
            // A failed renewal is repeated until the term ends.
            let _ = self.renew(None).await;
        }
        self.end(CandidateError::Expired);
    }

    async fn renew(&self, value: Option<String>) -> Result<(), CandidateError> {
        let request = CandidateRequest::Renew { ticket: self.ticket, epoch: self.epoch, value };
        let sent = platform::now();
        match self.link.send(request, self.remaining()?).await? {
            CandidateReply::Leading { valid_for, .. } => {
                let renewed = sent.checked_add(valid_for).ok_or(CandidateError::Unsupported)?;
                if let Ok(until) = &mut self.state().valid_until {
                    *until = renewed.max(*until);
                }
            }
            CandidateReply::Ended => self.end(CandidateError::SteppedDown),
            refusal => return Err(CandidateError::of(&refusal)),
        }
        self.check().map(drop)
    }
}
