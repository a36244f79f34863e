//! Measures the floor that the machine sets: the least work that a replicated, durable server must do.
//!
//! A leader and one follower run as single-threaded child processes of this program. For each batch of requests, the
//! leader makes one round trip to the follower, and both sync the writes concurrently. There is no third node, no parser,
//! no map and no handling of failures. Every `GET` returns the same value.

use std::ffi::OsString;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;

use anyhow::Result;
use mio::{Events, Interest, Poll, Token};
use wal::{Options, Wal};

use crate::servers::clients::{self, RespWire};
use crate::servers::nodes::Leaderless;
use crate::servers::process::{ServerProcess, addresses, wait_for};
use crate::servers::rounds::Row;
use crate::servers::workload::VALUE;

const LEADER: &str = "--serve-floor-leader";
const FOLLOWER: &str = "--serve-floor-follower";
const LISTENER: Token = Token(usize::MAX);
/// The length of a batch's header, which holds the length of its writes.
const HEADER: usize = size_of::<usize>();

pub(crate) fn row() -> Row {
    Row::new("floor, two nodes", "a synced write to a journal once per batch, on both nodes", start)
}

fn start(directory: &Path) -> Result<Leaderless<RespWire>> {
    let (ports, [[link, addr]]) = addresses::<2, 1>()?;
    let start = |(name, role): (&str, &str)| {
        let data = directory.join(name);
        let args: [OsString; 4] =
            [role.into(), data.clone().into(), link.to_string().into(), addr.to_string().into()];
        ServerProcess::start(&std::env::current_exe()?, &args, &data.with_extension("log"))
            .map(|it| it.holding(&ports))
    };
    let processes =
        [("1", LEADER), ("2", FOLLOWER)].into_iter().map(start).collect::<Result<_>>()?;
    wait_for("the floor", || clients::probe(addr, b"GET up\r\n", |reply| reply.len() > VALUE))?;
    Ok(Leaderless { processes, addrs: vec![addr], wire: RespWire })
}

/// Runs a node if `args` are those of a child process. Returns `None` otherwise.
pub(crate) fn run_child(args: &[String]) -> Option<Result<()>> {
    let [role, directory, link, addr] = args else { return None };
    [LEADER, FOLLOWER].contains(&role.as_str()).then(|| {
        let (log, _) = Wal::open(directory, Options::default(), |_| {})?;
        if role == LEADER {
            lead(log, link.parse()?, addr.parse()?)
        } else {
            follow(log, link.parse()?)
        }
    })
}

fn lead(mut log: Wal, link: SocketAddr, addr: SocketAddr) -> Result<()> {
    let mut follower = wait_for("the follower", || TcpStream::connect(link).ok())?;
    follower.set_nodelay(true)?;
    let (mut poll, mut events) = (Poll::new()?, Events::with_capacity(1024));
    let mut listener = mio::net::TcpListener::bind(addr)?;
    poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
    let value = format!("${VALUE}\r\n{}\r\n", "v".repeat(VALUE));
    let (mut clients, mut replies, mut batch) = (Vec::new(), Vec::new(), Vec::new());
    // On loopback, each request arrives in one piece.
    let mut request = [0; 2 * VALUE];
    loop {
        match poll.poll(&mut events, None) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            polled => polled?,
        }
        batch.resize(HEADER, 0);
        for token in events.iter().map(mio::event::Event::token) {
            if token == LISTENER {
                while let Ok((mut client, _)) = listener.accept() {
                    client.set_nodelay(true)?;
                    poll.registry().register(
                        &mut client,
                        Token(clients.len()),
                        Interest::READABLE,
                    )?;
                    clients.push(client);
                }
            } else if let Ok(len @ 1..) = clients[token.0].read(&mut request) {
                let is_write = len > VALUE;
                if is_write {
                    batch.extend_from_slice(&request[..len]);
                }
                replies.push((token, if is_write { "+OK\r\n" } else { value.as_str() }));
            }
        }
        let (header, writes) = batch.split_at_mut(HEADER);
        header.copy_from_slice(&writes.len().to_le_bytes());
        follower.write_all(&batch)?;
        sync(&mut log, &batch[HEADER..])?;
        follower.read_exact(&mut [0])?;
        for (token, reply) in replies.drain(..) {
            clients[token.0].write_all(reply.as_bytes())?;
        }
    }
}

fn follow(mut log: Wal, link: SocketAddr) -> Result<()> {
    let (mut leader, _) = TcpListener::bind(link)?.accept()?;
    leader.set_nodelay(true)?;
    let (mut header, mut writes) = ([0; HEADER], Vec::new());
    loop {
        leader.read_exact(&mut header)?;
        writes.resize(usize::from_le_bytes(header), 0);
        leader.read_exact(&mut writes)?;
        sync(&mut log, &writes)?;
        leader.write_all(&[0])?;
    }
}

fn sync(log: &mut Wal, writes: &[u8]) -> Result<()> {
    if !writes.is_empty() {
        log.append(writes)?;
        let last = log.sync()?;
        // Reusing a segment is cheaper than filling a new one with zeroes.
        log.compact(last)?;
    }
    Ok(())
}
