//! Command-line building blocks that give all programs of the workspace a consistent interface.
//!
//! | command | building block |
//! |---|---|
//! | `run` | [`Serving`]: the options for running a node as a process |
//! | `dev` | [`Dev`]: a local cluster of such processes in a single terminal, for experiments |
//! | `backup` | [`BackupTarget`]: a new file, or standard output |
//! | `recover` | [`RecoverArgs`]: the surviving node and the new membership after the loss of a majority |
//! | `completions`, `man` | [`Manual`]: shell completions and the man page |
//! | client commands | [`ClusterArgs`]: the cluster name, node addresses, certificates and timeout |
//!
//! [`arguments()`] parses the command line. All commands use [`Logging`], [`end`] and [`Exit`]. [`say!`](crate::say)
//! and [`print()`] write results, often formatted by [`table()`]. [`Redis`] opens the listener of a program that has a
//! Redis frontend, and [`RedisSecurity`] adds TLS and a password.

mod arguments;
mod backup;
mod dev;
mod exit;
mod failure;
mod logging;
mod manager;
mod manual;
mod output;
mod peers;
mod problems;
mod recover;
mod redis;
mod serving;
#[doc(hidden)]
pub mod status;
mod table;
mod values;

pub use arguments::arguments;
pub use backup::BackupTarget;
pub use dev::{Dev, Trial};
pub use exit::{EXIT_CODES, Exit, Unhealthy};
pub use failure::Failure;
pub use logging::Logging;
pub use manual::Manual;
pub(crate) use output::detached_stderr;
pub use peers::*;
pub use recover::{RecoverArgs, SkipOutcome};
pub use redis::{Redis, RedisPort, RedisSecurity};
pub use serving::{Running, Serving};
pub use table::table;
pub use values::{mebibytes, node, span, span_or_zero};

pub use crate::program::command::{complain, end, fail, print, say};

#[doc(hidden)]
pub use crate::compat::cli::{Left, Unwell, Whom};
