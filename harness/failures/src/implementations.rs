//! The implementations under test and their claims.

pub mod bully;
pub mod dlock;
mod properties;
pub mod quorum;
pub mod raft;

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::implementation::Implementation;

/// Returns all implementations, in the order in which reports list them.
pub fn all() -> Vec<Implementation> {
    vec![
        bully::guarded(),
        bully::textbook(),
        bully::candidates(),
        raft::raft(),
        raft::witnessed(),
        raft::durable(),
        dlock::dlock(),
        quorum::tagged(),
        quorum::latest(),
        quorum::siblings(),
        quorum::cells(),
        quorum::regular(),
        quorum::wall_clock(),
        quorum::partial(),
        quorum::datacentres(),
    ]
}

/// The names of the third-party reference implementations. They are available with the `rivals` feature.
pub const RIVALS: [&str; 4] = ["raft-rs", "omnipaxos", "openraft", "etcd"];

/// Returns the implementation with the given name.
pub fn named(name: &str) -> Option<Implementation> {
    all().into_iter().find(|implementation| implementation.name == name)
}

/// Converts a violation found by a pattern's invariant monitor. If `name` is not a guarantee of the suite, the
/// violation is reported under `otherwise`.
fn violation(name: &str, what: String, otherwise: Guarantee) -> Violation {
    match Guarantee::named(name) {
        Some(guarantee) => Violation::new(guarantee, what),
        None => Violation::new(otherwise, format!("{name}: {what}")),
    }
}
