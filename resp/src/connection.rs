//! A client connection, which reads requests and writes the replies in request order.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::time::Instant;

use crate::buffer::{Buffer, PIECE};
use crate::dispatcher::{Dispatcher, Response, Served};
use crate::info;
use crate::reply::{Answer, Protocol};
use crate::request::{self, Understood};
use crate::security::Login;
use crate::stream::{Stream, retried};
use crate::{BACKLOG_MAX, Command, Limits, Pipeline, REPLY_MAX, Reply, Store};

/// The maximum number of bytes that are read and discarded while a connection is closing.
const LINGERING_MAX: usize = 256 << 20;

/// The maximum size of the unsent replies to a client that has never authenticated, in bytes.
const UNAUTHENTICATED_REPLY_MAX: usize = 16 << 10;

/// A client connection and its unanswered requests.
pub(crate) struct Connection<S: Store> {
    stream: Box<dyn Stream>,
    /// The time at which the connection closes, until the client has logged in for the first time.
    login_deadline: Option<Instant>,
    /// The received bytes that have not been parsed yet.
    bytes: Buffer,
    /// The parser's progress in the first request in `bytes`.
    understood: Understood,
    /// Whether `bytes` may hold complete requests. They are parsed once all earlier requests are answered.
    is_held: bool,
    dispatcher: Dispatcher,
    /// The parsed commands that the store must execute.
    pipeline: Pipeline<S::Session>,
    /// The pending replies to the parsed requests, in request order.
    answers: VecDeque<Pending>,
    /// The protocol version of the last reply that was written.
    protocol: Protocol,
    /// The send buffer.
    out: Buffer,
    /// Whether to close the connection once all replies are written.
    ends: bool,
    /// The deadline for the client to read the last replies, set once all replies are written. Further input is read
    /// and discarded, because closing a socket with unread data resets the connection, and the client could lose the
    /// replies.
    lingering: Option<Instant>,
    /// The number of bytes that may still be read and discarded while the connection is closing.
    discard_left: usize,
    stall: Stall,
}

/// Tracks a client whose request backlog is full. The client gets an error unless it reads replies before a deadline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stall {
    No,
    /// The backlog is full, but the server has not set the deadline yet.
    Begun,
    Until(Instant),
}

/// A pending reply, which waits for the store or for earlier replies.
enum Pending {
    Said(Answer),
    /// A ready reply that switches to this protocol version, for itself and all later replies.
    Speaks(Protocol, Answer),
    /// Waits for the store's next reply.
    Carried,
    /// Waits for the store's reply to a `WATCH` of these keys.
    Watched(Vec<Vec<u8>>),
    /// Waits for the store's reply to an `EXEC`. Holds one slot per queued command, filled if the server produced the
    /// reply itself.
    Executed(Vec<Option<Reply>>),
    /// Waits for the store's `INFO` text, and replies with these sections.
    Info(Vec<String>),
    Role,
}

impl Pending {
    /// Converts the store's reply into the reply for the client.
    fn replied(self, answer: Answer, dispatcher: &mut Dispatcher) -> Answer {
        let Answer::Reply(reply) = answer else { return answer };
        match (self, reply) {
            (Self::Watched(keys), reply) => dispatcher.watched(keys, reply).into(),
            (Self::Executed(_), Reply::Nil) => Answer::NoArray,
            (Self::Executed(places), Reply::Array(replies)) => {
                let mut replies = replies.into_iter();
                let next = |place: Option<Reply>| place.or_else(|| replies.next());
                Reply::Array(places.into_iter().filter_map(next).collect()).into()
            }
            (_, reply) => reply.into(),
        }
    }
}

/// The next action that a connection requires from the server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Progress {
    /// Wait until the socket is ready again.
    Idle,
    /// Serve the connection again immediately. There may be more to read or execute.
    Ready,
    /// Start to [linger](Connection::linger), because all replies are written.
    Linger,
    /// Drop the connection.
    Closed,
}

impl<S: Store> Connection<S> {
    /// Creates a connection. `id` is the connection's sequence number on this server.
    pub(crate) fn new(stream: Box<dyn Stream>, id: u64, login: Login) -> Self {
        Self {
            stream,
            login_deadline: None,
            bytes: Buffer::default(),
            understood: Understood::default(),
            is_held: false,
            dispatcher: Dispatcher::new(id, login),
            pipeline: Pipeline::default(),
            answers: VecDeque::new(),
            protocol: Protocol::default(),
            out: Buffer::default(),
            ends: false,
            lingering: None,
            discard_left: LINGERING_MAX,
            stall: Stall::No,
        }
    }

    /// Returns `true` if the client has completed the TLS handshake and has authenticated, where these are required.
    pub(crate) fn is_logged_in(&self) -> bool {
        self.dispatcher.is_authenticated() && !self.stream.is_handshaking()
    }

    /// Sets the deadline for the client to log in. The server must serve the connection again at that time.
    pub(crate) fn expect_login_by(&mut self, deadline: Instant) {
        self.login_deadline = Some(deadline);
    }

    /// Returns `true` if a client that has never logged in has run out of time, or does not read its replies.
    fn has_failed_login(&self) -> bool {
        let is_over = |at| at <= platform::now() || self.out.len() > UNAUTHENTICATED_REPLY_MAX;
        self.login_deadline.is_some_and(is_over) && !self.is_logged_in()
    }

    /// Returns `true` if some replies have not been passed to the socket yet.
    fn has_unsent(&self) -> bool {
        !self.out.is_empty() || !self.stream.is_flushed()
    }

    /// Returns `true` if the send buffer has room for more replies. No command is executed while the buffer is full.
    fn has_room(&self) -> bool {
        self.out.len() < REPLY_MAX
    }

    /// Returns `true` if a parsed request needs the store and the send buffer has room for the reply.
    pub(crate) fn needs_store(&self) -> bool {
        let is_said = |pending: &Pending| matches!(pending, Pending::Said(_) | Pending::Speaks(..));
        self.has_room() && !self.answers.iter().all(is_said)
    }

    /// Returns the pipeline if it has commands for the store and the send buffer has room.
    pub(crate) fn pipeline(&mut self) -> Option<&mut Pipeline<S::Session>> {
        (self.has_room() && self.pipeline.is_asking()).then_some(&mut self.pipeline)
    }

    /// Returns `true` if the next reply needs the store's `INFO` text.
    pub(crate) fn asks_info(&self) -> bool {
        self.has_room() && matches!(self.answers.front(), Some(Pending::Info(_) | Pending::Role))
    }

    /// Returns `true` if any command that waits for the store is [slow](Store::SLOW).
    pub(crate) fn asks_slow(&self) -> bool {
        let is_slow =
            |it: &Command| matches!(it, Command::Own { name, .. } if S::SLOW.contains(name));
        self.has_room() && self.pipeline.waiting().any(is_slow)
    }

    /// Writes buffered replies. If no request is pending after that, reads more input through the scratch buffer
    /// `piece` and parses the complete requests.
    pub(crate) fn receive(&mut self, piece: &mut [u8], limits: &Limits) -> Progress {
        match self.write_out() {
            _ if self.has_failed_login() => return Progress::Closed,
            Some(Progress::Idle) => return self.read_ahead(piece),
            Some(before) => return before,
            None => {}
        }
        if let Some(until) = self.lingering {
            let is_over = until <= platform::now();
            return if is_over { Progress::Closed } else { self.read_ahead(piece) };
        }
        if std::mem::take(&mut self.is_held) {
            self.understand(limits);
            if self.is_held || !self.answers.is_empty() {
                return Progress::Ready;
            }
        }
        // Check before reading, because a failed TLS read queues an alert, which must not keep the connection open.
        let has_unsent = self.has_unsent();
        let mut all = 0;
        loop {
            let read = match retried(|| self.stream.read(piece)) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Progress::Idle,
                // Answer the requests that arrived before the EOF or error first.
                Ok(0) | Err(_) if all > 0 => return Progress::Ready,
                Ok(0) if has_unsent => return Progress::Idle,
                Ok(0) | Err(_) => return Progress::Closed,
                Ok(read) => read,
            };
            self.bytes.back().extend_from_slice(&piece[..read]);
            self.understand(limits);
            all += read;
            // The poller reports new data once (edge-triggered), so read until the socket is empty.
            if read < piece.len() && self.stream.is_drained() {
                return Progress::Idle;
            }
            if all >= S::TURN_BYTES || self.is_held || self.ends || !self.pipeline.is_asking() {
                return Progress::Ready;
            }
        }
    }

    /// Reads input while no request can be executed, because a client may send its whole pipeline before it reads a
    /// reply. The bytes are added to the backlog, or discarded if the connection is closing.
    fn read_ahead(&mut self, piece: &mut [u8]) -> Progress {
        if !self.ends && self.bytes.len() >= BACKLOG_MAX {
            match self.stall {
                Stall::No => self.stall = Stall::Begun,
                Stall::Until(until) if until <= platform::now() => self.refuse_backlog(),
                Stall::Begun | Stall::Until(_) => {}
            }
            if !self.ends {
                return Progress::Idle;
            }
        }
        match retried(|| self.stream.read(piece)) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Progress::Idle,
            Ok(0) if self.lingering.is_none() => return Progress::Idle,
            Ok(0) | Err(_) => return Progress::Closed,
            Ok(read) if self.ends && read > self.discard_left => return Progress::Closed,
            Ok(read) if self.ends => self.discard_left -= read,
            Ok(read) => {
                self.bytes.back().extend_from_slice(&piece[..read]);
                self.is_held = true;
            }
        }
        Progress::Ready
    }

    /// Discards the backlog. The connection closes with an error after the replies to the requests already parsed.
    fn refuse_backlog(&mut self) {
        let error = Reply::err(format_args!(
            "pipeline too long: more than {BACKLOG_MAX} bytes of requests wait while the client reads no replies; \
             this command and all later ones were not executed"
        ));
        self.answers.push_back(Pending::Said(error.into()));
        (self.bytes, self.is_held, self.ends) = (Buffer::default(), false, true);
    }

    /// Returns `true` if the backlog has just become full and the client needs a [deadline](Self::stall_until).
    pub(crate) fn has_stalled(&self) -> bool {
        self.stall == Stall::Begun
    }

    /// Sets the deadline for the client to read a reply. The server must serve the connection again at that time.
    pub(crate) fn stall_until(&mut self, until: Instant) {
        self.stall = Stall::Until(until);
    }

    /// Like [`receive`](Self::receive), but reads no more input. The connection closes once all requests are answered.
    pub(crate) fn finish(&mut self) -> Progress {
        self.write_out().filter(|before| *before != Progress::Linger).unwrap_or(Progress::Closed)
    }

    /// Shuts down the write half. The client must read the replies and close its side by the deadline `until`.
    pub(crate) fn linger(&mut self, until: Instant) {
        // An error means that the socket has failed, which the next read reports.
        let _ = self.stream.shut_down();
        (self.bytes, self.is_held) = (Buffer::default(), false);
        self.lingering = Some(until);
    }

    /// Parses and dispatches complete requests, up to the limit for one turn.
    fn understand(&mut self, limits: &Limits) {
        let mut bytes = std::mem::take(&mut self.bytes);
        // A short request such as `COMMAND` can have a long reply, so count reply bytes too.
        let (mut taken, mut said) = (0, 0);
        while !self.ends && !self.is_held {
            let (unread, understood) = (&bytes.unread()[taken..], &mut self.understood);
            let (request, said_max) = if self.dispatcher.is_authenticated() {
                self.login_deadline = None;
                (request::first(unread, understood, limits), REPLY_MAX)
            } else {
                (request::first_unauthenticated(unread, understood), UNAUTHENTICATED_REPLY_MAX)
            };
            match request {
                Ok(Some(request)) => {
                    let read: Vec<&[u8]> = request.words.iter().map(|word| &**word).collect();
                    let resets = matches!(read[..], [name] if name.eq_ignore_ascii_case(b"RESET"));
                    if resets && !self.answers.is_empty() {
                        self.is_held = true;
                        break;
                    }
                    if resets {
                        self.pipeline.session = S::Session::default();
                    }
                    taken += request.end;
                    if !read.is_empty() {
                        let served = Served { own: S::OWN, transacts: S::TRANSACTS };
                        let response = self.dispatcher.dispatch(&read, served);
                        said += response.ready_bytes();
                        self.respond(response);
                    }
                    let is_enough = taken > S::TURN_BYTES.max(PIECE) || said >= said_max;
                    self.is_held |= is_enough && taken < bytes.len();
                }
                Ok(None) => break,
                Err(malformed) => {
                    self.answers.push_back(Pending::Said(Reply::err(malformed).into()));
                    self.ends = true;
                }
            }
        }
        bytes.consume(taken);
        self.bytes = bytes;
    }

    fn respond(&mut self, response: Response) {
        let pending = match response {
            Response::Said(answer) => Pending::Said(answer),
            Response::Speaks(protocol, answer) => Pending::Speaks(protocol, answer),
            Response::Carried(command) => {
                self.pipeline.ask(command);
                Pending::Carried
            }
            Response::Watched(command) => {
                // The next request may be a transaction, which needs the reply to this one.
                self.is_held = true;
                let keys = match &command {
                    Command::Own { args, .. } => args.clone(),
                    _ => Vec::new(),
                };
                self.pipeline.ask(command);
                Pending::Watched(keys)
            }
            Response::Executed(command, places) => {
                self.pipeline.ask(command);
                Pending::Executed(places)
            }
            Response::Info(sections) => Pending::Info(sections),
            Response::Role => Pending::Role,
            Response::Quit => {
                self.ends = true;
                Pending::Said(Reply::Ok.into())
            }
        };
        self.answers.push_back(pending);
    }

    /// Writes the replies to the parsed requests after the store has run. The store may have executed only some of the
    /// commands if the reply buffer filled up. If `info` is `None`, stops at the first request that needs the `INFO`
    /// text.
    pub(crate) fn answer(&mut self, info: Option<&str>) -> Progress {
        if self.has_room() {
            // If the store was called for `INFO`, it executed no commands.
            let replies = if info.is_some() { Vec::new() } else { self.pipeline.end() };
            // Grow the send buffer once. With repeated doubling, the allocator retains every smaller buffer for a while.
            self.out.back().reserve(replies.iter().map(Answer::bytes).sum());
            let carried = |pending: &&mut Pending| {
                matches!(pending, Pending::Carried | Pending::Watched(_) | Pending::Executed(_))
            };
            for (pending, reply) in self.answers.iter_mut().filter(carried).zip(replies) {
                let asked = std::mem::replace(pending, Pending::Carried);
                *pending = Pending::Said(asked.replied(reply, &mut self.dispatcher));
            }
            while let Some(pending) = self.answers.front() {
                let told;
                let answer = match (pending, info) {
                    (Pending::Said(answer), _) => answer,
                    (Pending::Speaks(protocol, answer), _) => {
                        self.protocol = *protocol;
                        answer
                    }
                    (Pending::Info(_) | Pending::Role, _) if !self.has_room() => break,
                    (Pending::Info(sections), Some(info)) => {
                        told = Answer::Text(info::sections(info, sections));
                        &told
                    }
                    (Pending::Role, Some(info)) => {
                        told = info::role(info).into();
                        &told
                    }
                    _ => break,
                };
                answer.write(self.protocol, self.out.back());
                self.answers.pop_front();
            }
        }
        match self.write_out() {
            Some(then) => then,
            None if self.is_held => Progress::Ready,
            None => Progress::Idle,
        }
    }

    /// Writes buffered replies. Returns the action required before more requests can be parsed, if any.
    fn write_out(&mut self) -> Option<Progress> {
        match self.write() {
            Err(_) => Some(Progress::Closed),
            Ok(()) if !self.has_room() => Some(Progress::Idle),
            Ok(()) if !self.answers.is_empty() => Some(Progress::Ready),
            Ok(()) if self.ends && self.has_unsent() => Some(Progress::Idle),
            Ok(()) => (self.ends && self.lingering.is_none()).then_some(Progress::Linger),
        }
    }

    /// Writes as much of the send buffer as the socket accepts.
    fn write(&mut self) -> io::Result<()> {
        let (mut written, out) = (0, self.out.unread());
        while written < out.len() {
            match retried(|| self.stream.write(&out[written..])) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(more) => written += more,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        if written > 0 {
            if !self.has_room() {
                // Time spent waiting for the client to read must not count against the store's timeout.
                self.pipeline.restart_wait();
            }
            self.stall = Stall::No;
            self.out.consume(written);
        }
        match self.stream.flush() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            flushed => flushed,
        }
    }
}
