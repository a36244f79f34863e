//! A minimal Redis client. The usual libraries open real sockets.

use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster::Rng;
use platform::net::{Poller, Stream, Token};
use redis_protocol::resp2::decode::decode;
pub(super) use redis_protocol::resp2::types::OwnedFrame as Frame;

use crate::program::REDIS_PORT;
use crate::site::Site;

/// The time for connecting, or for all replies to a pipeline.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Connection {
    stream: Stream,
    poller: Poller,
}

impl Connection {
    pub(super) fn to_any_node(site: &Site, rng: &mut Rng) -> Option<Self> {
        let host = *rng.pick(&site.hosts(|host| host.process.is_some()))?;
        Self::open((site.machine(host).ip(), REDIS_PORT).into()).ok()
    }

    fn open(address: SocketAddr) -> io::Result<Self> {
        let mut connection = Self { stream: Stream::connect(address)?, poller: Poller::new()?.0 };
        connection.poller.register(&mut connection.stream, Token(0))?;
        connection.retry(platform::now() + TIMEOUT, |stream| stream.peer())?;
        Ok(connection)
    }

    /// Sends `commands` as a pipeline, and returns their replies. The words of a command are separated by spaces.
    pub(super) fn call(&mut self, commands: &[String]) -> io::Result<Vec<Frame>> {
        self.send(commands)?;
        self.receive(commands.len())
    }

    pub(super) fn send(&mut self, commands: &[String]) -> io::Result<()> {
        let (deadline, encoded) =
            (platform::now() + TIMEOUT, String::from_iter(commands.iter().map(|it| encode(it))));
        let mut unsent = encoded.as_bytes();
        while !unsent.is_empty() {
            unsent = &unsent[self.retry(deadline, |stream| stream.write(unsent))?..];
        }
        Ok(())
    }

    /// Returns the replies to all `count` commands in flight.
    pub(super) fn receive(&mut self, count: usize) -> io::Result<Vec<Frame>> {
        let deadline = platform::now() + TIMEOUT;
        let (mut replies, mut received, mut piece) = (Vec::new(), Vec::new(), [0; 4096]);
        while replies.len() < count {
            if let Some((reply, length)) =
                decode(&received).expect("the server sends valid replies")
            {
                replies.push(reply);
                received.drain(..length);
                continue;
            }
            match self.retry(deadline, |stream| stream.read(&mut piece))? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                count => received.extend_from_slice(&piece[..count]),
            }
        }
        Ok(replies)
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

fn encode(command: &str) -> String {
    let words =
        Vec::from_iter(command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())));
    format!("*{}\r\n{}", words.len(), words.concat())
}
