//! A node as a process runs it.

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, unbounded};

use super::data_dir::DataDir;
use super::id::{ClusterId, Incarnation};
use super::intake::RequestIntake;
use super::logging;
use super::reactor::Reactor;
use super::refusal::Reason;
use super::remote::{Local, Remote};
use super::server_builder::Builder;
use super::server_state::ServerState;
use super::ticker::Ticker;
use super::{NetNode, StartError};
use crate::call::{CallError, ConnectionErrors};
use crate::threads::Refusal;
use crate::threads::mailbox::{Control, Mail};
use crate::threads::workers::WorkerPool;
use crate::{Emitted, Fault, InvalidConfig, NoAnswer, NodeId, NodeState, ReplyTo, Unsupported};

/// The node's place in its worker pool, which has no other.
pub(super) const PLACE: usize = 0;
/// How long clients have to hear that the node has retired. They need a round trip for it; one that hangs must not
/// hold the process up for longer.
const DRAIN: Duration = Duration::from_secs(1);
/// How long a node that retires may take to stop. A last sync that never ends must not keep the process.
const LAST_SYNC: Duration = Duration::from_secs(5);
/// One node of a cluster, which its peers and clients reach by TCP: a thread for the node and its disk, and
/// one for all connections.
///
/// Dropping it stops both at once; clients that wait get [`NoAnswer::Lost`], since what became of their requests is
/// unknown. [`shutdown`](Server::shutdown) does the same and tells of panics; [`retire`](Server::retire) lets the node
/// finish first.
pub struct Server<N: NetNode> {
    pub(super) server_state: Arc<ServerState<N>>,
    pub(super) addr: SocketAddr,
    pub(super) incarnation: Incarnation,
    pub(super) workers: Arc<WorkerPool<N>>,
    pub(super) host: Option<JoinHandle<()>>,
    pub(super) reactor: Reactor,
    pub(super) ticker: Option<Ticker>,
    /// Its directory, if it has one, stays locked until all of the above has ended.
    pub(super) data_dir: Option<DataDir>,
}

impl<N: NetNode> Server<N> {
    /// Node `here` of `cluster`, to be configured and started.
    pub fn builder(cluster: ClusterId, here: NodeId, config: N::Config) -> Builder<N> {
        Builder::new(cluster, here, config)
    }

    /// Which cluster its node is of.
    pub fn cluster(&self) -> &ClusterId {
        &self.server_state.net.cluster
    }

    /// Which node it is.
    pub fn id(&self) -> NodeId {
        self.server_state.here
    }

    /// Where it listens.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Which life of the node this is.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// A way to the whole cluster for clients in this process: to this node without a connection, to the
    /// others by connections of their own.
    ///
    /// # Errors
    /// [`StartError::System`] if the system has no more threads or files.
    pub fn port(&self) -> Result<Arc<Remote<N>>, StartError> {
        self.port_to(self.server_state.intake.clone(), None)
    }

    /// As [`port`](Server::port), but a thread that asks this node runs it, if it is idle, up to where that has to wait
    /// for the disk. A lone request is answered sooner, since no thread has to be woken for it; many at once are better
    /// sent by the other port.
    ///
    /// **Use it only if you know all threads that ask**: such a thread may answer other clients meanwhile, and apply
    /// what they wrote. So it must hold no lock that their replies need, and is kept for as long as that takes.
    ///
    /// # Errors
    /// As [`port`](Server::port).
    pub fn helping_port(&self) -> Result<Arc<Remote<N>>, StartError> {
        self.port_to(self.server_state.intake.quiet(), Some(Arc::clone(&self.workers)))
    }

    fn port_to(
        &self,
        intake: RequestIntake<N>,
        helped: Option<Arc<WorkerPool<N>>>,
    ) -> Result<Arc<Remote<N>>, StartError> {
        let ServerState { here, nodes, net, .. } = &*self.server_state;
        Remote::builder(net.cluster.clone(), nodes.iter().cloned())
            .limits(net.limits.clone())
            .resolver(net.resolve)
            .secured(net.tls.clone())
            .local(Local { id: *here, intake, helped })
            .connect()
    }

    /// Asks this server's own node, and waits for its answer for at most `patience`.
    ///
    /// # Errors
    /// As [`Initiator::call`](crate::call::Caller::call) has them.
    pub fn ask(&self, request: N::Request, patience: Duration) -> Result<N::Response, CallError> {
        let begun = Instant::now();
        let (sender, outcome) = mpsc::channel();
        self.server_state.intake.submit(request, ReplyTo::new(Arc::new(sender), 0));
        // An answer that does not come in time counts as lost.
        let outcome = outcome.recv_timeout(patience).unwrap_or(Err(NoAnswer::Lost));
        outcome.map_err(|why| CallError::of(why, begun.elapsed(), ConnectionErrors::default()))
    }

    /// How the node is doing. One that does not say so within two seconds, because its disk hangs, counts
    /// as down; what else is asked of a node here is none then.
    pub fn state(&self) -> NodeState {
        self.server_state.state()
    }

    /// Why the node is down, if it is and has not panicked: why it did not boot from its disk, or how its
    /// disk failed.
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
        self.server_state.admission.outvoted(self.server_state.members.majority())
    }

    /// Whether its node's thread has ended, as it does by itself only when it panics.
    pub fn is_over(&self) -> bool {
        self.host.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// What the node counts, by name; none if it is down.
    pub fn gauges(&self) -> Option<Vec<(&'static str, u64)>> {
        self.server_state.gauges()
    }

    /// What its connections count, by name: refusals by their reason, messages dropped to and from peers,
    /// bytes that wait, peers that it can reach.
    pub fn traffic(&self) -> Vec<(String, u64)> {
        self.server_state.traffic()
    }

    /// How often connections were refused for this reason, by this node or, of its own, by a peer.
    pub fn refused(&self, reason: Reason) -> u64 {
        self.server_state.net.counters.of(reason)
    }

    /// The peers to which it has a connection now.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.server_state.peers()
    }

    /// All that the node tells its application from now on, as it happens.
    pub fn subscribe(&self) -> Receiver<Emitted<N::Event>> {
        let (sender, receiver) = unbounded();
        let _ = self.server_state.intake.mailbox.send(Mail::Control(Control::Subscribe(sender)));
        receiver
    }

    /// Makes something go wrong with its node, for tests: its clocks ([`Fault::Clock`]), or a crash of
    /// the node, not of the process, after so many effects ([`Fault::CrashAfter`]), which
    /// [`Fault::Restart`] calls off.
    ///
    /// # Errors
    /// [`Unsupported`], of any other fault and of another node's; nothing has changed then.
    pub fn inject(&self, fault: &Fault) -> Result<(), Unsupported> {
        let control = match fault {
            Fault::Clock { node, clock } if *node == self.id() => Control::Clock(*clock),
            Fault::CrashAfter { node, effects } if *node == self.id() => {
                Control::CrashAfter(*effects)
            }
            Fault::Restart { node } if *node == self.id() => Control::Restart,
            _ => return Err(Unsupported::new(fault, "a server makes no such thing happen")),
        };
        // A host that is gone has nothing left to go wrong.
        let _ = self.server_state.intake.mailbox.send(Mail::Control(control));
        Ok(())
    }

    /// Stops it as one stops a process that is wanted again: lets the pattern hand over what it holds (a
    /// lead, say) by `hand_over`; from then on turns every new request away, with nothing done; stops the node
    /// when those under way from other processes are answered, or after `patience`; and tells its clients so, who
    /// have another second at most to hear it. So they know of a request that was on its way just then that it
    /// has had no effect, and may ask elsewhere. Who has asked in this process waits for his answers before he
    /// calls this.
    ///
    /// A node that has not stopped after another five seconds, since its disk hangs, is left as it is: its thread
    /// stays, and its directory stays locked, until the process ends.
    ///
    /// # Panics
    /// As [`shutdown`](Server::shutdown).
    pub fn retire(mut self, patience: Duration, hand_over: impl FnOnce(&Self)) {
        hand_over(&self);
        self.server_state.intake.shut();
        let deadline = Instant::now() + patience;
        while self.server_state.intake.is_busy() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
        self.end(Some(LAST_SYNC), DRAIN);
    }

    /// Stops it at once, but for what its disk has begun and a last sync.
    ///
    /// # Panics
    /// When the node, or the thread of its connections, has panicked, with what it said.
    pub fn shutdown(mut self) {
        self.end(None, Duration::ZERO);
    }

    fn end(&mut self, patience: Option<Duration>, drain: Duration) {
        if let Err(panic) = self.stop(patience, drain) {
            std::panic::resume_unwind(panic);
        }
    }

    /// Waits for the node's thread for as long as `patience` says, if it says anything.
    fn stop(&mut self, patience: Option<Duration>, drain: Duration) -> std::thread::Result<()> {
        // The node ends first; the connection thread writes its last answers.
        let _ = self.server_state.intake.mailbox.send(Mail::Control(Control::Stop));
        let until = patience.map(|patience| Instant::now() + patience);
        let host = self.host.take().map_or(Ok(()), |host| self.join(host, until));
        let ticker = self.ticker.take().map_or(Ok(()), |ticker| self.join(ticker.stop(), until));
        let panic = self.workers.take_panics().into_iter().next();
        host.and(ticker).and(panic.map_or(Ok(()), Err)).and(self.reactor.stop(drain))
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
        // To panic here could abort the process.
        let _ = self.stop(None, Duration::ZERO);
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
