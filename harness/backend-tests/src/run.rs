//! A run in progress: the steps that scripts are made of.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use cluster::{Fault, NodeId, NodeState, Rng};
use failures::checkers::guarantee::{Guarantee, Violation};
use failures::checkers::history::History;
use failures::system::SystemUnderTest;

use crate::catalogue::Topology;
use crate::network::{CLIENTS, node};
use crate::worker::{Behavior, Worker};

/// The limit of the wait for an expected event. It includes the restart of an engine on a busy machine.
const DEADLINE: Duration = Duration::from_secs(120);
const TICK: Duration = Duration::from_millis(20);
/// The scheduling delay at which a client may be unable to acquire a lock within its lease.
const STARVED: Duration = Duration::from_millis(300);
/// The number of grants to each client that counts as progress. The first may predate the last fault.
const GRANTS: u64 = 3;

/// The reason why a script ended early.
pub(crate) enum Stop {
    Violated(Violation),
    /// The run proves nothing.
    Vacuous(String),
}

pub(crate) type Step<T = ()> = Result<T, Stop>;

pub(crate) struct Run<'a> {
    pub(crate) topology: Topology,
    pub(crate) workers: Vec<Worker>,
    /// The number of faults so far, without repairs.
    pub(crate) faults: u64,
    subject: &'a mut dyn SystemUnderTest,
    history: History,
    crashed: BTreeSet<NodeId>,
    /// The longest scheduling delay during the last wait.
    delay: Duration,
    rng: Rng,
}

/// Returns a lock that no run has used. Runs share an engine, which keeps their locks.
pub(crate) fn new_lock() -> u32 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

pub(crate) fn clients() -> [NodeId; CLIENTS] {
    std::array::from_fn(node)
}

impl<'a> Run<'a> {
    pub(crate) fn new(subject: &'a mut dyn SystemUnderTest, topology: Topology, seed: u64) -> Self {
        let (history, crashed, workers, delay) = Default::default();
        Self {
            topology,
            workers,
            faults: 0,
            subject,
            history,
            crashed,
            delay,
            rng: Rng::from_seed(seed),
        }
    }

    /// Executes `script` while all clients contend for a lock. Every client must make progress before and afterwards.
    pub(crate) fn execute(&mut self, script: fn(&mut Run<'_>) -> Step) -> Step {
        let lock = new_lock();
        for node in clients() {
            // A new process has none of the guards and calls of the previous run.
            self.apply(&Fault::Crash { node })?;
            self.apply(&Fault::Restart { node })?;
            self.spawn(node, lock, Behavior::Contend);
        }
        self.await_progress(&clients())?;
        script(self)?;
        self.history.healed = Some(self.subject.now());
        self.await_progress(&clients())
    }

    pub(crate) fn into_history(mut self) -> History {
        let now = self.subject.now();
        self.workers.iter_mut().for_each(|worker| worker.abandon(now, &mut self.history));
        self.history
    }

    pub(crate) fn members(&self) -> Vec<NodeId> {
        self.subject.members().to_vec()
    }

    pub(crate) fn servers(&self) -> Vec<NodeId> {
        self.members().split_off(CLIENTS)
    }

    pub(crate) fn leader(&mut self) -> Step<NodeId> {
        let leader = self.subject.state(node(0)).standing().and_then(|it| it.leader);
        leader.ok_or_else(|| Stop::Vacuous("the engine has no leader to target".to_owned()))
    }

    /// Starts a worker, and returns its index.
    pub(crate) fn spawn(&mut self, client: NodeId, lock: u32, behavior: Behavior) -> usize {
        let index = self.workers.len();
        self.workers.push(Worker::new(client, index as u32, lock, behavior));
        index
    }

    pub(crate) fn inject(&mut self, fault: Fault) -> Step {
        let is_repair = matches!(fault, Fault::Restart { .. } | Fault::Resume { .. } | Fault::Heal);
        self.faults += u64::from(!is_repair);
        self.apply(&fault)
    }

    fn apply(&mut self, fault: &Fault) -> Step {
        match *fault {
            Fault::Crash { node } => {
                self.crashed.insert(node);
                for worker in self.workers.iter_mut().filter(|it| it.node == node) {
                    let now = self.subject.now();
                    // A directory ends the leases of a process that has died.
                    if let Some(hold) =
                        worker.held.as_mut().filter(|_| self.topology == Topology::Serverless)
                    {
                        hold.lease_until = hold.lease_until.min(now);
                    }
                    worker.abandon(now, &mut self.history);
                }
            }
            Fault::Restart { node } => drop(self.crashed.remove(&node)),
            _ => {}
        }
        self.subject.inject(fault).map_err(|error| Stop::Vacuous(error.to_string()))
    }

    /// Runs the workers until `condition` holds, for at most `limit`. Returns whether it holds.
    pub(crate) fn advance(
        &mut self,
        limit: Duration,
        condition: impl Fn(&[Worker]) -> bool,
    ) -> bool {
        let deadline = self.subject.now() + limit;
        self.delay = Duration::ZERO;
        while !condition(&self.workers) && self.subject.now() < deadline {
            let tick = self.subject.now() + TICK;
            let completion = self.subject.poll(tick);
            self.delay = self.delay.max(self.subject.now().since(tick));
            for worker in self.workers.iter_mut().filter(|it| !self.crashed.contains(&it.node)) {
                if let Some(completion) = &completion {
                    worker.complete(
                        completion,
                        self.subject.now(),
                        &mut self.history,
                        &mut self.rng,
                    );
                }
                worker.act(self.subject, &mut self.history, &mut self.rng);
            }
        }
        condition(&self.workers)
    }

    /// Runs the workers until `event` has occurred. After a fault, its absence violates `guarantee`.
    pub(crate) fn expect(
        &mut self,
        guarantee: Guarantee,
        event: &str,
        condition: impl Fn(&[Worker]) -> bool,
    ) -> Step {
        if self.advance(DEADLINE, condition) {
            return Ok(());
        }
        let what = format!("waited {DEADLINE:?} for {event}");
        let mut running = self.members().into_iter().filter(|it| !self.crashed.contains(it));
        Err(match running.find(|&it| self.subject.state(it) == NodeState::Down) {
            Some(node) => Stop::Vacuous(format!("{what}, but {node} has exited")),
            None if self.faults == 0 => Stop::Vacuous(format!("{what}, before any fault")),
            None if self.delay >= STARVED => {
                Stop::Vacuous(format!("{what}, but threads woke up to {:.0?} late", self.delay))
            }
            None => Stop::Violated(Violation::new(guarantee, what)),
        })
    }

    /// Waits until each of `clients` has acquired the contended lock several more times.
    pub(crate) fn await_progress(&mut self, clients: &[NodeId]) -> Step {
        let is_awaited =
            |it: &Worker| it.behavior == Behavior::Contend && clients.contains(&it.node);
        let goal = |it: &Worker| if is_awaited(it) { it.grants + GRANTS } else { 0 };
        let goals: Vec<_> = self.workers.iter().map(goal).collect();
        self.expect(Guarantee::Availability, &format!("grants to each of {clients:?}"), |workers| {
            workers.iter().zip(&goals).all(|(worker, &goal)| worker.grants >= goal)
        })
    }
}
