//! Simulated machines that learn of each member list at different times, under client load and random faults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::sim::{Options, Sim, Stepped};
use cluster::{
    ClockFault, Cluster, Completion, Fault, LinkFault, Members, Node, NodeId, RequestId, Rng,
    Timestamp,
};

use crate::drills::Setup;
use crate::drills::store::Outcome;

const MACHINES: usize = 7;
/// The interval between client requests.
const TICK: Duration = Duration::from_millis(25);
/// The time after which the operator repairs all faults if a step is still incomplete.
const PATIENCE: Duration = Duration::from_secs(2);
/// The timeout for a step.
const DEADLINE: Duration = Duration::from_secs(30);

pub(super) type Config<P> = <<P as Pattern>::Node as Node>::Config;
pub(super) type Request<P> = <<P as Pattern>::Node as Node>::Request;
pub(super) type Response<P> = <<P as Pattern>::Node as Node>::Response;

/// The clients, the operator's requests and the checks of a pattern.
pub(super) trait Pattern {
    type Node: Node;
    /// The smallest number of members.
    const MEMBERS_MIN: usize = 1;

    fn config(&self, founders: &Members) -> Config<Self>;
    /// Returns the request that adds or removes `node`, so that the members are `next`.
    fn change(node: NodeId, next: &Members) -> Request<Self>;
    /// Returns whether `response` reports that the change to `next` is complete.
    fn is_changed(
        &mut self,
        sim: &Sim<Self::Node>,
        response: Response<Self>,
        next: &Members,
    ) -> Outcome<bool>;
    /// Returns client request number `number`.
    fn request(number: u64) -> Request<Self>;
    /// Records the end of a client request, and returns whether the request succeeded.
    fn record(&mut self, call: Call, response: Option<Response<Self>>) -> Outcome<bool>;
    /// Checks the invariants after a step of `node`.
    fn observe(&mut self, sim: &Sim<Self::Node>, node: NodeId) -> Outcome;
    /// Checks the history at the end of a run.
    fn finish(self) -> Outcome;
}

/// A client request that has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) number: u64,
    pub(super) began: Timestamp,
    pub(super) ended: Timestamp,
}

pub(super) struct Fleet<P: Pattern> {
    pub(super) sim: Sim<P::Node>,
    pub(super) rng: Rng,
    pattern: P,
    founders: Members,
    /// The newest member list.
    listed: Members,
    /// The listed nodes that have not received `listed` yet.
    uninformed: BTreeSet<NodeId>,
    /// The configuration of each machine in use. Removed machines keep running with their last list.
    started: BTreeMap<NodeId, Config<P>>,
    spare: Vec<NodeId>,
    /// The number and the start time of each client request in progress.
    calls: BTreeMap<RequestId, (u64, Timestamp)>,
    requests: u64,
    successes: u64,
}

fn list(nodes: impl IntoIterator<Item = NodeId>) -> Members {
    Members::new(nodes).expect("a few distinct ids")
}

/// Adds and removes machines in a random order. Sometimes two empty machines start at once.
pub(super) fn resize<P: Pattern>(setup: &Setup, pattern: P) -> Outcome {
    let mut fleet = Fleet::found(setup, pattern)?;
    let mut members = fleet.founders.clone();
    for _ in 0..6 {
        let may_leave = members.count() > P::MEMBERS_MIN;
        if may_leave && (fleet.spare.is_empty() || fleet.rng.chance(500_000)) {
            let node = members.as_slice()[fleet.rng.index(members.count())];
            members = list(members.others(node));
            fleet.change(node, &members)?;
            fleet.announce(members.clone());
        } else {
            let count = 1 + fleet.rng.index(2);
            for node in fleet.start_spares(count) {
                members = list(members.iter().chain([node]));
                fleet.change(node, &members)?;
            }
        }
    }
    fleet.finish()
}

// The operator's steps.
impl<P: Pattern> Fleet<P> {
    /// Starts a cluster of up to three machines with random ids.
    pub(super) fn found(setup: &Setup, pattern: P) -> Outcome<Self> {
        let mut rng = Rng::from_seed(setup.seed);
        let all = Members::first(MACHINES).expect("a valid count");
        let mut spare = all.as_slice().to_vec();
        rng.shuffle(&mut spare);
        let founders = list(spare.drain(..rng.index(5).clamp(P::MEMBERS_MIN, 3)));
        let config = pattern.config(&founders);
        let sim = Sim::new(config.clone(), all.clone(), Options::seeded(setup.seed));
        let mut fleet = Self {
            sim: sim.map_err(|invalid| invalid.to_string())?,
            rng,
            pattern,
            listed: founders.clone(),
            uninformed: BTreeSet::new(),
            started: BTreeMap::new(),
            founders: founders.clone(),
            spare,
            calls: BTreeMap::new(),
            requests: 0,
            successes: 0,
        };
        for node in all.iter() {
            let clock =
                ClockFault { drift_ppm: fleet.rng.below(80_000) as i32 - 40_000, jump_nanos: 0 };
            fleet.inject(&Fault::Wipe { node });
            fleet.inject(&Fault::Clock { node, clock });
        }
        // Discard the messages of the first boot.
        fleet.sim.poll(Timestamp::ZERO + TICK);
        founders.iter().for_each(|node| fleet.start(node, config.clone()));
        fleet.serve()?;
        Ok(fleet)
    }

    /// Lists and starts up to `count` empty machines, and returns their ids. Some are not configured to join.
    pub(super) fn start_spares(&mut self, count: usize) -> Vec<NodeId> {
        let nodes = self.spare.split_off(self.spare.len().saturating_sub(count));
        for &node in &nodes {
            self.announce(list(self.listed.iter().chain([node])));
            let config = self.pattern.config(&self.founders);
            let config = if self.rng.chance(500_000) { P::Node::joining(config) } else { config };
            self.start(node, config);
        }
        nodes
    }

    fn start(&mut self, node: NodeId, config: Config<P>) {
        self.sim.set_members(node, self.listed.clone());
        self.started.insert(node, config);
        self.restart(node);
    }

    fn announce(&mut self, listed: Members) {
        self.uninformed = listed.iter().collect();
        self.listed = listed;
    }

    /// Repeats a request until the members are `next`.
    fn change(&mut self, node: NodeId, next: &Members) -> Outcome {
        let (began, mut pending) = (self.sim.now(), None);
        while self.sim.now() < began + DEADLINE {
            match self.sim.now() < began + PATIENCE {
                true => self.disturb(),
                false => self.repair(),
            }
            let target = self.target();
            pending.get_or_insert_with(|| self.sim.submit(target, P::change(node, next)));
            if let Some(completion) = self.tick()?.pop() {
                pending = None;
                if let Ok(response) = completion.outcome
                    && self.pattern.is_changed(&self.sim, response, next)?
                {
                    return Ok(());
                }
            }
        }
        Err(format!("the members are not {:?} after {DEADLINE:?}", next.as_slice()))
    }

    /// Repairs all faults, and waits until clients are served.
    fn serve(&mut self) -> Outcome {
        let (deadline, goal) = (self.sim.now() + DEADLINE, self.successes + 12);
        while self.successes < goal {
            if self.sim.now() > deadline {
                return Err(format!("clients are not served after {DEADLINE:?} without faults"));
            }
            self.repair();
            self.tick()?;
        }
        Ok(())
    }

    /// Checks that the listed machines alone recover from a power loss, and checks the history.
    pub(super) fn finish(mut self) -> Outcome {
        self.inject(&Fault::PowerLoss);
        self.started.retain(|&node, _| self.listed.contains(node));
        self.serve()?;
        if let Some(refusal) = self.listed.iter().find_map(|node| self.sim.refusal(node)) {
            return Err(refusal.to_string());
        }
        for (number, began) in self.calls.into_values() {
            self.pattern.record(Call { number, began, ended: self.sim.now() }, None)?;
        }
        self.pattern.finish()
    }
}

// Load and faults.
impl<P: Pattern> Fleet<P> {
    pub(super) fn any_listed(&mut self) -> NodeId {
        self.listed.as_slice()[self.rng.index(self.listed.count())]
    }

    /// Returns a listed node that claims to lead, or else any listed node.
    pub(super) fn target(&mut self) -> NodeId {
        let leaders = Vec::from_iter(self.listed.iter().filter(|&it| self.sim.peek(it).leads()));
        self.rng.pick(&leaders).copied().unwrap_or_else(|| self.any_listed())
    }

    /// Sends a client request and advances the time. Returns the completions of all other requests.
    pub(super) fn tick(&mut self) -> Outcome<Vec<Completion<Response<P>>>> {
        let node = self.any_listed();
        if self.rng.chance(500_000) && self.uninformed.remove(&node) {
            self.sim.change_members(node, &self.listed);
        }
        let (target, now) = (self.target(), self.sim.now());
        self.requests += 1;
        self.calls.insert(self.sim.submit(target, P::request(self.requests)), (self.requests, now));
        let (mut verdict, mut others) = (Ok(()), Vec::new());
        while let Some(completion) = self.sim.poll_observed(now + TICK, |sim, step| {
            if let (Ok(()), Stepped::Node(node)) = (&verdict, step) {
                verdict = self.pattern.observe(sim, node);
            }
        }) {
            let Some((number, began)) = self.calls.remove(&completion.request) else {
                others.push(completion);
                continue;
            };
            let call = Call { number, began, ended: completion.at };
            self.successes += u64::from(self.pattern.record(call, completion.outcome.ok())?);
        }
        verdict.map(|()| others)
    }

    /// Sometimes injects or repairs a fault. A fault may outlast several changes.
    pub(super) fn disturb(&mut self) {
        let mut nodes = Vec::from_iter(self.started.keys().copied());
        self.rng.shuffle(&mut nodes);
        let node = nodes[0];
        let fault = match self.rng.below(80) {
            0 => Fault::Crash { node },
            1 => Fault::CrashAfter { node: self.target(), effects: self.rng.below(20) as u32 },
            2 | 3 if nodes.len() > 1 => {
                let others = nodes.split_off(1 + self.rng.index(nodes.len() - 1));
                nodes.extend(&self.spare);
                Fault::Partition { groups: vec![nodes, others] }
            }
            4 => Fault::Links(LinkFault {
                loss_ppm: 50_000,
                duplicate_ppm: 50_000,
                delay_ppm: 300_000,
                delay_max: 4 * TICK,
            }),
            5 | 6 => Fault::Heal,
            7..20 => return self.restart(node),
            _ => return,
        };
        self.inject(&fault);
    }

    fn repair(&mut self) {
        self.inject(&Fault::Heal);
        self.inject(&Fault::Links(LinkFault::default()));
        for node in Vec::from_iter(self.started.keys().copied()) {
            self.restart(node);
        }
    }

    fn restart(&mut self, node: NodeId) {
        if self.sim.node(node).is_none() {
            self.sim.set_config(self.started[&node].clone());
            self.inject(&Fault::Restart { node });
        }
    }

    fn inject(&mut self, fault: &Fault) {
        self.sim.inject(fault).expect("drills name only members");
    }
}
