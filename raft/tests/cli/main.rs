//! End-to-end tests of the `raft` binary, with real processes, signals and Redis clients.

#![allow(clippy::print_stdout)]

#[path = "../../../cluster/tests/support/authority.rs"]
mod authority;
mod backup;
mod clients;
#[cfg(target_os = "linux")]
mod clocks;
mod commands;
mod dev;
mod expiry;
mod kills;
mod limits;
#[path = "../../../cluster/tests/support/listen.rs"]
mod listen;
mod membership;
mod nodes;
mod online;
mod oracle;
mod processes;
#[path = "../../../cluster/tests/support/program.rs"]
mod program;
mod recovery;
mod redis_access;
mod scripts;
mod tls;
#[path = "../../../cluster/tests/support/unheard.rs"]
mod unheard;
#[path = "../../../cluster/tests/support/wait.rs"]
mod wait;
mod words;
