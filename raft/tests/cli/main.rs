//! End-to-end tests of the `raft` binary, with real processes, signals and Redis clients.

#![allow(clippy::print_stdout)]

mod backup;
mod clients;
#[cfg(target_os = "linux")]
mod clocks;
mod commands;
mod dev;
mod expiry;
mod kills;
mod limits;
mod map;
mod membership;
mod nodes;
mod online;
mod oracle;
mod processes;
mod recovery;
mod redis_access;
mod scripts;
mod tls;
mod words;
