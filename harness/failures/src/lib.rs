//! A fault-injection test suite for implementations of coordination patterns, with checkers for the resulting
//! histories. The `suite` module is the entry point: it runs implementations through scenarios and collects the
//! verdicts.
//!
//! ```text
//!  scenario ── moves ─▶ nemesis ─── faults ─▶ ┌────────┐
//!                                             │ system │  an implementation in a world
//!  clients  ── calls ───────────────────────▶ └────────┘
//!     │  what they saw, and when                   │  invariants, after every simulated step
//!     ▼                                            ▼
//!  history ──────────────▶ judge ──────────▶ violations ──▶ suite: verdicts ──▶ report
//! ```
//!
//! A [`scenario`](mod@scenario) describes a sequence of faults that applies to every implementation. The nemesis
//! chooses the target nodes and tracks the active faults. Clients send requests, follow redirects, time out, and record
//! the results in a history. At the end of a run all faults are healed, after which availability, leader agreement and
//! convergence must return within a bounded time. The checkers use only the history, so they work with any
//! implementation. The simulator also checks each pattern's own invariants after every step.
//!
//! An [`implementation`](mod@implementation) declares the guarantees that it claims. A violated claim fails the suite,
//! and the report prints the command that replays the run. The suite also checks disclaimed guarantees and shows their
//! counterexamples.

pub mod implementation;
pub mod implementations;
pub mod system;
pub mod view;

mod datacentres;
pub mod scenario;
pub mod settings;

mod clients;
pub mod native;
mod nemesis;
pub mod operations;

pub mod baseline;
pub mod run;
pub mod sometimes;
pub mod suite;

pub mod checkers;
pub mod report;

#[cfg(not(target_family = "wasm"))] // a browser has no sockets
pub mod drills;
#[cfg_attr(not(feature = "processes"), path = "no_processes.rs")]
pub mod processes;

pub mod measure;
#[cfg(feature = "mutants")]
pub mod mutants;
#[cfg(feature = "search")]
pub mod search;
pub mod shrink;
