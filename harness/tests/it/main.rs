//! Tests of the judge: that it sees what is broken, and only that.

mod alarms;
mod cases;
mod claims;
mod judges;
#[cfg(feature = "mutants")]
mod mutants;
mod replay;
mod scenarios;
mod settings;

/// As in `cargo xtask conformance`: the simulator allocates all the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
