//! `bully`, in guarded and textbook mode.

use std::time::Duration;

use ::bully::invariants::{self, Monitor};
use ::bully::{Answer as BullyAnswer, Bully, Config, Error, Mode, Request, Response};
use cluster::Node as _;

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::implementation::{Implementation, NODE_WORLDS, Workload, majority, start_with};
use crate::native::{NativeClient, bully::ElectionClient};
use crate::operations::{Answer, Op, Outcome, Refusal};
use crate::settings::{self, Draws};
use crate::sometimes::{CoverageMonitor, Marks, bully as sometimes};
use crate::system::{Kept, Pattern, Seen};
use crate::view::NodeView;

/// Returns `bully` in its default guarded mode, with majorities, epochs and leases.
pub fn guarded() -> Implementation {
    with(Config::default()).among_processes::<Elections>(Config::default())
}

/// Returns guarded `bully` with the given configuration.
pub fn with(config: Config) -> Implementation {
    Implementation {
        name: "bully",
        summary: "the highest live id leads, with a majority's votes and while its lease lasts",
        claims: &[
            Guarantee::ElectionSafety,
            Guarantee::NoSplitBrain,
            Guarantee::LeaderAgreement,
            Guarantee::HighestLeads,
            Guarantee::LeaseExclusion,
            Guarantee::Availability,
        ],
        disclaims: &[],
        workload: Workload::Elections,
        reads: &[],
        reconfigures: false,
        witness: |_| false,
        worlds: NODE_WORLDS,
        nodes: 5,
        service_needs: majority,
        grace: Duration::from_millis(1_500),
        start: start_with::<Elections>(config),
        serve: None,
    }
}

/// Returns textbook `bully`, in which a node becomes leader if no node with a higher id responds.
pub fn textbook() -> Implementation {
    let config = Config::default().with_mode(Mode::Textbook);
    textbook_with(config.clone()).among_processes::<Elections>(config)
}

/// Returns textbook `bully`, with all other settings taken from `config`.
pub fn textbook_with(config: Config) -> Implementation {
    Implementation {
        name: "bully-textbook",
        summary: "a node leads if no higher id responds; no majority, no lease",
        claims: &[Guarantee::LeaderAgreement, Guarantee::HighestLeads, Guarantee::Availability],
        disclaims: &[Guarantee::ElectionSafety, Guarantee::NoSplitBrain],
        ..with(config.with_mode(Mode::Textbook))
    }
}

/// Adapts the requests, replies and invariants of `bully` to the suite.
struct Elections;

impl Pattern for Elections {
    type Node = Bully;
    type Monitor = CoverageMonitor<Monitor, sometimes::Last>;

    const SOMETIMES: &'static [&'static str] = sometimes::CATALOGUE;

    fn request(op: Op) -> Request {
        match op {
            Op::Lead => Request::Lead,
            _ => unreachable!("an election workload asks for leaders"),
        }
    }

    fn farewell() -> Option<Request> {
        Some(Request::Resign)
    }

    fn answer(response: Response) -> Answer {
        match response {
            Ok(BullyAnswer::Leading { epoch, valid_for: Duration::ZERO }) => {
                Ok(Outcome::Leading(epoch))
            }
            Ok(BullyAnswer::Leading { epoch, valid_for }) => Ok(Outcome::Lead { epoch, valid_for }),
            Ok(BullyAnswer::Leader { .. } | BullyAnswer::Resigned) => Err(Refusal::Unknown),
            Err(Error::NotLeader { leader }) => Err(Refusal::NotLeader(leader)),
        }
    }

    fn kept((_, node, now): Seen<'_, Self::Node>) -> Vec<Kept> {
        let lease = node.lease_left(now).map(|left| {
            let left = left.as_millis();
            Kept::new(format!("lease {left} ms"), format!("may lead for {left} ms more"))
        });
        lease.into_iter().collect()
    }

    fn view((_, node, now): Seen<'_, Self::Node>) -> NodeView {
        let deadline = node.deadline().filter(|_| node.elected_epoch().is_none());
        let election_in = deadline.map(|at| at.since(now.monotonic));
        NodeView { log: None, election_in, lease_left: node.lease_left(now) }
    }

    fn vary(draws: Draws<Config>) -> Draws<Config> {
        settings::bully::vary(draws)
    }

    fn native() -> Option<Box<dyn NativeClient<Self::Node>>> {
        Some(Box::new(ElectionClient::default()))
    }

    fn asked(request: &Request) -> Option<usize> {
        Some(sometimes::asked(request))
    }

    fn recovers(node: &Self::Node, recovered: Self::Node) -> Result<(), Violation> {
        invariants::recovers(node, &recovered)
            .map_err(|broken| Violation::new(Guarantee::ElectionSafety, broken.what))
    }

    fn marks(coverage: &Self::Monitor) -> Marks {
        coverage.marks
    }

    fn notice_gauges(gauges: &[(&'static str, u64)], marks: &mut Marks) {
        sometimes::notice_gauges(gauges, marks);
    }

    fn observe(
        coverage: &mut Self::Monitor,
        stepped: Seen<'_, Self::Node>,
        all: &mut dyn Iterator<Item = Seen<'_, Self::Node>>,
    ) -> Result<(), Violation> {
        let (id, ..) = stepped;
        let (last, marks) = coverage.of(id);
        sometimes::notice(last, stepped, marks);
        coverage.monitor.observe(all).map_err(|broken| {
            super::violation(broken.guarantee, broken.what, Guarantee::ElectionSafety)
        })
    }
}
