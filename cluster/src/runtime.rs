//! The runtimes for real time, with their clients and storage. This module builds on the contract alone.

pub mod call;
pub(crate) mod disk;
#[cfg(feature = "journal")]
pub mod encoding;
pub mod many;
#[cfg(feature = "net")]
pub mod net;
pub(crate) mod store;
pub mod threads;
