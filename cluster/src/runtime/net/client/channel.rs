//! A client's connection to one node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustc_hash::FxHashMap;

use crate::net::address::Address;
use crate::net::identity::disk::Disk;
use crate::net::identity::origin::Origin;
use crate::net::logging;
use crate::net::node::NetNode;
use crate::net::refusal::{ConnectionError, Reason, Refused};
use crate::net::roster::entries::Roster;
use crate::net::transport::connection::{Connection, PushOutcome};
use crate::net::transport::connector::{ConnectorEvents, UNGREETED};
use crate::net::transport::context::NetContext;
use crate::net::transport::destination::Destination;
use crate::net::transport::frame::{self, Frame, Kind};
use crate::net::transport::handshake::{Extension, Welcome};
use crate::net::transport::tagged::{GaugesFrame, RequestFrame, ResponseFrame};
use crate::runtime::{lock, oneshot};
use crate::{NoAnswer, NodeId, ReplyTo, TooLong};

/// The maximum number of pending requests for gauges. An overloaded node drops such requests without a reply.
const GAUGE_REQUESTS_MAX: u64 = 1024;

/// The reason for not using a node whose lineage does not [prevail](Origin::prevailing).
pub(crate) const OTHER_CLUSTER: &str = "the addresses lead to different clusters with the same name: check them, or stop the other cluster";

/// The longest time that a new client waits for addresses that the replying nodes [disown](Roster::disowns), unless
/// those nodes are a majority.
pub(crate) const DISOWNED_TIMEOUT: Duration = Duration::from_secs(1);

/// An event that a channel reports to its table.
pub(crate) enum Report<'a> {
    /// A connection is waiting to be [admitted](Channel::admit), or a connection attempt has ended.
    Contact,
    /// An admitted node has sent its roster.
    Roster(&'a Roster),
}

/// A new connection that carries no requests yet. The node may belong to another cluster, or its roster may remove this
/// channel, and a request that had been sent by then would have an unknown outcome.
struct Greeted {
    connection: Arc<Connection>,
    roster: Option<Roster>,
}

/// The connection to a node, and its pending requests.
pub(crate) struct Channel<N: NetNode> {
    /// The node in this process, if there is one.
    here: Option<NodeId>,
    /// The disk of that node, if it has one.
    disk: Option<Arc<Disk>>,
    /// Whether the node of the current connection sends its roster.
    sends_roster: AtomicBool,
    /// The origin of the node of the current connection.
    origin: Mutex<Option<Origin>>,
    greeted: Mutex<Option<Greeted>>,
    report: Box<dyn Fn(Report<'_>) + Send + Sync>,
    state: Mutex<State<N>>,
    net: Arc<NetContext>,
}

enum State<N: NetNode> {
    /// The first connection attempt is in progress. Requests are queued until it ends, unless the channel is
    /// [bypassed](Channel::bypass).
    First { queue: Vec<(N::Request, ReplyTo<N::Response>)>, is_bypassed: bool },
    /// Disconnected for the given reason. `is_refusal` is `true` for a [permanent](Reason::is_lasting) refusal.
    Shut { because: String, is_refusal: bool },
    Open {
        connection: Arc<Connection>,
        under_way: FxHashMap<u64, ReplyTo<N::Response>>,
        /// The reply channels of pending gauge requests, by tag.
        gauges: FxHashMap<u64, oneshot::Sender<Vec<(String, u64)>>>,
        asked: u64,
    },
}

// Replies are completed after the lock is released, because a completion may submit the next request.
impl<N: NetNode> Channel<N> {
    pub(crate) fn new(
        here: Option<NodeId>,
        disk: Option<Arc<Disk>>,
        net: &Arc<NetContext>,
        report: impl Fn(Report<'_>) + Send + Sync + 'static,
    ) -> Arc<Self> {
        let (sends_roster, report) = (AtomicBool::new(false), Box::new(report));
        let state = Mutex::new(State::First { queue: Vec::new(), is_bypassed: false });
        let (origin, greeted, net) = (Mutex::default(), Mutex::default(), Arc::clone(net));
        Arc::new(Self { here, disk, sends_roster, origin, greeted, report, state, net })
    }

    /// Returns the node's origin if the channel is open or can be admitted.
    pub(crate) fn origin(&self) -> Option<Origin> {
        (*lock(&self.origin)).filter(|_| self.is_open() || self.is_waiting())
    }

    /// Returns `true` if the node has sent its roster, but has not been admitted.
    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting_with(|_| true)
    }

    /// Returns `true` if the node is waiting, and its roster satisfies `predicate`.
    pub(crate) fn is_waiting_with(&self, predicate: impl FnOnce(&Roster) -> bool) -> bool {
        lock(&self.greeted).as_ref().and_then(|it| it.roster.as_ref()).is_some_and(predicate)
    }

    /// Returns the roster of a waiting node.
    pub(crate) fn waiting_roster(&self) -> Option<Roster> {
        lock(&self.greeted).as_ref()?.roster.clone()
    }

    /// Passes the roster of a waiting node to `learn`, and opens the channel if that returns `true`.
    pub(crate) fn admit(&self, learn: impl FnOnce(&Roster) -> bool) {
        let greeted = lock(&self.greeted).take_if(|it| it.roster.is_some());
        if let Some(Greeted { connection, roster: Some(roster) }) = greeted
            && learn(&roster)
        {
            self.open(&connection);
        }
    }

    /// Stops using a node of another cluster. A waiting connection stays, because it may be admitted later.
    pub(crate) fn bar(&self, address: &Address) {
        self.shut(format!("at {address}: refused: {OTHER_CLUSTER}"), true);
    }

    /// Fails the pending and future requests.
    fn shut(&self, because: String, is_refusal: bool) {
        let before =
            std::mem::replace(&mut *lock(&self.state), State::Shut { because, is_refusal });
        match before {
            State::First { queue, .. } => {
                for (_, reply) in queue {
                    reply.complete(Err(NoAnswer::Unreachable));
                }
            }
            State::Shut { .. } => {}
            State::Open { connection, under_way, .. } => {
                connection.fail();
                for reply in under_way.into_values() {
                    reply.complete(Err(NoAnswer::Lost));
                }
            }
        }
    }

    /// Returns the reason why the node, which is listed at `address`, is unreachable.
    pub(crate) fn obstacle(&self, address: &Address) -> Option<String> {
        match &*lock(&self.state) {
            // The first attempt has not failed yet, but a node would normally have replied by this time.
            State::First { .. } => Some(format!("at {address}: {UNGREETED}")),
            State::Shut { because, .. } => Some(because.clone()),
            State::Open { .. } => None,
        }
    }

    pub(crate) fn is_refused(&self) -> bool {
        matches!(&*lock(&self.state), State::Shut { is_refusal: true, .. })
    }

    /// Returns `true` during the first connection attempt.
    pub(crate) fn is_connecting(&self) -> bool {
        matches!(&*lock(&self.state), State::First { .. })
    }

    pub(crate) fn is_open(&self) -> bool {
        matches!(&*lock(&self.state), State::Open { .. })
    }

    /// Lets requests wait for the first attempt at a new address, if the attempts at the old one have failed.
    pub(crate) fn on_moved(&self) {
        let mut state = lock(&self.state);
        if let State::Shut { .. } = *state {
            *state = State::First { queue: Vec::new(), is_bypassed: false };
        }
    }

    /// Rejects the queued and future requests that another node can serve, until the first connection attempt ends.
    /// These requests were never sent, so even a write can be retried.
    pub(crate) fn bypass(&self) {
        let mut state = lock(&self.state);
        let State::First { queue, is_bypassed } = &mut *state else { return };
        *is_bypassed = true;
        let rejected = Vec::from_iter(queue.extract_if(.., |(_, reply)| reply.has_alternative));
        drop(state);
        for (_, reply) in rejected {
            reply.complete(Err(NoAnswer::Unreachable));
        }
    }

    pub(crate) fn may_send_roster(&self) -> bool {
        match &*lock(&self.state) {
            State::First { .. } => true,
            State::Shut { .. } => false,
            State::Open { .. } => self.sends_roster.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn submit(&self, request: N::Request, reply: ReplyTo<N::Response>) {
        let requests_max = self.net.limits.requests_max;
        let refused = match &mut *lock(&self.state) {
            State::First { is_bypassed: true, .. } if reply.has_alternative => {
                Some((reply, NoAnswer::Unreachable))
            }
            State::First { queue, .. } if queue.len() < requests_max => {
                queue.push((request, reply));
                None
            }
            State::First { .. } | State::Shut { .. } => Some((reply, NoAnswer::Unreachable)),
            State::Open { under_way, .. } if under_way.len() >= requests_max => {
                Some((reply, NoAnswer::Unreachable))
            }
            State::Open { connection, under_way, asked, .. } => {
                send(connection, under_way, asked, request, reply)
            }
        };
        if let Some((reply, because)) = refused {
            reply.complete(Err(because));
        }
    }

    /// Requests the node's gauges. Returns `None` if there is no connection.
    pub(crate) fn ask_gauges(&self) -> Option<oneshot::Receiver<Vec<(String, u64)>>> {
        let mut state = lock(&self.state);
        let State::Open { connection, gauges, asked, .. } = &mut *state else { return None };
        let (sender, told) = oneshot::channel();
        *asked += 1;
        gauges.insert(*asked, sender);
        gauges.remove(&asked.wrapping_sub(GAUGE_REQUESTS_MAX));
        if let PushOutcome::NeedsFlush = connection.push(Kind::GaugesRequest, asked) {
            connection.flush();
        }
        Some(told)
    }

    /// Sends the queued and future requests on `connection`.
    fn open(&self, connection: &Arc<Connection>) {
        let mut refused = Vec::new();
        {
            let mut state = lock(&self.state);
            let queue = match &mut *state {
                State::First { queue, .. } => std::mem::take(queue),
                State::Shut { .. } => Vec::new(),
                State::Open { .. } => return,
            };
            let (mut under_way, mut asked) = (FxHashMap::default(), 0);
            refused.extend(queue.into_iter().filter_map(|(request, reply)| {
                send(connection, &mut under_way, &mut asked, request, reply)
            }));
            let (connection, gauges) = (Arc::clone(connection), FxHashMap::default());
            *state = State::Open { connection, under_way, gauges, asked };
        }
        for (reply, because) in refused {
            reply.complete(Err(because));
        }
    }

    fn on_roster(&self, roster: Roster) {
        let mut greeted = lock(&self.greeted);
        let Some(waiting) = &mut *greeted else {
            drop(greeted);
            if !self.is_refused() {
                (self.report)(Report::Roster(&roster));
            }
            return;
        };
        waiting.roster = Some(waiting.roster.take().unwrap_or_default().merged(&roster));
        drop(greeted);
        (self.report)(Report::Contact);
    }

    /// Handles a farewell. The node will never process the pending requests, so they fail as unreachable.
    fn node_retired(&self) {
        lock(&self.greeted).take();
        let unanswered = {
            let mut state = lock(&self.state);
            let State::Open { under_way, .. } = &mut *state else { return };
            let unanswered = std::mem::take(under_way);
            let because = "the node has shut down".to_owned();
            *state = State::Shut { because, is_refusal: false };
            unanswered
        };
        for reply in unanswered.into_values() {
            reply.complete(Err(NoAnswer::Unreachable));
        }
    }
}

/// Sends a request. On failure, returns the reply handle and the error.
fn send<Q: serde::Serialize, P>(
    connection: &Connection,
    under_way: &mut FxHashMap<u64, ReplyTo<P>>,
    asked: &mut u64,
    request: Q,
    reply: ReplyTo<P>,
) -> Option<(ReplyTo<P>, NoAnswer)> {
    if connection.is_backlogged() {
        return Some((reply, NoAnswer::Unreachable));
    }
    *asked += 1;
    match connection.push(Kind::Request, &RequestFrame { tag: *asked, request }) {
        PushOutcome::NeedsFlush => connection.flush(),
        // The thread that queued the first frame also flushes this frame.
        PushOutcome::Queued => {}
        PushOutcome::Full(_) | PushOutcome::Closed => return Some((reply, NoAnswer::Unreachable)),
        PushOutcome::Unsendable(problem) => {
            logging::unsendable(connection.peer(), &problem);
            return Some((reply, problem.of_request()));
        }
    }
    under_way.insert(*asked, reply);
    None
}

impl<N: NetNode> ConnectorEvents for Channel<N> {
    fn extension(&self) -> Extension {
        Extension { node: self.here, ..Extension::default() }
    }

    fn on_welcome(&self, _: Welcome, extension: Option<Extension>) -> Result<(), ConnectionError> {
        let theirs = extension.as_ref().and_then(|it| Some(it.declaration.as_ref()?.origin()));
        if self.disk.as_ref().zip(theirs).is_some_and(|(own, it)| own.origin().contradicts(it)) {
            let detail = "it belongs to another cluster than the node in this process";
            return Err(Refused::new(Reason::Cluster, detail).into());
        }
        *lock(&self.origin) = Some(theirs.unwrap_or(Origin::Unnamed));
        self.sends_roster.store(extension.is_some(), Ordering::Relaxed);
        Ok(())
    }

    fn on_open(&self, connection: &Arc<Connection>) {
        match self.sends_roster.load(Ordering::Relaxed) {
            true => {
                let connection = Arc::clone(connection);
                *lock(&self.greeted) = Some(Greeted { connection, roster: None });
            }
            false => {
                self.open(connection);
                (self.report)(Report::Contact);
            }
        }
    }

    fn on_frame(&self, frame: Frame<'_>) -> Result<(), Refused> {
        match frame.kind {
            Kind::Response => {}
            Kind::Roster => {
                self.on_roster(frame::read(frame.body)?);
                return Ok(());
            }
            Kind::Farewell => {
                self.node_retired();
                return Ok(());
            }
            Kind::Gauges => {
                let GaugesFrame { tag, gauges: told } = frame::read(frame.body)?;
                if let State::Open { gauges, .. } = &mut *lock(&self.state)
                    && let Some(sender) = gauges.remove(&tag)
                {
                    sender.send(told);
                }
                return Ok(());
            }
            _ => return Err(Refused::new(Reason::Garbled, "expected a response frame")),
        }
        let ResponseFrame { tag, outcome } = match frame::read_tagged(frame.body) {
            Ok(response) => response,
            Err((Some(tag), refused)) => {
                if let State::Open { connection, .. } = &*lock(&self.state) {
                    self.net.counters.count_refusal(connection.peer(), &refused);
                }
                ResponseFrame { tag, outcome: Err(TooLong::UNREADABLE_ANSWER.into()) }
            }
            Err((None, refused)) => return Err(refused),
        };
        let reply = match &mut *lock(&self.state) {
            State::Open { under_way, .. } => under_way.remove(&tag),
            State::First { .. } | State::Shut { .. } => None,
        };
        // Ignore a response whose tag is not pending, such as a duplicate.
        if let Some(reply) = reply {
            reply.complete(outcome);
        }
        Ok(())
    }

    fn closed(&self, at: &Destination, broken: &ConnectionError) {
        let is_refusal = match broken {
            ConnectionError::Refused(refused) => refused.reason.is_lasting(),
            ConnectionError::Io(_) => false,
        };
        lock(&self.greeted).take();
        self.shut(format!("at {at}: {broken}"), is_refusal);
        (self.report)(Report::Contact);
    }
}
