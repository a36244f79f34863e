//! One suite of failures for every implementation of a coordination pattern, and the judges that
//! look at what came of it.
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
//! A [`scenario`](mod@scenario) says what goes wrong, once, for all implementations. The nemesis decides which node it
//! hits and keeps account of what is broken at present. Clients call, follow redirections, give up, and write down what
//! they saw. A run ends with everything repaired; then service, agreement and convergence must come back within a
//! bound. The judges look at the history alone, so they judge any implementation; in the simulated world each pattern's
//! own invariants are checked after every step as well.
//!
//! An [`implementation`](mod@implementation) declares what it claims. A claim that breaks fails the
//! suite, and the report prints the command that replays it. What is not claimed is attacked all the
//! same, and the counterexample is shown.

pub mod implementation;
pub mod implementations;
pub mod system;

pub mod scenario;
pub mod settings;

mod clients;
pub mod native;
mod nemesis;
pub mod operations;

pub mod run;
pub mod sometimes;
pub mod suite;

pub mod checkers;
pub mod play;
pub mod report;

#[cfg(not(target_family = "wasm"))] // nor sockets
pub mod drills;
#[cfg(not(target_family = "wasm"))] // a browser has no processes
pub mod practice;
#[cfg_attr(target_family = "wasm", path = "no_processes.rs")]
pub mod processes;
#[cfg(feature = "rivals")]
pub mod rivals;

pub mod measure;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod search;
pub mod shrink;

// Where earlier releases had these modules.
#[doc(hidden)]
pub use checkers::{guarantee, history, judge, linear, ordered, recorded};
#[doc(hidden)]
pub use report::{export, failure_report as dossier, page, recording};
#[doc(hidden)]
pub use scenario::{case, moves};
#[doc(hidden)]
pub use {operations as vocabulary, processes as hosts, search as exhaustive, system as subject};

/// The examples of the README and the manual, compiled and run.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
#[doc = include_str!("../../docs/clients.md")]
struct Manual;
