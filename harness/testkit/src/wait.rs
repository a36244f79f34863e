//! Polling and port allocation for the tests of the binaries.

use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

/// A timeout that should never expire in these tests.
pub(crate) const LONG: Duration = Duration::from_secs(60);
/// The polling interval.
const MOMENT: Duration = Duration::from_millis(5);

/// Polls `look` until it returns a value. Panics with the given message after `LONG`.
#[track_caller]
pub(crate) fn eventually<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + LONG;
    loop {
        if let Some(seen) = look() {
            return seen;
        }
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(MOMENT);
    }
}

/// Returns the first base port at or above `from` for which all ports of a three-node `dev` cluster are free.
///
/// Each test has its own range of 100 base ports below 12,700. The derived ports then stay below 32,768, where the
/// system's ephemeral range starts.
pub(crate) fn first_port(from: u16) -> u16 {
    (from..from + 100).step_by(3).find(|&port| are_free(port, 3)).expect("some ports are free")
}

pub(crate) fn are_free(port: u16, nodes: u16) -> bool {
    // Probe by connecting instead of listening. A process that another test spawns at that moment would inherit the
    // listener, and would keep the port in use after the listener is dropped here.
    let free = |port: u16| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err();
    (port..port + nodes).all(|port| [0, 10_000, 20_000].iter().all(|stride| free(port + stride)))
}
