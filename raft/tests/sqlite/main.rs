//! Replicated SQLite: its rules, its agreement with plain SQLite, and clusters of the ready-made machine.
#![allow(clippy::print_stdout)]

mod cluster;
mod database;
mod differential;
mod faults;
mod generator;
mod machine;
mod rules;
mod simulated;
