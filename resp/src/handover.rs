//! Decides which thread polls the sockets next.
//!
//! A thread stops polling while it serves a batch. If another thread took over at once, every batch would cost a
//! wake-up, and so would every request that arrives during the batch. With a fast store, it is cheaper to leave those
//! requests in their sockets until the first thread returns. Another thread therefore takes over only after a delay.
//! The same delay applies while requests are queued for the store, because further requests would only join the queue.

use std::mem::take;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use platform::sync::{Condvar, lock};

/// The delay after a small batch. A store that takes longer probably waits for a slow disk or a distant machine.
const DELAY_BASE: Duration = Duration::from_millis(1);
/// The additional delay for each client of the last batch. A large batch takes longer without making the store wait.
const DELAY_PER_CLIENT: Duration = Duration::from_micros(5);

/// Lets one thread at a time poll. The role passes to a waiting thread after it has been vacant for a delay.
pub(crate) struct Handover {
    delay_max: Duration,
    state: Mutex<State>,
    vacated: Condvar,
}

struct State {
    delay: Duration,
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
    /// Creates a vacant role. If `delay_max` is zero, every takeover is immediate.
    pub(crate) fn new(delay_max: Duration) -> Self {
        let state = State {
            delay: DELAY_BASE.min(delay_max),
            takeover_at: Some(platform::now()),
            has_standby: false,
            needs_standby: false,
            is_store_slow: false,
        };
        Self { delay_max, state: Mutex::new(state), vacated: Condvar::default() }
    }

    /// Announces a call to the store. If the last call was slower than the delay, a waiting thread takes over at once.
    pub(crate) fn begin_store_call(&self) {
        let mut state = self.state();
        let now = platform::now();
        if state.is_store_slow && state.takeover_at.is_some_and(|at| at > now) {
            state.takeover_at = Some(now);
            drop(state);
            self.vacated.notify_one();
        }
    }

    /// Records that the store took `duration` to serve a batch of `clients`.
    pub(crate) fn record_store_call(&self, clients: usize, duration: Duration) {
        let extra = DELAY_PER_CLIENT.saturating_mul(clients.try_into().unwrap_or(u32::MAX));
        let mut state = self.state();
        state.delay = (DELAY_BASE + extra).min(self.delay_max);
        state.is_store_slow = duration >= state.delay;
    }

    /// Takes the role if it is vacant. Otherwise blocks until this thread can take over.
    pub(crate) fn acquire(&self) -> PollingRole<'_> {
        let mut state = self.state();
        if state.takeover_at.take().is_some() {
            return PollingRole(self);
        }
        self.take_over(state)
    }

    /// Like [`acquire`](Self::acquire), but does not take a vacant role before the delay has passed.
    pub(crate) fn acquire_after_delay(&self) -> PollingRole<'_> {
        self.take_over(self.state())
    }

    fn take_over<'a>(&'a self, mut state: MutexGuard<'a, State>) -> PollingRole<'a> {
        while state.takeover_at.is_none_or(|at| at > platform::now()) {
            state = self.wait(state);
        }
        state.takeover_at = None;
        PollingRole(self)
    }

    /// Sleeps until a takeover may be due.
    fn wait<'a>(&'a self, mut state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        let timeout = match state.takeover_at {
            _ if state.has_standby => None,
            Some(at) => Some(at.saturating_duration_since(platform::now())),
            None => take(&mut state.needs_standby).then_some(state.delay),
        };
        let Some(timeout) = timeout else {
            return self.vacated.wait(&self.state, state, Duration::MAX);
        };
        state.has_standby = true;
        state = self.vacated.wait(&self.state, state, timeout);
        state.has_standby = false;
        state
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Drop for PollingRole<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state();
        let delay = state.delay;
        state.takeover_at = Some(platform::now() + delay);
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

    /// Returns a handover whose delay is an hour, because the last batch was huge.
    fn patient() -> Arc<Handover> {
        let handover = Arc::new(Handover::new(HOUR));
        handover.record_store_call(usize::MAX, Duration::ZERO);
        handover
    }

    #[test]
    fn returning_thread_keeps_the_role_until_the_store_is_slow() {
        let handover = patient();
        let (role, waiter) = contend(&handover);
        drop(role);
        handover.begin_store_call();
        assert!(handover.state().takeover_at > Some(Instant::now()));
        handover.record_store_call(usize::MAX, HOUR);
        drop(handover.acquire());
        assert!(handover.state().takeover_at > Some(Instant::now()), "the store is not called yet");
        assert!(!waiter.is_finished());
        handover.begin_store_call();
        until(|| waiter.is_finished());
    }

    #[test]
    fn thread_that_queued_requests_leaves_the_role_to_a_returning_thread() {
        let handover = patient();
        drop(handover.acquire());
        let shared = Arc::clone(&handover);
        let waiter = thread::spawn(move || drop(shared.acquire_after_delay()));
        until(|| handover.state().has_standby);
        drop(handover.acquire());
        assert!(!waiter.is_finished());
        handover.record_store_call(usize::MAX, HOUR);
        handover.begin_store_call();
        until(|| waiter.is_finished());
    }

    #[test]
    fn store_is_slow_relative_to_the_size_of_the_batch() {
        let is_slow = |delay_max, clients| {
            let handover = Handover::new(delay_max);
            handover.record_store_call(clients, 2 * DELAY_BASE);
            handover.state().is_store_slow
        };
        assert!(is_slow(HOUR, 10));
        assert!(!is_slow(HOUR, 1_000));
        assert!(is_slow(DELAY_BASE, 1_000));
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
