//! The server that runs a node in a process.

use std::fmt;
use std::net::SocketAddr;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, unbounded};
use platform::thread::JoinHandle;

use super::intake::{LocalPort, RequestIntake};
use super::running::Running;
use crate::net::address::Address;
use crate::net::client::remote::{Local, Remote};
use crate::net::error::StartError;
use crate::net::id::{ClusterId, Incarnation};
use crate::net::node::NetNode;
use crate::net::refusal::Reason;
use crate::runtime::call::{CallError, ConnectionErrors};
use crate::runtime::oneshot;
use crate::runtime::threads::Refusal;
use crate::runtime::threads::mailbox::{Control, Mail};
use crate::runtime::threads::streams::Subscription;
use crate::runtime::threads::workers::WorkerPool;
use crate::{Emitted, Fault, InvalidConfig, NoAnswer, NodeId, NodeState, ReplyTo, Unsupported};

/// A node of a cluster that serves peers and clients over TCP. The node and its disk use one thread, and all
/// connections share another.
///
/// Dropping the server stops both threads immediately. Waiting clients get [`NoAnswer::Lost`], because the outcome of
/// their requests is unknown. [`shutdown`](Server::shutdown) does the same but propagates panics.
/// [`retire`](Server::retire) shuts down gracefully.
pub struct Server<N: NetNode> {
    pub(crate) intake: RequestIntake<N>,
    pub(crate) workers: Arc<WorkerPool<N>>,
    pub(crate) running: Running,
}

impl<N: NetNode> Server<N> {
    /// Returns the name of the cluster.
    pub fn cluster(&self) -> &ClusterId {
        &self.running.state.net.cluster
    }

    /// Returns the node's id.
    pub fn id(&self) -> NodeId {
        self.running.state.here
    }

    /// Returns the listen address.
    pub fn addr(&self) -> SocketAddr {
        self.running.addr
    }

    /// Returns the nodes in this server's [roster](crate::net#the-roster) with their addresses, in ascending order.
    pub fn nodes(&self) -> Vec<(NodeId, Address)> {
        self.running.state.peers.latest().roster.nodes().collect()
    }

    /// Returns the node's current incarnation.
    pub fn incarnation(&self) -> Incarnation {
        self.running.incarnation
    }

    /// Returns a transport to the whole cluster for clients in this process. Requests reach this node directly, and the
    /// other nodes over new connections. The transport refuses nodes with another [lineage](crate::net::lineage).
    ///
    /// # Errors
    /// Returns [`StartError::System`] if the OS is out of threads or file descriptors.
    pub fn port(&self) -> Result<Arc<Remote<N>>, StartError> {
        self.port_to(self.intake.clone(), None)
    }

    /// Like [`port`](Server::port), but a thread that submits a request to this node runs the node inline if it is
    /// idle, until the node has to wait for the disk. This lowers the latency of a single request by avoiding a thread
    /// wakeup. For many concurrent requests, prefer `port`.
    ///
    /// **Use this only if you control all submitting threads.** While running the node, a thread may apply other
    /// clients' writes and complete their requests, and is occupied until that work is done. The thread must not hold
    /// any lock that those completions need.
    ///
    /// # Errors
    /// See [`port`](Server::port).
    pub fn helping_port(&self) -> Result<Arc<Remote<N>>, StartError> {
        self.port_to(self.intake.quiet(), Some(Arc::clone(&self.workers)))
    }

    fn port_to(
        &self,
        intake: RequestIntake<N>,
        helped: Option<Arc<WorkerPool<N>>>,
    ) -> Result<Arc<Remote<N>>, StartError> {
        let (id, state) = (self.id(), &self.running.state);
        let disk = state.admission.disk().cloned();
        let local = Local { id, disk, port: Box::new(LocalPort { id, intake, helped }) };
        let remote = Remote::of_server(local, state.peers.latest().roster.clone(), &state.net)?;
        state.peers.subscribe(remote.follower());
        Ok(remote)
    }

    /// Completes a [join](crate::net::Builder::join) by repeating the protocol's step `add`, such as becoming a
    /// voter, on a thread until it succeeds or the server stops. The node is not ready until then.
    ///
    /// This method does nothing unless the node has joined in an empty directory. It also does nothing once `add` has
    /// succeeded in that directory, so a restart does not bring back a node that was removed.
    ///
    /// # Errors
    /// Returns [`StartError::System`] if the thread cannot be started, and [`StartError::Directory`] if the directory
    /// cannot be read.
    pub fn complete_join<T, E: fmt::Display>(
        &self,
        add: impl FnMut() -> Result<T, E> + Send + 'static,
    ) -> Result<(), StartError> {
        self.running.state.promotion.start(add)
    }

    /// Sends `request` to this server's node and blocks for at most `patience` for the response.
    ///
    /// # Errors
    /// Returns the same errors as [`Caller::call`](crate::call::Caller::call).
    pub fn ask(&self, request: N::Request, patience: Duration) -> Result<N::Response, CallError> {
        let begun = platform::now();
        let (sender, outcome) = oneshot::channel();
        self.intake.submit(request, ReplyTo::new(Arc::new(sender), 0));
        // An answer that does not come in time counts as lost.
        let outcome = outcome.recv_timeout(patience).unwrap_or(Err(NoAnswer::Lost));
        outcome
            .map_err(|why| CallError::of(why, platform::since(begun), ConnectionErrors::default()))
    }

    /// Returns the node's state. A node that does not respond within two seconds, for example because its disk hangs,
    /// is reported as down. The other queries of the node return `None` in that case.
    pub fn state(&self) -> NodeState {
        self.running.state.question(Control::State).unwrap_or(NodeState::Down)
    }

    /// Returns the boot error or disk failure that took the node down. Returns `None` if the node is up or has
    /// panicked.
    pub fn refusal(&self) -> Option<Refusal> {
        self.running.state.question(Control::Refusal).flatten()
    }

    /// Returns the node's [problem](crate::Node::problem), if it is up and has one.
    pub fn problem(&self) -> Option<String> {
        self.running.state.question(Control::Report)?.problem
    }

    /// Returns a setting in which this node differs from a majority of the members, if no peer has matched its settings
    /// since it started. Another [lineage](crate::net::lineage) counts even after a match. Such a node cannot take part,
    /// and its process should exit.
    pub fn mismatch(&self) -> Option<InvalidConfig> {
        self.running.state.mismatch()
    }

    /// Returns `true` if the node's thread has exited. Unless the server is stopped, this happens only after a panic.
    pub fn is_over(&self) -> bool {
        self.running.host.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Returns the node's gauges by name, or `None` if the node is down.
    pub fn gauges(&self) -> Option<Vec<(&'static str, u64)>> {
        self.running.state.gauges()
    }

    /// Returns the network metrics by name: refusals by reason, dropped inbound and outbound messages, buffered bytes
    /// and connected peers.
    pub fn traffic(&self) -> Vec<(String, u64)> {
        self.running.state.traffic()
    }

    /// Returns the number of connections refused for `reason`, including this node's connections that a peer refused.
    pub fn refused(&self, reason: Reason) -> u64 {
        self.running.state.net.counters.of(reason)
    }

    /// Returns the peers to which this node is currently connected.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.running.state.peers()
    }

    /// Returns a channel that receives all events that the node emits after this call.
    pub fn subscribe(&self) -> Receiver<Emitted<N::Event>> {
        let (sender, receiver) = unbounded();
        let _ = self.intake.mailbox.send(Mail::Subscribe(Subscription::channel(sender)));
        receiver
    }

    /// Injects a fault into this node, for tests. Supports [`Fault::Clock`], [`Fault::CrashAfter`], which crashes the
    /// node but not the process, and [`Fault::Restart`], which cancels a pending crash.
    ///
    /// # Errors
    /// Returns [`Unsupported`], and changes nothing, for any other fault or a fault for another node.
    pub fn inject(&self, fault: &Fault) -> Result<(), Unsupported> {
        let control = match fault {
            Fault::Clock { node, clock } if *node == self.id() => Control::Clock(*clock),
            Fault::CrashAfter { node, effects } if *node == self.id() => {
                Control::CrashAfter(*effects)
            }
            Fault::Restart { node } if *node == self.id() => Control::Restart,
            _ => return Err(Unsupported::new(fault, "a server does not support this fault")),
        };
        // If the host is gone, the fault is irrelevant.
        let _ = self.intake.mailbox.send(Mail::Control(control));
        Ok(())
    }

    /// Gives up the leadership if this node is the leader, so that the other nodes need not wait for a timeout. Pass
    /// this method to [`retire`](Self::retire).
    ///
    /// If the [request](crate::Node::handover_request) fails, the other nodes elect a leader after this node has stopped.
    pub fn hand_over(&self) {
        if let Some((request, timeout)) = N::handover_request()
            && self.state().leads()
        {
            let _ = self.ask(request, timeout);
        }
    }

    /// Shuts the server down gracefully:
    ///
    /// 1. Calls `hand_over`, which is usually [`Server::hand_over`].
    /// 2. Rejects all new requests, without effect.
    /// 3. Stops the node once the pending requests from other processes are answered, or after `patience`.
    /// 4. Sends the responses that slow clients have not read yet, for the remainder of `patience`.
    /// 5. Notifies the clients, waiting at most another second. Clients then know that a request still in transit had
    ///    no effect, and can retry it at another node.
    ///
    /// Wait for this process's own pending calls before you call `retire`.
    ///
    /// If the node has not stopped five seconds after step 3, for example because its disk hangs, it is abandoned. Its
    /// thread keeps running and its directory stays locked until the process exits.
    ///
    /// # Panics
    /// See [`shutdown`](Server::shutdown).
    pub fn retire(mut self, patience: Duration, hand_over: impl FnOnce(&Self)) {
        hand_over(&self);
        self.running.retire(patience).unwrap_or_else(|panic| resume_unwind(panic));
    }

    /// Stops the server immediately, waiting only for disk operations in progress and a final sync.
    ///
    /// # Panics
    /// Resumes the panic if the node or the connection thread has panicked.
    pub fn shutdown(mut self) {
        self.running.stop(None, None).unwrap_or_else(|panic| resume_unwind(panic));
    }
}

impl<N: NetNode> fmt::Debug for Server<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("here", &self.id())
            .field("addr", &self.running.addr)
            .field("incarnation", &self.running.incarnation)
            .finish_non_exhaustive()
    }
}
