//! Integration tests of the public API, mostly in the simulator over many seeds.

#![allow(clippy::print_stdout)]

mod chaos;
mod clients;
mod config;
mod guarded;
#[cfg(feature = "mutants")]
mod mutants;
mod orders;
mod solo;
mod support;
mod textbook;
mod threads;
mod words;
