//! Adds a call's remaining time to its reads, so that a node can interrupt a query that has timed out.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use cluster::call::TimerThread;
use cluster::{Extended, NoAnswer, Node, NodeId, Port, ReplyTo, Sink, TooLong};
use platform::sync::lock;

use super::{Service, ServiceRequest};
use crate::{Error, ReadLevel, Request, StateMachine};

/// The time for which a node that cannot decode a timed read receives plain reads.
const FALLBACK: Duration = Duration::from_secs(60);

type Response<S> = <Service<S> as Node>::Response;
/// The nodes of earlier releases, each with the time of the next attempt.
type Outdated = Arc<Mutex<BTreeMap<NodeId, Instant>>>;

pub(super) struct TimedPort<S: StateMachine> {
    inner: Arc<dyn Port<Service<S>>>,
    outdated: Outdated,
}

impl<S: StateMachine> TimedPort<S> {
    pub(super) fn wrap(inner: Arc<dyn Port<Service<S>>>) -> Arc<dyn Port<Service<S>>> {
        Arc::new(Self { inner, outdated: Outdated::default() })
    }

    fn timeout(&self, node: NodeId, reply: &ReplyTo<Response<S>>) -> Option<Duration> {
        let now = platform::now();
        let is_current = lock(&self.outdated).get(&node).is_none_or(|&until| until <= now);
        Some(reply.deadline().filter(|_| is_current)?.saturating_duration_since(now))
    }
}

impl<S: StateMachine> Port<Service<S>> for TimedPort<S> {
    fn members(&self) -> &[NodeId] {
        self.inner.members()
    }

    fn nearest(&self) -> NodeId {
        self.inner.nearest()
    }

    fn submit(
        &self,
        node: NodeId,
        request: <Service<S> as Node>::Request,
        reply: ReplyTo<Response<S>>,
    ) {
        let (level, is_indexed, query, timeout) = match (request, self.timeout(node, &reply)) {
            (Extended::Released(Request::ReadAt(level, query)), Some(timeout)) => {
                (level, false, query, timeout)
            }
            (Extended::Extension(ServiceRequest::ReadIndexed(query)), Some(timeout)) => {
                (ReadLevel::Index, true, query, timeout)
            }
            (request, _) => return self.inner.submit(node, request, reply),
        };
        let request = ServiceRequest::TimedRead { level, is_indexed, timeout, query };
        let outdated = Arc::clone(&self.outdated);
        let reply = reply.through(|sink| Arc::new(Fallback::<S> { sink, node, outdated }));
        self.inner.submit(node, Extended::Extension(request), reply);
    }

    fn obstacle(&self, node: NodeId) -> Option<String> {
        self.inner.obstacle(node)
    }

    fn is_refused(&self, node: NodeId) -> bool {
        self.inner.is_refused(node)
    }

    fn timer(&self) -> Arc<TimerThread> {
        self.inner.timer()
    }
}

/// Makes the call retry with a plain read if the node cannot decode the timed one.
struct Fallback<S: StateMachine> {
    sink: Arc<dyn Sink<Response<S>>>,
    node: NodeId,
    outdated: Outdated,
}

impl<S: StateMachine> Sink<Response<S>> for Fallback<S> {
    fn complete(self: Arc<Self>, tag: u64, mut outcome: Result<Response<S>, NoAnswer>) {
        if matches!(outcome, Err(NoAnswer::TooLong(TooLong::UNREADABLE_REQUEST))) {
            lock(&self.outdated).insert(self.node, platform::now() + FALLBACK);
            outcome = Ok(Err(Error::NotLeader { leader: Some(self.node) }).into());
        }
        Arc::clone(&self.sink).complete(tag, outcome);
    }
}
