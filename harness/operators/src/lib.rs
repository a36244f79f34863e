//! Runs the four programs on simulated machines, under an operator who makes mistakes.
//!
//! ```text
//!  seed ─▶ plan ─▶ procedures ─▶ operator ── command lines ─▶ ┌──────┐ ◀── faults
//!                     ▲          (and mistakes)               │ site │
//!                   repair ◀── exit codes, output, /ready ─── └──────┘ ◀── clients ─▶ ledger
//! ```
//! Every process runs the `main` function of its program, so the operator has only the commands that a real operator
//! has. A run fails if the ledger finds a lost write or a repeated token, if a procedure fails without a mistake or a
//! fault, if a refusal names no remedy, or if the documented repairs do not make the cluster healthy.

mod acceptance;
pub mod calls;
mod certificates;
mod clients;
mod datacentres;
pub mod embedded;
mod failure;
mod faults;
mod floods;
mod health;
mod ledger;
pub mod lock_client;
mod operator;
mod plan;
mod procedures;
mod program;
mod redis;
mod repair;
mod report;
mod run;
mod settings;
mod site;
mod situation;
mod socket;
mod tables;
mod telemetry;
mod typing;
pub mod write_ahead;

pub use failure::Failure;
pub use plan::Plan;
pub use program::Program;
pub use report::Report;
pub use run::{run, shrink};
