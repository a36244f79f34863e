//! The threads under the nodes: as many as there are nodes, and each serves whichever node has something to
//! do.
//!
//! A lone request passes from node to node, and each time it takes longer to hand it to another thread than
//! to do what it asks for. So a thread that is done with one node looks for another before it sleeps, and most
//! such requests are seen through by the thread that took them up.
//!
//! A node is run by one thread at a time. So a node that waits for its disk, or for a slow state machine, keeps one
//! thread, and there is one left for each of the others.
//!
//! ```text
//!             notify                take                 leave
//!   idle ─────────────▶ wanted ─────────────▶ served ─────────────▶ idle
//!     └── its time has come ──────take───────▶│   ▲
//!                                      notify └───┘ then it is wanted when left
//! ```

mod scheduler;
#[cfg(test)]
mod schedules;

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use crate::Node;

use super::host::Host;
use super::spinner::Spinner;
pub(crate) use scheduler::Scheduler;
pub(crate) use scheduler::Until;

/// What a node's panic said.
pub(crate) type Panic = Box<dyn Any + Send>;

/// All nodes, and what their threads share.
pub(crate) struct WorkerPool<N: Node> {
    scheduler: Arc<Scheduler>,
    /// None once it has stopped. Only the thread that runs the node locks it, so no thread waits for the lock.
    hosts: Vec<Mutex<Option<Host<N>>>>,
    panics: Mutex<Vec<Panic>>,
    spins: u32,
}

impl<N: Node> WorkerPool<N> {
    /// A pool for `hosts`, each at its place in `scheduler`.
    pub(crate) fn new(scheduler: Arc<Scheduler>, hosts: Vec<Host<N>>, spins: u32) -> Self {
        let hosts = hosts.into_iter().map(|host| Mutex::new(Some(host))).collect();
        Self { scheduler, hosts, panics: Mutex::default(), spins }
    }

    /// What one thread does: boots the node at `home`, and serves all until none is left.
    pub(crate) fn work(&self, home: usize) {
        self.serve(home, Host::begin);
        let mut spinner = Spinner::new(self.spins);
        while let Some(place) = self.next(home, &mut spinner) {
            self.serve(place, Host::run_batch);
        }
    }

    /// Runs the node at `place` now, unless another thread runs it, which then does this too. For a thread that has
    /// sent the node something by a [quiet](super::mailbox::Mailbox::quiet) mailbox, and that the node's disk must not
    /// hold up: what needs the disk is left to the pool.
    #[cfg(feature = "net")]
    pub(crate) fn serve_now(&self, place: usize) {
        if self.scheduler.claim_now(place) {
            self.serve(place, Host::run_batch_in_memory);
            self.scheduler.pass_on(place);
        }
    }

    /// Waits until a node is to be served: the one at `home`, if there is a choice. None if all have stopped.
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

    /// Does `what` with the node at `place`, which this thread has taken, and leaves it.
    fn serve(&self, place: usize, what: impl FnOnce(&mut Host<N>) -> Option<Until>) {
        let mut slot = lock(&self.hosts[place]);
        let Some(host) = slot.as_mut() else { return };
        let outcome = catch_unwind(AssertUnwindSafe(|| what(host)));
        let outcome = outcome.or_else(|panic| Ok(host.fail(*panic.downcast()?)));
        // A host that has panicked is not looked at again, but for its end.
        let until = outcome.unwrap_or_else(|panic| {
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

    /// The node at `home` never boots: there is no thread for it.
    pub(super) fn dismiss(&self, home: usize) {
        self.serve(home, |_| None);
    }

    /// What the nodes said that have panicked.
    pub(crate) fn take_panics(&self) -> Vec<Panic> {
        std::mem::take(&mut lock(&self.panics))
    }
}

/// Starts the threads of `workers`.
///
/// # Panics
/// When the system can start no more; those started by then are stopped and joined.
pub(super) fn start<N: Node>(workers: &Arc<WorkerPool<N>>) -> Vec<JoinHandle<()>> {
    let mut threads = Vec::new();
    for home in 0..workers.hosts.len() {
        let thread = thread::Builder::new().name(format!("nodes {home}"));
        let own = Arc::clone(workers);
        match thread.spawn(move || own.work(home)) {
            Ok(thread) => threads.push(thread),
            Err(error) => {
                (0..workers.hosts.len()).for_each(|place| workers.dismiss(place));
                threads.into_iter().for_each(|thread| drop(thread.join()));
                panic!("the system starts no more threads: {error}");
            }
        }
    }
    threads
}

/// What the scheduler is made of: tests replace it by a model.
mod sync {
    pub(super) use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize};
    pub(super) use std::sync::{Condvar, Mutex};
}

/// Nothing that is locked here is ever left half done.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use crossbeam_channel::bounded;

    use super::*;

    /// A thread that leaves a node with an early deadline wakes a sleeping one, since it may have something else to do
    /// by then.
    #[test]
    fn nobody_oversleeps() {
        let scheduler = Arc::new(Scheduler::new(1, Instant::now()));
        let (taken, heard) = bounded(1);
        let own = Arc::clone(&scheduler);
        let sleeper = thread::spawn(move || {
            while own.take(0).is_none() {
                own.sleep();
            }
            taken.send(()).expect("it is waited for");
        });
        while scheduler.asleep() == 0 {
            thread::yield_now();
        }
        scheduler.leave(0, Until::Then(Instant::now() + Duration::from_millis(1)));
        heard.recv_timeout(Duration::from_secs(30)).expect("it wakes up in time");
        sleeper.join().expect("it ends");
    }
}
