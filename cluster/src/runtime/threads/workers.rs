//! The worker pool. It has as many threads as nodes, and any thread can run any node that has work.
//!
//! A single request travels from node to node, and at each hop a thread handoff would take longer than the work itself.
//! A worker that finishes a node therefore looks for another node before sleeping. Most such requests are completed by
//! the thread that started them.
//!
//! Each node runs on only one thread at a time. A node that is blocked on its disk or on a slow state machine occupies
//! a single thread, which leaves a thread for each other node.
//!
//! ```text
//!             notify                take                 leave
//!   idle ─────────────▶ wanted ─────────────▶ served ─────────────▶ idle
//!     └── its time has come ──────take───────▶│   ▲
//!                                      notify └───┘ then it is wanted when left
//! ```

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};

use calls::spinner::Spinner;
use platform::thread::JoinHandle;

use crate::Node;
use crate::runtime::{lock, spawn_thread};

use super::failure::FailureNotice;
use super::host::Host;
use super::scheduler::{Scheduler, Until};

pub(crate) type Panic = Box<dyn Any + Send>;

/// The hosts of all nodes, and the state shared by the worker threads.
pub(crate) struct WorkerPool<N: Node> {
    scheduler: Arc<Scheduler>,
    /// A slot is `None` once its host has stopped. Only the thread that has claimed a node locks the slot, so the locks
    /// are uncontended.
    hosts: Vec<Mutex<Option<Host<N>>>>,
    /// The notice of each host, which outlives the host.
    notices: Vec<FailureNotice>,
    panics: Mutex<Vec<Panic>>,
    spins: u32,
}

impl<N: Node> WorkerPool<N> {
    /// Creates a pool. The index of each host in `hosts` is its index in `scheduler`.
    pub(crate) fn new(scheduler: Arc<Scheduler>, hosts: Vec<Host<N>>, spins: u32) -> Self {
        let notices = hosts.iter().map(|host| host.notice().clone()).collect();
        let hosts = hosts.into_iter().map(|host| Mutex::new(Some(host))).collect();
        Self { scheduler, hosts, notices, panics: Mutex::default(), spins }
    }

    pub(crate) fn notice(&self, place: usize) -> &FailureNotice {
        &self.notices[place]
    }

    /// The main loop of a worker thread. Boots the node at index `home`, and then runs any node until all have stopped.
    pub(crate) fn work(&self, home: usize) {
        self.serve(home, Host::begin);
        let mut spinner = Spinner::new(self.spins);
        while let Some(place) = self.next(home, &mut spinner) {
            self.serve(place, Host::run_batch);
        }
    }

    /// Runs the node at `place` on the current thread. If another thread is running the node, that thread handles the
    /// new mail.
    ///
    /// Call this after sending through a [quiet](super::mailbox::Mailbox::quiet) mailbox. The call never blocks on the
    /// node's disk: work that needs the disk is left to the pool.
    #[cfg(feature = "net")]
    pub(crate) fn serve_now(&self, place: usize) {
        if self.scheduler.claim_now(place) {
            self.serve(place, Host::run_batch_in_memory);
            self.scheduler.pass_on(place);
        }
    }

    /// Waits for a runnable node and claims it, preferring `home`. Returns `None` if all nodes have stopped.
    fn next(&self, home: usize, spinner: &mut Spinner) -> Option<usize> {
        let look = || match self.scheduler.are_over() {
            true => Some(None),
            false => self.scheduler.take(home).map(Some),
        };
        loop {
            if let Some(next) = look().or_else(|| spinner.spin(look)) {
                return next;
            }
            spinner.sleep(|| self.scheduler.sleep());
        }
    }

    /// Calls the closure on the host at `place`, which this thread has claimed, and then releases the claim.
    fn serve(&self, place: usize, what: impl FnOnce(&mut Host<N>) -> Option<Until>) {
        let mut slot = lock(&self.hosts[place]);
        let Some(host) = slot.as_mut() else { return };
        let outcome = catch_unwind(AssertUnwindSafe(|| what(host)));
        let outcome = outcome.or_else(|panic| Ok(host.fail(*panic.downcast()?)));
        // A host that has panicked is dropped and never runs again.
        let until = outcome.unwrap_or_else(|panic| {
            self.notice(place).set_panic(message_of(&panic));
            lock(&self.panics).push(panic);
            None
        });
        match until {
            Some(until) => {
                drop(slot);
                self.scheduler.leave(place, until);
            }
            None => {
                let ended = catch_unwind(AssertUnwindSafe(|| *slot = None));
                lock(&self.panics).extend(ended.err());
                drop(slot);
                self.scheduler.stopped();
            }
        }
    }

    /// Stops the host at `home` without booting it. Used when a worker thread cannot be spawned.
    pub(super) fn dismiss(&self, home: usize) {
        self.serve(home, |_| None);
    }

    pub(crate) fn take_panics(&self) -> Vec<Panic> {
        std::mem::take(&mut lock(&self.panics))
    }
}

fn message_of(panic: &Panic) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

/// Starts the threads of `workers`.
///
/// # Panics
/// Panics if a thread cannot be spawned. Threads that were already started are stopped and joined.
pub(super) fn start<N: Node>(workers: &Arc<WorkerPool<N>>) -> Vec<JoinHandle<()>> {
    let mut threads = Vec::new();
    for home in 0..workers.hosts.len() {
        let own = Arc::clone(workers);
        match spawn_thread(&format!("nodes {home}"), Box::new(move || own.work(home))) {
            Ok(thread) => threads.push(thread),
            Err(error) => {
                (0..workers.hosts.len()).for_each(|place| workers.dismiss(place));
                threads.into_iter().for_each(|thread| drop(thread.join()));
                panic!("cannot spawn a worker thread: {error}");
            }
        }
    }
    threads
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::{Duration, Instant};

    use crossbeam_channel::bounded;

    use super::*;

    /// A thread that releases a node with an early deadline must wake a sleeping thread, because the releasing thread
    /// may be busy at that deadline.
    #[test]
    fn sleeping_worker_wakes_for_an_earlier_deadline() {
        let scheduler = Arc::new(Scheduler::new(1, Instant::now()));
        let (taken, heard) = bounded(1);
        let own = Arc::clone(&scheduler);
        let sleeper = thread::spawn(move || {
            while own.take(0).is_none() {
                own.sleep();
            }
            taken.send(()).expect("the test is waiting");
        });
        while scheduler.asleep() == 0 {
            thread::yield_now();
        }
        scheduler.leave(0, Until::Then(Instant::now() + Duration::from_millis(1)));
        heard.recv_timeout(Duration::from_secs(30)).expect("the worker wakes up in time");
        sleeper.join().expect("the worker exits");
    }
}
