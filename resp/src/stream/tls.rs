//! The server side of TLS on a non-blocking socket.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;

use platform::net::Stream as TcpStream;
use rustls::{ServerConfig, ServerConnection};

use super::{Stream, retried};

/// A TLS stream. Reads drive the handshake, and the caller must flush whenever the socket becomes writable.
pub(super) struct TlsStream {
    socket: TcpStream,
    session: ServerConnection,
    /// Whether the input has ended, by an EOF or an error.
    has_ended: bool,
}

impl TlsStream {
    pub(super) fn accept(socket: TcpStream, config: Arc<ServerConfig>) -> io::Result<Self> {
        let session = ServerConnection::new(config).map_err(io::Error::other)?;
        Ok(Self { socket, session, has_ended: false })
    }

    /// Reads from the socket until some plaintext is available.
    fn read_some(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.session.reader().read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => return read,
            }
            if retried(|| self.session.read_tls(&mut self.socket))? == 0 {
                return Ok(0);
            }
            self.session.process_new_packets().map_err(io::Error::other)?;
        }
    }
}

impl Read for TlsStream {
    /// Fills `buffer` as far as possible, so that a pipeline of many records becomes one batch. An error counts as the
    /// end of the input, because many clients disconnect without a `close_notify` alert.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() && !self.has_ended {
            match self.read_some(&mut buffer[filled..]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return if filled == 0 { Err(error) } else { Ok(filled) };
                }
                Ok(0) | Err(_) => self.has_ended = true,
                Ok(read) => filled += read,
            }
        }
        Ok(filled)
    }
}

impl Write for TlsStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // The session's buffer is bounded, and accepts nothing while it is full.
        self.flush()?;
        self.session.writer().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        while self.session.wants_write() {
            if retried(|| self.session.write_tls(&mut self.socket))? == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
        Ok(())
    }
}

impl Stream for TlsStream {
    fn shut_down(&mut self) -> io::Result<()> {
        self.session.send_close_notify();
        self.flush().and(self.socket.shut_down())
    }

    fn is_drained(&self) -> bool {
        !self.has_ended
    }

    fn is_handshaking(&self) -> bool {
        self.session.is_handshaking()
    }

    fn is_flushed(&self) -> bool {
        !self.session.wants_write()
    }
}

impl Drop for TlsStream {
    fn drop(&mut self) {
        // The client may already have disconnected.
        let _ = self.shut_down();
    }
}
