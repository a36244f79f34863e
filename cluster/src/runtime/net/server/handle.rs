//! The server that runs a node in a process.

use std::fmt;
use std::net::SocketAddr;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, unbounded};

use super::intake::RequestIntake;
use super::roster_keeper::RosterTask;
use super::state::ServerState;
use super::ticker::Ticker;
use crate::contract::time::after;
use crate::net::address::Address;
use crate::net::client::remote::{Local, Remote};
use crate::net::id::{ClusterId, Incarnation};
use crate::net::identity::data_dir::DataDir;
use crate::net::logging;
use crate::net::refusal::Reason;
use crate::net::transport::reactor::{LINGER, Reactor};
use crate::net::{NetNode, StartError};
use crate::runtime::call::{CallError, ConnectionErrors};
use crate::runtime::oneshot;
use crate::runtime::threads::Refusal;
use crate::runtime::threads::mailbox::{Control, Mail};
use crate::runtime::threads::streams::Subscription;
use crate::runtime::threads::workers::WorkerPool;
use crate::{Emitted, Fault, InvalidConfig, NoAnswer, NodeId, NodeState, ReplyTo, Unsupported};

/// The time allowed for the node to stop in a graceful shutdown. A hung final sync must not block the exit.
const LAST_SYNC: Duration = Duration::from_secs(5);

/// A node of a cluster that serves peers and clients over TCP. The node and its disk use one thread, and all
/// connections share another.
///
/// Dropping the server stops both threads immediately. Waiting clients get [`NoAnswer::Lost`], because the outcome of
/// their requests is unknown. [`shutdown`](Server::shutdown) does the same but propagates panics.
/// [`retire`](Server::retire) shuts down gracefully.
pub struct Server<N: NetNode> {
    pub(crate) server_state: Arc<ServerState<N>>,
    pub(crate) addr: SocketAddr,
    pub(crate) incarnation: Incarnation,
    pub(crate) workers: Arc<WorkerPool<N>>,
    pub(crate) host: Option<JoinHandle<()>>,
    pub(crate) reactor: Reactor,
    pub(crate) roster_keeper: Option<JoinHandle<()>>,
    pub(crate) ticker: Option<Ticker>,
    /// The data directory, if any. Declared last, so that it stays locked until the other fields have been dropped.
    pub(crate) data_dir: Option<DataDir>,
}

impl<N: NetNode> Server<N> {
    /// Returns the name of the cluster.
    pub fn cluster(&self) -> &ClusterId {
        &self.server_state.net.cluster
    }

    /// Returns the node's id.
    pub fn id(&self) -> NodeId {
        self.server_state.here
    }

    /// Returns the listen address.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Returns the nodes in this server's [roster](crate::net#the-roster) with their addresses, in ascending order.
    pub fn nodes(&self) -> Vec<(NodeId, Address)> {
        self.server_state.peers.latest().roster.nodes().collect()
    }

    /// Returns the node's current incarnation.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Returns a transport to the whole cluster for clients in this process. Requests reach this node directly, and the
    /// other nodes over new connections.
    ///
    /// # Errors
    /// Returns [`StartError::System`] if the OS is out of threads or file descriptors.
    pub fn port(&self) -> Result<Arc<Remote<N>>, StartError> {
        self.port_to(self.server_state.intake.clone(), None)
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
        self.port_to(self.server_state.intake.quiet(), Some(Arc::clone(&self.workers)))
    }

    fn port_to(
        &self,
        intake: RequestIntake<N>,
        helped: Option<Arc<WorkerPool<N>>>,
    ) -> Result<Arc<Remote<N>>, StartError> {
        let ServerState { here, peers, net, .. } = &*self.server_state;
        Remote::of_server(Local { id: *here, intake, helped }, peers, net)
    }

    /// Sends `request` to this server's node and blocks for at most `patience` for the response.
    ///
    /// # Errors
    /// Returns the same errors as [`Caller::call`](crate::call::Caller::call).
    pub fn ask(&self, request: N::Request, patience: Duration) -> Result<N::Response, CallError> {
        let begun = Instant::now();
        let (sender, outcome) = oneshot::channel();
        self.server_state.intake.submit(request, ReplyTo::new(Arc::new(sender), 0));
        // An answer that does not come in time counts as lost.
        let outcome = outcome.recv_timeout(patience).unwrap_or(Err(NoAnswer::Lost));
        outcome.map_err(|why| CallError::of(why, begun.elapsed(), ConnectionErrors::default()))
    }

    /// Returns the node's state. A node that does not respond within two seconds, for example because its disk hangs,
    /// is reported as down. The other queries of the node return `None` in that case.
    pub fn state(&self) -> NodeState {
        self.server_state.question(Control::State).unwrap_or(NodeState::Down)
    }

    /// Returns the boot error or disk failure that took the node down. Returns `None` if the node is up or has
    /// panicked.
    pub fn refusal(&self) -> Option<Refusal> {
        self.server_state.question(Control::Refusal).flatten()
    }

    /// Returns the node's [problem](crate::Node::problem), if it is up and has one.
    pub fn problem(&self) -> Option<String> {
        self.server_state.question(Control::Problem).flatten()
    }

    /// Returns a setting in which this node differs from a majority of the members, if no peer has matched its settings
    /// since it started. Such a node cannot take part, and its process should exit.
    pub fn mismatch(&self) -> Option<InvalidConfig> {
        self.server_state.admission.outvoted(self.server_state.majority())
    }

    /// Returns `true` if the node's thread has exited. Unless the server is stopped, this happens only after a panic.
    pub fn is_over(&self) -> bool {
        self.host.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Returns the node's gauges by name, or `None` if the node is down.
    pub fn gauges(&self) -> Option<Vec<(&'static str, u64)>> {
        self.server_state.gauges()
    }

    /// Returns the network metrics by name: refusals by reason, dropped inbound and outbound messages, buffered bytes
    /// and connected peers.
    pub fn traffic(&self) -> Vec<(String, u64)> {
        self.server_state.traffic()
    }

    /// Returns the number of connections refused for `reason`, including this node's connections that a peer refused.
    pub fn refused(&self, reason: Reason) -> u64 {
        self.server_state.net.counters.of(reason)
    }

    /// Returns the peers to which this node is currently connected.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.server_state.peers()
    }

    /// Returns a channel that receives all events that the node emits after this call.
    pub fn subscribe(&self) -> Receiver<Emitted<N::Event>> {
        let (sender, receiver) = unbounded();
        let subscribe = Control::Subscribe(Subscription::channel(sender));
        let _ = self.server_state.intake.mailbox.send(Mail::Control(subscribe));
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
        let _ = self.server_state.intake.mailbox.send(Mail::Control(control));
        Ok(())
    }

    /// Shuts the server down gracefully:
    ///
    /// 1. Calls `hand_over`, in which the protocol can transfer its responsibilities, such as leadership.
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
        self.server_state.intake.shut();
        let deadline = after(Instant::now(), patience);
        while self.server_state.intake.is_busy() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
        self.stop(Some(LAST_SYNC), Some(deadline)).unwrap_or_else(|panic| resume_unwind(panic));
    }

    /// Stops the server immediately, waiting only for disk operations in progress and a final sync.
    ///
    /// # Panics
    /// Resumes the panic if the node or the connection thread has panicked.
    pub fn shutdown(mut self) {
        self.stop(None, None).unwrap_or_else(|panic| resume_unwind(panic));
    }

    /// Stops all threads. Waits for the node's thread for at most `patience`, or indefinitely if `patience` is `None`.
    /// Without `send_until`, connections are closed immediately.
    fn stop(
        &mut self,
        patience: Option<Duration>,
        send_until: Option<Instant>,
    ) -> std::thread::Result<()> {
        // Stop the node first, so that the connection thread can still write its last responses.
        let _ = self.server_state.intake.mailbox.send(Mail::Control(Control::Stop));
        let until = patience.map(|patience| Instant::now() + patience);
        let host = self.host.take().map_or(Ok(()), |host| self.join(host, until));
        let ticker = self.ticker.take().map_or(Ok(()), |ticker| self.join(ticker.stop(), until));
        let _ = self.server_state.roster_tasks.send(RosterTask::Stop);
        let keeper = self.roster_keeper.take().map_or(Ok(()), |keeper| self.join(keeper, until));
        let panic = self.workers.take_panics().into_iter().next();
        let drain = send_until.map_or(Duration::ZERO, |until| {
            until.saturating_duration_since(Instant::now()) + LINGER
        });
        host.and(ticker).and(keeper).and(panic.map_or(Ok(()), Err)).and(self.reactor.stop(drain))
    }

    /// Waits for a thread that writes to the directory. If it is still running at `until`, the directory stays locked.
    fn join(&mut self, thread: JoinHandle<()>, until: Option<Instant>) -> std::thread::Result<()> {
        while !thread.is_finished() && until.is_some_and(|until| Instant::now() < until) {
            std::thread::sleep(Duration::from_millis(1));
        }
        if until.is_none() || thread.is_finished() {
            return thread.join();
        }
        logging::left(self.id());
        std::mem::forget(self.data_dir.take());
        Ok(())
    }
}

impl<N: NetNode> Drop for Server<N> {
    fn drop(&mut self) {
        // Panicking in `drop` could abort the process.
        let _ = self.stop(None, None);
    }
}

impl<N: NetNode> fmt::Debug for Server<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("here", &self.id())
            .field("addr", &self.addr)
            .field("incarnation", &self.incarnation)
            .finish_non_exhaustive()
    }
}
