//! Sends requests to the leader, and classifies the errors.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use cluster::call::{Attempt, CallError, Caller, Operation, Prepared, RetryDecision};
use cluster::net::Remote;
use cluster::{Extended, NodeId, Port, TooLong};
use dlock_client::backend::{Call, Error, ErrorKind};
use dlock_client::internal::REQUEST_TIMEOUT;

use super::port::ServicePort;
use crate::service::protocol::{
    POLL_HOLD, RecordReply, RecordRequest, Refusal, ServiceRequest, ServiceResponse, Update,
};
use crate::{Request, ServiceNode};

/// The time after which an unanswered request is also sent to another node.
const RESEND_AFTER: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(super) struct Link {
    caller: Caller<ServiceNode>,
    port: Arc<ServicePort>,
}

impl Link {
    pub(super) fn new(remote: Arc<Remote<ServiceNode>>) -> Self {
        let port = Arc::new(ServicePort::new(remote));
        Self { caller: Caller::over(port.clone()), port }
    }

    /// Sends `request` to the leader. `decode` returns `None` if a reply does not belong to the request.
    pub(super) fn send<T: Send + 'static>(
        &self,
        request: RecordRequest,
        decode: fn(RecordReply) -> Option<T>,
    ) -> Call<T> {
        self.caller.start(None, REQUEST_TIMEOUT, Exchange { request, decode })
    }

    /// Returns `true` if a client has enabled records in the cluster.
    pub(super) async fn is_enabled(&self) -> Result<bool, Error> {
        match self.send(RecordRequest::Enable { probed: BTreeSet::new() }, done).await {
            Ok(()) => Ok(true),
            Err(error) if error == refused(&Refusal::NotEnabled) => Ok(false),
            Err(error) => Err(self.outdated_leader().await.map_or(error, unsupported)),
        }
    }

    pub(super) fn size(&self) -> usize {
        self.caller.members().len()
    }

    /// Enables records in the cluster, unless they are enabled.
    ///
    /// A node of an earlier release cannot follow the log afterwards, so this fails if it reaches such a node.
    pub(super) async fn enable(&self) -> Result<(), Error> {
        if self.is_enabled().await? {
            return Ok(());
        }
        let probed = self.probe().await?;
        let silent = self.caller.members().iter().filter(|node| !probed.contains(node));
        let obstacles = silent.map(|&node| {
            format!(
                "; {node} {}",
                self.port.obstacle(node).unwrap_or_else(|| "does not reply".to_owned())
            )
        });
        let message = format!("{}{}", Refusal::NotEnabled, String::from_iter(obstacles));
        match self.send(RecordRequest::Enable { probed }, done).await {
            Err(error) if error == refused(&Refusal::NotEnabled) => {
                Err(Error::new(error.kind(), message))
            }
            result => result,
        }
    }

    /// Returns the nodes that reply. Fails if one runs an earlier release.
    pub(super) async fn probe(&self) -> Result<BTreeSet<NodeId>, Error> {
        let mut probed = BTreeSet::new();
        let probes = self.caller.members().iter().map(|&node| {
            let probe = Extended::Extension(RecordRequest::Probe);
            (node, self.caller.call(node, probe, REQUEST_TIMEOUT))
        });
        let probes: Vec<_> = probes.collect();
        for (node, probe) in probes {
            probed.extend(probe.await.is_ok().then_some(node));
        }
        self.port.outdated_nodes().pop_first().map_or(Ok(probed), |node| Err(unsupported(node)))
    }

    /// Returns a node of an earlier release that leads, or any node if all run such a release.
    ///
    /// An outdated follower does not explain a failed request, which may succeed after an election.
    async fn outdated_leader(&self) -> Option<NodeId> {
        let mut outdated = self.port.outdated_nodes();
        if outdated.len() == self.size() {
            return outdated.pop_first();
        }
        for node in outdated {
            // Only a leader serves reads.
            let read = Extended::Released(Request::IsLocked { resource: "probe".into() });
            if let Ok(Extended::Released(Ok(_))) =
                self.caller.call(node, read, REQUEST_TIMEOUT).await
            {
                return Some(node);
            }
        }
        None
    }
}

fn unsupported(node: NodeId) -> Error {
    let message =
        format!("node {node} does not support dlock:// URLs; upgrade every node of the cluster");
    Error::new(ErrorKind::Unsupported, message)
}

pub(super) fn done(reply: RecordReply) -> Option<()> {
    (reply == RecordReply::Done).then_some(())
}

fn refused(refusal: &Refusal) -> Error {
    let kind = match refusal {
        // The client retries these, and thereby waits for a holder in the lock table.
        Refusal::NotEnabled | Refusal::HeldInTable { .. } => ErrorKind::Unavailable,
        Refusal::Invalid(_) => ErrorKind::Invalid,
        Refusal::Full(_) => ErrorKind::Engine,
    };
    Error::new(kind, refusal)
}

struct Exchange<T> {
    request: RecordRequest,
    decode: fn(RecordReply) -> Option<T>,
}

impl<T: Send + 'static> Operation<ServiceNode> for Exchange<T> {
    type Output = Result<T, Error>;

    fn prepare(
        &mut self,
        _: Attempt,
        _: &dyn Fn() -> Waker,
    ) -> Prepared<ServiceRequest, Self::Output> {
        Prepared::Send(Extended::Extension(self.request.clone()))
    }

    fn on_response(
        &mut self,
        response: ServiceResponse,
        _: Attempt,
    ) -> RetryDecision<Self::Output> {
        let unexpected = || Error::new(ErrorKind::Engine, "the reply does not match the request");
        RetryDecision::Done(match response {
            Extended::Extension(RecordReply::Refused(refusal)) => Err(refused(&refusal)),
            Extended::Extension(reply) => (self.decode)(reply).ok_or_else(unexpected),
            Extended::Released(Err(error)) => match error {
                crate::Error::NotLeader { leader } => return RetryDecision::Redirect(leader),
                crate::Error::Unknown => return RetryDecision::Unknown,
                crate::Error::TooLarge { .. } => Err(Error::invalid(error)),
                _ => Err(Error::new(ErrorKind::Unavailable, error)),
            },
            _ => Err(unexpected()),
        })
    }

    fn on_error(&mut self, error: CallError, _: Attempt) -> Self::Output {
        let kind = match &error {
            CallError::Unavailable { obstacles, .. } if obstacles.are_refusals() => {
                ErrorKind::Denied
            }
            CallError::Unavailable { .. } | CallError::Unknown { .. } => ErrorKind::Unavailable,
            CallError::TooLong(TooLong::Request { .. }) => ErrorKind::Invalid,
            CallError::TooLong(TooLong::Answer { .. }) => ErrorKind::Engine,
        };
        Err(Error::new(kind, error))
    }

    fn silence_max(&self, _silent: u32) -> Option<Duration> {
        match self.request {
            // A repeated write would report a conflict with its own first attempt.
            RecordRequest::Update(Update::Write { .. }) => None,
            RecordRequest::Poll { .. } => Some(POLL_HOLD + RESEND_AFTER),
            // A session that is opened twice leaves an unused session, which expires.
            _ => Some(RESEND_AFTER),
        }
    }
}
