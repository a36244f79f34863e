//! Integration tests of the public API, mostly in the simulator over many seeds.

#![allow(clippy::print_stdout)]

mod builder;
mod candidates;
mod chaos;
mod clients;
mod config;
mod election;
mod electors;
mod guarded;
#[cfg(feature = "mutants")]
mod mutants;
mod node_types;
mod options;
mod orders;
mod roles;
mod solo;
mod support;
mod textbook;
mod threads;
mod timers;
mod voters;
mod words;
