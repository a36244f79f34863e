//! Tests the scheduler under many thread interleavings with `shuttle`, which reports a deadlock if all threads sleep.
//! Timed waits never time out under `shuttle`, so a lost wake-up shows up as a deadlock.

mod sync {
    pub(super) use shuttle::sync::Mutex;
    use shuttle::sync::MutexGuard;
    pub(super) use shuttle::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize};

    /// Shuttle's condition variable, with the methods of [`platform::sync::Condvar`].
    #[derive(Default)]
    pub(super) struct Condvar(shuttle::sync::Condvar);

    impl Condvar {
        pub(super) fn wait<'a>(
            &self,
            _: &Mutex<()>,
            guard: MutexGuard<'a, ()>,
            timeout: super::Duration,
        ) -> MutexGuard<'a, ()> {
            self.0.wait_timeout(guard, timeout).expect("no thread panics").0
        }

        pub(super) fn notify_one(&self) {
            self.0.notify_one();
        }

        pub(super) fn notify_all(&self) {
            self.0.notify_all();
        }
    }
}

#[expect(clippy::duplicate_mod, reason = "this copy uses shuttle's primitives")]
#[path = "scheduler.rs"]
mod scheduler;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use scheduler::{Scheduler, Until};
use shuttle::thread;

const SCHEDULES: usize = 5_000;

/// A pipeline of nodes, in which each node forwards messages to the next.
struct Row {
    scheduler: Scheduler,
    mail: Vec<sync::AtomicUsize>,
    served: Vec<AtomicBool>,
    /// The number of messages that have not yet left the last node.
    left: AtomicUsize,
}

impl Row {
    fn new(nodes: usize, letters: usize) -> Arc<Self> {
        Arc::new(Self {
            scheduler: Scheduler::new(nodes, Instant::now()),
            mail: (0..nodes).map(|_| sync::AtomicUsize::new(0)).collect(),
            served: (0..nodes).map(|_| AtomicBool::new(false)).collect(),
            left: AtomicUsize::new(letters),
        })
    }

    fn send(&self, place: usize) {
        self.mail[place].fetch_add(1, SeqCst);
        self.scheduler.notify(place);
    }

    /// Sends a message and runs the node inline, like a thread outside the pool that has other work.
    fn send_and_help(&self, place: usize) {
        self.mail[place].fetch_add(1, SeqCst);
        if self.scheduler.claim_now(place) {
            self.serve(place);
            self.scheduler.pass_on(place);
        }
    }

    fn serve(&self, place: usize) {
        assert!(!self.served[place].swap(true, SeqCst), "two threads serve one node");
        // Handle at most one message. There may be none, if the message that caused the wake-up was already forwarded.
        let took = self.mail[place].fetch_update(SeqCst, SeqCst, |letters| letters.checked_sub(1));
        if took.is_ok() && place + 1 < self.mail.len() {
            self.send(place + 1);
        } else if took.is_ok() && self.left.fetch_sub(1, SeqCst) == 1 {
            self.mail.iter().for_each(|_| self.scheduler.stopped());
        }
        self.served[place].store(false, SeqCst);
        let until = match took {
            Ok(2..) => Until::Now,
            Ok(_) => Until::Ever,
            Err(_) => Until::Then(Instant::now() + Duration::from_secs(3_600)),
        };
        self.scheduler.leave(place, until);
    }

    /// Runs the loop of a pool thread, without spinning.
    fn work(&self, home: usize) {
        self.scheduler.leave(home, Until::Ever);
        while !self.scheduler.are_over() {
            match self.scheduler.take(home) {
                Some(place) => self.serve(place),
                None => self.scheduler.sleep(),
            }
        }
    }
}

/// Every message is handled, and no node runs on two threads, regardless of when threads fall asleep.
#[test]
fn no_wake_up_is_lost() {
    const LETTERS: usize = 3;
    for nodes in 1..=3 {
        let run = move || {
            let row = Row::new(nodes, LETTERS);
            let work = |home| {
                let row = Arc::clone(&row);
                thread::spawn(move || row.work(home))
            };
            let threads: Vec<_> = (0..nodes).map(work).collect();
            (0..LETTERS).for_each(|_| row.send(0));
            threads.into_iter().for_each(|thread| thread.join().expect("the thread exits"));
            assert_eq!(row.scheduler.asleep(), 0);
        };
        shuttle::check_random(run, SCHEDULES);
        shuttle::check_pct(run, SCHEDULES, 3);
    }
}

/// If a thread outside the pool runs a node briefly, a worker still finds any remaining work.
#[test]
fn no_wake_up_is_lost_when_other_threads_run_a_node() {
    const LETTERS: usize = 2;
    let run = || {
        let row = Row::new(1, 3 * LETTERS);
        let start = |what: fn(&Row)| {
            let row = Arc::clone(&row);
            thread::spawn(move || what(&row))
        };
        let helps: fn(&Row) = |row| (0..LETTERS).for_each(|_| row.send_and_help(0));
        let threads = [start(|row| row.work(0)), start(helps), start(helps)];
        (0..LETTERS).for_each(|_| row.send(0));
        threads.into_iter().for_each(|thread| thread.join().expect("the thread exits"));
        assert_eq!(row.scheduler.asleep(), 0);
    };
    shuttle::check_random(run, 2 * SCHEDULES);
    shuttle::check_pct(run, 2 * SCHEDULES, 3);
}

/// A thread may release a runnable node and then block in a slow node. Another thread must run the released node.
#[test]
fn slow_node_does_not_block_another_runnable_node() {
    let run = || {
        let scheduler = Arc::new(Scheduler::new(2, Instant::now()));
        scheduler.leave(1, Until::Ever);
        scheduler.notify(0);
        scheduler.notify(1);
        let served = Arc::new((sync::Mutex::new(0), shuttle::sync::Condvar::new()));
        // The first thread has just run node 0, which has new mail. The second thread is about to sleep.
        let work = |home: usize, leaves: bool| {
            let (scheduler, served) = (Arc::clone(&scheduler), Arc::clone(&served));
            thread::spawn(move || {
                if leaves {
                    scheduler.leave(0, Until::Ever);
                } else {
                    scheduler.sleep();
                }
                while scheduler.take(home).is_none() {
                    scheduler.sleep();
                }
                // Each node blocks until the other node is running too.
                let (count, changed) = &*served;
                let mut count = count.lock().expect("no thread panics");
                *count += 1;
                changed.notify_all();
                drop(changed.wait_while(count, |count| *count < 2));
            })
        };
        let threads = [work(1, true), work(0, false)];
        threads.into_iter().for_each(|thread| thread.join().expect("the thread exits"));
    };
    shuttle::check_random(run, 10 * SCHEDULES);
}
