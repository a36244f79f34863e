//! Tools for learning the coordination patterns, built on the [`failures`] suite.
//!
//! - [`play`] is a playground in which you run a pattern in virtual time and inject faults by hand.
//! - [`practice`] runs your own implementation of a pattern, written in any language, through the failure scenarios.

pub mod play;
#[cfg(not(target_family = "wasm"))] // a browser has no processes
pub mod practice;
