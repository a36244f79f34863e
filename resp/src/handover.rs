//! Decides which thread polls the sockets next.
//!
//! A thread stops polling while it serves a batch. If another thread took over at once, every batch would cost a
//! wake-up, and so would every request that arrives during the batch. With a fast store, it is cheaper to leave those
//! requests in their sockets until the first thread returns. Another thread therefore takes over only after a delay.

use std::mem::take;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Lets one thread at a time poll. The role passes to a waiting thread after it has been vacant for a delay.
pub(crate) struct Handover {
    delay: Duration,
    state: Mutex<State>,
    vacated: Condvar,
}

struct State {
    /// The time at which a waiting thread takes over, or `None` while a thread is polling.
    takeover_at: Option<Instant>,
    /// Whether a thread is waiting with a timeout of at most the delay. That standby needs no notification.
    has_standby: bool,
    /// Whether a takeover was delayed since the standby last checked. An idle server has no standby.
    needs_standby: bool,
    /// Whether the last call to the store took at least the delay.
    is_store_slow: bool,
}

/// The role of the polling thread. Dropping the guard vacates the role.
pub(crate) struct PollingRole<'a>(&'a Handover);

impl Handover {
    pub(crate) fn new(delay: Duration) -> Self {
        let state = State {
            takeover_at: Some(Instant::now()),
            has_standby: false,
            needs_standby: false,
            is_store_slow: delay.is_zero(),
        };
        Self { delay, state: Mutex::new(state), vacated: Condvar::new() }
    }

    /// Records the duration of a call to the store. Takeovers are immediate while the store is slower than the delay.
    pub(crate) fn record_store_call(&self, duration: Duration) {
        self.state().is_store_slow = duration >= self.delay;
    }

    /// Takes the role if it is vacant. Otherwise blocks until this thread can take over.
    pub(crate) fn acquire(&self) -> PollingRole<'_> {
        let mut state = self.state();
        if state.takeover_at.is_none() {
            while state.takeover_at.is_none_or(|at| at > Instant::now()) {
                state = self.wait(state);
            }
        }
        state.takeover_at = None;
        PollingRole(self)
    }

    /// Sleeps until a takeover may be due.
    fn wait<'a>(&self, mut state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        let timeout = match state.takeover_at {
            _ if state.has_standby => None,
            Some(at) => Some(at.saturating_duration_since(Instant::now())),
            None => take(&mut state.needs_standby).then_some(self.delay),
        };
        let Some(timeout) = timeout else {
            return self.vacated.wait(state).unwrap_or_else(PoisonError::into_inner);
        };
        state.has_standby = true;
        state = self.vacated.wait_timeout(state, timeout).unwrap_or_else(PoisonError::into_inner).0;
        state.has_standby = false;
        state
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for PollingRole<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state();
        let delay = if state.is_store_slow { Duration::ZERO } else { self.0.delay };
        state.takeover_at = Some(Instant::now() + delay);
        state.needs_standby = !delay.is_zero();
        if delay.is_zero() || !state.has_standby {
            drop(state);
            self.0.vacated.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::thread::{self, JoinHandle};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[track_caller]
    fn until(condition: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(30);
        while !condition() {
            assert!(Instant::now() < deadline, "timed out");
            thread::yield_now();
        }
    }

    /// Takes the role, and returns once another thread is waiting for it.
    fn contend(handover: &Arc<Handover>) -> (PollingRole<'_>, JoinHandle<()>) {
        drop(handover.acquire());
        let (role, shared) = (handover.acquire(), Arc::clone(handover));
        let waiter = thread::spawn(move || drop(shared.acquire()));
        until(|| !handover.state().needs_standby);
        (role, waiter)
    }

    #[test]
    fn returning_thread_keeps_the_role_until_the_store_is_slow() {
        let handover = Arc::new(Handover::new(HOUR));
        let (role, waiter) = contend(&handover);
        handover.record_store_call(HOUR / 2);
        drop(role);
        assert!(handover.state().takeover_at > Some(Instant::now()));
        let role = handover.acquire();
        assert!(!waiter.is_finished());
        handover.record_store_call(HOUR);
        drop(role);
        until(|| waiter.is_finished());
    }

    #[test]
    fn idle_server_has_no_standby_but_still_hands_over() {
        let handover = Arc::new(Handover::new(Duration::from_millis(1)));
        let (role, waiter) = contend(&handover);
        until(|| !handover.state().has_standby);
        drop(role);
        until(|| waiter.is_finished());
    }
}
