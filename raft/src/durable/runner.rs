//! Runs a worker on its own thread or, in a simulation, in virtual time.

use std::collections::VecDeque;
use std::io;
use std::task::Waker;
use std::time::Duration;

use cluster::{NodeId, Rng, Timestamp};
use crossbeam_channel::{Receiver, Sender, unbounded};
use platform::thread::JoinHandle;

use super::pool::{Pool, SLOW, Task};
use super::worker::{Done, Job, Worker};
use crate::StateMachine;

pub(super) enum Runner<S: StateMachine> {
    Simulated(Box<Simulated<S>>),
    Thread(Box<Thread<S>>),
}

/// Executes each job immediately, and delays its result. A crash can therefore come between a job and its result.
pub(super) struct Simulated<S: StateMachine> {
    worker: Worker<S>,
    results: VecDeque<(Timestamp, Done<S>)>,
    now: Timestamp,
    rng: Rng,
}

/// Fields are dropped in order, so the thread sees closed channels before it is joined.
pub(super) struct Thread<S: StateMachine> {
    pool: Pool<Done<S>>,
    dispatch_at: Option<Timestamp>,
    jobs: Sender<Job<S>>,
    results: Receiver<Done<S>>,
    _joined: Joined,
    /// The number of jobs without a result.
    pending: usize,
    /// The last time at which the worker was idle or returned a result.
    progress_at: Timestamp,
}

/// Joins a thread when dropped, so that a machine is closed before the next boot opens it.
struct Joined(Option<JoinHandle<()>>);

impl<S: StateMachine> Runner<S> {
    pub(super) fn simulated(worker: Worker<S>, now: Timestamp, rng: Rng) -> Self {
        Self::Simulated(Box::new(Simulated { worker, results: VecDeque::new(), now, rng }))
    }

    /// Moves the worker to a thread that wakes `waker` after each result. No job may have been submitted yet.
    pub(super) fn into_thread(self, node: NodeId, waker: Waker) -> io::Result<Self> {
        let Self::Simulated(simulated) = self else { return Ok(self) };
        let ((jobs, queue), (sender, results)) = (unbounded(), unbounded());
        let (mut worker, pool) =
            (simulated.worker, Pool::new(format!("reader {node}"), waker.clone()));
        let work = move || {
            while let Ok(job) = platform::sync::receive(&queue, Duration::MAX) {
                let done = worker.run(job);
                let has_failed = matches!(done, Done::Failed(_));
                let is_closed = sender.send(done).is_err();
                waker.wake_by_ref();
                if has_failed || is_closed {
                    break;
                }
            }
        };
        let thread = platform::thread::spawn_with_stack(
            &format!("machine {node}"),
            super::pool::STACK,
            Box::new(work),
        )?;
        Ok(Self::Thread(Box::new(Thread {
            pool,
            dispatch_at: None,
            jobs,
            results,
            _joined: Joined(Some(thread)),
            pending: 0,
            progress_at: simulated.now,
        })))
    }

    pub(super) fn submit(&mut self, job: Job<S>) {
        match self {
            Self::Simulated(simulated) => simulated.submit(job),
            Self::Thread(thread) => {
                thread.pending += 1;
                // If the thread has exited, its last result reports the failure.
                let _ = thread.jobs.send(job);
            }
        }
    }

    /// Runs `task` concurrently with the worker, after the next [`dispatch`](Self::dispatch).
    pub(super) fn submit_task(&mut self, task: Task<Done<S>>) {
        match self {
            Self::Simulated(simulated) => simulated.results.push_back((simulated.now, task())),
            Self::Thread(thread) => thread.pool.submit(task),
        }
    }

    pub(super) fn dispatch(&mut self, now: Timestamp) -> io::Result<()> {
        if let Self::Thread(thread) = self {
            let next = thread.dispatch_at.filter(|&at| at > now).unwrap_or(now + SLOW);
            thread.dispatch_at = thread.pool.dispatch()?.then_some(next);
        }
        Ok(())
    }

    /// Returns the next result, if it is ready.
    pub(super) fn poll(&mut self, now: Timestamp) -> Option<Done<S>> {
        match self {
            Self::Simulated(simulated) => {
                simulated.now = now;
                simulated.results.front().filter(|(due, _)| *due <= now)?;
                simulated.results.pop_front().map(|(_, done)| done)
            }
            Self::Thread(thread) => {
                let done = thread.results.try_recv().ok();
                thread.pending -= usize::from(done.is_some());
                if done.is_some() || thread.pending == 0 {
                    thread.progress_at = now;
                }
                done.or_else(|| thread.pool.poll())
            }
        }
    }

    /// Returns the time for which the worker has been busy with its current job.
    pub(super) fn busy_for(&self, now: Timestamp) -> Duration {
        match self {
            Self::Simulated(_) => Duration::ZERO,
            Self::Thread(thread) => now.since(thread.progress_at),
        }
    }

    /// Returns the time at which the node must poll and dispatch without being woken.
    pub(super) fn deadline(&self) -> Option<Timestamp> {
        match self {
            Self::Simulated(simulated) => simulated.results.front().map(|(due, _)| *due),
            Self::Thread(thread) => thread.dispatch_at,
        }
    }
}

impl<S: StateMachine> Simulated<S> {
    fn submit(&mut self, job: Job<S>) {
        if self.results.iter().any(|(_, done)| matches!(done, Done::Failed(_))) {
            return;
        }
        let is_slow = matches!(job, Job::Install(_)) || self.rng.chance(10_000);
        let longest = Duration::from_millis(if is_slow { 60 } else { 1 });
        let due = self.now + self.rng.span(Duration::ZERO..=longest);
        self.results.push_back((due, self.worker.run(job)));
    }
}

impl Drop for Joined {
    fn drop(&mut self) {
        // The worker reports the panics of jobs as results.
        let _ = self.0.take().map(JoinHandle::join);
    }
}
