//! An outbound connection to a node, which is re-established whenever it is lost.
//!
//! ```text
//!          timer fires         resolved             connected             welcome
//!  Backoff ─────────▶ Resolving ───────▶ Connecting ─────────▶ Handshaking ───────▶ Open
//!     ▲                   │                   │                     │                │
//!     └───────────────────┴───────────────────┴─────────────────────┴────────────────┘
//!                           refused, failed, timed out or lost
//! ```
//! The backoff grows with each failure, until a connection opens or the remote node connects to this node.
//!
//! An IP address resolves immediately, whereas a host name is looked up for every attempt. If a name has several
//! addresses, they are tried in turn without a backoff, and the attempt fails only when all have failed.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use platform::net::{Event, Stream, Token};

use super::connection::Connection;
use super::context::NetContext;
use super::destination::Destination;
use super::frame::{self, Frame, Kind};
use super::handshake::{self, Extension, Hello, Welcome};
use super::reactor::LoopContext;
use super::reader::{Progress, Reader};
use crate::net::address::Address;
use crate::net::logging;
use crate::net::mutants::{Bug, Planted};
use crate::net::refusal::{ConnectionError, Reason, Refused};
use crate::{NodeId, Rng};

/// The error for a connection that receives no welcome, for example because the address is a Redis port.
pub(crate) const UNGREETED: &str = "no handshake reply; this may not be a node's port";

/// A connection that stays open for this long resets the backoff, regardless of how it ends.
const LASTED: Duration = Duration::from_secs(10);

/// The callbacks through which a connector notifies its owner.
pub(crate) trait ConnectorEvents: Send + Sync + 'static {
    /// Returns `true` if the connection may lead to any node of the cluster.
    fn accepts_any_node(&self) -> bool {
        false
    }

    /// Returns the extension to send with the hello.
    fn extension(&self) -> Extension;

    /// Checks a node that has replied at another address than its listed one. This precedes `on_welcome`.
    fn check_astray(&self, _listed_at: u64) -> Result<(), Refused> {
        Ok(())
    }

    /// Checks the remote node's welcome. Clients accept every welcome.
    fn on_welcome(&self, _: Welcome, _: Option<Extension>) -> Result<(), ConnectionError> {
        Ok(())
    }

    /// Called when the handshake has completed.
    fn on_open(&self, connection: &Arc<Connection>);

    fn on_frame(&self, frame: Frame<'_>) -> Result<(), Refused>;

    /// Called when the connection to `at` has closed or could not be opened. `broken` is the cause.
    fn closed(&self, at: &Destination, broken: &ConnectionError);

    /// Called when a previously reachable address refuses a TCP connection, which means that the node's process has
    /// exited.
    fn ended(&self) {}
}

pub(crate) struct Connector {
    pub(crate) line: Arc<dyn ConnectorEvents>,
    to: NodeId,
    /// The addresses to try in turn. The first is the node's address in the roster.
    addresses: Vec<Address>,
    /// The index of the address of `at`.
    turn: usize,
    at: Destination,
    /// The destinations of the other addresses that have been tried, in turn. Each keeps its unfinished lookup.
    tried: VecDeque<Destination>,
    token: Token,
    state: State,
    /// The next backoff, before jitter is applied.
    rest: Duration,
    /// Whether a connection has been open, in either direction, since the address last refused a TCP connection.
    met: bool,
    /// The reason for the last refusal. Cleared when an open connection ends with an I/O error or has lasted for
    /// `LASTED`.
    refused: Option<Reason>,
    /// The refusal from an earlier address of the host name, while the remaining addresses are tried.
    earlier_refusal: Option<Refused>,
    /// The time at which the connection was last opened.
    opened_at: Option<Instant>,
    /// Whether the last name lookup failed.
    unknown: bool,
    /// Whether the next hello omits the extension, because the remote node could not decode the previous hello.
    omits_extension: bool,
    warnings: logging::Recent,
    rng: Rng,
    net: Arc<NetContext>,
}

enum State {
    Backoff { until: Instant },
    Resolving { until: Instant },
    Connecting { stream: Stream, until: Instant },
    Handshaking { open: Open, until: Instant },
    Open(Open),
}

struct Open {
    connection: Arc<Connection>,
    reader: Reader,
    /// Whether the socket may have unread data.
    unread: bool,
}

impl Connector {
    pub(crate) fn new(
        line: Arc<dyn ConnectorEvents>,
        (to, addresses): (NodeId, Vec<Address>),
        token: Token,
        rng: Rng,
        net: Arc<NetContext>,
    ) -> Self {
        Self {
            line,
            to,
            at: Destination::new(addresses[0].clone(), net.resolve),
            tried: VecDeque::new(),
            addresses,
            turn: 0,
            token,
            state: State::Backoff { until: platform::now() },
            rest: net.limits.rest_min,
            met: false,
            refused: None,
            earlier_refusal: None,
            opened_at: None,
            unknown: false,
            omits_extension: false,
            warnings: logging::Recent::default(),
            rng,
            net,
        }
    }

    pub(crate) fn token(&self) -> Token {
        self.token
    }

    /// Sets the addresses of the node. If the node has moved, this closes the connection, because the process at the old
    /// address may hang without ever closing it.
    pub(crate) fn set_addresses(&mut self, addresses: Vec<Address>) {
        let stays = addresses[0] == self.addresses[0] || addresses[0] == self.addresses[self.turn];
        if addresses == self.addresses {
            return;
        }
        match &self.state {
            State::Open(_) if stays || Planted::ambient().is(Bug::KeepsOldConnections) => {}
            State::Open(open) => {
                open.connection.close();
                self.line.closed(&self.at, &io::Error::other("the node has moved").into());
                self.state = State::Backoff { until: platform::now() };
            }
            _ => self.state = State::Backoff { until: platform::now() },
        }
        // A refused connection at a new address does not prove that the process at the old address has exited.
        self.met &= addresses[0] == self.addresses[self.turn];
        self.at = Destination::new(addresses[0].clone(), self.net.resolve);
        self.tried.clear();
        (self.addresses, self.turn, self.earlier_refusal) = (addresses, 0, None);
        self.rest = self.net.limits.rest_min;
    }

    fn extension(&self) -> Extension {
        Extension { is_for_any: self.line.accepts_any_node(), ..self.line.extension() }
    }

    /// Handles an inbound connection from the remote node, which proves that the node is up.
    ///
    /// Reconnects immediately, because no messages can be sent to that node until then. Also marks the node as seen, so
    /// that its exit is reported even if it happens before the reconnect.
    pub(crate) fn called(&mut self, now: Instant) {
        // An inbound connection does not show at which of several addresses the node listens.
        self.met |= self.addresses.len() == 1;
        self.rest = self.net.limits.rest_min;
        // Restart a pending attempt, which may be old and delayed by the OS's own retransmission backoff.
        if let State::Backoff { .. } | State::Connecting { .. } = self.state {
            self.state = State::Backoff { until: now };
        }
    }

    /// Handles a readiness event for the socket.
    pub(crate) fn on_ready(&mut self, cx: &mut LoopContext<'_>, event: &Event) {
        if let State::Connecting { .. } = self.state {
            self.connected(cx);
        }
        if event.is_writable
            && let State::Handshaking { open, .. } | State::Open(open) = &self.state
        {
            open.connection.flush();
        }
        self.read(cx);
    }

    /// Runs the work that is due, and returns the deadline for the next tick.
    pub(crate) fn on_tick(&mut self, cx: &mut LoopContext<'_>) -> Option<Instant> {
        match &self.state {
            State::Backoff { until } if *until <= cx.now => self.call(cx),
            State::Resolving { .. } => self.look(cx),
            State::Connecting { until, .. } if *until <= cx.now => {
                self.lost(cx, &io::Error::from(io::ErrorKind::TimedOut).into());
            }
            State::Handshaking { until, .. } if *until <= cx.now => {
                self.lost(cx, &io::Error::new(io::ErrorKind::TimedOut, UNGREETED).into());
            }
            State::Handshaking { open: Open { unread: true, .. }, .. }
            | State::Open(Open { unread: true, .. }) => self.read(cx),
            State::Open(open) if open.reader.deadline().is_some_and(|at| at <= cx.now) => {
                self.read(cx);
            }
            State::Backoff { .. }
            | State::Connecting { .. }
            | State::Handshaking { .. }
            | State::Open(_) => {}
        }
        match &self.state {
            State::Handshaking { open, .. } | State::Open(open) if open.unread => Some(cx.now),
            State::Backoff { until }
            | State::Resolving { until }
            | State::Connecting { until, .. }
            | State::Handshaking { until, .. } => Some(*until),
            State::Open(open) => open.reader.deadline(),
        }
    }

    /// Closes the connection permanently.
    pub(crate) fn close(&mut self) {
        if let State::Handshaking { open, .. } | State::Open(open) = &self.state {
            open.connection.close();
        }
        let never = platform::now() + Duration::from_secs(1 << 30);
        self.state = State::Backoff { until: never };
        self.line.closed(&self.at, &io::Error::other("closed locally").into());
    }

    fn call(&mut self, cx: &mut LoopContext<'_>) {
        self.state = State::Resolving { until: cx.now + self.net.limits.connect_timeout };
        self.look(cx);
    }

    /// Polls the name lookup, and connects once the address is known.
    fn look(&mut self, cx: &mut LoopContext<'_>) {
        let State::Resolving { until } = self.state else { return };
        let error = match self.at.next(cx.waker) {
            Poll::Ready(Ok(address)) => {
                self.unknown = false;
                return self.connect(cx, address);
            }
            Poll::Ready(Err(error)) => error,
            Poll::Pending if until <= cx.now => {
                io::Error::new(io::ErrorKind::TimedOut, "to look up the name takes too long")
            }
            Poll::Pending => return,
        };
        if !std::mem::replace(&mut self.unknown, true) {
            logging::unknown(self.net.is_peer(), self.to, &self.at, &error);
        }
        self.lost(cx, &error.into());
    }

    fn connect(&mut self, cx: &mut LoopContext<'_>, address: SocketAddr) {
        let called = Stream::connect(address).and_then(|mut stream| {
            cx.poller.register(&mut stream, self.token)?;
            Ok(stream)
        });
        match called {
            Ok(stream) => {
                let until = cx.now + self.net.limits.connect_timeout;
                self.state = State::Connecting { stream, until };
            }
            Err(error) => self.lost(cx, &error.into()),
        }
    }

    /// Checks whether the pending TCP connect has completed or failed, and starts the handshake on success.
    fn connected(&mut self, cx: &mut LoopContext<'_>) {
        let State::Connecting { stream, .. } = &self.state else { return };
        let peer = match stream.peer() {
            Ok(peer) => peer,
            Err(error) if error.kind() == io::ErrorKind::NotConnected => return,
            Err(error) => return self.lost(cx, &error.into()),
        };
        let rest = State::Backoff { until: cx.now };
        let State::Connecting { stream, .. } = std::mem::replace(&mut self.state, rest) else {
            return;
        };
        match self.handshake(stream, peer) {
            Ok(open) => {
                let until = cx.now + self.net.limits.greeting_timeout;
                self.state = State::Handshaking { open, until };
            }
            Err(refused) => self.lost(cx, &refused.into()),
        }
    }

    fn handshake(&self, stream: Stream, peer: SocketAddr) -> Result<Open, Refused> {
        let NetContext { cluster, pattern, initiator, limits, budget, tls, .. } = &*self.net;
        stream.tune(limits.patience);
        let session = tls.as_ref().map(|tls| match self.line.accepts_any_node() {
            true => tls.connect_to_any(),
            false => tls.connect(cluster, self.to),
        });
        let session = session.transpose()?;
        let body_max = limits.frame_max;
        let connection = Connection::new(stream, peer, session, budget.share(), body_max);
        let (cluster, pattern) = (cluster.clone(), (*pattern).to_owned());
        let hello = Hello {
            cluster,
            pattern,
            to: self.to,
            initiator: *initiator,
            frame_max: limits.frame_max,
        };
        let extension =
            Some(self.extension()).filter(|it| !self.omits_extension || it.is_required());
        handshake::send(&connection, Kind::Hello, &hello, extension)?;
        let reader = Reader::new(budget.share(), body_max);
        Ok(Open { connection: Arc::new(connection), reader, unread: false })
    }

    fn read(&mut self, cx: &mut LoopContext<'_>) {
        let Self { line, state, to, net, turn, .. } = self;
        let was_open = matches!(state, State::Open(_));
        let (State::Handshaking { open, .. } | State::Open(open)) = state else { return };
        let mut is_welcome = false;
        let connection = Arc::clone(&open.connection);
        let read = open.reader.read(&connection, cx.room, |frame| match frame.kind {
            Kind::Welcome if !is_welcome && !was_open => {
                let (welcome, extension): (Welcome, _) = handshake::read(frame.body)?;
                connection.limit(welcome.frame_max);
                if line.accepts_any_node() {
                    let anonymous = || Refused::new(Reason::Garbled, "a welcome without an id");
                    *to = extension.as_ref().and_then(|it| it.node).ok_or_else(anonymous)?;
                    connection.is_for(&net.cluster.host_of(*to))?;
                }
                if *turn > 0 {
                    line.check_astray(extension.as_ref().map_or(0, |it| it.listed_at))?;
                }
                line.on_welcome(welcome, extension)?;
                line.on_open(&connection);
                is_welcome = true;
                Ok(())
            }
            Kind::Refusal => Err(frame::read_refusal(frame.body).into()),
            Kind::Hello | Kind::Welcome => {
                Err(Refused::new(Reason::Garbled, "an unexpected handshake frame").into())
            }
            _ if was_open || is_welcome => Ok(line.on_frame(frame)?),
            _ => Err(Refused::new(Reason::Garbled, "a frame before the welcome").into()),
        });
        open.unread = matches!(read, Ok(Progress::More));
        if is_welcome {
            if self.refused.is_none() {
                logging::on_open(self.net.is_peer(), *to, connection.peer());
            }
            self.opened_at = Some(cx.now);
            self.met = true;
            let resting = State::Backoff { until: cx.now };
            if let State::Handshaking { open, .. } = std::mem::replace(&mut self.state, resting) {
                self.state = State::Open(open);
            }
        }
        match read {
            Ok(Progress::Drained | Progress::Growing | Progress::More) => {}
            Ok(Progress::End) => {
                let kind = io::ErrorKind::UnexpectedEof;
                let error = match self.state {
                    State::Handshaking { .. } => io::Error::new(kind, UNGREETED),
                    _ => kind.into(),
                };
                self.lost(cx, &error.into());
            }
            Err(broken) => self.lost(cx, &broken),
        }
    }

    /// Handles a connection failure. Tries the host's next address, if any, and otherwise retries after a backoff.
    ///
    /// Jitter shortens the backoff by up to half, so that clients that lost the same node do not all reconnect at once.
    fn lost(&mut self, cx: &mut LoopContext<'_>, broken: &ConnectionError) {
        if let State::Handshaking { open, .. } | State::Open(open) = &self.state {
            open.connection.close();
        }
        let was_open = matches!(self.state, State::Open(_));
        // An earlier release refuses an extended hello as garbled.
        self.omits_extension = !was_open
            && !self.omits_extension
            && matches!(broken, ConnectionError::Refused(it) if frame::is_undecodable(it))
            && !self.extension().is_required();
        if self.omits_extension {
            self.state = State::Backoff { until: cx.now };
            return;
        }
        let lasted = |since| cx.now.saturating_duration_since(since) >= LASTED;
        // Keep increasing the backoff if the connection is refused soon after each welcome. The remote node may be
        // unable to decode a message that this node resends on every connection.
        if was_open
            && (matches!(broken, ConnectionError::Io(_)) || self.opened_at.is_some_and(lasted))
        {
            self.rest = self.net.limits.rest_min;
            self.refused = None;
        }
        let refused = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
        let refused = matches!(broken, ConnectionError::Io(error) if refused(error));
        let deserted = !was_open && self.at.fail(refused);
        let is_new = match broken {
            ConnectionError::Io(_) => was_open,
            ConnectionError::Refused(Refused { reason, .. }) => {
                self.net.counters.refused(*reason);
                // Damage comes and goes, whereas the other reasons last until something changes.
                self.refused.replace(*reason) != Some(*reason)
                    && (*reason != Reason::Garbled || self.warnings.admit(broken))
            }
        };
        if !self.line.accepts_any_node() {
            logging::lost(self.net.is_peer(), self.to, &self.at, broken, is_new);
        }
        let earlier_refusal = self.earlier_refusal.take().filter(|_| !was_open);
        let refusal = match broken {
            ConnectionError::Io(_) => earlier_refusal,
            ConnectionError::Refused(refusal) => Some(refusal.clone()),
        };
        if !was_open && let Some(address) = self.at.another() {
            self.earlier_refusal = refusal;
            // Close the failed socket first.
            self.state = State::Backoff { until: cx.now };
            return self.connect(cx, address);
        }
        let until = cx.now + self.rng.span(self.rest / 2..=self.rest);
        self.rest = self.net.limits.rest_max.min(2 * self.rest);
        self.state = State::Backoff { until };
        // A node that refuses at one address is not absent, although it does not listen on the others.
        self.line
            .closed(&self.at, refusal.map(ConnectionError::Refused).as_ref().unwrap_or(broken));
        if deserted && std::mem::take(&mut self.met) {
            self.line.ended();
        }
        if !was_open && self.addresses.len() > 1 {
            self.turn = (self.turn + 1) % self.addresses.len();
            let has_tried_all = self.tried.len() + 1 == self.addresses.len();
            let next = self.tried.pop_front_if(|_| has_tried_all).unwrap_or_else(|| {
                Destination::new(self.addresses[self.turn].clone(), self.net.resolve)
            });
            self.tried.push_back(std::mem::replace(&mut self.at, next));
            // A refusal at the next address does not show that the process at this one has exited.
            self.met = false;
        }
    }
}
