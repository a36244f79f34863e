//! A minimal Redis client. The usual libraries open real sockets.

use std::io;
use std::time::Duration;

use cluster::Rng;
use redis_protocol::resp2::decode::decode;
pub(crate) use redis_protocol::resp2::types::OwnedFrame as Frame;

use crate::program::REDIS_PORT;
use crate::site::{HostId, Site};
use crate::socket::Socket;

/// The time for connecting, or for all replies to a pipeline.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Connection(Socket);

impl Connection {
    pub(crate) fn to_any_node(site: &Site, rng: &mut Rng) -> Option<Self> {
        let host = *rng.pick(&site.hosts(|host| host.process.is_some()))?;
        Self::open(site, host).ok()
    }

    pub(crate) fn open(site: &Site, host: HostId) -> io::Result<Self> {
        let address = (site.machine(host).ip(), REDIS_PORT).into();
        Socket::connect(address, platform::now() + TIMEOUT).map(Self)
    }

    /// Sends `commands` as a pipeline, and returns their replies. The words of a command are separated by spaces.
    pub(crate) fn call(&mut self, commands: &[String]) -> io::Result<Vec<Frame>> {
        self.send(commands)?;
        self.receive(commands.len())
    }

    /// Like [`call`](Self::call), for a single command that may take `longer` than others.
    pub(crate) fn call_slow(&mut self, command: &str, longer: Duration) -> io::Result<Vec<Frame>> {
        self.send(&[command.to_owned()])?;
        self.receive_within(1, TIMEOUT + longer)
    }

    pub(super) fn send(&mut self, commands: &[String]) -> io::Result<()> {
        let encoded = String::from_iter(commands.iter().map(|it| encode(it)));
        self.0.send(encoded.as_bytes(), platform::now() + TIMEOUT)
    }

    /// Returns the replies to all `count` commands in flight.
    pub(crate) fn receive(&mut self, count: usize) -> io::Result<Vec<Frame>> {
        self.receive_within(count, TIMEOUT)
    }

    fn receive_within(&mut self, count: usize, timeout: Duration) -> io::Result<Vec<Frame>> {
        let deadline = platform::now() + timeout;
        let (mut replies, mut received) = (Vec::new(), Vec::new());
        while replies.len() < count {
            match decode(&received).expect("the server sends valid replies") {
                Some((reply, length)) => {
                    replies.push(reply);
                    received.drain(..length);
                }
                None => self.0.receive(&mut received, deadline)?,
            }
        }
        Ok(replies)
    }
}

fn encode(command: &str) -> String {
    let words =
        Vec::from_iter(command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())));
    format!("*{}\r\n{}", words.len(), words.concat())
}
