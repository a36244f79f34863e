//! A workload with every kind of request to [`dlock::Client`], and the rules that judge it.
//!
//! ```text
//!  process ─▶ tasks ── events ─▶ recorder ─▶ history ─▶ rules
//! ```
//! The crate `operators` runs the workload in simulation, and `backends` runs it on real engines. This crate is internal
//! to the workspace.

mod calls;
mod history;
mod rules;
mod tasks;

pub use history::{Event, History, Recorder};
pub use rules::{Breach, Rule};
pub use tasks::Application;
