//! Inbound connections from peers and clients: accepting, handshaking and reading frames.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use platform::net::{Event, Listener, Poller, Stream, Token};
use rustc_hash::FxHashMap;

use super::peer_table::Peers;
use super::reception::{Party, Reception};
use super::session::Session;
use crate::NodeId;
use crate::net::logging;
use crate::net::refusal::{ConnectionError, Reason, Refused};
use crate::net::transport::connection::Connection;
use crate::net::transport::frame;
use crate::net::transport::reactor::{Drain, LoopContext};
use crate::net::transport::reader::{Progress, Reader};
use crate::runtime::threads::mailbox::News;

const LISTENER: Token = Token(0);
/// The delay before retrying after `accept` fails.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// The time per event loop iteration for accepting connections and processing handshakes. TLS handshakes are expensive
/// and anyone who can reach the port can start many, so they must not starve peers and clients.
const HANDSHAKES_TIME: Duration = Duration::from_millis(2);
/// The interval between certificate expiry checks. With long-lived connections, nothing else reads the certificate.
const CERTIFICATE_CHECK: Duration = Duration::from_secs(24 * 60 * 60);

/// An inbound connection from a peer or a client.
struct Inbound {
    connection: Arc<Connection>,
    reader: Reader,
    state: InboundState,
    /// Whether there may be more to read.
    unread: bool,
}

enum InboundState {
    /// Waiting for the hello until the given deadline.
    Handshaking(Instant),
    Peer(NodeId),
    Client(Arc<Session>),
    /// The last frame has been queued. The other side has until the given deadline to read it.
    Closing(Instant),
}

/// The listener, and all inbound connections.
pub(crate) struct Acceptor {
    context: Reception,
    /// The listener, or `None` once the node is shutting down.
    listener: Option<Listener>,
    /// The time of the next `accept`, if connections may be pending.
    accept_at: Option<Instant>,
    warnings: logging::Recent,
    inbound: FxHashMap<Token, Inbound>,
    next_token: usize,
    /// The deadlines of handshaking and closing connections, oldest first. May contain stale entries.
    handshakes: VecDeque<(Instant, Token)>,
    /// The number of connections that are handshaking or closing.
    handshakes_count: usize,
    clients_count: usize,
    peers: BTreeMap<NodeId, Token>,
    /// The peers that have connected since the last call of [`new_peers`](Self::new_peers).
    new_peers: Vec<NodeId>,
    unread: Vec<Token>,
    /// The handshaking or closing connections that may have unread data.
    unread_handshakes: VecDeque<Token>,
    /// The time of the next certificate expiry check, if TLS is enabled.
    check_certificate: Option<Instant>,
}

impl Acceptor {
    /// Registers `listener` with the event loop. The acceptor owns all tokens below those of the connectors.
    pub(crate) fn open(
        context: Reception,
        mut listener: Listener,
        poller: &Poller,
    ) -> io::Result<Self> {
        poller.register_listener(&mut listener, LISTENER)?;
        let check_certificate =
            context.net.tls.as_ref().map(|_| platform::now() + CERTIFICATE_CHECK);
        Ok(Self {
            context,
            listener: Some(listener),
            accept_at: None,
            warnings: logging::Recent::default(),
            inbound: FxHashMap::default(),
            next_token: LISTENER.0 + 1,
            handshakes: VecDeque::new(),
            handshakes_count: 0,
            clients_count: 0,
            peers: BTreeMap::new(),
            new_peers: Vec::new(),
            unread: Vec::new(),
            unread_handshakes: VecDeque::new(),
            check_certificate,
        })
    }

    pub(crate) fn on_ready(&mut self, cx: &mut LoopContext<'_>, event: &Event) {
        let token = event.token;
        if token == LISTENER {
            self.accept_at = Some(cx.now);
            return;
        }
        let Some(inbound) = self.inbound.get(&token) else { return };
        if event.is_writable {
            inbound.connection.flush();
        }
        match inbound.state {
            InboundState::Peer(_) | InboundState::Client(_) => self.read(cx, token),
            InboundState::Handshaking(_) | InboundState::Closing(_) => self.read_later(token),
        }
    }

    /// Runs the work that is due, and returns the deadline for the next tick.
    pub(crate) fn on_tick(&mut self, cx: &mut LoopContext<'_>) -> Option<Instant> {
        for token in std::mem::take(&mut self.unread) {
            self.resume_reading(cx, token);
        }
        let until = platform::now() + HANDSHAKES_TIME;
        while let Some(token) = self.unread_handshakes.pop_front() {
            self.resume_reading(cx, token);
            if until <= platform::now() {
                break;
            }
        }
        if self.accept_at.is_some_and(|at| at <= cx.now) {
            self.accept_at = self.accept(cx, until);
        }
        while let Some((_, token)) = self.handshakes.pop_front_if(|(until, _)| *until <= cx.now) {
            self.overdue(cx, token);
        }
        let stalled = self.partial_frames().filter(|it| it.0 <= cx.now);
        for (_, token) in Vec::from_iter(stalled) {
            self.read(cx, token);
        }
        if let Some(tls) = &self.context.net.tls
            && self.check_certificate.is_some_and(|at| at <= cx.now)
        {
            tls.check_certificate();
            self.check_certificate = Some(cx.now + CERTIFICATE_CHECK);
        }
        self.context.answers.flush();
        // Counting takes too long with the thousands of connections that real servers may have.
        debug_assert!(!platform::is_simulated() || self.has_exact_counts());
        let is_done = self.unread.is_empty() && self.unread_handshakes.is_empty();
        let unread = (!is_done).then_some(cx.now);
        let overdue = self.handshakes.front().map(|(until, _)| *until);
        let times = [unread, self.accept_at, overdue, self.check_certificate].into_iter().flatten();
        times.chain(self.partial_frames().map(|it| it.0)).min()
    }

    /// Returns the deadlines of the peers' partial frames. After a damaged length, an idle connection would otherwise
    /// swallow the next messages, such as those of an election. A client's retries reveal such damage.
    fn partial_frames(&self) -> impl Iterator<Item = (Instant, Token)> {
        let deadline = |&token| Some((self.inbound.get(&token)?.reader.deadline()?, token));
        self.peers.values().filter_map(deadline)
    }

    /// Returns `true` if each connection is counted once, according to its state.
    fn has_exact_counts(&self) -> bool {
        let counts =
            self.inbound.values().fold((0, 0), |(handshakes, clients), it| match it.state {
                InboundState::Handshaking(_) | InboundState::Closing(_) => {
                    (handshakes + 1, clients)
                }
                InboundState::Client(_) => (handshakes, clients + 1),
                InboundState::Peer(_) => (handshakes, clients),
            });
        counts == (self.handshakes_count, self.clients_count)
    }

    /// Returns the peers that have connected since the last call.
    pub(crate) fn new_peers(&mut self) -> Vec<NodeId> {
        std::mem::take(&mut self.new_peers)
    }

    /// Sends the new roster to the clients, and attaches the peers' connections to their links. A peer may have connected
    /// before this node listed it.
    pub(crate) fn follow(&self, peers: &Peers) {
        for inbound in self.inbound.values() {
            if let InboundState::Client(client) = &inbound.state {
                client.send_roster(&peers.roster);
            }
        }
        for (&id, token) in &self.peers {
            if let Some((link, inbound)) = peers.link(id).zip(self.inbound.get(token)) {
                link.note_inbound(&inbound.connection);
            }
        }
    }

    /// Stops accepting connections, and sends each client a farewell after its last response.
    pub(crate) fn drain(&mut self, cx: &mut LoopContext<'_>) -> Drain {
        if self.listener.take().is_some() {
            // Only clients wait for responses, and peers should notice the shutdown early.
            for token in self.tokens(|state| !matches!(state, InboundState::Client(_))) {
                self.disconnect(token);
            }
        }
        let answered =
            |state: &_| matches!(state, InboundState::Client(client) if client.is_answered());
        for token in self.tokens(answered) {
            self.close_with(cx, token, frame::append_farewell);
        }
        if self.inbound.is_empty() {
            Drain::Closed
        } else if self.inbound.values().any(|inbound| inbound.connection.is_concluding()) {
            Drain::Sending
        } else {
            Drain::Sent
        }
    }

    fn tokens(&self, of: impl Fn(&InboundState) -> bool) -> Vec<Token> {
        let chosen = self.inbound.iter().filter(|(_, inbound)| of(&inbound.state));
        chosen.map(|(token, _)| *token).collect()
    }

    pub(crate) fn close(&mut self) {
        for (_, inbound) in self.inbound.drain() {
            inbound.connection.close();
        }
    }

    /// Calls `accept` at least once, and repeats until `until`. Returns the time of the next attempt if more
    /// connections may be pending.
    fn accept(&mut self, cx: &mut LoopContext<'_>, until: Instant) -> Option<Instant> {
        loop {
            match self.listener.as_ref()?.accept() {
                Ok((stream, peer)) => self.admit(cx, stream, peer),
                Err(error) => match error.kind() {
                    io::ErrorKind::WouldBlock => return None,
                    io::ErrorKind::Interrupted | io::ErrorKind::ConnectionAborted => {}
                    // The usual cause is a lack of file descriptors, which the OS reports even if no connection is
                    // pending. Never evict the newest handshake, which may have just started.
                    _ if self.handshakes_count > 1 && self.make_room() => {}
                    _ => {
                        logging::cannot_accept(&error, &mut self.warnings);
                        return Some(cx.now + ACCEPT_RETRY);
                    }
                },
            }
            if until <= platform::now() {
                return Some(cx.now);
            }
        }
    }

    fn admit(&mut self, cx: &mut LoopContext<'_>, mut stream: Stream, peer: SocketAddr) {
        let limits = &self.context.net.limits;
        stream.tune(limits.patience);
        let session = match self.context.net.tls.as_ref().map(|tls| tls.accept()).transpose() {
            Ok(session) => session,
            Err(refused) => return self.context.net.counters.count_refusal(peer, &refused),
        };
        let token = Token(self.next_token);
        self.next_token += 1;
        if let Err(error) = cx.poller.register(&mut stream, token) {
            return logging::cannot_accept(&error, &mut self.warnings);
        }
        let (budget, body_max) = (&self.context.net.budget, limits.frame_max);
        let until = cx.now + limits.greeting_timeout;
        let strangers_max = limits.strangers_max;
        let connection = Connection::new(stream, peer, session, budget.share(), body_max);
        let reader = Reader::new(budget.share(), body_max);
        let state = InboundState::Handshaking(until);
        let inbound = Inbound { connection: Arc::new(connection), reader, state, unread: false };
        self.inbound.insert(token, inbound);
        self.handshakes.push_back((until, token));
        self.handshakes_count += 1;
        if self.handshakes_count > strangers_max {
            self.make_room();
        }
        self.read(cx, token);
    }

    /// Disconnects the oldest handshaking or closing connection. Returns `false` if there is none.
    fn make_room(&mut self) -> bool {
        while let Some((_, token)) = self.handshakes.pop_front() {
            let Some(inbound) = self.inbound.get(&token) else { continue };
            if matches!(inbound.state, InboundState::Handshaking(_) | InboundState::Closing(_)) {
                let refused = Refused::new(Reason::Full, "too many pending handshakes");
                self.context.net.counters.count_refusal(inbound.connection.peer(), &refused);
                self.disconnect(token);
                return true;
            }
        }
        false
    }

    fn read(&mut self, cx: &mut LoopContext<'_>, token: Token) {
        let Some(inbound) = self.inbound.get_mut(&token) else { return };
        let Inbound { connection, reader, state, .. } = inbound;
        let was_handshaking = matches!(state, InboundState::Handshaking(_));
        let (context, counts) = (&self.context, (self.clients_count, self.peers.len()));
        let read = reader.read(connection, cx.room, |frame| match state {
            InboundState::Handshaking(_) => {
                *state = match context.handshake(connection, &frame, counts)? {
                    Party::Peer(id) => InboundState::Peer(id),
                    Party::Client(session) => InboundState::Client(session),
                };
                Ok(())
            }
            InboundState::Peer(id) => context.receive(*id, &frame),
            InboundState::Client(client) => Ok(context.serve(client, &frame)?),
            // Ignore all frames on a closing connection.
            InboundState::Closing(_) => Ok(()),
        });
        // Once a connection is known to be a client, charge its partial frames to the clients' budget.
        let read = match state {
            InboundState::Client(_) if was_handshaking => read.and_then(|progress| {
                reader.charge(context.budgets.parts.share())?;
                Ok(progress)
            }),
            _ => read,
        };
        let is_client = matches!(state, InboundState::Client(_));
        if let (InboundState::Peer(id), Ok(Progress::Growing)) = (&state, &read) {
            context.inbox.tell(News::Receiving(*id));
        }
        if was_handshaking {
            self.handshake_done(cx, token);
        }
        match read {
            Ok(Progress::Drained | Progress::Growing) => {}
            Ok(Progress::More) => self.read_later(token),
            Ok(Progress::End) | Err(ConnectionError::Io(_)) => self.disconnect(token),
            Err(ConnectionError::Refused(Refused { reason: Reason::Overloaded, .. }))
                if is_client =>
            {
                self.make_room_for(token);
            }
            Err(ConnectionError::Refused(refused)) => self.refuse(cx, token, &refused),
        }
    }

    /// Defers further reading to the next tick, so that a continuous sender cannot starve other connections.
    fn read_later(&mut self, token: Token) {
        let Some(inbound) = self.inbound.get_mut(&token) else { return };
        if !std::mem::replace(&mut inbound.unread, true) {
            match inbound.state {
                InboundState::Peer(_) | InboundState::Client(_) => self.unread.push(token),
                InboundState::Handshaking(_) | InboundState::Closing(_) => {
                    self.unread_handshakes.push_back(token);
                }
            }
        }
    }

    /// Continues a read that `read_later` deferred.
    fn resume_reading(&mut self, cx: &mut LoopContext<'_>, token: Token) {
        if let Some(inbound) = self.inbound.get_mut(&token) {
            inbound.unread = false;
        }
        self.read(cx, token);
    }

    /// Frees the clients' budget for this client's partial frame by disconnecting the clients with the largest partial
    /// frames, possibly including this client.
    fn make_room_for(&mut self, token: Token) {
        while let Some(inbound) = self.inbound.get_mut(&token) {
            if inbound.reader.count().is_ok() {
                return self.read_later(token);
            }
            let clients = self.inbound.iter().filter(|(_, inbound)| match inbound.state {
                InboundState::Client(_) | InboundState::Closing(_) => true,
                InboundState::Handshaking(_) | InboundState::Peer(_) => false,
            });
            let greediest = clients.max_by_key(|(_, inbound)| inbound.reader.waiting());
            let Some((&greediest, inbound)) = greediest else { return };
            let detail = "the buffers are full, and this client has the largest partial frame";
            let refused = Refused::new(Reason::Overloaded, detail);
            self.context.net.counters.count_refusal(inbound.connection.peer(), &refused);
            self.disconnect(greediest);
        }
    }

    /// Registers the connection as a peer or a client if its handshake has completed.
    fn handshake_done(&mut self, cx: &mut LoopContext<'_>, token: Token) {
        let Some(inbound) = self.inbound.get(&token) else { return };
        match &inbound.state {
            InboundState::Handshaking(_) | InboundState::Closing(_) => return,
            InboundState::Client(_) => self.clients_count += 1,
            InboundState::Peer(id) => {
                self.new_peers.push(*id);
                if let Some(earlier) = self.peers.insert(*id, token) {
                    let refused = Refused::new(Reason::Replaced, "the node has reconnected");
                    self.refuse(cx, earlier, &refused);
                }
            }
        }
        self.handshakes_count -= 1;
    }

    /// Sends a refusal frame with the reason and closes the connection.
    fn refuse(&mut self, cx: &mut LoopContext<'_>, token: Token, refused: &Refused) {
        let Some(inbound) = self.inbound.get(&token) else { return };
        if matches!(inbound.state, InboundState::Closing(_)) {
            // The last frame has already been queued, and the other side is sending invalid data.
            return self.disconnect(token);
        }
        // Count first, because the other side may read the counter as soon as it receives the refusal.
        self.context.net.counters.count_refusal(inbound.connection.peer(), refused);
        self.close_with(cx, token, |out| frame::append_refusal(refused, out));
    }

    /// Closes a connection after the frame that `last` appends.
    fn close_with(
        &mut self,
        cx: &mut LoopContext<'_>,
        token: Token,
        last: impl FnOnce(&mut Vec<u8>),
    ) {
        let Some(inbound) = self.inbound.get_mut(&token) else { return };
        let until = cx.now + self.context.net.limits.greeting_timeout;
        let state = std::mem::replace(&mut inbound.state, InboundState::Closing(until));
        // Further input must not use the budget reserved for nodes. If the clients' budget is full, the next read
        // closes the connection.
        let _ = inbound.reader.charge(self.context.budgets.parts.share());
        inbound.connection.conclude(last);
        self.leave(token, &state);
        self.handshakes_count += 1;
        self.handshakes.push_back((until, token));
        // The other side may already have closed the connection, in which case no further event arrives.
        self.read(cx, token);
    }

    /// Times out the connection if its handshake or closing deadline has passed.
    fn overdue(&mut self, cx: &mut LoopContext<'_>, token: Token) {
        let Some(inbound) = self.inbound.get(&token) else { return };
        match inbound.state {
            InboundState::Handshaking(until) if until <= cx.now => {
                let refused = Refused::new(Reason::Silent, "it did not say in time who it is");
                self.refuse(cx, token, &refused);
            }
            // During a shutdown, the event loop's deadline applies instead.
            InboundState::Closing(_) if self.listener.is_none() => {}
            InboundState::Closing(until) if until <= cx.now => self.disconnect(token),
            _ => {}
        }
    }

    fn disconnect(&mut self, token: Token) {
        if let Some(inbound) = self.inbound.remove(&token) {
            inbound.connection.abandon();
            self.leave(token, &inbound.state);
        }
    }

    /// Updates the bookkeeping for a connection that leaves `state`.
    fn leave(&mut self, token: Token, state: &InboundState) {
        match state {
            InboundState::Handshaking(_) | InboundState::Closing(_) => self.handshakes_count -= 1,
            InboundState::Client(_) => self.clients_count -= 1,
            InboundState::Peer(id) => {
                if self.peers.get(id) == Some(&token) {
                    self.peers.remove(id);
                }
            }
        }
    }
}
