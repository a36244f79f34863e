//! Human-readable and machine-readable reports of the verdicts.

#[cfg(not(target_family = "wasm"))]
pub mod drills;
pub mod export;
pub mod failure_report;
mod marks;
pub mod page;
pub mod recording;
#[cfg(not(target_family = "wasm"))] // a browser has no terminal
mod tables;

#[cfg(not(target_family = "wasm"))]
pub use tables::{broken, counterexamples, coverage, junit, not_taken, scenarios, summary, tables};
