//! Tests of the failure suite itself: it must report real violations and nothing else.

mod alarms;
mod cases;
mod checkers;
mod claims;
#[path = "../common/mod.rs"]
mod common;
mod groups;
#[cfg(feature = "mutants")]
mod mutants;
mod replay;
mod scenarios;
mod settings;

/// The allocator of `cargo xtask conformance`. The simulator allocates heavily.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
