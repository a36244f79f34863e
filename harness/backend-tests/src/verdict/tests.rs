//! Checks in virtual time that defective lock services fail the scripts.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cluster::{
    Cluster, Completion, Epoch, Fault, NodeId, NodeState, RequestId, Role, Standing, Timestamp,
    Unsupported,
};
use failures::operations::{Answer, Op, Outcome, Refusal};

use super::*;
use crate::network::node;

const MEMBERS: [NodeId; 4] = [node(0), node(1), node(2), node(3)];
const SERVER: NodeId = MEMBERS[3];

/// A lock service without expiry, which calls `on_crash` when its server crashes.
#[derive(Clone, Default)]
struct Service {
    on_crash: Option<fn(&mut Self)>,
    is_silent: bool,
    delay: Duration,
    holders: BTreeMap<u32, u64>,
    token: u64,
    requests: u64,
    now: Timestamp,
    replies: VecDeque<Completion<Answer>>,
}

impl Service {
    fn answer(&mut self, op: &Op) -> Answer {
        match *op {
            Op::Acquire { lock, .. } if self.holders.contains_key(&lock) => Err(Refusal::Busy),
            Op::Acquire { lock, ttl, .. } => {
                self.token += 1;
                self.holders.insert(lock, self.token);
                Ok(Outcome::Acquired { token: self.token, arrival: 0, valid_for: ttl })
            }
            Op::Renew { ttl, .. } => Ok(Outcome::Renewed { valid_for: ttl }),
            Op::Release { lock, .. } => {
                self.holders.remove(&lock);
                Ok(Outcome::Released { holds_left: 0 })
            }
            _ => Err(Refusal::Unavailable),
        }
    }
}

impl Cluster for Service {
    type Request = Op;
    type Response = Answer;

    fn members(&self) -> &[NodeId] {
        &MEMBERS
    }

    fn now(&self) -> Timestamp {
        self.now
    }

    fn submit(&mut self, _: NodeId, op: Op) -> RequestId {
        self.requests += 1;
        let (request, outcome) = (RequestId::new(0, self.requests), Ok(self.answer(&op)));
        self.replies.push_back(Completion { request, at: self.now, outcome });
        request
    }

    fn poll(&mut self, until: Timestamp) -> Option<Completion<Answer>> {
        self.now = until + self.delay;
        self.replies.pop_front().filter(|_| !self.is_silent)
    }

    fn state(&mut self, _: NodeId) -> NodeState {
        NodeState::Up(Standing { role: Role::Follower, epoch: Epoch::ZERO, leader: Some(SERVER) })
    }

    fn inject(&mut self, fault: &Fault) -> Result<(), Unsupported> {
        if let (Fault::Crash { node: SERVER }, Some(on_crash)) = (fault, self.on_crash) {
            on_crash(self);
        }
        Ok(())
    }
}

impl SystemUnderTest for Service {}

/// Returns the violated claims, or the reason why the run proves nothing.
fn run(scenario: &str, topology: Topology, service: Service) -> Result<Vec<Guarantee>, String> {
    let mut implementation = crate::BACKENDS[0].implementation();
    implementation.start = Arc::new(move |_| Ok(Box::new(service.clone())));
    let script = SCRIPTS.iter().find(|it| it.scenario == scenario).unwrap();
    match (Runner { implementation, topology, seed: 1, idle: None }).cell(script).verdict {
        Verdict::Judged { broken, .. } => Ok(broken.iter().map(|it| it.guarantee).collect()),
        Verdict::Vacuous { why, .. } | Verdict::CannotTake { why } => Err(why),
    }
}

fn crashing(on_crash: fn(&mut Service)) -> Service {
    Service { on_crash: Some(on_crash), ..Service::default() }
}

#[test]
fn each_defect_violates_its_guarantee() {
    assert_eq!(run("power-loss", Topology::Majority, Service::default()), Ok(vec![]));
    for (scenario, service, guarantee) in [
        ("power-loss", crashing(|it| it.holders.clear()), Guarantee::LeaseExclusion),
        ("power-loss", crashing(|it| it.token = 0), Guarantee::FencedMutualExclusion),
        ("power-loss", crashing(|it| it.is_silent = true), Guarantee::Availability),
        ("lock-holder-crash", Service::default(), Guarantee::DeadlockFreedom),
    ] {
        // The weakest topology also claims these guarantees in a run without a failover.
        let broken = run(scenario, Topology::AsynchronousStandby, service).unwrap();
        assert!(broken.contains(&guarantee), "{guarantee} in {broken:?}");
    }
}

#[test]
fn run_without_progress_is_vacuous() {
    let silent = Service { is_silent: true, ..Service::default() };
    assert!(
        run("power-loss", Topology::Majority, silent).unwrap_err().contains("before any fault")
    );
}

#[test]
fn missed_deadline_on_a_starved_machine_is_vacuous() {
    let starved = crashing(|it| (it.is_silent, it.delay) = (true, Duration::from_secs(1)));
    assert!(run("power-loss", Topology::Majority, starved).unwrap_err().contains("1s late"));
}

#[test]
fn failover_must_lose_a_lock_exactly_if_replication_is_asynchronous() {
    let failover = |topology, service| run("leader-crash", topology, service);
    let lossy = crashing(|it| it.holders.clear());
    assert_eq!(failover(Topology::AsynchronousStandby, lossy.clone()), Ok(vec![]));
    assert!(
        failover(Topology::SynchronousStandby, lossy).unwrap().contains(&Guarantee::LeaseExclusion)
    );
    assert!(
        failover(Topology::AsynchronousStandby, Service::default())
            .unwrap_err()
            .contains("did not violate")
    );
}
