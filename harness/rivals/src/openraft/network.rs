//! The network between openraft nodes: RPCs that may be lost, delayed or duplicated.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ::cluster::{Cuts, Fault, LinkFault, NodeId, Rng};
use ::openraft::Raft;
use tokio::time::sleep;

use super::Types;
use super::adapter::{Request, Response, Transport, lock};
use super::store::Incarnation;

/// Routes RPCs to the running nodes, subject to the current link faults.
#[derive(Clone)]
pub(super) struct Router(Arc<Mutex<Routes>>);

struct Routes {
    up: BTreeMap<u64, (Raft<Types>, Incarnation)>,
    nodes: Vec<NodeId>,
    cuts: Cuts,
    links: LinkFault,
    rng: Rng,
}

/// The faults that apply to one message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Delivery {
    lost: bool,
    delay: Duration,
    /// The additional delay of the duplicate, if the message is duplicated.
    duplicate: Option<Duration>,
}

impl Router {
    pub(super) fn new(nodes: Vec<NodeId>, rng: Rng) -> Self {
        let (cuts, links) = (Cuts::none(nodes.len()), LinkFault::default());
        let up = BTreeMap::new();
        Self(Arc::new(Mutex::new(Routes { up, nodes, cuts, links, rng })))
    }

    /// Makes `node` reachable.
    pub(super) fn join(&self, node: u64, raft: Raft<Types>, incarnation: Incarnation) {
        lock(&self.0).up.insert(node, (raft, incarnation));
    }

    /// Makes `node` unreachable.
    pub(super) fn leave(&self, node: u64) {
        lock(&self.0).up.remove(&node);
    }

    /// Applies a fault that cuts, heals or degrades links.
    pub(super) fn apply(&self, fault: &Fault) {
        let routes = &mut *lock(&self.0);
        if let Fault::Links(links) = fault {
            routes.links = *links;
        }
        let nodes = &routes.nodes;
        routes.cuts.apply(fault, |node| nodes.iter().position(|&known| known == node));
    }

    fn node(&self, id: u64) -> Option<(Raft<Types>, Incarnation)> {
        lock(&self.0).up.get(&id).cloned()
    }

    fn delivery(&self, from: u64, to: u64) -> Delivery {
        let routes = &mut *lock(&self.0);
        let place = |id| routes.nodes.iter().position(|node| u64::from(node.get()) == id);
        let cut = match (place(from), place(to)) {
            (Some(from), Some(to)) => routes.cuts.is_cut(from, to),
            (None, _) | (_, None) => true,
        };
        let (links, rng) = (routes.links, &mut routes.rng);
        let late = |rng: &mut Rng| rng.span(Duration::ZERO..=links.delay_max);
        let lost = cut || rng.chance(links.loss_ppm);
        let delay = if rng.chance(links.delay_ppm) { late(rng) } else { Duration::ZERO };
        let duplicate = rng.chance(links.duplicate_ppm).then(|| late(rng));
        Delivery { lost, delay, duplicate }
    }
}

/// The outgoing links of one incarnation of a node.
#[derive(Clone)]
pub(super) struct Links {
    pub(super) router: Router,
    pub(super) from: u64,
    pub(super) incarnation: Incarnation,
}

impl Transport<Types> for Links {
    /// If the request or the response is lost, the future never completes and openraft times it out.
    async fn call(&self, to: u64, request: Request<Types>) -> io::Result<Response> {
        let Self { router, from, incarnation } = self;
        let there = router.delivery(*from, to);
        if there.lost || incarnation.is_over() {
            return pending().await;
        }
        if let Some(delay) = there.duplicate {
            let (router, request) = (router.clone(), request.clone());
            tokio::spawn(async move {
                sleep(there.delay + delay).await;
                if let Some((raft, _)) = router.node(to) {
                    // Discard the response to the duplicate.
                    request.handle(&raft).await;
                }
            });
        }
        if !there.delay.is_zero() {
            sleep(there.delay).await;
        }
        let (raft, target) = router.node(to).ok_or(io::ErrorKind::ConnectionRefused)?;
        let response = request.handle(&raft).await;
        let back = router.delivery(to, *from);
        if back.lost {
            return pending().await;
        }
        if !back.delay.is_zero() {
            sleep(back.delay).await;
        }
        if target.is_over() {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        Ok(response)
    }
}
