//! Integration tests for the guarantees that the runtimes give to nodes and clients.
//!
//! Most tests use a scripted node that only executes the commands in its requests (see `scribe`).

#![allow(clippy::print_stdout)]

#[cfg(feature = "net")]
mod awaiting;
mod call_errors;
mod calls;
mod clocks;
mod contract;
mod crash_points;
mod determinism;
mod disks;
mod durability;
#[cfg(feature = "journal")]
mod encoding;
mod explore;
#[cfg(feature = "journal")]
mod extended;
mod hosts;
#[cfg(feature = "journal")]
mod journals;
mod many;
mod many_disks;
#[cfg(feature = "mutants")]
mod mutants;
#[cfg(feature = "tls")]
mod net;
#[cfg(feature = "tls")]
mod net_admission;
#[cfg(feature = "tls")]
mod net_extended;
#[cfg(feature = "tls")]
mod net_files;
#[cfg(feature = "tls")]
mod net_hostile;
#[cfg(feature = "tls")]
mod net_lengths;
#[cfg(feature = "tls")]
mod net_limits;
#[cfg(feature = "net")]
mod net_lineage;
#[cfg(feature = "tls")]
mod net_names;
#[cfg(feature = "tracing")]
mod net_news;
#[cfg(feature = "process")]
mod net_process;
#[cfg(feature = "tls")]
mod net_refused;
#[cfg(feature = "tls")]
mod net_roles;
#[cfg(feature = "tls")]
mod net_roster;
#[cfg(feature = "tls")]
mod net_server;
#[cfg(feature = "tls")]
mod net_tls;
#[cfg(feature = "tls")]
mod net_unanswered;
mod network;
mod scribe;
mod stores;
mod support;
mod threads_calls;
mod threads_clocks;
mod threads_disks;
mod threads_faults;
mod threads_port;
mod threads_shutdown;
mod threads_stores;
mod trace;
