//! Runs the backends of [`dlock::connect`] in the failure suite, on real engines.
//!
//! ```text
//!  script ── faults ──▶ ┌ deployment: a `Cluster` ─────────────────────────┐
//!                       │ client processes ══ relays ══▶ engine processes  │
//!  workers ── calls ──▶ └──────────────────────────────────────────────────┘
//!     └─▶ history ─▶ the suite's checkers ─▶ verdicts ─▶ table
//! ```
//!
//! The suite's own schedules assume leases and restarts of milliseconds, but an engine needs seconds. Each scenario is
//! therefore a script that waits for the effect of a fault before it continues.

mod catalogue;
mod child;
mod client;
mod deployment;
mod engine;
mod network;
mod recorder;
mod run;
mod scripts;
pub mod table;
mod verdict;
mod worker;

#[allow(deprecated, reason = "kept for backward compatibility")]
pub use catalogue::{ALL, BACKENDS, Backend};
pub use engines::required;
pub use scripts::scenarios;
pub use verdict::judge;

/// Runs this process as a client or a node, and exits, if [`judge`] started it. Call this at the start of `main`.
pub fn become_child() {
    let Some(task) = child::task() else { return };
    let served = task.and_then(|task| match task {
        child::Task::Client { url, recording } => client::serve(&url, &recording),
        child::Task::Node { index, peers } => engine::native::serve(index, &peers),
    });
    let served = served.inspect_err(|error| cluster::command::complain!("{error:#}"));
    std::process::exit(served.is_err().into());
}
