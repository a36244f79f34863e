//! Reserves TCP ports.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};
use std::{fmt, io};

/// The ports are below the ephemeral range, so that no outgoing connection takes the port of a crashed server.
const FIRST: u16 = 15_300;
const COUNT: u32 = 1_000;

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
        // The search rotates, so that the clients of a dropped server do not reach the next server.
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let reserved = (0..COUNT).find_map(|_| {
            let offset = (std::process::id() + NEXT.fetch_add(1, Ordering::Relaxed)) % COUNT;
            let number = FIRST + offset as u16;
            let port = Self { number, _lock: UdpSocket::bind((Ipv4Addr::LOCALHOST, number)).ok()? };
            TcpListener::bind(port.address()).is_ok().then_some(port)
        });
        reserved.ok_or_else(|| io::Error::other("no port is free on loopback"))
    }

    /// Returns the loopback address with this port.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.number).into()
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number.fmt(f)
    }
}
