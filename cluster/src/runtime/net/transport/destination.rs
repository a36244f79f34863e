//! Resolves a node's address and selects the IP address for each connection attempt.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::task::Poll;

use crossbeam_channel::{Receiver, TryRecvError};

use super::reactor::LoopWaker;
use crate::net::address::{Address, Host, Resolve};

/// The target of an outbound connection.
///
/// A host name is resolved on a separate thread, because a lookup can take seconds and must not block other
/// connections. Each destination runs at most a single lookup at a time.
pub(crate) struct Destination {
    address: Address,
    resolve: Resolve,
    /// The lookup in progress, or a lookup that completed after its attempt had timed out.
    lookup: Option<Receiver<io::Result<Vec<SocketAddr>>>>,
    /// The result of the last lookup. This field and the following fields are unused for a literal IP address.
    found: Vec<SocketAddr>,
    /// The address of the current attempt.
    at: Option<SocketAddr>,
    /// The addresses in `found` that have failed in the current round.
    failed: Vec<SocketAddr>,
    /// Whether any address in `failed` has refused a TCP connection.
    refused: bool,
}

impl Destination {
    pub(crate) fn new(address: Address, resolve: Resolve) -> Self {
        let (found, failed) = (Vec::new(), Vec::new());
        Self { address, resolve, lookup: None, found, at: None, failed, refused: false }
    }

    /// Returns the address for the next attempt. If the lookup is pending, `waker` is woken when it completes.
    pub(crate) fn next(&mut self, waker: &LoopWaker) -> Poll<io::Result<SocketAddr>> {
        if let Host::Ip(address) = self.address.0 {
            return Poll::Ready(Ok(address));
        }
        self.at = None;
        let lookup = match self.lookup.take() {
            Some(lookup) => lookup,
            None => begin(self.address.clone(), self.resolve, waker.clone())?,
        };
        match lookup.try_recv() {
            Ok(found) => Poll::Ready(found.map(|found| self.choose(found))),
            Err(TryRecvError::Empty) => {
                self.lookup = Some(lookup);
                Poll::Pending
            }
            Err(TryRecvError::Disconnected) => {
                Poll::Ready(Err(io::Error::other("the lookup panicked")))
            }
        }
    }

    /// Selects the first address that has not failed. Starts a new round if all have failed.
    fn choose(&mut self, found: Vec<SocketAddr>) -> SocketAddr {
        self.failed.retain(|at| found.contains(at));
        let next = found.iter().find(|at| !self.failed.contains(at)).copied();
        let at = next.unwrap_or_else(|| {
            self.failed.clear();
            self.refused = false;
            found[0]
        });
        self.found = found;
        self.at = Some(at);
        at
    }

    /// Returns another resolved address to try immediately, or `None` if all have failed or there is no current
    /// address.
    pub(crate) fn another(&mut self) -> Option<SocketAddr> {
        self.at?;
        let next = self.found.iter().find(|at| !self.failed.contains(at)).copied()?;
        self.at = Some(next);
        Some(next)
    }

    /// Records a failed attempt at the current address. `refused` is `true` if the TCP connection was refused.
    ///
    /// Returns `true` if the node is gone, which means that all addresses have failed and at least one has refused.
    pub(crate) fn fail(&mut self, refused: bool) -> bool {
        let Some(at) = self.at else { return refused };
        self.failed.push(at);
        self.refused |= refused;
        self.refused && self.found.iter().all(|at| self.failed.contains(at))
    }
}

/// Spawns a thread that resolves `address` and then wakes `waker`.
fn begin(
    address: Address,
    resolve: Resolve,
    waker: LoopWaker,
) -> io::Result<Receiver<io::Result<Vec<SocketAddr>>>> {
    let (sender, lookup) = crossbeam_channel::bounded(1);
    let look_up = move || {
        // The receiver may already have been dropped.
        let _ = sender.send(address.look_up(resolve));
        waker.wake();
    };
    platform::thread::spawn("lookup", Box::new(look_up))?;
    Ok(lookup)
}

/// Formats the address. A host name is followed by the current IP address, as in `db-1:7001 (10.0.0.1:7001)`.
impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.at {
            Some(at) => write!(f, "{} ({at})", self.address),
            None => self.address.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_rotate_through_the_addresses_of_a_name() {
        let mut destination =
            Destination::new("db:1".parse().unwrap(), crate::net::address::resolve);
        let found = [1, 2].map(|host| SocketAddr::from(([10, 0, 0, host], 1)));
        let attempts = [true, false, false, false]
            .map(|refused| (destination.choose(found.into()), destination.fail(refused)));
        assert_eq!(
            attempts,
            [(found[0], false), (found[1], true), (found[0], false), (found[1], false)]
        );
    }
}
