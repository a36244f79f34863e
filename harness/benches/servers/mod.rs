//! Starts servers and measures them under load, for the `net` and `quorum` benchmarks.

#![allow(dead_code, reason = "each benchmark uses only a part of this module")]

pub(crate) mod clients;
pub(crate) mod directory;
#[cfg(feature = "rivals")]
pub(crate) mod etcd;
#[cfg(feature = "rivals")]
mod grpc;
pub(crate) mod measured;
pub(crate) mod nodes;
pub(crate) mod process;
pub(crate) mod rounds;
pub(crate) mod workload;
