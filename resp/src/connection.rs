//! One client's connection: reads requests, and writes the replies in their order.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::time::Instant;

use mio::net::TcpStream;

use crate::buffer::Buffer;
use crate::dispatcher::{Dispatcher, Response, Served};
use crate::info;
use crate::reply::{Answer, Protocol};
use crate::request::{self, Understood};
use crate::{BACKLOG_MAX, Command, Limits, Pipeline, REPLY_MAX, Reply, Store};

/// How much is read from one client before the next one is served.
pub(crate) const PIECE: usize = 64 << 10;

/// How much is read and dropped from a client while its connection is ending.
const LINGERING_MAX: usize = 256 << 20;

/// Whether a read that brings less than it has room for has emptied the socket: `epoll` tells of whatever comes after
/// it. (Of an end that came before it, see where they are waited for.)
const DRAINED_BY_LESS: bool = cfg!(any(target_os = "linux", target_os = "android"));

/// A connection, with the requests that are not answered yet.
pub(crate) struct Connection<S: Store> {
    stream: TcpStream,
    /// What was read and not parsed yet.
    bytes: Buffer,
    /// How far the first request in `bytes` is parsed.
    understood: Understood,
    /// Whether `bytes` may hold complete requests. They are parsed once all earlier requests are answered.
    is_held: bool,
    dispatcher: Dispatcher,
    /// The commands for the store, from the requests at hand.
    pipeline: Pipeline<S::Session>,
    /// How the requests at hand are answered, in their order.
    answers: VecDeque<Pending>,
    /// The version in which the last reply was written.
    protocol: Protocol,
    /// What is to be written.
    out: Buffer,
    /// Whether it ends once all is written.
    ends: bool,
    /// Until when the client may read its last replies, once all are written. What it still sends is read and dropped:
    /// closing a socket with unread data resets the connection, and the client could lose the replies.
    lingering: Option<Instant>,
    /// How many more bytes are read and dropped once the connection is ending.
    discard_left: usize,
    stall: Stall,
}

/// The state of a client that has filled its backlog. It gets an error unless it reads replies before a deadline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stall {
    No,
    /// The server has yet to set the deadline.
    Begun,
    Until(Instant),
}

/// How a request will be answered. It waits for the store, or for the replies before its own.
enum Pending {
    Said(Answer),
    /// The same, in this version of the protocol, as everything after it.
    Speaks(Protocol, Answer),
    /// By the store's next reply.
    Carried,
    /// The same, to a `WATCH` of these keys.
    Watched(Vec<Vec<u8>>),
    /// The same, to an `EXEC`. The replies that needed no store are here, each in its place.
    Executed(Vec<Option<Reply>>),
    /// By these sections of the store's `INFO`.
    Info(Vec<String>),
    Role,
}

impl Pending {
    /// The answer, now that the store has replied.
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

/// What a connection needs next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Progress {
    /// Nothing, until its socket is ready again.
    Idle,
    /// To be served again at once: there may be more to read, or to carry out.
    Ready,
    /// To [linger](Connection::linger): all its replies are written.
    Linger,
    /// To be dropped.
    Closed,
}

impl<S: Store> Connection<S> {
    /// A new connection, the `id`th of this server.
    pub(crate) fn new(stream: TcpStream, id: u64) -> Self {
        Self {
            stream,
            bytes: Buffer::default(),
            understood: Understood::default(),
            is_held: false,
            dispatcher: Dispatcher::new(id),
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

    pub(crate) fn stream(&mut self) -> &mut TcpStream {
        &mut self.stream
    }

    /// Whether more replies may be buffered. No command is carried out until then.
    fn has_room(&self) -> bool {
        self.out.len() < REPLY_MAX
    }

    /// Whether the requests at hand need the store, and there is room for their replies.
    pub(crate) fn needs_store(&self) -> bool {
        let is_said = |pending: &Pending| matches!(pending, Pending::Said(_) | Pending::Speaks(..));
        self.has_room() && !self.answers.iter().all(is_said)
    }

    /// The commands for the store, if there are any.
    pub(crate) fn pipeline(&mut self) -> Option<&mut Pipeline<S::Session>> {
        (self.has_room() && self.pipeline.is_asking()).then_some(&mut self.pipeline)
    }

    /// Whether the next answer needs the store's `INFO`.
    pub(crate) fn asks_info(&self) -> bool {
        self.has_room() && matches!(self.answers.front(), Some(Pending::Info(_) | Pending::Role))
    }

    /// Whether one of the commands for the store is [slow](Store::SLOW).
    pub(crate) fn asks_slow(&self) -> bool {
        let is_slow =
            |it: &Command| matches!(it, Command::Own { name, .. } if S::SLOW.contains(name));
        self.has_room() && self.pipeline.waiting().any(is_slow)
    }

    /// Writes buffered replies. If all requests are answered by then, reads more through the buffer `piece`, and parses
    /// the complete requests.
    pub(crate) fn receive(&mut self, piece: &mut [u8], limits: &Limits) -> Progress {
        match self.write_out() {
            Some(Progress::Idle) => return self.read_ahead(piece),
            Some(before) => return before,
            None => {}
        }
        if let Some(until) = self.lingering {
            let is_over = until <= Instant::now();
            return if is_over { Progress::Closed } else { self.read_ahead(piece) };
        }
        if std::mem::take(&mut self.is_held) {
            self.understand(limits);
            if self.is_held || !self.answers.is_empty() {
                return Progress::Ready;
            }
        }
        let mut all = 0;
        loop {
            let read = match retried(|| self.stream.read(piece)) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Progress::Idle,
                // What came before the end is answered first.
                Ok(0) | Err(_) if all > 0 => return Progress::Ready,
                Ok(0) if !self.out.is_empty() => return Progress::Idle,
                Ok(0) | Err(_) => return Progress::Closed,
                Ok(read) => read,
            };
            self.bytes.back().extend_from_slice(&piece[..read]);
            self.understand(limits);
            all += read;
            // The poller reports new data once (edge-triggered), so read until the socket is empty.
            if read < piece.len() && DRAINED_BY_LESS {
                return Progress::Idle;
            }
            if all >= S::TURN_BYTES || self.is_held || self.ends || !self.pipeline.is_asking() {
                return Progress::Ready;
            }
        }
    }

    /// Reads while no request can be carried out, because a client may send its whole pipeline before it reads a reply.
    /// The bytes join the backlog, or are dropped if the connection is ending.
    fn read_ahead(&mut self, piece: &mut [u8]) -> Progress {
        if !self.ends && self.bytes.len() >= BACKLOG_MAX {
            match self.stall {
                Stall::No => self.stall = Stall::Begun,
                Stall::Until(until) if until <= Instant::now() => self.refuse_backlog(),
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

    /// Drops the backlog, and ends the connection with an error after the replies to the requests that are parsed.
    fn refuse_backlog(&mut self) {
        let error = Reply::err(format_args!(
            "pipeline too long: more than {BACKLOG_MAX} bytes of requests wait while the client reads no replies; \
             this command and all later ones were not carried out"
        ));
        self.answers.push_back(Pending::Said(error.into()));
        (self.bytes, self.is_held, self.ends) = (Buffer::default(), false, true);
    }

    /// Whether the client has just filled its backlog, and needs a [deadline](Self::stall_until).
    pub(crate) fn has_stalled(&self) -> bool {
        self.stall == Stall::Begun
    }

    /// Gives the client until `until` to read a reply. The server must serve the connection again at that time.
    pub(crate) fn stall_until(&mut self, until: Instant) {
        self.stall = Stall::Until(until);
    }

    /// As [`receive`](Self::receive), but reads nothing more: the connection ends once all requests are answered.
    pub(crate) fn finish(&mut self) -> Progress {
        self.write_out().filter(|before| *before != Progress::Linger).unwrap_or(Progress::Closed)
    }

    /// Closes the writing side, and gives the client until `until` to read the replies and close its own.
    pub(crate) fn linger(&mut self, until: Instant) {
        // If it cannot be shut down it has failed, and reading will tell.
        let _ = self.stream.shutdown(Shutdown::Write);
        (self.bytes, self.is_held) = (Buffer::default(), false);
        self.lingering = Some(until);
    }

    /// Parses the complete requests, as many as one turn takes, and decides how each is answered.
    fn understand(&mut self, limits: &Limits) {
        let mut bytes = std::mem::take(&mut self.bytes);
        // A short request such as `COMMAND` can have a long answer, so the answers are counted too.
        let (mut taken, mut said) = (0, 0);
        while !self.ends && !self.is_held {
            match request::first(&bytes.unread()[taken..], &mut self.understood, limits) {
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
                        if let Response::Said(answer) = &response {
                            said += answer.bytes();
                        }
                        self.respond(response);
                    }
                    let is_enough = taken > S::TURN_BYTES.max(PIECE) || said >= REPLY_MAX;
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

    /// Answers the requests at hand, now that the store has carried out their commands: all of them, or as many as it
    /// did before the replies were full. Without `info`, it stops at the first request that needs it.
    pub(crate) fn answer(&mut self, info: Option<&str>) -> Progress {
        if self.has_room() {
            // If the store was asked for its `INFO`, it carried out no commands.
            let replies = if info.is_some() { Vec::new() } else { self.pipeline.end() };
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

    /// Writes buffered replies. Returns what the connection needs before it can parse more requests, if anything.
    fn write_out(&mut self) -> Option<Progress> {
        match self.write() {
            Err(_) => Some(Progress::Closed),
            Ok(()) if !self.has_room() => Some(Progress::Idle),
            Ok(()) if !self.answers.is_empty() => Some(Progress::Ready),
            Ok(()) if self.ends && !self.out.is_empty() => Some(Progress::Idle),
            Ok(()) => (self.ends && self.lingering.is_none()).then_some(Progress::Linger),
        }
    }

    /// Writes as much as the socket takes.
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
                // The commands have waited for their client, which must not count against the store's timeout.
                self.pipeline.restart_wait();
            }
            self.stall = Stall::No;
            self.out.consume(written);
        }
        Ok(())
    }
}

/// Repeats `attempt` while signals interrupt it.
fn retried(mut attempt: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    loop {
        match attempt() {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            done => return done,
        }
    }
}
