//! The byte stream of a connection, with or without TLS.

#[cfg(feature = "tls")]
mod tls;

use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;

use platform::net::Stream as TcpStream;

use crate::Security;

/// A non-blocking stream. The provided methods describe a stream without a handshake or buffers of its own.
pub(crate) trait Stream: Read + Write + Send {
    /// Closes the write half.
    fn shut_down(&mut self) -> io::Result<()>;

    /// Returns `true` if the last read, which did not fill its buffer, proves that nothing is left to read.
    fn is_drained(&self) -> bool;

    fn is_handshaking(&self) -> bool {
        false
    }

    /// Returns `true` if all written bytes have been passed to the socket.
    fn is_flushed(&self) -> bool {
        true
    }
}

impl Stream for TcpStream {
    fn shut_down(&mut self) -> io::Result<()> {
        self.shutdown(Shutdown::Write)
    }

    /// `epoll` reports any data that arrives later. (`Shared::poll` handles an EOF that arrived before the read.)
    fn is_drained(&self) -> bool {
        cfg!(any(target_os = "linux", target_os = "android")) && matches!(self, Self::Real(_))
    }
}

impl Security {
    /// Returns the stream for a newly accepted socket.
    pub(crate) fn stream(&self, socket: TcpStream) -> io::Result<Box<dyn Stream>> {
        #[cfg(feature = "tls")]
        if let Some(config) = &self.tls {
            return Ok(Box::new(tls::TlsStream::accept(socket, config())?));
        }
        Ok(Box::new(socket))
    }
}

/// Calls `attempt`, and retries as long as it is interrupted by a signal.
pub(crate) fn retried(mut attempt: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    loop {
        match attempt() {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            done => return done,
        }
    }
}
