//! Measurements that apply to every implementation: startup time, failover time, latency and throughput.
//!
//! All times come from the cluster's clock. In the simulator they are virtual, so they measure the protocol rather than
//! the machine. In the threaded runtime they are real.

use std::collections::HashSet;
use std::time::Duration;

use cluster::{Fault, NodeId, RequestId, Timestamp};

use crate::implementation::{Implementation, NoStart, Setting, Workload, World};
use crate::operations::{Op, Refusal};
use crate::system::SystemUnderTest;

/// The time without a served request after which a measurement fails.
const GIVE_UP: Duration = Duration::from_secs(60);
/// The timeout for a single attempt. It is longer than a disk write and shorter than an election.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(20);
/// The delay between attempts while the cluster is unavailable.
const RETRY: Duration = Duration::from_millis(1);

/// A cluster ready to be measured.
pub struct Bench {
    subject: Box<dyn SystemUnderTest>,
    workload: Workload,
    node: NodeId,
    count: u64,
}

/// The reason why a measurement failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MeasureError {
    /// The cluster did not start.
    #[error(transparent)]
    Start(#[from] NoStart),
    /// No request was served within the timeout.
    #[error("no request was served within {0:?}")]
    NoService(Duration),
    /// The cluster does not support the fault that the measurement injects.
    #[error(transparent)]
    Unsupported(#[from] cluster::Unsupported),
}

impl Bench {
    /// Starts a cluster of `nodes` nodes.
    ///
    /// # Errors
    /// Returns [`MeasureError::Start`] if the cluster does not start.
    pub fn start(
        implementation: &Implementation,
        world: World,
        nodes: usize,
        seed: u64,
    ) -> Result<Self, MeasureError> {
        let subject = (implementation.start)(&Setting::new(world, nodes, seed))?;
        let node = subject.members()[0];
        Ok(Self { subject, workload: implementation.workload, node, count: 0 })
    }

    /// Returns the number of inputs that the nodes have handled, if the runtime counts them.
    pub fn events(&self) -> u64 {
        self.subject.events()
    }

    /// Sends requests until one is served, and returns the elapsed time. Afterwards the bench knows the leader, if any.
    ///
    /// # Errors
    /// Returns [`MeasureError::NoService`] if no request is served in time.
    pub fn until_served(&mut self) -> Result<Duration, MeasureError> {
        let start = self.subject.now();
        while self.subject.now() < start + GIVE_UP {
            let op = self.next_op();
            let request = self.subject.submit(self.node, op);
            let retry_at = self.subject.now() + ATTEMPT_TIMEOUT;
            match self.await_answer(request, retry_at) {
                Some(Some(served_at)) => return Ok(served_at.since(start)),
                Some(None) => {
                    let rest = self.subject.now() + RETRY;
                    while self.subject.poll(rest).is_some() {}
                }
                None => self.ask_next(),
            }
        }
        Err(MeasureError::NoService(GIVE_UP))
    }

    /// Crashes the leader, and returns the time until a request is served again. In a leaderless pattern, crashes the
    /// node that receives the requests.
    ///
    /// # Errors
    /// Returns [`MeasureError::NoService`] if no request is served in time, or [`MeasureError::Unsupported`] if nodes
    /// cannot be crashed.
    pub fn failover(&mut self) -> Result<Duration, MeasureError> {
        let members = self.subject.members().to_vec();
        let leader = members.iter().copied().find(|&node| self.subject.state(node).leads());
        let victim = leader.unwrap_or(self.node);
        let crashed_at = self.subject.now();
        self.subject.inject(&Fault::Crash { node: victim })?;
        if self.node == victim {
            self.ask_next();
        }
        self.until_served()?;
        Ok(self.subject.now().since(crashed_at))
    }

    /// Keeps `in_flight` requests in flight until `count` requests have been served, and returns the elapsed time.
    ///
    /// # Errors
    /// Returns [`MeasureError::NoService`] if the cluster stops serving requests.
    pub fn serve(&mut self, count: u64, in_flight: usize) -> Result<Duration, MeasureError> {
        let start = self.subject.now();
        let mut served = 0;
        let mut asked: HashSet<RequestId> = HashSet::new();
        let mut progress_at = start;
        while served < count {
            if self.subject.now() > progress_at + GIVE_UP {
                return Err(MeasureError::NoService(GIVE_UP));
            }
            while asked.len() < in_flight && (asked.len() as u64) < count - served {
                let op = self.next_op();
                asked.insert(self.subject.submit(self.node, op));
            }
            let Some(completion) = self.subject.poll(self.subject.now() + GIVE_UP) else {
                return Err(MeasureError::NoService(GIVE_UP));
            };
            if asked.remove(&completion.request) {
                match completion.outcome {
                    Ok(Ok(_)) => {
                        served += 1;
                        progress_at = completion.at;
                    }
                    Ok(Err(Refusal::NotLeader(Some(leader)))) => self.node = leader,
                    _ => self.ask_next(),
                }
            }
        }
        Ok(self.subject.now().since(start))
    }

    /// Waits for the completion of `request`. Returns the time at which it was served, `Some(None)` if it failed, or
    /// `None` if it did not complete by `until`.
    fn await_answer(&mut self, request: RequestId, until: Timestamp) -> Option<Option<Timestamp>> {
        while let Some(completion) = self.subject.poll(until) {
            if completion.request != request {
                continue;
            }
            return Some(match completion.outcome {
                Ok(Ok(_)) => Some(completion.at),
                Ok(Err(Refusal::NotLeader(Some(leader)))) if leader != self.node => {
                    self.node = leader;
                    None
                }
                Ok(Err(_)) | Err(_) => {
                    self.ask_next();
                    None
                }
            });
        }
        None
    }

    fn ask_next(&mut self) {
        let members = self.subject.members();
        let place = members.iter().position(|&node| node == self.node).unwrap_or(0);
        self.node = members[(place + 1) % members.len()];
    }

    /// Returns the simplest request of the workload: a leader check, a write or a lock acquisition.
    fn next_op(&mut self) -> Op {
        self.count += 1;
        match self.workload {
            Workload::Elections => Op::Lead,
            Workload::Registers => {
                let key = (self.count % 64) as u32;
                Op::Write { key, value: self.count, ticket: None }
            }
            // Use an uncontended lock, so that only the lock service is measured.
            Workload::Locks => Op::Acquire {
                lock: (self.count % (1 << 31)) as u32,
                owner: 1,
                attempt: self.count,
                ttl: Duration::from_secs(30),
                wait: Duration::ZERO,
            },
        }
    }
}
