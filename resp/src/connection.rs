//! One client's connection: reads requests, and writes the replies in their order.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::time::Instant;

use mio::net::TcpStream;

use crate::dispatcher::{Dispatcher, Response, Served};
use crate::info;
use crate::reply::{Answer, Protocol};
use crate::request::{self, Understood};
use crate::{Command, Limits, Pipeline, Reply, Store};

/// How much is read from one client before the next one is served.
pub(crate) const PIECE: usize = 64 << 10;

/// How much is read and dropped from a client while its connection lingers.
const LINGERING_MAX: usize = 256 << 20;

/// Whether a read that brings less than it has room for has emptied the socket: `epoll` tells of whatever comes after
/// it. (Of an end that came before it, see where they are waited for.)
const DRAINED_BY_LESS: bool = cfg!(any(target_os = "linux", target_os = "android"));

/// A connection, with the requests that are not answered yet.
pub(crate) struct Connection<S: Store> {
    stream: TcpStream,
    /// What was read and not parsed yet.
    bytes: Vec<u8>,
    /// How far the first request in `bytes` is parsed.
    understood: Understood,
    /// Whether the next request is parsed only after all before it are answered, since these can change its meaning.
    is_held: bool,
    dispatcher: Dispatcher,
    /// The commands for the store, from the requests at hand.
    pipeline: Pipeline<S::Session>,
    /// How the requests at hand are answered, in their order.
    answers: VecDeque<Pending>,
    /// The version in which the last reply was written.
    protocol: Protocol,
    /// What is to be written.
    out: Vec<u8>,
    /// Whether it ends once all is written.
    ends: bool,
    lingering: Option<Lingering>,
}

/// All replies are written, and the client has a moment to read them. What it still sends is read and dropped: closing
/// a socket with unread data resets the connection, and the client could lose the replies.
struct Lingering {
    until: Instant,
    /// How many bytes may still come.
    left: usize,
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
    fn replied(self, reply: Reply, dispatcher: &mut Dispatcher) -> Answer {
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
            bytes: Vec::new(),
            understood: Understood::default(),
            is_held: false,
            dispatcher: Dispatcher::new(id),
            pipeline: Pipeline::default(),
            answers: VecDeque::new(),
            protocol: Protocol::default(),
            out: Vec::new(),
            ends: false,
            lingering: None,
        }
    }

    pub(crate) fn stream(&mut self) -> &mut TcpStream {
        &mut self.stream
    }

    /// Whether the requests at hand need the store. Not before the answers so far are written.
    pub(crate) fn needs_store(&self) -> bool {
        let is_said = |pending: &Pending| matches!(pending, Pending::Said(_) | Pending::Speaks(..));
        self.out.is_empty() && !self.answers.iter().all(is_said)
    }

    /// The commands for the store, if there are any.
    pub(crate) fn pipeline(&mut self) -> Option<&mut Pipeline<S::Session>> {
        (self.out.is_empty() && self.pipeline.is_asking()).then_some(&mut self.pipeline)
    }

    /// Whether the next answer needs the store's `INFO`.
    pub(crate) fn asks_info(&self) -> bool {
        self.out.is_empty()
            && matches!(self.answers.front(), Some(Pending::Info(_) | Pending::Role))
    }

    /// Whether one of the commands for the store is [slow](Store::SLOW).
    pub(crate) fn asks_slow(&self) -> bool {
        let is_slow =
            |it: &Command| matches!(it, Command::Own { name, .. } if S::SLOW.contains(name));
        self.out.is_empty() && self.pipeline.waiting().any(is_slow)
    }

    /// Writes what is left to be written. If all requests are answered by then, reads more through the buffer `piece`,
    /// and parses the complete requests; or drops what it reads, if the connection lingers.
    pub(crate) fn receive(&mut self, piece: &mut [u8], limits: &Limits) -> Progress {
        if let Some(before) = self.write_out() {
            return before;
        }
        if self.lingering.as_ref().is_some_and(|lingering| lingering.until <= Instant::now()) {
            return Progress::Closed;
        }
        if std::mem::take(&mut self.is_held) {
            self.understand(limits);
            if !self.answers.is_empty() {
                return Progress::Ready;
            }
        }
        let mut all = 0;
        loop {
            let read = match retried(|| self.stream.read(piece)) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Progress::Idle,
                // What came before the end is answered first.
                Ok(0) | Err(_) => return if all > 0 { Progress::Ready } else { Progress::Closed },
                Ok(read) => read,
            };
            match &mut self.lingering {
                Some(lingering) if lingering.left < read => return Progress::Closed,
                Some(lingering) => lingering.left -= read,
                None => {
                    self.bytes.extend_from_slice(&piece[..read]);
                    self.understand(limits);
                }
            }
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

    /// As [`receive`](Self::receive), but reads nothing more: the connection ends once all requests are answered.
    pub(crate) fn finish(&mut self) -> Progress {
        self.write_out().filter(|before| *before != Progress::Linger).unwrap_or(Progress::Closed)
    }

    /// Closes the writing side, and gives the client until `until` to read the replies and close its own.
    pub(crate) fn linger(&mut self, until: Instant) {
        // If it cannot be shut down it has failed, and reading will tell.
        let _ = self.stream.shutdown(Shutdown::Write);
        self.bytes = Vec::new();
        self.lingering = Some(Lingering { until, left: LINGERING_MAX });
    }

    /// Parses the complete requests, and decides how each is answered.
    fn understand(&mut self, limits: &Limits) {
        let mut taken = 0;
        while !self.ends {
            match request::first(&self.bytes[taken..], &mut self.understood, limits) {
                Ok(Some(request)) => {
                    let read: Vec<&[u8]> = request.words.iter().map(|word| &**word).collect();
                    taken += request.end;
                    if read.is_empty() {
                        continue;
                    }
                    let resets = read[0].eq_ignore_ascii_case(b"RESET") && read.len() == 1;
                    if resets && !self.answers.is_empty() {
                        taken -= request.end;
                        self.is_held = true;
                        break;
                    }
                    if resets {
                        self.pipeline.session = S::Session::default();
                    }
                    let served = Served { own: S::OWN, transacts: S::TRANSACTS };
                    let response = self.dispatcher.dispatch(&read, served);
                    self.respond(response);
                    if self.is_held {
                        break;
                    }
                }
                Ok(None) => break,
                Err(malformed) => {
                    self.answers.push_back(Pending::Said(Reply::err(malformed).into()));
                    self.ends = true;
                }
            }
        }
        self.bytes.drain(..taken);
        if self.bytes.is_empty() && self.bytes.capacity() > PIECE {
            self.bytes = Vec::new();
        }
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
        if self.out.is_empty() {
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
                answer.write(self.protocol, &mut self.out);
                self.answers.pop_front();
            }
        }
        match self.write_out() {
            Some(then) => then,
            None if self.is_held => Progress::Ready,
            None => Progress::Idle,
        }
    }

    /// Writes what is left to be written. Returns what the connection needs before it can read more, if anything.
    fn write_out(&mut self) -> Option<Progress> {
        match self.write() {
            Err(_) => Some(Progress::Closed),
            Ok(()) if !self.out.is_empty() => Some(Progress::Idle),
            Ok(()) if !self.answers.is_empty() => Some(Progress::Ready),
            Ok(()) => (self.ends && self.lingering.is_none()).then_some(Progress::Linger),
        }
    }

    /// Writes as much as the socket takes.
    fn write(&mut self) -> io::Result<()> {
        let mut written = 0;
        while written < self.out.len() {
            match retried(|| self.stream.write(&self.out[written..])) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(more) => written += more,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        self.out.drain(..written);
        if self.out.is_empty() && self.out.capacity() > PIECE {
            self.out = Vec::new();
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
