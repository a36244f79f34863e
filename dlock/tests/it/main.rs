//! Integration tests: the lock table against transcripts and a model, and the service in the simulator under faults and
//! on threads.

#![allow(clippy::print_stdout)]

mod config;
mod cost;
mod fenced;
mod guard;
mod model;
#[cfg(feature = "mutants")]
mod mutants;
mod net;
mod node_types;
mod replies;
mod scenarios;
mod service;
mod support;
mod swarm;
mod table;
mod threads;
