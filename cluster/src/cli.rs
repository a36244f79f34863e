//! What the binaries of patterns have in common, so that who knows one knows all.
//!
//! | command | made of |
//! |---|---|
//! | `run` | [`Serving`]: one node as a process, and what it is told on its command line |
//! | `dev` | [`Dev`]: a cluster of such processes in one terminal, for trying out |
//! | `recover` | [`RecoverArgs`]: a node that is left when a majority is lost, and who is to go on |
//! | `completions`, `man` | [`Manual`]: what a shell and `man` know of the program |
//! | what asks a cluster | [`ClusterArgs`]: which cluster, where its nodes are, by which certificates, and how long to try |
//!
//! [`arguments()`] parses the command line. [`Logging`], [`end`] and [`Exit`] go with all commands;
//! [`say!`](crate::say) and [`print()`] tell what was learnt,
//! often as a [`table()`]. A pattern with a front for Redis clients opens it by [`Redis`].

mod arguments;
mod dev;
mod exit;
mod failure;
mod logging;
mod manager;
mod manual;
mod output;
mod peers;
mod recover;
mod redis;
mod serving;
mod table;
mod values;

pub use arguments::arguments;
pub use dev::{Dev, Trial};
pub use exit::{EXIT_CODES, Exit, Unhealthy};
pub use failure::Failure;
pub use logging::Logging;
pub use manual::Manual;
pub(crate) use output::detached_stderr;
pub use peers::{ClusterArgs, Named, Peers};
pub use recover::RecoverArgs;
pub use redis::Redis;
pub use serving::{Running, Serving};
pub use table::table;
pub use values::{mebibytes, node, span, span_or_zero};

pub use crate::command::{complain, end, fail, print, say};

// Names of earlier releases.
#[doc(hidden)]
pub use {ClusterArgs as Whom, RecoverArgs as Left, Unhealthy as Unwell};
