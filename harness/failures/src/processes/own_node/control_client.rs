//! The client through which the suite sends requests and control commands to an `OwnNode`.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use cluster::net::{ClusterId, Remote};
use cluster::{Fault, NoAnswer, NodeId, Port as _, ReplyTo};

use crate::operations::{Answer, Op, Refusal};

use super::super::driver::{Client, NodeSpec, NodeView};
use super::orders::{Order, Report, send};
use super::{CLUSTER, OwnPattern};

/// The timeout of a call. The suite's client gives up much earlier, but a paused process keeps the call and replies
/// when it resumes.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for a state query.
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);
/// The timeout for injecting a fault, and the retry interval while the process is not listening yet.
const FAULT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// A client for a single node.
pub struct ControlClient<P: OwnPattern> {
    id: NodeId,
    orders: SocketAddr,
    node: SocketAddr,
    /// The connection, or `None` if it could not be created. The first calling thread creates it, because that thread
    /// is in a namespace that can reach the node.
    remote: OnceLock<Option<Arc<Remote<P::Node>>>>,
}

impl<P: OwnPattern> ControlClient<P> {
    pub(super) fn new(spec: &NodeSpec) -> Self {
        let NodeSpec { id, peers, clients, .. } = *spec;
        Self { id, orders: clients, node: peers, remote: OnceLock::new() }
    }

    fn remote(&self) -> Option<&Remote<P::Node>> {
        let connect = || {
            let cluster = ClusterId::new(CLUSTER).ok()?;
            Remote::builder(cluster, [(self.id, self.node)]).connect().ok()
        };
        self.remote.get_or_init(connect).as_deref()
    }
}

impl<P: OwnPattern> Client for ControlClient<P> {
    fn call(&self, op: Op) -> Result<Answer, NoAnswer> {
        let remote = self.remote().ok_or(NoAnswer::Unreachable)?;
        let (sender, outcome) = channel();
        let reply = ReplyTo::new(Arc::new(sender), 0);
        remote.submit(self.id, P::request(op), reply);
        match outcome.recv_timeout(CALL_TIMEOUT) {
            Ok(outcome) => outcome.map(P::answer),
            Err(RecvTimeoutError::Timeout) => Ok(Err(Refusal::Unknown)),
            Err(RecvTimeoutError::Disconnected) => Err(NoAnswer::Lost),
        }
    }

    fn look(&self) -> Option<NodeView> {
        match send(self.orders, &Order::Look, Some(QUERY_TIMEOUT)).ok()? {
            Report::Looks(look) => look,
            Report::Done | Report::Refused => None,
        }
    }

    fn order(&self, fault: &Fault, is_paused: bool) -> Result<(), &'static str> {
        let timeout = (!is_paused).then_some(FAULT_TIMEOUT);
        let order = Order::Take(fault.clone());
        let give_up = Instant::now() + FAULT_TIMEOUT;
        let mut reply = send(self.orders, &order, timeout);
        // A process that has just started may not be listening yet.
        while matches!(&reply, Err(error) if error.kind() == ErrorKind::ConnectionRefused)
            && Instant::now() < give_up
        {
            std::thread::sleep(RETRY_INTERVAL);
            reply = send(self.orders, &order, timeout);
        }
        match reply {
            Ok(Report::Done) => Ok(()),
            Ok(Report::Refused | Report::Looks(_)) => Err("the process cannot inject that fault"),
            Err(_) => Err("the process did not respond to the fault injection"),
        }
    }
}
