//! `dlock`, configured for short leases.

use std::time::Duration;

use ::dlock::invariants::{self, ServiceMonitor};
use ::dlock::{
    AttemptId, Config, Error, FencingToken, LockInfo, Owner, Reply, Request, Resource, ServiceNode,
};
use ::raft::invariants::StepMonitor;
use cluster::Node;

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::implementation::{Implementation, NODE_WORLDS, Workload, majority, start_with};
use crate::native::NativeClient;
use crate::native::dlock::{LockClient, records::RecordClient};
use crate::operations::{Answer, Membership, Op, Outcome, Refusal};
use crate::settings::{self, Draws};
use crate::sometimes::{CoverageMonitor, Marks, dlock as sometimes};
use crate::system::{Kept, Pattern, Seen};
use crate::view::NodeView;

/// Returns `dlock` with a lower minimum TTL, a shorter timeout for silent waiters, and snapshots that are frequent
/// enough for a run of a few seconds to take many.
pub fn dlock() -> Implementation {
    with(config()).among_processes::<Locks>(config())
}

/// Returns the configuration of [`dlock()`].
pub fn config() -> Config {
    let config = Config::default().with_ttl_min(Duration::from_millis(100));
    let config = config.with_waiter_silence_max(Duration::from_secs(1));
    config.with_snapshot_every(40).with_keep_behind(8)
}

/// Returns `dlock` with the given configuration.
pub fn with(config: Config) -> Implementation {
    Implementation {
        name: "dlock",
        summary: "a lock table replicated by raft; leases and fencing tokens",
        claims: &[
            Guarantee::ElectionSafety,
            Guarantee::LeaderAgreement,
            Guarantee::LogMatching,
            Guarantee::LeaderCompleteness,
            Guarantee::StateMachineSafety,
            Guarantee::LeaseExclusion,
            Guarantee::FencedMutualExclusion,
            Guarantee::ExactlyOnce,
            Guarantee::Linearizability,
            Guarantee::DeadlockFreedom,
            Guarantee::FirstComeFirstServed,
            Guarantee::Availability,
        ],
        // No lock service can guarantee this, because a client that is paused past its lease does not notice.
        disclaims: &[Guarantee::MutualExclusion],
        workload: Workload::Locks,
        reads: &[],
        reconfigures: false,
        witness: |_| false,
        worlds: NODE_WORLDS,
        nodes: 5,
        service_needs: majority,
        grace: Duration::from_millis(1_200),
        start: start_with::<Locks>(config),
        serve: None,
    }
}

/// Adapts the requests, replies and invariants of [`dlock()`] to the suite.
struct Locks;

fn resource(lock: u32) -> Resource {
    Resource::new(format!("lock {lock}"))
}

fn owner(owner: u32) -> Owner {
    Owner::new(format!("client {owner}"))
}

impl Pattern for Locks {
    type Node = ServiceNode;
    type Monitor = CoverageMonitor<(ServiceMonitor, StepMonitor), sometimes::Last>;

    const SOMETIMES: &'static [&'static str] = sometimes::CATALOGUE;

    fn request(op: Op) -> <ServiceNode as Node>::Request {
        let request = match op {
            Op::Acquire { lock, owner: who, attempt, ttl, wait } => {
                let (resource, owner) = (resource(lock), owner(who));
                let (attempt, ttl) = (AttemptId::new(attempt), Some(ttl));
                if wait.is_zero() {
                    Request::TryAcquire { resource, owner, attempt, ttl }
                } else {
                    Request::Acquire { resource, owner, attempt, ttl, wait }
                }
            }
            Op::Renew { lock, owner: who, token, ttl } => Request::Renew {
                resource: resource(lock),
                owner: owner(who),
                token: FencingToken::new(token),
                ttl: Some(ttl),
            },
            Op::Release { lock, owner: who, token } => Request::Release {
                resource: resource(lock),
                owner: owner(who),
                token: FencingToken::new(token),
                attempt: None,
            },
            Op::Inspect { lock } => Request::Info { resource: resource(lock) },
            Op::Change(Membership::Renewed(node)) => Request::Readmit { node },
            _ => unreachable!("a lock workload asks for locks"),
        };
        request.into()
    }

    fn farewell() -> Option<<ServiceNode as Node>::Request> {
        Some(Request::HandOver.into())
    }

    fn answer(response: <ServiceNode as Node>::Response) -> Answer {
        match response.into_released().expect("only native clients send other requests") {
            Ok(Reply::Acquired(grant)) => Ok(Outcome::Acquired {
                token: grant.token.get(),
                arrival: grant.arrival.get(),
                valid_for: grant.valid_for,
            }),
            Ok(Reply::Renewed { valid_for, .. }) => Ok(Outcome::Renewed { valid_for }),
            Ok(Reply::Released { remaining_holds }) => {
                Ok(Outcome::Released { holds_left: remaining_holds })
            }
            Ok(Reply::Info(info)) => {
                Ok(Outcome::Holder { token: info.map(|info| info.token.get()) })
            }
            Ok(Reply::MembersChanged) => Ok(Outcome::Changed),
            Ok(_) => Err(Refusal::Unknown),
            Err(error) => Err(match error {
                Error::Held { .. } | Error::WaitTimedOut | Error::Cancelled => Refusal::Busy,
                Error::QueueFull { .. } | Error::TooManyHolds { .. } => Refusal::Busy,
                Error::NotHolder | Error::StaleToken { .. } | Error::InvalidTtl { .. } => {
                    Refusal::NotHolder
                }
                Error::NotLeader { leader } => Refusal::NotLeader(leader),
                Error::Overloaded | Error::TooLarge { .. } => Refusal::Unavailable,
                Error::Unknown
                | Error::NotHandedOver
                | Error::NotReadmitted
                | Error::NotRemoved => Refusal::Unknown,
            }),
        }
    }

    fn kept((_, node, _): Seen<'_, Self::Node>) -> Vec<Kept> {
        let table = node.table();
        let shown = |info: LockInfo| {
            let (lock, owner, token) = (info.resource, info.owner, info.token.get());
            let left = info.remaining.as_millis();
            let note =
                format!("{owner} holds {lock} by token {token}, for {left} ms unless renewed");
            let who = owner.as_str().replace("client ", "c");
            Kept::new(format!("{who} #{token}"), note)
        };
        table.list(table.time()).into_iter().map(shown).collect()
    }

    fn view((_, node, now): Seen<'_, Self::Node>) -> NodeView {
        NodeView::of_raft(node.raft(), now)
    }

    fn vary(draws: Draws<Config>) -> Draws<Config> {
        settings::dlock::vary(draws)
    }

    fn native() -> Option<Box<dyn NativeClient<Self::Node>>> {
        Some(Box::new(LockClient::default()))
    }

    fn companion() -> Option<Box<dyn NativeClient<Self::Node>>> {
        Some(Box::new(RecordClient::default()))
    }

    fn asked(request: &<ServiceNode as Node>::Request) -> Option<usize> {
        request.as_released().ok().map(sometimes::asked)
    }

    fn notice_gauges(gauges: &[(&'static str, u64)], marks: &mut Marks) {
        sometimes::notice_gauges(gauges, marks);
    }

    fn recovers(node: &Self::Node, recovered: Self::Node) -> Result<(), Violation> {
        invariants::service_recovers(node, recovered)
            .map_err(|broken| Violation::new(Guarantee::StateMachineSafety, broken.what))
    }

    fn marks(coverage: &Self::Monitor) -> Marks {
        coverage.marks
    }

    fn observe(
        coverage: &mut Self::Monitor,
        stepped: Seen<'_, Self::Node>,
        all: &mut dyn Iterator<Item = Seen<'_, Self::Node>>,
    ) -> Result<(), Violation> {
        let (id, node, now) = stepped;
        let (last, marks) = coverage.of(id);
        sometimes::notice(last, stepped, marks);
        let (monitor, steps) = &mut coverage.monitor;
        monitor.observe_node(id, node).map_err(|broken| {
            let otherwise = match broken.guarantee {
                "fencing" => Guarantee::FencedMutualExclusion,
                _ => Guarantee::StateMachineSafety,
            };
            super::violation(broken.guarantee, broken.what, otherwise)
        })?;
        let cores = all.map(|(id, node, now)| (id, node.raft(), now));
        super::raft::check_step(steps, (id, node.raft(), now), cores)
    }
}
