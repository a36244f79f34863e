//! The reasons for a server process to stop: a signal, or the failure of its node.

#![allow(clippy::disallowed_methods, reason = "it inspects real signals")]

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;
use signal_hook::iterator::Signals;

use crate::NodeId;
use crate::net::node::NetNode;
use crate::net::server::handle::Server;
use crate::runtime::threads::Refusal;

/// The interval at which the node's state is polled.
const GLANCE: Duration = Duration::from_millis(100);

/// A listener for the stop signals SIGTERM, SIGINT and SIGHUP. If SIGHUP is ignored, as under `nohup`, it stays
/// ignored.
#[derive(Debug)]
pub struct Stop(Source);

#[derive(Debug)]
enum Source {
    Real(Signals),
    Simulated(Arc<AtomicBool>),
}

impl Stop {
    /// Installs the signal handlers, so that the first stop signal does not terminate the process. A second SIGTERM or
    /// SIGINT terminates the process immediately.
    ///
    /// # Errors
    /// Returns an error if a handler cannot be installed.
    pub fn listen() -> io::Result<Self> {
        if let Some(flag) = platform::kernel::with(|kernel| kernel.catch_stop()) {
            return Ok(Self(Source::Simulated(flag)));
        }
        let told = Arc::new(AtomicBool::new(false));
        for signal in [SIGTERM, SIGINT] {
            // The order matters: the first signal must check the flag before setting it.
            flag::register_conditional_default(signal, Arc::clone(&told))?;
            flag::register(signal, Arc::clone(&told))?;
        }
        // A second SIGHUP is not fatal, because a closing terminal may send the signal twice.
        let hangs_up = (!is_ignored(SIGHUP)).then_some(SIGHUP);
        Signals::new([SIGTERM, SIGINT].into_iter().chain(hangs_up)).map(Source::Real).map(Self)
    }

    /// Blocks until a stop signal arrives.
    pub fn wait(mut self) {
        while !self.has_arrived() {
            match &mut self.0 {
                Source::Real(signals) => {
                    signals.forever().next();
                    return;
                }
                Source::Simulated(flag) => platform::thread::park(flag, Duration::MAX),
            }
        }
    }

    fn has_arrived(&mut self) -> bool {
        match &mut self.0 {
            Source::Real(signals) => signals.pending().next().is_some(),
            Source::Simulated(flag) => flag.load(Ordering::Relaxed),
        }
    }

    /// Blocks until a stop signal arrives or the node of `server` goes down.
    ///
    /// # Errors
    /// Returns [`NodeDown`] if the node goes down. The process can then serve no clients and should exit.
    pub fn wait_beside<N: NetNode>(mut self, server: &Server<N>) -> Result<(), NodeDown> {
        while !self.has_arrived() {
            NodeDown::look(server)?;
            platform::thread::sleep(GLANCE);
        }
        Ok(())
    }
}

/// Returns `true` if this process ignores `signal`, as `nohup` and shells arrange for some signals.
///
/// Only Linux exposes this information without `unsafe`. On other systems, only SIGHUP is assumed to be ignored.
pub fn is_ignored(signal: i32) -> bool {
    ignored_signals()(signal)
}

/// Like [`is_ignored`], but asks the system only once for several signals.
#[doc(hidden)]
pub fn ignored_signals() -> impl Fn(i32) -> bool {
    // Bit 0 corresponds to signal 1.
    let mask = std::fs::read_to_string("/proc/self/status").map_or(1 << (SIGHUP - 1), |status| {
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or_default()
    });
    move |signal| mask >> (signal - 1) & 1 == 1
}

/// The reason why a node went down unexpectedly.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeDown {
    /// The node cannot use its disk or the data on that disk.
    #[error("{node} is down: {refusal}")]
    Down {
        /// The node that is down.
        node: NodeId,
        /// The cause of the failure.
        refusal: Refusal,
    },
    /// The node panicked. Its thread has already reported the panic message.
    #[error("{node} has panicked")]
    Panicked {
        /// The node that panicked.
        node: NodeId,
    },
}

impl NodeDown {
    /// Returns an error if the node of `server` has gone down.
    pub(crate) fn look<N: NetNode>(server: &Server<N>) -> Result<(), Self> {
        let node = server.id();
        match server.running.workers.failure().refusal() {
            Some(refusal) => Err(Self::Down { node, refusal }),
            None if server.is_over() => Err(Self::Panicked { node }),
            None => Ok(()),
        }
    }
}
