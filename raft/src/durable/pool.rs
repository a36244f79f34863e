//! Threads for the tasks that run beside a machine's worker.
//!
//! Most queries take less time than waking a thread. A task therefore waits for a thread that is busy with a short task,
//! and further threads start only beside slow tasks.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::{Duration, Instant};

use platform::sync::{Condvar, lock};
use platform::thread::JoinHandle;

/// The time after which a task counts as slow.
pub(super) const SLOW: Duration = Duration::from_millis(1);
const THREADS_MAX: usize = 32;
/// The stack size of the threads that call a machine. SQLite needs several MiB for its longest `LIKE` pattern, and a
/// command that overflows the stack would abort every node.
pub(super) const STACK: usize = 16 << 20;

/// A task, which must not panic.
pub(super) type Task<T> = Box<dyn FnOnce() -> T + Send>;

pub(super) struct Pool<T> {
    shared: Arc<Shared<T>>,
    name: String,
    threads: Vec<JoinHandle>,
    /// The number of threads that run short tasks at once.
    width: usize,
    /// The tasks since the last `dispatch`.
    new: Vec<Task<T>>,
    /// The number of tasks whose results have not been collected.
    pending: usize,
}

struct Shared<T> {
    state: Mutex<State<T>>,
    has_work: Condvar,
    waker: Waker,
}

struct State<T> {
    queue: VecDeque<Task<T>>,
    results: VecDeque<T>,
    /// The time at which each thread began its current task.
    busy_since: [Option<Instant>; THREADS_MAX],
    is_closed: bool,
}

impl<T: Send + 'static> Pool<T> {
    /// Creates a pool that wakes `waker` when a thread runs out of tasks.
    pub(super) fn new(name: String, waker: Waker) -> Self {
        let (queue, results, busy_since) = Default::default();
        let state = Mutex::new(State { queue, results, busy_since, is_closed: false });
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            shared: Arc::new(Shared { state, has_work: Condvar::default(), waker }),
            name,
            threads: Vec::new(),
            width: platform::limit("query threads", processors.div_ceil(2), 1..=2),
            new: Vec::new(),
            pending: 0,
        }
    }

    pub(super) fn submit(&mut self, task: Task<T>) {
        self.pending += 1;
        self.new.push(task);
    }

    pub(super) fn poll(&mut self) -> Option<T> {
        let left = self.pending.checked_sub(1)?;
        lock(&self.shared.state).results.pop_front().inspect(|_| self.pending = left)
    }

    /// Starts the waiting tasks. Returns `true` if the caller must poll and dispatch again after [`SLOW`].
    pub(super) fn dispatch(&mut self) -> io::Result<bool> {
        if self.pending == 0 {
            return Ok(false);
        }
        let (now, mut state) = (platform::now(), lock(&self.shared.state));
        state.queue.extend(self.new.drain(..));
        let busy = state.busy_since.iter().flatten();
        let quick = busy.clone().filter(|&&since| now < since + SLOW).count();
        let (idle, wanted) = (
            self.threads.len() - busy.count(),
            self.width.saturating_sub(quick).min(state.queue.len()),
        );
        let is_unfinished = !state.queue.is_empty() || !state.results.is_empty();
        drop(state);
        (0..wanted.min(idle)).for_each(|_| self.shared.has_work.notify_one());
        let threads_max = platform::limit("query threads", THREADS_MAX, 1..=4);
        if wanted > idle && self.threads.len() < threads_max {
            let (shared, place) = (Arc::clone(&self.shared), self.threads.len());
            match platform::thread::spawn_with_stack(
                &self.name,
                STACK,
                Box::new(move || shared.work(place)),
            ) {
                Err(error) if self.threads.is_empty() => return Err(error),
                thread => self.threads.extend(thread),
            }
        }
        Ok(is_unfinished)
    }
}

impl<T> Shared<T> {
    fn work(&self, place: usize) {
        let mut state = lock(&self.state);
        while !state.is_closed {
            if let Some(task) = state.queue.pop_front() {
                state.busy_since[place] = Some(platform::now());
                drop(state);
                let result = task();
                state = lock(&self.state);
                state.results.push_back(result);
            } else if state.busy_since[place].take().is_some() {
                drop(state);
                self.waker.wake_by_ref();
                state = lock(&self.state);
            } else {
                state = self.has_work.wait(&self.state, state, Duration::MAX);
            }
        }
    }
}

impl<T> Drop for Pool<T> {
    fn drop(&mut self) {
        lock(&self.shared.state).is_closed = true;
        self.shared.has_work.notify_all();
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dispatch_until(pool: &mut Pool<()>, mut is_done: impl FnMut(&mut Pool<()>) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !is_done(pool) {
            assert!(Instant::now() < deadline, "timed out");
            pool.dispatch().unwrap();
            std::thread::yield_now();
        }
    }

    #[test]
    fn each_blocked_task_gets_a_thread_up_to_the_limit() {
        let mut pool = Pool::new("reader".into(), Waker::noop().clone());
        // Only the limit may keep the last task waiting.
        pool.width = THREADS_MAX + 1;
        let (release, gate) = crossbeam_channel::unbounded::<()>();
        for count in 1..=THREADS_MAX + 1 {
            let gate = gate.clone();
            pool.submit(Box::new(move || gate.recv().unwrap_or(())));
            assert!(pool.dispatch().unwrap());
            assert_eq!(pool.threads.len(), count.min(THREADS_MAX));
            let is_waiting = count > THREADS_MAX;
            dispatch_until(&mut pool, |it| is_waiting || lock(&it.shared.state).queue.is_empty());
            assert_eq!(pool.dispatch().unwrap(), is_waiting);
        }
        drop(release);
        (0..=THREADS_MAX).for_each(|_| dispatch_until(&mut pool, |it| it.poll().is_some()));
        assert!(!pool.dispatch().unwrap());
        let shared = Arc::downgrade(&pool.shared);
        drop(pool);
        assert_eq!(shared.strong_count(), 0, "all threads have exited");
    }
}
