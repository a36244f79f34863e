//! Code that command-line programs share. This module builds on the contract and the runtimes.

#[cfg(feature = "cli")]
pub mod cli;
pub mod command;
