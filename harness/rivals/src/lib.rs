//! Adapters for third-party reference implementations ("rivals"). Each is driven as its documentation specifies, and is
//! tested with the same scenarios and checkers as this workspace's implementations.
//!
//! ```text
//!            cluster::Node                      SystemUnderTest of its own
//!   ┌────────────────────────────┐   ┌──────────────────────────────────────┐
//!   │ raft-rs        omnipaxos   │   │ openraft             etcd            │
//!   │ RawNode        + a session │   │ one runtime and      one process per │
//!   │                  layer     │   │ thread per node      node, over HTTP │
//!   └──────┬───────────────┬─────┘   └─────────┬──────────────────┬─────────┘
//!        sim             threads            threads           processes
//! ```
//!
//! An adapter must use its library as an ordinary user would, and make it look neither better nor worse. Each adapter
//! therefore persists and sends in the order that the library requires, uses the recommended configuration, provides
//! the kind of network that the library assumes, and documents anything that it had to add. All adapters use a set of
//! registers as the state machine, so a single workload covers them all.
//!
//! Limitations are reported explicitly. Each implementation lists the guarantees that it does not claim. A fault that
//! an adapter cannot inject faithfully is rejected as [`Unsupported`](cluster::Unsupported). An implementation that is
//! not installed is listed by [`absent`].

mod common;
pub mod etcd;
pub mod guarded;
pub mod omnipaxos;
pub mod openraft;
pub mod raft_rs;
pub mod registers;
mod replica;

use failures::implementation::Implementation;

/// Returns the reference implementations that can run on this machine, in report order.
pub fn all() -> Vec<Implementation> {
    let mut all = vec![raft_rs::raft_rs(), omnipaxos::omnipaxos(), openraft::openraft()];
    all.extend(etcd::etcd().ok());
    all
}

/// Returns the reference implementation called `name`, if it can run on this machine.
pub fn named(name: &str) -> Option<Implementation> {
    all().into_iter().find(|rival| rival.name == name)
}

/// The names of all reference implementations, including those that are not installed.
pub const NAMES: [&str; 4] = [raft_rs::NAME, omnipaxos::NAME, openraft::NAME, etcd::NAME];

/// Returns the name of each reference implementation that cannot run on this machine, with the reason. Reports should
/// list these implementations as skipped.
pub fn absent() -> Vec<(&'static str, Absent)> {
    etcd::etcd().err().map(|why| (etcd::NAME, why)).into_iter().collect()
}

/// The error returned when a reference implementation is not installed. No process was started.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{program} not found (Debian: {package})")]
pub struct Absent {
    /// The program that is missing.
    pub program: &'static str,
    /// The Debian package that provides the program.
    pub package: &'static str,
}
