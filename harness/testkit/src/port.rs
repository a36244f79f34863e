//! Reserves TCP ports among all processes that use this crate.
//!
//! The ports are below the ephemeral range, which starts at 32,768, so that no outgoing connection takes the port of a
//! crashed server. They exclude 12,000 to 12,599 and 23,500 to 23,524, which scripts outside the workspace use.

use std::hash::{BuildHasher, RandomState};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::ops::Range;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fmt, io};

/// The range of single ports and of plain blocks.
const PLAIN: Range<u16> = 13_000..16_300;
/// The range of the client ports of `dev` clusters.
const DEV: Range<u16> = 10_000..12_000;
/// The offsets of the client port, the peer port and the HTTP port of a `dev` node.
const DEV_OFFSETS: [u16; 3] = [0, 10_000, 20_000];
/// A listener whose backlog is full neither accepts nor refuses a connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A TCP port on loopback that is reserved among all processes that use this crate.
#[derive(Debug)]
pub struct Port {
    number: u16,
    /// The UDP port with the same number serves as the lock.
    _lock: UdpSocket,
}

impl Port {
    /// Reserves a free port until the value is dropped.
    pub fn reserve() -> io::Result<Self> {
        search(PLAIN, 1, Self::claim)
    }

    /// Returns the loopback address with this port.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.number).into()
    }

    fn claim(number: u16) -> Option<Self> {
        let port = Self { number, _lock: UdpSocket::bind((Ipv4Addr::LOCALHOST, number)).ok()? };
        port.is_closed().then_some(port)
    }

    fn is_closed(&self) -> bool {
        // Probe by connecting instead of listening. A process that another test spawns at that moment would inherit the
        // listener, and would keep the port in use after the listener is dropped here.
        TcpStream::connect_timeout(&self.address(), PROBE_TIMEOUT)
            .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number.fmt(f)
    }
}

/// A block of consecutive [`Port`]s, which are reserved until the value is dropped.
///
/// Keep the value for as long as a server or a client uses the ports.
#[derive(Debug)]
pub struct Ports {
    block: Range<u16>,
    held: Vec<Port>,
}

impl Ports {
    /// Reserves `count` consecutive ports.
    pub fn reserve(count: u16) -> io::Result<Self> {
        search(PLAIN, count, |first| Self::claim(first..first + count, &[0]))
    }

    /// Reserves a block for `dev --nodes <nodes> --port <first>`, and also the blocks 10,000 and 20,000 higher.
    pub fn reserve_dev(nodes: u16) -> io::Result<Self> {
        search(DEV, nodes, |first| Self::claim(first..first + nodes, &DEV_OFFSETS))
    }

    /// Returns the first port of the block.
    pub fn first(&self) -> u16 {
        self.block.start
    }

    /// Returns the loopback address with the port at `index` in the block. Panics if the block is too short.
    #[track_caller]
    pub fn address(&self, index: usize) -> SocketAddr {
        self.held[..self.block.len()][index].address()
    }

    /// Returns a value for `--nodes` that lists one node for each port of the block, numbered from 1.
    pub fn nodes(&self) -> String {
        let entry = |index| format!("{}={}", index + 1, self.address(index));
        Vec::from_iter((0..self.block.len()).map(entry)).join(",")
    }

    /// Returns `true` if nothing listens on any of the reserved ports.
    pub(crate) fn are_closed(&self) -> bool {
        self.held.iter().all(Port::is_closed)
    }

    fn claim(block: Range<u16>, offsets: &[u16]) -> Option<Self> {
        let numbers = offsets.iter().flat_map(|offset| block.start + offset..block.end + offset);
        Some(Self { held: numbers.map(Port::claim).collect::<Option<_>>()?, block })
    }
}

/// Calls `claim` with the first port of each block of `count` ports in `range`, until it succeeds.
fn search<T>(range: Range<u16>, count: u16, claim: impl Fn(u16) -> Option<T>) -> io::Result<T> {
    // The search rotates from a random start, so that the clients of a dropped server do not reach the next server.
    static NEXT: LazyLock<AtomicUsize> =
        LazyLock::new(|| AtomicUsize::new(RandomState::new().hash_one(()) as usize));
    let start = NEXT.fetch_add(count.into(), Ordering::Relaxed) % range.len();
    let found = (0..range.len()).find_map(|skipped| {
        let first = range.start + ((start + skipped) % range.len()) as u16;
        let claimed = (count <= range.end - first).then_some(first).and_then(&claim)?;
        NEXT.fetch_add(skipped, Ordering::Relaxed);
        Some(claimed)
    });
    found.ok_or_else(|| io::Error::other("no port is free on loopback"))
}
