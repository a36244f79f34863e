//! A non-blocking socket and its send buffer.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::sync::Mutex;

use platform::net::Stream;
use serde::Serialize;

use super::budget::Share;
use super::duplicates::Duplicates;
use super::frame::{self, Kind, Unsendable};
use super::tls::Session;
use crate::net::logging;
use crate::net::refusal::{ConnectionError, Refused};
use crate::runtime::lock;

/// The maximum capacity that an empty buffer retains, because there may be many idle connections.
pub(crate) const KEPT_MAX: usize = 1 << 12;
/// The maximum capacity that is reserved in advance.
const USUAL_MAX: usize = 1 << 18;

/// A connection, shared by the reading thread and all writing threads.
///
/// A closed connection rejects further frames. Its socket is closed even while other references exist.
#[derive(Debug)]
pub(crate) struct Connection {
    inner: Mutex<Option<Inner>>,
    peer: SocketAddr,
}

#[derive(Debug)]
struct Inner {
    stream: Stream,
    session: Option<Session>,
    /// The maximum body size: the smaller of the local limit and, once known, the remote limit.
    body_max: usize,
    /// The send buffer, which holds encoded frames.
    waiting: Vec<u8>,
    /// The number of bytes of `waiting` already written.
    written: usize,
    /// The size of the buffer when it was last drained. Reserving this size in advance is as fast as keeping the
    /// buffer.
    usual: usize,
    /// The budget share that covers the send buffer.
    share: Share,
    duplicates: Duplicates,
    /// Whether the final frame has been queued. Further frames are rejected.
    concluded: bool,
    /// Whether writing has failed or ended. The reading thread notices a failure when it reads EOF.
    broken: bool,
}

#[derive(Debug)]
pub(crate) enum PushOutcome {
    /// The frame was queued in an empty buffer. The caller must [`flush`](Connection::flush).
    NeedsFlush,
    /// The frame was queued behind other frames, or an equal frame was already waiting.
    Queued,
    /// The frame was dropped because the budget is exhausted. Contains the size that the buffer would have reached.
    Full(usize),
    /// The frame was dropped because the connection is closed or closing.
    Closed,
    /// The frame was dropped because its body is too long or cannot be encoded.
    Unsendable(Unsendable),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReadOutcome {
    Bytes(usize),
    /// The read would block. Contains the received size of an incomplete TLS record.
    Nothing(usize),
    /// The connection is closed.
    End,
}

impl Connection {
    /// Wraps `stream`, which must already be registered with the event loop. Uses TLS if `session` is given.
    pub(crate) fn new(
        stream: Stream,
        peer: SocketAddr,
        session: Option<Session>,
        share: Share,
        body_max: usize,
    ) -> Self {
        let (waiting, written, usual) = (Vec::new(), 0, 0);
        let (duplicates, concluded, broken) = (Duplicates::new(), false, false);
        let inner = Inner {
            stream,
            session,
            body_max,
            waiting,
            written,
            usual,
            share,
            duplicates,
            concluded,
            broken,
        };
        Self { inner: Mutex::new(Some(inner)), peer }
    }

    pub(crate) fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Charges the send buffer to `share`. The buffer must be empty.
    pub(crate) fn charge(&self, share: Share) {
        if let Some(inner) = lock(&self.inner).as_mut() {
            inner.share = share;
        }
    }

    /// Lowers the maximum body size to the remote limit `body_max`.
    pub(crate) fn limit(&self, body_max: usize) {
        if let Some(inner) = lock(&self.inner).as_mut() {
            inner.body_max = inner.body_max.min(body_max);
        }
    }

    /// Appends a frame to the send buffer.
    pub(crate) fn push(&self, kind: Kind, value: &impl Serialize) -> PushOutcome {
        self.push_with(kind, value, false)
    }

    /// Like [`push`](Self::push). If `skips_duplicate` is set, a large frame is not appended while an equal one is in transit.
    pub(crate) fn push_with(
        &self,
        kind: Kind,
        value: &impl Serialize,
        skips_duplicate: bool,
    ) -> PushOutcome {
        let mut inner = lock(&self.inner);
        let Some(inner) = inner.as_mut().filter(|inner| !inner.broken && !inner.concluded) else {
            return PushOutcome::Closed;
        };
        let before = inner.waiting.len();
        if before == 0 {
            inner.waiting.reserve(inner.usual);
        }
        if let Err(problem) = frame::append(kind, value, inner.body_max, &mut inner.waiting) {
            return PushOutcome::Unsendable(problem);
        }
        if skips_duplicate && inner.duplicates.contains(&inner.waiting[before..], platform::now) {
            inner.waiting.truncate(before);
            return PushOutcome::Queued;
        }
        let due = inner.waiting.len();
        if !inner.share.resize(due) {
            inner.waiting.truncate(before);
            return PushOutcome::Full(due);
        }
        if skips_duplicate {
            inner.duplicates.insert(&inner.waiting[before..], before - inner.written);
        }
        if before == 0 { PushOutcome::NeedsFlush } else { PushOutcome::Queued }
    }

    /// Sends a frame that must not be dropped silently. If the budget is exhausted, the connection fails instead.
    pub(crate) fn send_or_fail(&self, kind: Kind, value: &impl Serialize) {
        match self.push(kind, value) {
            PushOutcome::NeedsFlush | PushOutcome::Queued => self.flush(),
            PushOutcome::Full(_) => self.fail(),
            PushOutcome::Unsendable(problem) => logging::unsendable(self.peer, &problem),
            PushOutcome::Closed => {}
        }
    }

    /// Returns the size of the send buffer, in bytes.
    pub(crate) fn waiting(&self) -> usize {
        lock(&self.inner).as_ref().map_or(0, |inner| inner.waiting.len())
    }

    /// Returns `true` if further messages or requests would starve other connections of memory.
    pub(crate) fn is_backlogged(&self) -> bool {
        lock(&self.inner).as_ref().is_some_and(|inner| inner.share.is_excessive())
    }

    /// Writes as much as possible without blocking. The reading thread writes the rest when the socket becomes
    /// writable, and handles failures.
    pub(crate) fn flush(&self) {
        if let Some(inner) = lock(&self.inner).as_mut() {
            inner.flush();
        }
    }

    pub(crate) fn read(&self, room: &mut [u8]) -> Result<ReadOutcome, ConnectionError> {
        let mut inner = lock(&self.inner);
        let Some(Inner { stream, session, .. }) = inner.as_mut() else {
            return Ok(ReadOutcome::End);
        };
        loop {
            let read = match session {
                None => stream.read(room).map_err(ConnectionError::Io),
                Some(session) => session.read(stream, room),
            };
            return match read {
                Ok(0) => Ok(ReadOutcome::End),
                Ok(count) => Ok(ReadOutcome::Bytes(count)),
                Err(ConnectionError::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                    Ok(ReadOutcome::Nothing(session.as_ref().map_or(0, Session::encrypted)))
                }
                Err(ConnectionError::Io(error)) if error.kind() == io::ErrorKind::Interrupted => {
                    continue;
                }
                Err(broken) => Err(broken),
            };
        }
    }

    /// Checks that the remote certificate is valid for `host`. Always succeeds without TLS.
    pub(crate) fn is_for(&self, host: &str) -> Result<(), Refused> {
        match lock(&self.inner).as_ref().and_then(|inner| inner.session.as_ref()) {
            Some(session) => session.is_for(host),
            None => Ok(()),
        }
    }

    /// Queues a final frame with `append`, and shuts down the write side once that frame is written.
    ///
    /// The caller should keep reading for a while. Closing a socket with unread input resets the connection, which can
    /// discard data that was already sent.
    pub(crate) fn conclude(&self, append: impl FnOnce(&mut Vec<u8>)) {
        if let Some(inner) = lock(&self.inner).as_mut().filter(|inner| !inner.broken) {
            append(&mut inner.waiting);
            inner.concluded = true;
            inner.flush();
        }
    }

    /// Returns `true` if the final frame has been queued, but has not reached the socket yet.
    pub(crate) fn is_concluding(&self) -> bool {
        lock(&self.inner).as_ref().is_some_and(|inner| inner.concluded && !inner.broken)
    }

    /// Closes the connection after a best-effort flush, without sending a final frame.
    pub(crate) fn close(&self) {
        let inner = lock(&self.inner).take();
        if let Some(mut inner) = inner {
            inner.flush();
            inner.give_up(Shutdown::Both);
        }
    }

    /// Closes the connection and discards the send buffer, as if the process had died.
    pub(crate) fn abandon(&self) {
        drop(lock(&self.inner).take());
    }

    /// Marks the connection as failed. Further frames are rejected, and the reading thread sees EOF.
    pub(crate) fn fail(&self) {
        if let Some(inner) = lock(&self.inner).as_mut() {
            inner.give_up(Shutdown::Both);
        }
    }
}

impl Inner {
    fn flush(&mut self) {
        let flushed = self.write_all();
        if self.written == self.waiting.len() {
            if self.written > 0 {
                self.usual = self.written.min(USUAL_MAX);
            }
            self.waiting.clear();
            if self.waiting.capacity() > KEPT_MAX {
                self.waiting = Vec::new();
            }
            self.written = 0;
        } else if self.written > self.waiting.len() / 2 {
            self.waiting.drain(..self.written);
            self.written = 0;
        }
        self.share.resize(self.waiting.len());
        match flushed {
            Ok(()) if self.concluded && !self.broken => self.give_up(Shutdown::Write),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                self.give_up(Shutdown::Both);
            }
            Ok(()) | Err(_) => {}
        }
    }

    fn write_all(&mut self) -> io::Result<()> {
        while !self.broken && self.written < self.waiting.len() {
            let rest = &self.waiting[self.written..];
            let wrote = match &mut self.session {
                None => self.stream.write(rest),
                Some(session) => session.write(&mut self.stream, rest),
            };
            match wrote {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    self.written += count;
                    self.duplicates.advance(count, platform::now);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        match &mut self.session {
            Some(session) if !self.broken => session.flush(&mut self.stream),
            Some(_) | None => Ok(()),
        }
    }

    fn give_up(&mut self, how: Shutdown) {
        self.broken = true;
        self.waiting = Vec::new();
        self.written = 0;
        self.share.resize(0);
        // If the shutdown fails, the socket is already broken, which the reading thread will notice.
        let _ = self.stream.shutdown(how);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    use super::*;
    use crate::net::transport::budget::Budget;

    /// Returns both ends of a TCP connection. The first end is non-blocking, for use in a [`Connection`].
    fn connection() -> (Stream, TcpStream) {
        let mailbox = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let there =
            TcpStream::connect(mailbox.local_addr().expect("it is bound")).expect("it listens");
        let (here, _) = mailbox.accept().expect("a connection");
        here.set_nonblocking(true).expect("a socket");
        (Stream::from_std(here), there)
    }

    /// Includes timeouts below the OS's granularity of a second.
    #[cfg(target_os = "linux")]
    #[test]
    fn keepalive_is_enabled_for_any_timeout() {
        for (patience, seconds) in [(1, (1, 1)), (1_500, (1, 1)), (2_999, (2, 1)), (9_000, (9, 3))]
        {
            let (stream, _there) = connection();
            stream.tune(std::time::Duration::from_millis(patience));
            let Stream::Real(stream) = stream else { unreachable!() };
            let socket = socket2::SockRef::from(&stream);
            let (time, interval) = (socket.tcp_keepalive_time(), socket.tcp_keepalive_interval());
            let set = (time.expect("a socket").as_secs(), interval.expect("a socket").as_secs());
            assert_eq!((socket.keepalive().ok(), set), (Some(true), seconds), "{patience} ms");
        }
    }

    #[test]
    fn send_buffer_shrinks_after_a_large_write() {
        let (stream, mut there) = connection();
        let peer = stream.peer().expect("it is connected");
        let share = Budget::new(1 << 20).share();
        let connection = Connection::new(stream, peer, None, share, 1 << 20);
        assert!(matches!(
            connection.push(Kind::Message, &vec![7u8; 200_000]),
            PushOutcome::NeedsFlush
        ));
        let mut room = vec![0; 1 << 16];
        while connection.waiting() > 0 {
            connection.flush();
            assert!(there.read(&mut room).expect("something was sent") > 0);
        }
        let kept = lock(&connection.inner).as_ref().map(|inner| inner.waiting.capacity());
        assert!(kept <= Some(KEPT_MAX), "{kept:?}");
    }
}
