//! A blocking TCP connection in a simulated process.

use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::Instant;

use platform::net::{Poller, Stream, Token};

pub(crate) struct Socket {
    stream: Stream,
    poller: Poller,
}

impl Socket {
    pub(crate) fn connect(address: SocketAddr, deadline: Instant) -> io::Result<Self> {
        let mut socket = Self { stream: Stream::connect(address)?, poller: Poller::new()?.0 };
        socket.poller.register(&mut socket.stream, Token(0))?;
        socket.retry(deadline, |stream| stream.peer())?;
        Ok(socket)
    }

    pub(crate) fn send(&mut self, mut bytes: &[u8], deadline: Instant) -> io::Result<()> {
        while !bytes.is_empty() {
            bytes = &bytes[self.retry(deadline, |stream| stream.write(bytes))?..];
        }
        Ok(())
    }

    /// Appends some bytes to `received`. Fails if the other side has closed the connection.
    pub(crate) fn receive(&mut self, received: &mut Vec<u8>, deadline: Instant) -> io::Result<()> {
        let mut piece = [0; 4096];
        match self.retry(deadline, |stream| stream.read(&mut piece))? {
            0 => return Err(ErrorKind::UnexpectedEof.into()),
            count => received.extend_from_slice(&piece[..count]),
        }
        Ok(())
    }

    /// Repeats `attempt` whenever the socket's readiness changes, until it no longer has to wait.
    fn retry<T>(
        &mut self,
        deadline: Instant,
        mut attempt: impl FnMut(&mut Stream) -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            match attempt(&mut self.stream) {
                Err(error)
                    if [ErrorKind::WouldBlock, ErrorKind::NotConnected].contains(&error.kind()) =>
                {
                    let left = deadline
                        .checked_duration_since(platform::now())
                        .ok_or(ErrorKind::TimedOut)?;
                    self.poller.poll(&mut Vec::new(), Some(left))?;
                }
                result => return result,
            }
        }
    }
}
