//! A single-threaded load generator with one connection per client. It speaks RESP or any other [`Wire`] protocol.

use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

use super::measured::{Measured, Recorder};
use super::process::{ServerProcess, TIMEOUT};
use super::workload::{Load, Op, RETRY_INTERVAL, VALUE, Workload, name};

/// The size of the response buffer, which exceeds the longest expected response.
const RESPONSE_MAX: usize = VALUE + 1024;

/// A wire protocol.
pub(crate) trait Wire {
    /// Appends the encoded request to `to`.
    fn write(&mut self, op: Op, to: &mut Vec<u8>);
    /// Classifies the bytes in `reply`, which have been received so far in response to `op`.
    fn read(&self, op: Op, reply: &[u8]) -> Response;
}

/// The state of a partly or fully received response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Response {
    Partial,
    Complete,
    /// The response is not the expected response.
    Unexpected,
}

/// The Redis protocol.
pub(crate) struct RespWire;

/// A Redis command with an integer reply, which is sent in place of every request.
pub(crate) struct Repeated {
    /// The command in inline form, with its line ending.
    pub(crate) line: &'static str,
    /// Whether the clients are spread over all nodes instead of connecting to the leader.
    pub(crate) on_all_nodes: bool,
}

impl Wire for Repeated {
    fn write(&mut self, _: Op, to: &mut Vec<u8>) {
        to.extend_from_slice(self.line.as_bytes());
    }

    fn read(&self, _: Op, reply: &[u8]) -> Response {
        match reply {
            [b':', .., b'\n'] => Response::Complete,
            [.., b'\n'] => Response::Unexpected,
            _ => Response::Partial,
        }
    }
}

struct Client {
    stream: TcpStream,
    /// The outstanding request and its send time, if any.
    pending: Option<(Op, Instant)>,
    answer: [u8; RESPONSE_MAX],
    filled: usize,
}

/// Runs `load`. The clients are spread evenly over the addresses in `addrs`.
pub(crate) fn drive(
    wire: &mut impl Wire,
    addrs: &[SocketAddr],
    servers: Vec<u32>,
    load: Load,
) -> Result<Measured> {
    let mut poll = Poll::new()?;
    let mut events = Events::with_capacity(load.clients);
    let connect = |index| Client::connect(addrs[index % addrs.len()], Token(index), &poll);
    let mut clients = (0..load.clients).map(connect).collect::<Result<Vec<_>>>()?;
    let mut recorder = Recorder::start(servers, load);
    let mut request = Vec::new();
    let mut in_flight = 0;
    for client in &mut clients {
        in_flight += usize::from(client.send(wire, recorder.next_request(), &mut request)?);
    }
    while in_flight > 0 {
        wait(&mut poll, &mut events, TIMEOUT)?;
        anyhow::ensure!(!events.is_empty(), "no response within {TIMEOUT:?}");
        for event in &events {
            let client = &mut clients[event.token().0];
            let Some(sent_at) = client.read(wire)? else { continue };
            recorder.answered(sent_at);
            in_flight -= 1;
            in_flight += usize::from(client.send(wire, recorder.next_request(), &mut request)?);
        }
    }
    Ok(recorder.stop())
}

impl Client {
    fn connect(addr: SocketAddr, index: Token, poll: &Poll) -> Result<Self> {
        let stream = std::net::TcpStream::connect(addr).context("cannot connect a client")?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        let mut stream = TcpStream::from_std(stream);
        poll.registry().register(&mut stream, index, Interest::READABLE)?;
        Ok(Self { stream, pending: None, answer: [0; RESPONSE_MAX], filled: 0 })
    }

    /// Sends `op`. Returns `false` if there is nothing to send.
    fn send(
        &mut self,
        wire: &mut impl Wire,
        op: Option<Op>,
        request: &mut Vec<u8>,
    ) -> Result<bool> {
        let Some(op) = op else { return Ok(false) };
        request.clear();
        wire.write(op, request);
        self.pending = Some((op, Instant::now()));
        // The write cannot block, because no other request is outstanding on this socket.
        self.stream.write_all(request).context("cannot send a request")?;
        Ok(true)
    }

    /// Reads the available bytes. If they complete a response, returns the send time of the request.
    fn read(&mut self, wire: &impl Wire) -> Result<Option<Instant>> {
        loop {
            match self.stream.read(&mut self.answer[self.filled..]) {
                Ok(0) => bail!("a server closed a connection, or its response is too long"),
                Ok(read) => self.filled += read,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
                Err(error) => return Err(error.into()),
            }
            let Some((op, sent_at)) = self.pending else { bail!("unsolicited response") };
            let reply = &self.answer[..self.filled];
            match wire.read(op, reply) {
                Response::Partial => {}
                Response::Complete => {
                    (self.pending, self.filled) = (None, 0);
                    return Ok(Some(sent_at));
                }
                Response::Unexpected => bail!("{op:?} was answered with {}", reply.escape_ascii()),
            }
        }
    }
}

impl Wire for RespWire {
    fn write(&mut self, op: Op, to: &mut Vec<u8>) {
        match op {
            Op::Put(key) => {
                let name = name(key);
                let head = format!("*3\r\n$3\r\nSET\r\n${}\r\n{name}\r\n${VALUE}\r\n", name.len());
                to.extend_from_slice(head.as_bytes());
                to.resize(to.len() + VALUE, b'v');
                to.extend_from_slice(b"\r\n");
            }
            Op::Get(key) => {
                let name = name(key);
                let command = format!("*2\r\n$3\r\nGET\r\n${}\r\n{name}\r\n", name.len());
                to.extend_from_slice(command.as_bytes());
            }
        }
    }

    fn read(&self, op: Op, reply: &[u8]) -> Response {
        let is_complete = match op {
            Op::Put(_) => reply == b"+OK\r\n",
            // The response consists of "$256", the value and two line endings.
            Op::Get(_) => reply.starts_with(b"$256\r\n") && reply.len() == VALUE + 8,
        };
        match is_complete {
            true => Response::Complete,
            false if reply.starts_with(b"-") || reply.starts_with(b"$-") => Response::Unexpected,
            false => Response::Partial,
        }
    }
}

/// Waits up to `timeout` for events, and retries if a signal or a debugger interrupts the wait.
fn wait(poll: &mut Poll, events: &mut Events, timeout: Duration) -> std::io::Result<()> {
    let until = Instant::now() + timeout;
    loop {
        match poll.poll(events, Some(until.saturating_duration_since(Instant::now()))) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            done => return done,
        }
    }
}

/// Sends `request` to `addr`, and returns the response once `is_complete` accepts it. Returns `None` if the server is
/// unreachable or sends no such response in time.
pub(crate) fn probe(
    addr: SocketAddr,
    request: &[u8],
    is_complete: impl Fn(&str) -> bool,
) -> Option<String> {
    const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
    let mut stream = std::net::TcpStream::connect_timeout(&addr, PROBE_TIMEOUT).ok()?;
    stream.set_read_timeout(Some(PROBE_TIMEOUT)).ok()?;
    stream.write_all(request).ok()?;
    let mut reply = Vec::new();
    loop {
        let mut chunk = [0; 4096];
        let read = stream.read(&mut chunk).ok().filter(|&read| read > 0)?;
        reply.extend_from_slice(&chunk[..read]);
        let text = String::from_utf8_lossy(&reply);
        if is_complete(&text) {
            return Some(text.into_owned());
        }
    }
}

/// Kills `leader`, then repeatedly sends writes to all `servers`. Returns the time from the kill to the first
/// acknowledgement.
pub(crate) fn outage(servers: &[SocketAddr], leader: &mut ServerProcess) -> Result<Duration> {
    let mut poll = Poll::new()?;
    let mut events = Events::with_capacity(servers.len());
    let mut clients = Vec::new();
    let (begun, mut request) = (Instant::now(), Vec::new());
    leader.kill();
    loop {
        for &addr in servers {
            let index = Token(clients.len());
            let mut client = Client::connect(addr, index, &poll)?;
            client.send(
                &mut RespWire,
                Workload::Puts.request(clients.len() as u64),
                &mut request,
            )?;
            clients.push(client);
        }
        let again = Instant::now() + RETRY_INTERVAL;
        while let Some(rest) = again.checked_duration_since(Instant::now()) {
            wait(&mut poll, &mut events, rest)?;
            for event in &events {
                // Ignore errors, because another server may still succeed.
                if matches!(clients[event.token().0].read(&RespWire), Ok(Some(_))) {
                    return Ok(begun.elapsed());
                }
            }
        }
        anyhow::ensure!(begun.elapsed() < TIMEOUT, "no write within {TIMEOUT:?}");
    }
}
