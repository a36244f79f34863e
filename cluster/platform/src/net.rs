//! Non-blocking TCP sockets and their poller, from the operating system or from a simulated kernel.
//!
//! Methods without a comment behave like those of `mio`, and return any I/O error.

#![allow(missing_docs, reason = "see above")]

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use mio::Interest;
pub use mio::Token;
use socket2::{SockRef, TcpKeepalive};

use crate::kernel::Handle;

/// The length of a listener's queue of pending connections.
pub const BACKLOG: i32 = 4096;
/// The token for wakeups, which [`Poller::poll`] does not report.
const WAKE: Token = Token(usize::MAX);
/// The maximum number of events per poll.
const EVENTS: usize = 1024;

/// A socket that has become readable or writable.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Event {
    pub token: Token,
    pub is_writable: bool,
    /// Whether the other side has closed its half. A simulated kernel never reports this.
    pub is_read_closed: bool,
}

#[derive(Debug)]
#[non_exhaustive]
pub enum Stream {
    Real(mio::net::TcpStream),
    Simulated(Handle),
}

impl Stream {
    /// Starts connecting. The poller reports when [`peer`](Self::peer) has the outcome.
    pub fn connect(address: SocketAddr) -> io::Result<Self> {
        match Handle::open(|kernel| kernel.connect(address)) {
            Some(socket) => socket.map(Self::Simulated),
            None => mio::net::TcpStream::connect(address).map(Self::Real),
        }
    }

    /// Wraps a stream that is in non-blocking mode.
    pub fn from_std(stream: std::net::TcpStream) -> Self {
        Self::Real(mio::net::TcpStream::from_std(stream))
    }

    /// Returns the address of the other side, the error of the connection attempt, or `NotConnected`.
    pub fn peer(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Real(stream) => stream.take_error()?.map_or_else(|| stream.peer_addr(), Err),
            Self::Simulated(socket) => socket.kernel().peer(socket.fd()),
        }
    }

    pub fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        match self {
            Self::Real(stream) => stream.shutdown(how),
            Self::Simulated(socket) => socket.kernel().shutdown(socket.fd(), how),
        }
    }

    /// Enables `TCP_NODELAY`, and keepalive probes after `idle`.
    pub fn keep_alive(&self, idle: Duration) -> io::Result<()> {
        let Self::Real(stream) = self else { return Ok(()) };
        stream.set_nodelay(true)?;
        SockRef::from(stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(idle))
    }

    /// Like [`keep_alive`](Self::keep_alive), but also gives up on a peer that does not respond for `patience`. Errors
    /// are ignored, because the socket works without these options.
    pub fn tune(&self, patience: Duration) {
        let Self::Real(stream) = self else { return };
        let _ = stream.set_nodelay(true);
        let socket = SockRef::from(stream);
        // The OS measures these values in whole seconds and rejects 0.
        let [time, interval] =
            [patience, patience / 3].map(|span| span.max(Duration::from_secs(1)));
        let keepalive = TcpKeepalive::new().with_time(time).with_interval(interval);
        let _ = socket.set_tcp_keepalive(&keepalive);
        // Without this timeout, the OS retransmits over a broken link for many minutes with exponential backoff, so the
        // connection stays stalled long after the link has recovered.
        #[cfg(target_os = "linux")]
        let _ = socket.set_tcp_user_timeout(Some(patience));
        // The OS would queue megabytes for a slow link. The caller's own buffer can drop duplicates instead.
        #[cfg(target_os = "linux")]
        let _ = socket.set_tcp_notsent_lowat(64 << 10);
    }
}

impl Read for Stream {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Real(stream) => stream.read(bytes),
            Self::Simulated(socket) => socket.kernel().receive(socket.fd(), bytes),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Real(stream) => stream.write(bytes),
            Self::Simulated(socket) => socket.kernel().send(socket.fd(), bytes),
        }
    }

    fn write_vectored(&mut self, parts: &[io::IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Real(stream) => stream.write_vectored(parts),
            Self::Simulated(_) => {
                self.write(parts.iter().find(|it| !it.is_empty()).map_or(&[], |it| it))
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[non_exhaustive]
pub enum Listener {
    Real(mio::net::TcpListener),
    Simulated(Handle, SocketAddr),
}

impl Listener {
    /// Listens at one of `addresses`, which must not be empty.
    pub fn bind(addresses: &[SocketAddr]) -> io::Result<Self> {
        match Handle::open(|kernel| kernel.listen(addresses[0])) {
            Some(socket) => Ok(Self::Simulated(socket?, addresses[0])),
            None => Self::from_std(std::net::TcpListener::bind(addresses)?),
        }
    }

    pub fn from_std(listener: std::net::TcpListener) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        // Many connections arrive at once when a cluster starts, and a backlog overflow delays them by seconds. If the
        // OS rejects this value, the default backlog stays.
        let _ = SockRef::from(&listener).listen(BACKLOG);
        Ok(Self::Real(mio::net::TcpListener::from_std(listener)))
    }

    pub fn address(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Real(listener) => listener.local_addr(),
            Self::Simulated(_, address) => Ok(*address),
        }
    }

    pub fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Self::Real(listener) => listener.accept().map(|(it, peer)| (Stream::Real(it), peer)),
            Self::Simulated(listener, _) => {
                let (fd, peer) = listener.kernel().accept(listener.fd())?;
                Ok((Stream::Simulated(listener.sibling(fd)), peer))
            }
        }
    }
}

/// Waits for the readiness of sockets. It reports a socket only when its readiness changes.
#[non_exhaustive]
pub enum Poller {
    Real(mio::Poll, mio::Events),
    Simulated(Arc<Handle>),
}

/// Interrupts a [`Poller`] from another thread.
#[derive(Debug)]
#[non_exhaustive]
pub enum Waker {
    Real(mio::Waker),
    Simulated(Arc<Handle>),
}

impl Poller {
    pub fn new() -> io::Result<(Self, Waker)> {
        if let Some(poller) = Handle::open(|kernel| kernel.new_poller()) {
            let poller = Arc::new(poller?);
            return Ok((Self::Simulated(Arc::clone(&poller)), Waker::Simulated(poller)));
        }
        let poll = mio::Poll::new()?;
        let waker = mio::Waker::new(poll.registry(), WAKE)?;
        Ok((Self::Real(poll, mio::Events::with_capacity(EVENTS)), Waker::Real(waker)))
    }

    pub fn register(&self, stream: &mut Stream, token: Token) -> io::Result<()> {
        match stream {
            Stream::Real(it) => {
                self.registry()?.register(it, token, Interest::READABLE | Interest::WRITABLE)
            }
            Stream::Simulated(socket) => self.register_simulated(socket, token),
        }
    }

    pub fn register_listener(&self, listener: &mut Listener, token: Token) -> io::Result<()> {
        match listener {
            Listener::Real(it) => self.registry()?.register(it, token, Interest::READABLE),
            Listener::Simulated(socket, _) => self.register_simulated(socket, token),
        }
    }

    fn registry(&self) -> io::Result<&mio::Registry> {
        let Self::Real(poll, _) = self else { return Err(io::ErrorKind::Unsupported.into()) };
        Ok(poll.registry())
    }

    fn register_simulated(&self, socket: &Handle, token: Token) -> io::Result<()> {
        let Self::Simulated(poller) = self else { return Err(io::ErrorKind::Unsupported.into()) };
        poller.kernel().register(poller.fd(), socket.fd(), token.0);
        Ok(())
    }

    /// Waits for events, a wakeup or the timeout, and replaces the contents of `events`.
    pub fn poll(&mut self, events: &mut Vec<Event>, timeout: Option<Duration>) -> io::Result<()> {
        events.clear();
        match self {
            Self::Real(poll, real) => {
                poll.poll(real, timeout)?;
                events.extend(real.iter().map(|it| Event {
                    token: it.token(),
                    is_writable: it.is_writable(),
                    is_read_closed: it.is_read_closed(),
                }));
            }
            Self::Simulated(poller) => {
                let tokens = poller.kernel().poll(poller.fd(), timeout.unwrap_or(Duration::MAX));
                events.extend(tokens.into_iter().map(|it| Event {
                    token: Token(it),
                    is_writable: true,
                    is_read_closed: false,
                }));
            }
        }
        events.retain(|event| event.token != WAKE);
        Ok(())
    }
}

impl Waker {
    pub fn wake(&self) {
        match self {
            // On failure, the polling thread has either exited or will wake at its next event.
            Self::Real(waker) => drop(waker.wake()),
            Self::Simulated(poller) => poller.kernel().wake(poller.fd(), WAKE.0),
        }
    }
}
