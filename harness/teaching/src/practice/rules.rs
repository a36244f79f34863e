//! Scripted checks for the rules that random scenarios test rarely or never.
//!
//! For example, a lock server that ignores `release` is safe, and is available because its leases expire. A script
//! judges only replies and reported leaders, so it does not constrain the messages between nodes.

mod client;
pub(super) mod elections;
pub(super) mod locks;
pub(super) mod logs;
pub(super) mod registers;
pub(super) mod script;
pub(super) mod votes;
