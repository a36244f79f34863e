//! Tests a [`raft`] state machine from an ordinary `#[test]`.
//!
//! ```
//! use raft::{Image, LogIndex, StateMachine};
//!
//! #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
//! struct Sum(u64);
//!
//! impl StateMachine for Sum {
//!     type Command = u64;
//!     type Output = u64;
//!     type Query = ();
//!     type Answer = u64;
//!     type Snapshot = Image<Self>;
//!
//!     fn apply(&mut self, _: LogIndex, add: &u64) -> u64 {
//!         self.0 = self.0.saturating_add(*add);
//!         self.0
//!     }
//!
//!     fn query(&self, (): &()) -> u64 {
//!         self.0
//!     }
//! }
//!
//! raft_test::check(Sum::default, 0..100_u64);
//! ```
//!
//! Use [`Check`] to add queries, or to test a durable machine. [`FailureKind`] lists the defects that a check finds.
//!
//! # How it works
//! The machine is its own specification. Each seed generates a sequence of commands and queries, and an undisturbed
//! machine executes that sequence. Three stages then compare other executions with an undisturbed one:
//!
//! 1. New machines repeat the sequence at least a second later.
//! 2. Further machines repeat it with one disturbance each, such as a restore from a snapshot between commands.
//! 3. Concurrent clients send it to a simulated cluster under faults. Their history must be linearizable.
//!
//! Outputs and answers are compared by their `Debug` text, ignoring the order of the entries in maps and sets.

mod check;
mod failure;

mod script;
mod subject;
mod trial;

mod history;
mod run;
mod simulation;

mod panics;
mod text;

pub use check::{Check, Summary, check};
pub use failure::{Failure, FailureKind};
/// The version of `proptest` that this crate uses.
pub use proptest;

/// Runs the manual's examples as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/testing.md")]
struct Manual;
