//! Sends a script to a simulated cluster, and injects every kind of fault once.

mod client;
mod log;

use std::collections::VecDeque;
use std::time::Duration;

use cluster::sim::{Options, Sim};
use cluster::{Cluster, Emitted, Fault, LinkFault, Members, NodeId, Rng};
use raft::{Config, Event, Service, StateMachine};

use crate::failure::{FailureKind, Finding, Result};
use crate::panics;
use crate::run::Run;
use crate::script::StepOf;
use client::Client;
use log::Log;

const NODES: usize = 3;
const CLIENTS: usize = 3;
/// The virtual time after which a fault is healed, even if the clients have not sent its share of the steps.
const FAULT_TIME_MAX: Duration = Duration::from_secs(3);
/// The virtual time for which a healthy cluster may complete no call.
const STALL_MAX: Duration = Duration::from_secs(120);
/// The number of queries that every node answers at the end.
const FINAL_QUERIES: usize = 4;

#[derive(Clone, Copy)]
enum Scenario {
    LeaderCrash,
    FollowerCrash,
    PowerLoss,
    Partition,
    LossyLinks,
    Pause,
}

impl Scenario {
    const ALL: [Self; 6] = [
        Self::LeaderCrash,
        Self::FollowerCrash,
        Self::PowerLoss,
        Self::Partition,
        Self::LossyLinks,
        Self::Pause,
    ];

    /// Returns the faults that begin the scenario, and the fault that ends it. `nodes` starts with the leader.
    fn faults(self, nodes: &[NodeId]) -> (Vec<Fault>, Option<Fault>) {
        let crash = |node| (vec![Fault::Crash { node }], Some(Fault::Restart { node }));
        let node = nodes[0];
        match self {
            Self::LeaderCrash => crash(node),
            Self::FollowerCrash => crash(nodes[1]),
            Self::PowerLoss => {
                let restarts = nodes.iter().map(|&node| Fault::Restart { node });
                ([Fault::PowerLoss].into_iter().chain(restarts).collect(), None)
            }
            Self::Partition => {
                let groups = vec![vec![node], nodes[1..].to_vec()];
                (vec![Fault::Partition { groups }], Some(Fault::Heal))
            }
            Self::LossyLinks => {
                let lossy = LinkFault {
                    loss_ppm: 150_000,
                    duplicate_ppm: 100_000,
                    delay_ppm: 200_000,
                    delay_max: Duration::from_millis(80),
                };
                (vec![Fault::Links(lossy)], Some(Fault::Links(LinkFault::default())))
            }
            Self::Pause => (vec![Fault::Pause { node }], Some(Fault::Resume { node })),
        }
    }
}

/// Runs the scenarios in a random order, each with an equal share of `steps`, until every call has completed.
/// Appends the committed commands to `log`, even after a failure.
pub(crate) fn run<S: StateMachine>(
    config: Config<S>,
    seed: u64,
    steps: &[StepOf<S>],
    log: &mut Vec<StepOf<S>>,
) -> Result<Run> {
    // The log is so short that a node needs a snapshot after almost any fault.
    let config = config.with_snapshot_every(5).with_keep_behind(1).with_lag_max(4);
    let sim = Members::first(NODES)
        .and_then(|members| {
            Sim::new(config.with_entry_bytes_max(128 << 20), members, Options::seeded(seed))
        })
        .map_err(Finding::from_error(FailureKind::Error, "Starting the cluster"))?;
    let (mut rng, mut nodes) = (Rng::from_seed(seed), sim.members().to_vec());
    let clients = (0..CLIENTS).map(|label| Client::new(rng.fork(label as u64))).collect();
    let mut world = World {
        sim,
        log: Log::new(log),
        clients,
        steps,
        queue: VecDeque::new(),
        run: Run::default(),
    };
    world.finish_calls()?;

    let mut scenarios = Scenario::ALL;
    rng.shuffle(&mut scenarios);
    let share = |phase| steps.len() * phase / scenarios.len();
    for (phase, scenario) in scenarios.iter().enumerate() {
        rng.shuffle(&mut nodes);
        nodes.sort_by_key(|&node| !world.sim.peek(node).leads());
        let (begin, end) = scenario.faults(&nodes);
        world.inject(&begin);
        world.run.faults += 1;
        world.queue.extend((share(phase)..share(phase + 1)).map(|step| (step, None)));
        world.advance(FAULT_TIME_MAX, |world| world.queue.is_empty())?;
        // The next fault hits the last call at a random stage.
        world.advance(rng.span(Duration::ZERO..=Duration::from_millis(3)), |_| false)?;
        world.inject(end.as_slice());
    }
    world.finish_calls()?;

    let queries = (0..steps.len()).filter(|&step| steps[step].command().is_none());
    for step in queries.rev().take(FINAL_QUERIES) {
        world.queue.extend(nodes.iter().map(|&node| (step, Some(node))));
    }
    world.finish_calls()?;
    Ok(world.run)
}

struct World<'a, S: StateMachine> {
    sim: Sim<Service<S>>,
    log: Log<'a, S>,
    clients: Vec<Client>,
    steps: &'a [StepOf<S>],
    /// The positions of the steps that wait for a client, each with the node that must answer it, if any.
    queue: VecDeque<(usize, Option<NodeId>)>,
    run: Run,
}

impl<S: StateMachine> World<'_, S> {
    fn inject(&mut self, faults: &[Fault]) {
        for fault in faults {
            self.sim.inject(fault).expect("the simulator supports every fault");
        }
    }

    fn finish_calls(&mut self) -> Result<()> {
        let is_done =
            |world: &Self| world.queue.is_empty() && world.clients.iter().all(Client::is_idle);
        while !is_done(self) {
            let before = self.run.calls.len();
            self.advance(STALL_MAX, is_done)?;
            if !is_done(self) && self.run.calls.len() == before {
                let detail = format!("The healed cluster completed no call for {STALL_MAX:?}.");
                return Err(Finding::new(FailureKind::Error, detail));
            }
        }
        Ok(())
    }

    /// Runs the cluster and the clients for `span`, or until `is_done`.
    fn advance(&mut self, span: Duration, is_done: impl Fn(&Self) -> bool) -> Result<()> {
        let end = self.sim.now() + span;
        while self.sim.now() < end && !is_done(self) {
            let wake = self.clients.iter().map(Client::wake).fold(end, Ord::min);
            let poll = || Ok(self.sim.poll_observed(wake, |sim, _| self.log.observe(sim)));
            let completion = panics::catch(poll).inspect_err(|_| self.log.observe(&self.sim))?;
            for client in &mut self.clients {
                match &completion {
                    Some(completion) => {
                        client.receive::<S>(completion, self.steps, &mut self.run)?;
                    }
                    None => client.send_if_due(&mut self.sim, self.steps, &mut self.queue),
                }
            }
        }
        self.check_nodes()
    }

    fn check_nodes(&mut self) -> Result<()> {
        let broken = |detail| Err(Finding::new(FailureKind::Snapshot, detail));
        for Emitted { node, event, .. } in self.sim.take_emitted() {
            match event {
                Event::SnapshotInstalled { .. } => self.run.installs += 1,
                Event::SnapshotUnreadable { upto } => {
                    return broken(format!("{node} could not decode its own snapshot at {upto}."));
                }
                Event::SnapshotRefused { upto, reason } => {
                    return broken(format!(
                        "{node} could not restore the snapshot at {upto}: {reason}"
                    ));
                }
                _ => {}
            }
        }
        let refusal = self.sim.members().iter().find_map(|&node| self.sim.refusal(node));
        refusal
            .map_or(Ok(()), Err)
            .map_err(Finding::from_error(FailureKind::Error, "Booting a node"))
    }
}
