//! `bully` with electors, which campaign only on behalf of their clients.

use std::sync::Arc;
use std::time::Duration;

use ::bully::invariants::Monitor;
use ::bully::{
    CandidateReply, CandidateRequest, Config, Elector, Reconfigurable, ReconfigurableConfig,
};
use cluster::Node;

use super::electing::Electing;
use super::{Elections, founding, with};
use crate::checkers::guarantee::{Guarantee, Violation};
use crate::implementation::{Implementation, World};
use crate::implementations::violation;
use crate::native::NativeClient;
use crate::native::bully::candidates::{CandidateClient, SHARED_TICKET, unwrap, wrap};
use crate::native::bully::voters::VoterClient;
use crate::operations::{Answer, Op, Outcome, Refusal};
use crate::settings::Draws;
use crate::system::{InSim, Kept, Pattern, Seen};
use crate::view::NodeView;

/// The name of the implementation.
pub(crate) const CANDIDATES: &str = "bully-candidates";

/// Returns `bully` as `bully run --candidates` runs it.
pub fn candidates() -> Implementation {
    Implementation {
        name: CANDIDATES,
        summary: "a node campaigns only while a candidate waits, and gives each epoch to one candidate",
        // A cluster without candidates has no leader.
        claims: &[
            Guarantee::ElectionSafety,
            Guarantee::NoSplitBrain,
            Guarantee::LeaseExclusion,
            Guarantee::Availability,
        ],
        worlds: &[World::Sim],
        start: Arc::new(|setting| {
            Ok(Box::new(InSim::<Candidates>::start(
                founding(Config::default(), setting.nodes)?,
                setting,
            )?))
        }),
        ..with(Config::default())
    }
}

/// Adapts the requests, replies and invariants of [`candidates`] to the suite.
struct Candidates;

impl Pattern for Candidates {
    type Node = Reconfigurable<Elector>;
    type Monitor = Monitor;

    fn request(_: Op) -> <Self::Node as Node>::Request {
        wrap(CandidateRequest::Campaign {
            ticket: SHARED_TICKET,
            value: String::new(),
            wait: Duration::ZERO,
        })
    }

    fn answer(response: <Self::Node as Node>::Response) -> Answer {
        match unwrap(response) {
            Some(CandidateReply::Leading { epoch, valid_for }) => {
                Ok(Outcome::Lead { epoch, valid_for })
            }
            _ => Err(Refusal::NotLeader(None)),
        }
    }

    fn farewell() -> Option<<Self::Node as Node>::Request> {
        Some(::bully::Request::Resign.into())
    }

    fn vary(draws: Draws<ReconfigurableConfig>) -> Draws<ReconfigurableConfig> {
        Reconfigurable::vary(draws)
    }

    fn native() -> Option<Box<dyn NativeClient<Self::Node>>> {
        Some(Box::new(CandidateClient::default()))
    }

    fn companion() -> Option<Box<dyn NativeClient<Self::Node>>> {
        Some(Box::new(VoterClient::default()))
    }

    fn kept((id, node, now): Seen<'_, Self::Node>) -> Vec<Kept> {
        <Elections>::kept((id, node.core(), now))
    }

    fn view((id, node, now): Seen<'_, Self::Node>) -> NodeView {
        <Elections>::view((id, node.core(), now))
    }

    fn recovers(node: &Self::Node, recovered: Self::Node) -> Result<(), Violation> {
        <Elections>::recovers(node.core(), recovered.core().clone())
    }

    fn observe(
        monitor: &mut Monitor,
        _: Seen<'_, Self::Node>,
        all: &mut dyn Iterator<Item = Seen<'_, Self::Node>>,
    ) -> Result<(), Violation> {
        let cores = all.map(|(id, node, now)| (id, node.core(), now));
        monitor
            .observe(cores)
            .map_err(|it| violation(it.guarantee, it.what, Guarantee::ElectionSafety))
    }
}
