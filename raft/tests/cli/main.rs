//! End-to-end tests of the `raft` binary, with real processes, signals and Redis clients.

#![allow(clippy::print_stdout)]

#[path = "../../../harness/testkit/src/authority.rs"]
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
#[path = "../../../harness/testkit/src/listen.rs"]
mod listen;
mod membership;
mod nodes;
mod online;
mod oracle;
mod processes;
#[path = "../../../harness/testkit/src/program.rs"]
mod program;
mod recovery;
mod redis_access;
mod scripts;
mod tls;
#[path = "../../../harness/testkit/src/unheard.rs"]
mod unheard;
#[path = "../../../harness/testkit/src/wait.rs"]
mod wait;
mod words;
