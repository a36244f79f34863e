//! Connections that peers and clients make: accepts them, finds out who is there, and reads their frames.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Token};
use rustc_hash::FxHashMap;

use super::NetNode;
use super::admission::Admission;
use super::client::{Client, ClientBudgets};
use super::connection::{self, Connection, ConnectionError};
use super::connector::NetContext;
use super::frame::{self, Frame, Kind};
use super::handshake::{self, BootId, Hello, Welcome};
use super::intake::RequestIntake;
use super::logging;
use super::reactor::LoopContext;
use super::reader::{Progress, Reader};
use super::refusal::{Reason, Refused};
use super::unsent::Unsent;
use crate::threads::mailbox::{Mail, OnDelivered};
use crate::{Members, NodeId};

/// How long to wait when the system gives no more connections.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// How long one round accepts connections and reads handshakes before peers and clients have their turn again: a TLS
/// handshake costs much, and anyone who reaches the port can start many at once.
const HANDSHAKES_TIME: Duration = Duration::from_millis(2);
/// How often to look whether the certificate expires soon: where connections last, nothing else reads it.
const CERTIFICATE_CHECK: Duration = Duration::from_secs(24 * 60 * 60);

/// What the handshakes and frames of all inbound connections need.
pub(super) struct AcceptorContext<N: NetNode> {
    pub(super) here: NodeId,
    pub(super) boot_id: BootId,
    pub(super) members: Members,
    pub(super) admission: Arc<Admission>,
    pub(super) intake: RequestIntake<N>,
    pub(super) answers: Arc<Unsent>,
    pub(super) net: Arc<NetContext>,
    pub(super) budgets: ClientBudgets,
}

/// A connection that a peer or a client made.
struct Inbound<N: NetNode> {
    connection: Arc<Connection>,
    reader: Reader,
    state: InboundState<N>,
    /// Whether there may be more to read.
    unread: bool,
}

/// What an inbound connection is.
enum InboundState<N: NetNode> {
    /// It has sent no handshake yet, and has time until then.
    Handshaking(Instant),
    Peer(NodeId),
    Client(Arc<Client<N>>),
    /// It was refused, and has time until then to read why.
    Closing(Instant),
}

/// The listener, and all inbound connections.
pub(super) struct Acceptor<N: NetNode> {
    context: AcceptorContext<N>,
    /// None once the node ends.
    listener: Option<TcpListener>,
    listener_token: Token,
    /// When to accept more connections, if some may wait.
    accept_at: Option<Instant>,
    inbound: FxHashMap<Token, Inbound<N>>,
    next_token: usize,
    /// The connections that are handshaking or closing, the oldest first; and some that are neither any more.
    handshakes: VecDeque<(Instant, Token)>,
    /// How many of them there are.
    handshakes_count: usize,
    clients_count: usize,
    peers: BTreeMap<NodeId, Token>,
    /// The peers that have connected since [`new_peers`](Self::new_peers) was called last.
    new_peers: Vec<NodeId>,
    unread: Vec<Token>,
    /// The same for connections that are handshaking or closing.
    unread_handshakes: VecDeque<Token>,
    /// When to look at the certificate next, if there is one.
    check_certificate: Option<Instant>,
}

impl<N: NetNode> Acceptor<N> {
    /// Accepts connections by `listener`. The tokens from `first` on are its own.
    pub(super) fn open(
        context: AcceptorContext<N>,
        mut listener: TcpListener,
        registry: &mio::Registry,
        first: usize,
    ) -> io::Result<Self> {
        let listener_token = Token(first);
        registry.register(&mut listener, listener_token, Interest::READABLE)?;
        let check_certificate =
            context.net.tls.as_ref().map(|_| Instant::now() + CERTIFICATE_CHECK);
        Ok(Self {
            context,
            listener: Some(listener),
            listener_token,
            accept_at: None,
            inbound: FxHashMap::default(),
            next_token: first + 1,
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

    pub(super) fn on_ready(&mut self, cx: &mut LoopContext<'_>, event: &Event) {
        let token = event.token();
        if token == self.listener_token {
            self.accept_at = Some(cx.now);
            return;
        }
        let Some(inbound) = self.inbound.get(&token) else { return };
        if event.is_writable() {
            inbound.connection.flush();
        }
        match inbound.state {
            InboundState::Peer(_) | InboundState::Client(_) => self.read(cx, token),
            InboundState::Handshaking(_) | InboundState::Closing(_) => self.read_later(token),
        }
    }

    /// Does what is due. When to come back at the latest.
    pub(super) fn on_tick(&mut self, cx: &mut LoopContext<'_>) -> Option<Instant> {
        for token in std::mem::take(&mut self.unread) {
            self.resume_reading(cx, token);
        }
        let until = Instant::now() + HANDSHAKES_TIME;
        while let Some(token) = self.unread_handshakes.pop_front() {
            self.resume_reading(cx, token);
            if until <= Instant::now() {
                break;
            }
        }
        if self.accept_at.is_some_and(|at| at <= cx.now) {
            self.accept_at = self.accept(cx, until);
        }
        while let Some(&(until, token)) = self.handshakes.front()
            && until <= cx.now
        {
            self.handshakes.pop_front();
            self.overdue(cx, token);
        }
        if let Some(tls) = &self.context.net.tls
            && self.check_certificate.is_some_and(|at| at <= cx.now)
        {
            tls.check_certificate();
            self.check_certificate = Some(cx.now + CERTIFICATE_CHECK);
        }
        self.context.answers.flush();
        let is_done = self.unread.is_empty() && self.unread_handshakes.is_empty();
        let unread = (!is_done).then_some(cx.now);
        let overdue = self.handshakes.front().map(|(until, _)| *until);
        [unread, self.accept_at, overdue, self.check_certificate].into_iter().flatten().min()
    }

    /// The peers that have connected since it was asked last.
    pub(super) fn new_peers(&mut self) -> Vec<NodeId> {
        std::mem::take(&mut self.new_peers)
    }

    /// The node ends: accepts no more connections, and tells each client so behind its answers. Returns whether all
    /// clients have heard it.
    pub(super) fn drain(&mut self, cx: &mut LoopContext<'_>) -> bool {
        if self.listener.take().is_some() {
            // The others wait for nothing, and peers should soon know that it is gone.
            for token in self.tokens(|state| !matches!(state, InboundState::Client(_))) {
                self.disconnect(token);
            }
        }
        let answered =
            |state: &_| matches!(state, InboundState::Client(client) if client.is_answered());
        for token in self.tokens(answered) {
            self.close_with(cx, token, frame::append_farewell);
        }
        self.inbound.is_empty()
    }

    fn tokens(&self, of: impl Fn(&InboundState<N>) -> bool) -> Vec<Token> {
        let chosen = self.inbound.iter().filter(|(_, inbound)| of(&inbound.state));
        chosen.map(|(token, _)| *token).collect()
    }

    pub(super) fn close(&mut self) {
        for (_, inbound) in self.inbound.drain() {
            inbound.connection.close();
        }
    }

    /// Takes connections, at least one. When to try again, if there may be more.
    fn accept(&mut self, cx: &mut LoopContext<'_>, until: Instant) -> Option<Instant> {
        loop {
            match self.listener.as_ref()?.accept() {
                Ok((stream, peer)) => self.admit(cx, stream, peer),
                Err(error) => match error.kind() {
                    io::ErrorKind::WouldBlock => return None,
                    io::ErrorKind::Interrupted | io::ErrorKind::ConnectionAborted => {}
                    // As a rule the process has no free file descriptor. The system says so even if no connection
                    // waits: so the newest handshake, which may have begun just now, stays.
                    _ if self.handshakes_count > 1 && self.make_room() => {}
                    _ => {
                        logging::cannot_accept(&error);
                        return Some(cx.now + ACCEPT_RETRY);
                    }
                },
            }
            if until <= Instant::now() {
                return Some(cx.now);
            }
        }
    }

    fn admit(&mut self, cx: &mut LoopContext<'_>, mut stream: TcpStream, peer: SocketAddr) {
        let limits = &self.context.net.limits;
        connection::tune(&stream, limits.patience);
        let session = match self.context.net.tls.as_ref().map(|tls| tls.accept()).transpose() {
            Ok(session) => session,
            Err(refused) => return self.context.net.counters.count_refusal(peer, &refused),
        };
        let token = Token(self.next_token);
        self.next_token += 1;
        let both = Interest::READABLE | Interest::WRITABLE;
        if let Err(error) = cx.registry.register(&mut stream, token, both) {
            return logging::cannot_accept(&error);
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

    /// Disconnects the oldest connection that is handshaking or closing, if there is one.
    fn make_room(&mut self) -> bool {
        while let Some((_, token)) = self.handshakes.pop_front() {
            let Some(inbound) = self.inbound.get(&token) else { continue };
            if matches!(inbound.state, InboundState::Handshaking(_) | InboundState::Closing(_)) {
                let refused = Refused::new(Reason::Full, "too many connections say nothing");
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
        let (context, clients) = (&self.context, self.clients_count);
        let read = reader.read(connection, cx.room, |frame| match state {
            InboundState::Handshaking(_) => {
                *state = context.handshake(connection, &frame, clients)?;
                Ok(())
            }
            InboundState::Peer(id) => context.receive(*id, &frame),
            InboundState::Client(client) => client.ask(&context.intake, &frame),
            // It was refused, and nothing it sends matters.
            InboundState::Closing(_) => Ok(()),
        });
        // What a client has sent in part takes the room of clients, as soon as it is known to be one.
        let read = match state {
            InboundState::Client(_) if was_handshaking => read.and_then(|progress| {
                reader.charge(context.budgets.parts.share())?;
                Ok(progress)
            }),
            InboundState::Handshaking(_)
            | InboundState::Peer(_)
            | InboundState::Client(_)
            | InboundState::Closing(_) => read,
        };
        let is_client = matches!(state, InboundState::Client(_));
        if was_handshaking {
            self.handshake_done(cx, token);
        }
        match read {
            Ok(Progress::Drained) => {}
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

    /// There may be more to read. A peer that sends without end must not get more turns than others.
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

    /// Reads one that was put off.
    fn resume_reading(&mut self, cx: &mut LoopContext<'_>, token: Token) {
        if let Some(inbound) = self.inbound.get_mut(&token) {
            inbound.unread = false;
        }
        self.read(cx, token);
    }

    /// The clients' budget has no room for what has arrived of this client's frame: disconnects the client with the
    /// most unfinished bytes, which may be this one.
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
            let detail = "too much waits here, most of it of a frame that this client has begun";
            let refused = Refused::new(Reason::Overloaded, detail);
            self.context.net.counters.count_refusal(inbound.connection.peer(), &refused);
            self.disconnect(greediest);
        }
    }

    /// A handshake may be done: counts the connection as what it is now.
    fn handshake_done(&mut self, cx: &mut LoopContext<'_>, token: Token) {
        let Some(inbound) = self.inbound.get(&token) else { return };
        match &inbound.state {
            InboundState::Handshaking(_) | InboundState::Closing(_) => return,
            InboundState::Client(_) => self.clients_count += 1,
            InboundState::Peer(id) => {
                self.new_peers.push(*id);
                if let Some(earlier) = self.peers.insert(*id, token) {
                    let refused = Refused::new(Reason::Replaced, "the node has connected anew");
                    self.refuse(cx, earlier, &refused);
                }
            }
        }
        self.handshakes_count -= 1;
    }

    /// Refuses a connection, and tells the other side why.
    fn refuse(&mut self, cx: &mut LoopContext<'_>, token: Token, refused: &Refused) {
        let Some(inbound) = self.inbound.get(&token) else { return };
        if matches!(inbound.state, InboundState::Closing(_)) {
            // What it is sending is no frame any more. It has heard why.
            return self.disconnect(token);
        }
        // Counted first: once the other side is told, it may look at the count.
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
        // What it still sends must not take the room of nodes. If there is no other, that is its end.
        let _ = inbound.reader.charge(self.context.budgets.parts.share());
        inbound.connection.conclude(last);
        self.leave(token, &state);
        self.handshakes_count += 1;
        self.handshakes.push_back((until, token));
        // It may have closed it by now: nothing would tell of that any more.
        self.read(cx, token);
    }

    /// The time for a handshake, or to close, may be over.
    fn overdue(&mut self, cx: &mut LoopContext<'_>, token: Token) {
        let Some(inbound) = self.inbound.get(&token) else { return };
        match inbound.state {
            InboundState::Handshaking(until) if until <= cx.now => {
                let refused = Refused::new(Reason::Silent, "it did not say who it is");
                self.refuse(cx, token, &refused);
            }
            InboundState::Closing(until) if until <= cx.now => self.disconnect(token),
            InboundState::Handshaking(_)
            | InboundState::Closing(_)
            | InboundState::Peer(_)
            | InboundState::Client(_) => {}
        }
    }

    /// Drops a connection.
    fn disconnect(&mut self, token: Token) {
        if let Some(inbound) = self.inbound.remove(&token) {
            inbound.connection.abandon();
            self.leave(token, &inbound.state);
        }
    }

    /// A connection is not in that state any more.
    fn leave(&mut self, token: Token, state: &InboundState<N>) {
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

impl<N: NetNode> AcceptorContext<N> {
    /// Finds out by its first frame who has connected, and answers with a welcome.
    fn handshake(
        &self,
        connection: &Arc<Connection>,
        frame: &Frame<'_>,
        clients: usize,
    ) -> Result<InboundState<N>, Refused> {
        let (hello, theirs): (Hello, _) = match frame.kind {
            Kind::Hello => handshake::read(frame.body)?,
            Kind::Welcome
            | Kind::Mark
            | Kind::Refusal
            | Kind::Message
            | Kind::Request
            | Kind::Response
            | Kind::Farewell
            | Kind::GaugesRequest
            | Kind::Gauges => {
                return Err(Refused::new(Reason::Garbled, "it did not say who it is"));
            }
        };
        let NetContext { cluster, pattern, limits, .. } = &*self.net;
        hello.check((cluster, pattern), &self.members, self.here)?;
        connection.limit(hello.frame_max);
        let mut declaration = None;
        let state = match hello.initiator {
            handshake::Initiator::Node { id, boot_id } => {
                connection.is_for(&cluster.host_of(id))?;
                self.admission.admit(id, boot_id, theirs.as_ref())?;
                declaration = theirs.and_then(|_| self.admission.declare(id));
                InboundState::Peer(id)
            }
            handshake::Initiator::Client if clients >= limits.clients_max => {
                return Err(Refused::new(Reason::Full, format!("{clients} clients are connected")));
            }
            handshake::Initiator::Client => {
                let (connection, budgets) = (Arc::clone(connection), &self.budgets);
                InboundState::Client(Client::new(connection, budgets, &self.answers, &self.net))
            }
        };
        let (boot_id, frame_max) = (self.boot_id, limits.frame_max);
        handshake::send(connection, Kind::Welcome, &Welcome { boot_id, frame_max }, declaration)?;
        Ok(state)
    }

    /// Hands a peer's message to the node.
    fn receive(&self, from: NodeId, frame: &Frame<'_>) -> Result<(), Refused> {
        match frame.kind {
            Kind::Message => {}
            Kind::Mark => {
                self.admission.observe(from, frame::read(frame.body)?);
                return Ok(());
            }
            Kind::Hello
            | Kind::Welcome
            | Kind::Refusal
            | Kind::Request
            | Kind::Response
            | Kind::Farewell
            | Kind::GaugesRequest
            | Kind::Gauges => {
                return Err(Refused::new(Reason::Garbled, "a peer that sends no message"));
            }
        }
        let body = frame::read(frame.body)?;
        // It is kept until the node has been handed the message.
        let Some(share) = self.net.budget.take(frame.len()) else {
            self.net.counters.dropped_inbound();
            return Ok(());
        };
        let on_delivered: OnDelivered = Box::new(share);
        let mail = Mail::Message { from, body, due: None, on_delivered: Some(on_delivered) };
        // A node that has died of a panic reads no mail.
        let _ = self.intake.mailbox.send(mail);
        Ok(())
    }
}
