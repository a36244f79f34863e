//! Selects the next node to run, and wakes a worker thread for it.

use std::sync::PoisonError;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use super::sync::{AtomicU8, AtomicU64, AtomicUsize, Condvar, Mutex};
use crate::contract::time::nanos;

/// The time until which a node can stay idle if no mail arrives.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Until {
    /// The node has more work.
    Now,
    Then(Instant),
    /// The node has no deadline.
    Ever,
}

/// Tracks the runnable nodes and wakes worker threads.
///
/// Guarantees:
///
/// 1. A node runs on at most one thread at a time.
/// 2. While a node has work and is not running, some thread is awake to find it.
/// 3. No thread sleeps past the deadline of an idle node.
pub(crate) struct Scheduler {
    start: Instant,
    nodes: Vec<NodeSlot>,
    /// The number of nodes that have not stopped.
    left: AtomicUsize,
    sleeping: AtomicUsize,
    /// An upper bound on the wake-up times of the sleeping threads, in nanoseconds since `start`.
    latest: AtomicU64,
    /// Held by a thread from its last check for work until it sleeps. A waking thread also takes the lock, which
    /// prevents lost wake-ups.
    sleep_lock: Mutex<()>,
    alarm: Condvar,
}

/// The scheduling state of a node. Aligned to a cache line to avoid false sharing.
#[repr(align(64))]
struct NodeSlot {
    /// A bit set of [`WANTED`] (has new mail) and [`SERVED`] (claimed by a thread).
    state: AtomicU8,
    /// The time at which the node must run even without mail, in nanoseconds since `start`.
    due: AtomicU64,
}

const WANTED: u8 = 1;
const SERVED: u8 = 2;

impl Scheduler {
    /// Creates a scheduler for `count` nodes. Each node starts out claimed by the thread that will boot it.
    pub(crate) fn new(count: usize, start: Instant) -> Self {
        let slot = || NodeSlot { state: AtomicU8::new(SERVED), due: AtomicU64::new(u64::MAX) };
        Self {
            start,
            nodes: (0..count).map(|_| slot()).collect(),
            left: AtomicUsize::new(count),
            sleeping: AtomicUsize::new(0),
            latest: AtomicU64::new(0),
            sleep_lock: Mutex::new(()),
            alarm: Condvar::default(),
        }
    }

    /// Returns `true` if all nodes have stopped.
    pub(super) fn are_over(&self) -> bool {
        self.left.load(SeqCst) == 0
    }

    #[cfg(test)]
    pub(super) fn asleep(&self) -> usize {
        let _bed = self.sleep_lock.lock();
        self.sleeping.load(SeqCst)
    }

    fn now(&self) -> u64 {
        nanos(platform::since(self.start))
    }

    /// Marks the node at `place` as having mail, and wakes a thread if necessary.
    pub(crate) fn notify(&self, place: usize) {
        // If a thread is running the node, that thread sees the flag after releasing the node.
        if self.nodes[place].state.fetch_or(WANTED, SeqCst) == 0 {
            self.wake_one();
        }
    }

    /// Marks the node at `place` as having mail, and tries to claim it for the current thread.
    ///
    /// Returns `false` if another thread holds the claim. That thread sees the flag after releasing the node.
    #[cfg(any(test, feature = "net"))]
    pub(super) fn claim_now(&self, place: usize) -> bool {
        let state = &self.nodes[place].state;
        state.fetch_or(WANTED, SeqCst) & SERVED == 0
            && state.compare_exchange(WANTED, SERVED, SeqCst, SeqCst).is_ok()
    }

    /// Wakes a worker if the node at `place` is still runnable. Called by a thread that has released the node and will
    /// not return.
    #[cfg(any(test, feature = "net"))]
    pub(super) fn pass_on(&self, place: usize) {
        if self.nodes[place].is_open(self.now()) {
            self.wake_one();
        }
    }

    /// Claims the first runnable node, searching from index `home`.
    pub(super) fn take(&self, home: usize) -> Option<usize> {
        let now = self.now();
        let mut places = (home..self.nodes.len()).chain(0..home);
        let taken = places.find(|&place| self.nodes[place].take(now))?;
        // This thread may be busy for a long time, so wake another thread for the remaining nodes.
        if places.any(|place| self.nodes[place].is_open(now)) {
            self.wake_one();
        }
        Some(taken)
    }

    /// Releases the node at `place`. The node stays idle until `until`, unless mail has arrived or arrives before then.
    pub(super) fn leave(&self, place: usize, until: Until) {
        let slot = &self.nodes[place];
        let due = match until {
            Until::Now => 0,
            Until::Then(at) => nanos(at.saturating_duration_since(self.start)),
            Until::Ever => u64::MAX,
        };
        slot.due.store(due, SeqCst);
        slot.state.fetch_and(!SERVED, SeqCst);
        let sooner = due < self.latest.load(SeqCst) && self.sleeping.load(SeqCst) > 0;
        // If the node is already due, this thread either runs it again or passes it on.
        if sooner && due > self.now() {
            self.wake_all();
        }
    }

    /// Records that a node has stopped. The node stays claimed, so it is never scheduled again.
    pub(super) fn stopped(&self) {
        if self.left.fetch_sub(1, SeqCst) == 1 {
            self.wake_all();
        }
    }

    fn wake_one(&self) {
        if self.sleeping.load(SeqCst) > 0 {
            // Once the lock is free, any thread that found no work in its last check is waiting on the condition
            // variable.
            drop(self.sleep_lock.lock());
            self.alarm.notify_one();
        }
    }

    fn wake_all(&self) {
        drop(self.sleep_lock.lock());
        self.alarm.notify_all();
    }

    /// Sleeps until a node may be runnable.
    pub(super) fn sleep(&self) {
        let sleep_lock = self.sleep_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let others = self.sleeping.fetch_add(1, SeqCst);
        // While the wake-up time is being computed, `latest` is at its maximum, so a concurrent `leave` with a deadline
        // wakes this thread.
        let latest = self.latest.swap(u64::MAX, SeqCst);
        let now = self.now();
        let awake = self.are_over() || self.nodes.iter().any(|slot| slot.is_open(now));
        let waits = self.nodes.iter().map(NodeSlot::idle_until).min().unwrap_or(u64::MAX);
        let until = if awake { now } else { waits };
        self.latest.store(if others > 0 { until.max(latest) } else { until }, SeqCst);
        if !awake {
            let left = Duration::from_nanos(until.saturating_sub(now));
            drop(self.alarm.wait(&self.sleep_lock, sleep_lock, left));
        }
        self.sleeping.fetch_sub(1, SeqCst);
    }
}

impl NodeSlot {
    /// Returns `true` if the node is runnable and unclaimed.
    fn is_open(&self, now: u64) -> bool {
        self.is_open_in(self.state.load(SeqCst), now)
    }

    fn is_open_in(&self, state: u8, now: u64) -> bool {
        state == WANTED || (state == 0 && self.due.load(SeqCst) <= now)
    }

    /// Tries to claim the node. Returns `true` on success.
    fn take(&self, now: u64) -> bool {
        let state = self.state.load(SeqCst);
        self.is_open_in(state, now)
            && self.state.compare_exchange(state, SERVED, SeqCst, SeqCst).is_ok()
    }

    /// Returns the node's deadline, or `u64::MAX` if the node is claimed. The claiming thread publishes the deadline in
    /// `leave`.
    fn idle_until(&self) -> u64 {
        if self.state.load(SeqCst) & SERVED == 0 { self.due.load(SeqCst) } else { u64::MAX }
    }
}
