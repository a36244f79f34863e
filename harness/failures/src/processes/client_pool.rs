//! A thread pool that sends client requests to a single node.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Instant;

use cluster::{Completion, NoAnswer, RequestId, Timestamp};

use crate::operations::{Answer, Op};

use super::driver::Client;
use super::network::NetworkView;

/// The maximum number of concurrent requests to a node. Further requests are queued.
const AT_ONCE: usize = 16;

/// The threads that send requests to a node.
pub(super) struct ClientPool {
    jobs: Option<Sender<(RequestId, Op)>>,
    threads: Vec<JoinHandle<()>>,
}

impl ClientPool {
    /// Starts threads that enter the network `view`, send requests through `client`, and send completions to `done`.
    pub(super) fn new(
        client: &Arc<impl Client>,
        view: &NetworkView,
        start: Instant,
        done: &Sender<Completion<Answer>>,
    ) -> Self {
        let (jobs, inbox) = channel();
        let inbox = Arc::new(Mutex::new(inbox));
        let thread = |_| {
            let (inbox, client, done) = (Arc::clone(&inbox), Arc::clone(client), done.clone());
            let view = view.clone();
            std::thread::spawn(move || {
                let entered = view.enter();
                while let Some((request, op)) = next(&inbox) {
                    // If the thread could not enter the network, no node is reachable.
                    let outcome = match &entered {
                        Ok(()) => client.call(op),
                        Err(_) => Err(NoAnswer::Unreachable),
                    };
                    let at = Timestamp::ZERO + start.elapsed();
                    // Sending fails only if the cluster has been dropped.
                    let _ = done.send(Completion { request, at, outcome });
                }
            })
        };
        Self { jobs: Some(jobs), threads: (0..AT_ONCE).map(thread).collect() }
    }

    pub(super) fn submit(&self, request: RequestId, op: Op) {
        if let Some(jobs) = &self.jobs {
            // Sending cannot fail, because the threads live as long as the pool.
            let _ = jobs.send((request, op));
        }
    }
}

impl Drop for ClientPool {
    fn drop(&mut self) {
        self.jobs = None;
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

type Jobs = Mutex<Receiver<(RequestId, Op)>>;

fn next(inbox: &Jobs) -> Option<(RequestId, Op)> {
    inbox.lock().unwrap_or_else(PoisonError::into_inner).recv().ok()
}
