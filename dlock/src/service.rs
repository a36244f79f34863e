//! The server side of `dlock://`: versioned records and sessions, in the same log as the lock table.

mod bridge;
mod limits;
pub(crate) mod node;
#[doc(hidden)]
pub(crate) mod protocol;
mod records;
pub(crate) mod restore;
mod sessions;
pub(crate) mod state;
mod subscribers;
#[cfg(all(test, not(cluster_no_simulator)))]
mod tests;
