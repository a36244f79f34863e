//! Decides which thread runs, and advances the clock.

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use cluster::{Digest, Rng};
use platform::kernel::Condition;

use crate::coroutines::{self, Coroutines, Start};
use crate::network::NetEvent;
use crate::state::{Exit, Pid, State};

/// The time that a reading of the clock takes, in nanoseconds. A loop that waits for the clock therefore ends.
const READING_NANOS: u64 = 100;
/// The longest time for which a thread that could run is passed over, as on a busy machine.
const DELAY_MAX: Duration = Duration::from_millis(20);
/// The longest wait in an ended process. A thread that has caught and kept its [`Killed`] seems to be unwinding for as long as
/// another thread waits in a destructor, so the two could otherwise wait for each other.
const ENDED_WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) type Tid = usize;

/// The payload with which the threads of an ended process unwind.
struct Killed(#[expect(dead_code, reason = "it is only counted")] Arc<()>);

/// Everything that the threads of a run share.
pub(crate) struct Shared {
    inner: Mutex<Inner>,
    nanos: AtomicU64,
    /// The instant that corresponds to the start of the run.
    pub(crate) origin: Instant,
    pub(crate) seed: u64,
}

pub(crate) struct Inner {
    pub(crate) state: State,
    threads: BTreeMap<Tid, Thread>,
    /// The threads that wait for a condition, by process.
    waiting: Vec<Vec<(Tid, Condition)>>,
    ready: Vec<Tid>,
    /// Keyed by the time in nanoseconds and a unique number.
    timers: BTreeMap<(u64, usize), Timer>,
    /// The threads that have not had a turn.
    unstarted: BTreeMap<Tid, Start>,
    pub(crate) current: Tid,
    last_number: usize,
    rng: Rng,
    /// A hash of the schedule so far.
    pub(crate) digest: Digest,
    pub(crate) switches: u64,
}

struct Thread {
    pid: Pid,
    name: String,
    /// Has a further owner for each [`Killed`] of this thread that has not been dropped.
    kills: Arc<()>,
    timer: Option<(u64, usize)>,
}

enum Timer {
    Wake(Tid),
    Network(NetEvent),
}

impl Thread {
    fn new(pid: Pid, name: &str) -> Self {
        Self { pid, name: name.to_owned(), kills: Arc::default(), timer: None }
    }
}

/// Unwinds the current thread, whose process has ended.
pub(crate) fn unwind(inner: MutexGuard<'_, Inner>) -> ! {
    let payload = Killed(Arc::clone(&inner.threads[&inner.current].kills));
    drop(inner);
    resume_unwind(Box::new(payload))
}

impl Shared {
    /// Creates a run whose current thread belongs to the process 0.
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = Rng::from_seed(seed);
        let inner = Inner {
            state: State::new(&mut rng),
            threads: BTreeMap::from([(0, Thread::new(0, "main"))]),
            waiting: Vec::new(),
            ready: Vec::new(),
            timers: BTreeMap::new(),
            unstarted: BTreeMap::new(),
            current: 0,
            last_number: 0,
            rng,
            digest: Digest::new(),
            switches: 0,
        };
        Self { inner: Mutex::new(inner), nanos: AtomicU64::new(0), origin: Instant::now(), seed }
    }

    /// Only the thread whose turn it is takes this lock.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the time since the start of the run.
    pub(crate) fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.nanos.load(Ordering::Relaxed))
    }

    /// Like [`elapsed`](Self::elapsed), but takes time itself.
    pub(crate) fn read_clock(&self) -> Duration {
        Duration::from_nanos(self.nanos.fetch_add(READING_NANOS, Ordering::Relaxed))
    }

    /// Unwinds the current thread if its process has ended, unless the thread is already unwinding.
    pub(crate) fn unwind_if_ended(&self, pid: Pid) {
        let inner = self.lock();
        if inner.state.processes[pid].exit.is_some() && !inner.is_unwinding() {
            unwind(inner);
        }
    }

    /// Runs other threads until `condition` holds or `timeout` has passed.
    pub(crate) fn wait(&self, pid: Pid, condition: Condition, timeout: Duration) {
        self.unwind_if_ended(pid);
        let mut inner = self.lock();
        if inner.threads[&inner.current].pid != pid {
            drop(inner);
            panic!("only the controlling process may wait for other processes");
        }
        let has_ended = inner.state.processes[pid].exit.is_some();
        let timeout = if has_ended { timeout.min(ENDED_WAIT_MAX) } else { timeout };
        let (tid, deadline) = (inner.current, self.elapsed().saturating_add(timeout));
        inner.set_timer(tid, deadline);
        inner.waiting[pid].push((tid, condition));
        let next = self.switch(&mut inner, pid);
        drop(inner);
        if next != tid {
            coroutines::suspend();
        }
        self.unwind_if_ended(pid);
    }

    /// Gives turns to the threads until `first`, the controlling thread, has finished.
    pub(crate) fn run(&self, first: Start) {
        let (mut coroutines, mut tid) = (Coroutines::default(), 0);
        coroutines.add(tid, first);
        loop {
            let has_finished = coroutines.resume(tid);
            let mut inner = self.lock();
            if has_finished && tid == 0 {
                return;
            } else if has_finished {
                let pid = inner.threads.remove(&tid).expect("the current thread exists").pid;
                self.switch(&mut inner, pid);
            }
            tid = inner.current;
            if let Some(start) = inner.unstarted.remove(&tid) {
                coroutines.add(tid, start);
            }
        }
    }

    /// Ends a turn of the process `pid`, and returns the thread that continues.
    fn switch(&self, inner: &mut Inner, pid: Pid) -> Tid {
        let previous = inner.current;
        inner.wake_satisfied(pid);
        if pid != 0 {
            inner.wake_satisfied(0);
        }
        let next = loop {
            inner.follow_network(self.elapsed());
            if let Some(next) = inner.choose(self.elapsed()) {
                break next;
            }
            let ((nanos, _), timer) =
                inner.timers.pop_first().expect("the controlling thread has a timeout");
            self.nanos.fetch_max(nanos, Ordering::Relaxed);
            match timer {
                Timer::Wake(tid) => inner.wake(tid),
                Timer::Network(event) => inner.state.network.handle(event),
            }
        };
        inner.current = next;
        inner.digest.write_u64(next as u64 ^ self.nanos.load(Ordering::Relaxed));
        inner.switches += u64::from(next != previous);
        next
    }
}

impl Inner {
    fn number(&mut self) -> usize {
        self.last_number += 1;
        self.last_number
    }

    pub(crate) fn add_process(&mut self, process: crate::state::ProcessState) -> Pid {
        self.state.processes.push(process);
        self.waiting.push(Vec::new());
        self.waiting.len() - 1
    }

    /// Registers a thread that is ready to run.
    pub(crate) fn add_thread(&mut self, pid: Pid, name: &str, start: Start) -> Tid {
        let tid = self.number();
        self.threads.insert(tid, Thread::new(pid, name));
        self.unstarted.insert(tid, start);
        self.ready.push(tid);
        tid
    }

    /// Returns `true` if the current thread is unwinding. The standard library alone cannot tell, because it also counts
    /// the threads that wait in a destructor. A panic counts for its whole process, whose threads may pass it on.
    pub(crate) fn is_unwinding(&self) -> bool {
        let Thread { pid, kills, .. } = &self.threads[&self.current];
        std::thread::panicking()
            && (Arc::strong_count(kills) > 1 || self.state.processes[*pid].has_panicked)
    }

    pub(crate) fn thread_count(&self) -> usize {
        self.threads.len()
    }

    /// Returns the names of the threads of `pid`.
    pub(crate) fn threads_of(&self, pid: Pid) -> impl Iterator<Item = &str> {
        self.threads.values().filter(move |it| it.pid == pid).map(|it| it.name.as_str())
    }

    /// Ends a process. Its threads unwind in their next turns.
    pub(crate) fn end(&mut self, pid: Pid, exit: Exit) {
        if self.state.processes[pid].exit.is_none() {
            self.state.end(pid, exit);
            Vec::from_iter(self.waiting[pid].iter().map(|it| it.0))
                .into_iter()
                .for_each(|tid| self.wake(tid));
        }
    }

    fn set_timer(&mut self, tid: Tid, at: Duration) {
        if let Ok(nanos) = u64::try_from(at.as_nanos()) {
            let key = (nanos, self.number());
            self.timers.insert(key, Timer::Wake(tid));
            self.threads.entry(tid).and_modify(|thread| thread.timer = Some(key));
        }
    }

    fn wake(&mut self, tid: Tid) {
        let thread = self.threads.get_mut(&tid).expect("a waiting thread exists");
        thread.timer.take().and_then(|key| self.timers.remove(&key));
        self.waiting[thread.pid].retain(|it| it.0 != tid);
        self.ready.push(tid);
    }

    /// Wakes the threads of `pid` whose conditions hold.
    pub(crate) fn wake_satisfied(&mut self, pid: Pid) {
        let mut index = 0;
        while let Some((tid, condition)) = self.waiting[pid].get(index) {
            match condition() {
                true => self.wake(*tid),
                false => index += 1,
            }
        }
    }

    fn follow_network(&mut self, now: Duration) {
        while let Some((delay, event)) = self.state.network.later.pop() {
            let key = ((now + delay).as_nanos() as u64, self.number());
            self.timers.insert(key, Timer::Network(event));
        }
        while let Some(poller) = self.state.network.woken.pop() {
            if let Some(&(pid, _)) = self.state.opened.get(&poller) {
                self.wake_satisfied(pid);
            }
        }
    }

    /// Removes and returns a random thread that can run.
    fn choose(&mut self, now: Duration) -> Option<Tid> {
        loop {
            let can_run = |index: &usize| {
                !self.state.processes[self.threads[&self.ready[*index]].pid].is_frozen
            };
            let first = self.rng.index(self.ready.len().max(1));
            let index = (first..self.ready.len()).chain(0..first).find(can_run)?;
            let tid = self.ready.swap_remove(index);
            if self.rng.below(256) > 0 {
                return Some(tid);
            }
            let delay = self.rng.span(Duration::ZERO..=DELAY_MAX);
            self.set_timer(tid, now + delay);
        }
    }
}
