//! `bully`, in guarded and textbook mode.

pub(crate) mod candidates;
pub(crate) mod electing;

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use ::bully::invariants::{self, Monitor, StepMonitor};
use ::bully::{
    Answer as BullyAnswer, Bully, Config, Error, Mode, Reconfigurable, ReconfigurableConfig,
    Request, Response,
};
use cluster::{InvalidConfig, Members, Node};

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::implementation::{Implementation, NODE_WORLDS, Workload, World, majority, start_with};
use crate::native::NativeClient;
use crate::native::bully::{ElectionClient, voters::VoterClient};
use crate::operations::{Answer, Op, Outcome, Refusal};
use crate::settings::{self, Draws};
use crate::sometimes::{CoverageMonitor, Marks, bully as sometimes};
use crate::system::{Kept, Pattern, Seen};
use crate::view::NodeView;
use electing::Electing;

pub use candidates::candidates;

/// Returns `bully` in its default guarded mode, with majorities, epochs and leases.
///
/// The nodes are [`Reconfigurable`], as in the program. That type delays every message until the disk is synced, so odd
/// seeds in the simulator run the library's plain node instead.
pub fn guarded() -> Implementation {
    let plain = with(Config::default());
    let start_plain = Arc::clone(&plain.start);
    Implementation {
        start: Arc::new(move |setting| match setting.world {
            World::Sim if !setting.sim.seed.is_multiple_of(2) => start_plain(setting),
            _ => start_with::<Elections<Reconfigurable>>(founding(
                Config::default(),
                setting.nodes,
            )?)(setting),
        }),
        ..plain
    }
    .among_processes_each::<Elections<Reconfigurable>>(|nodes| {
        founding(Config::default(), nodes).expect("the cluster has started")
    })
}

/// Returns the configuration of a cluster in which all `nodes` vote.
fn founding(config: Config, nodes: usize) -> Result<ReconfigurableConfig, InvalidConfig> {
    Ok(ReconfigurableConfig::new(config, Members::first(nodes)?))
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

impl Electing for Bully {
    fn core(&self) -> &Bully {
        self
    }

    fn request(request: &Request) -> Option<&Request> {
        Some(request)
    }

    fn response(response: Response) -> Option<Response> {
        Some(response)
    }

    fn vary(draws: Draws<Config>) -> Draws<Config> {
        settings::bully::vary(draws)
    }

    fn companion() -> Option<Box<dyn NativeClient<Self>>> {
        None
    }
}

impl Electing for Reconfigurable {
    fn core(&self) -> &Bully {
        self.core()
    }

    fn request(request: &Self::Request) -> Option<&Request> {
        request.as_released().ok()
    }

    fn response(response: Self::Response) -> Option<Response> {
        response.into_released().ok()
    }

    fn vary(draws: Draws<ReconfigurableConfig>) -> Draws<ReconfigurableConfig> {
        let nodes = draws.nodes();
        let varied = settings::bully::vary(draws.map(|config| config.election().clone()));
        varied.map(|config| founding(config, nodes).expect("the cluster has started"))
    }

    fn companion() -> Option<Box<dyn NativeClient<Self>>> {
        Some(Box::new(VoterClient::default()))
    }
}

/// Adapts the requests, replies and invariants of `bully` to the suite.
struct Elections<N = Bully>(PhantomData<fn() -> N>);

impl<N: Electing> Pattern for Elections<N> {
    type Node = N;
    type Monitor = CoverageMonitor<(Monitor, StepMonitor), sometimes::Last>;

    const SOMETIMES: &'static [&'static str] = sometimes::CATALOGUE;

    fn request(op: Op) -> N::Request {
        match op {
            Op::Lead => Request::Lead.into(),
            _ => unreachable!("an election workload asks for leaders"),
        }
    }

    fn farewell() -> Option<N::Request> {
        Some(Request::Resign.into())
    }

    fn answer(response: N::Response) -> Answer {
        match N::response(response).expect("only native clients send other requests") {
            Ok(BullyAnswer::Leading { epoch, valid_for: Duration::ZERO }) => {
                Ok(Outcome::Leading(epoch))
            }
            Ok(BullyAnswer::Leading { epoch, valid_for }) => Ok(Outcome::Lead { epoch, valid_for }),
            Ok(BullyAnswer::Leader { .. } | BullyAnswer::Resigned) => Err(Refusal::Unknown),
            Err(Error::NotLeader { leader }) => Err(Refusal::NotLeader(leader)),
        }
    }

    fn kept((_, node, now): Seen<'_, Self::Node>) -> Vec<Kept> {
        let lease = node.core().lease_left(now).map(|left| {
            let left = left.as_millis();
            Kept::new(format!("lease {left} ms"), format!("may lead for {left} ms more"))
        });
        lease.into_iter().collect()
    }

    fn view((_, node, now): Seen<'_, Self::Node>) -> NodeView {
        let node = node.core();
        let deadline = node.deadline().filter(|_| node.elected_epoch().is_none());
        let election_in = deadline.map(|at| at.since(now.monotonic));
        NodeView { log: None, election_in, lease_left: node.lease_left(now) }
    }

    fn vary(draws: Draws<N::Config>) -> Draws<N::Config> {
        N::vary(draws)
    }

    fn native() -> Option<Box<dyn NativeClient<Self::Node>>> {
        Some(Box::new(ElectionClient::default()))
    }

    fn companion() -> Option<Box<dyn NativeClient<N>>> {
        N::companion()
    }

    fn asked(request: &N::Request) -> Option<usize> {
        N::request(request).map(sometimes::asked)
    }

    fn recovers(node: &Self::Node, recovered: Self::Node) -> Result<(), Violation> {
        invariants::recovers(node.core(), recovered.core())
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
        let (id, node, now) = stepped;
        let (last, marks) = coverage.of(id);
        sometimes::notice(last, (id, node.core(), now), marks);
        let (monitor, steps) = &mut coverage.monitor;
        let ids_and_nodes = Vec::from_iter(all.map(|(id, node, now)| (id, node.core(), now)));
        let running = Vec::from_iter(ids_and_nodes.iter().map(|&(_, node, now)| (node, now)));
        monitor.observe(ids_and_nodes.into_iter()).and(steps.observe(&running)).map_err(|broken| {
            super::violation(broken.guarantee, broken.what, Guarantee::ElectionSafety)
        })
    }
}
