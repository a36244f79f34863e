//! The `net` runtime of the suite, in which every node is a real process and faults affect real links, disks and
//! processes.
//!
//! ```text
//!   Cluster ── faults ──▶ kill -9, SIGSTOP, restart, an emptied directory     process, dir
//!      │                  links cut, lossy, slow, overtaking                  rules, relay
//!      │                  a full disk                                         space
//!      └── calls ──▶ client threads ══ TCP ══▶ processes                      client_pool, driver
//! ```
//!
//! A [`ProcessDriver`] defines how a program is started and how clients talk to it, and [`Cluster`] does the rest. This
//! workspace's patterns use the [`OwnNode`] driver, which starts the test program again as a node ([`become_node`]).
//!
//! With root privileges and the required tools ([`available`]), each node gets its own network namespace
//! ([`Kind::Namespaces`]). Otherwise all nodes share the loopback interface ([`Kind::Loopback`]), and the harness puts
//! relays between nodes whose peer addresses can be configured.
//!
//! # How faults are implemented
//! | fault | in namespaces | on loopback |
//! |---|---|---|
//! | crash, power loss | `kill -9`; a power loss kills all nodes at once. An `OwnNode` loses its unsynced writes, as in a real power loss. The unsynced writes of an external program **survive** in the page cache | the same |
//! | pause, resume | SIGSTOP, SIGCONT | the same |
//! | partition, one-way cut | the kernel drops every packet in that direction, including the acknowledgements for the opposite direction, which can still carry one TCP window of data | bytes in that direction are held, and arrive after the cut is healed |
//! | loss | that fraction of packets is dropped. TCP retransmits them, so messages arrive late. For every twenty dropped packets, another packet triggers a reset, so messages are also lost with their connection | unsupported |
//! | duplication | that fraction of packets is delivered twice, the second time with a delay. TCP discards the duplicates | unsupported |
//! | delay, reordering | that fraction of packets is delayed and overtaken. TCP restores the order, so messages arrive late | that fraction of chunks is delayed, along with the data behind them |
//! | full disk | the directory is an in-memory file system that cannot grow | unsupported |
//! | wiped node | the node's directory is emptied | the same |
//!
//! An `OwnNode` injects the following faults into itself, so they work with both kinds of network. They are unsupported
//! for external programs.
//!
//! | fault | in an `OwnNode` |
//! |---|---|
//! | slow or stalled disk | each sync takes longer or never returns, and blocks the node's thread as a real sync would |
//! | torn disk | the first half of every write reaches the file immediately, and the rest with the sync |
//! | rot | a batch of records in the node's files is corrupted, overwritten by another batch, or zeroed. The last batch is affected only if the fault targets it |
//! | clocks | the clock readings passed to the node drift and jump |
//! | crash after a number of effects | the node stops at that point, and its process exits immediately afterwards |
//!
//! An unsupported fault returns [`Unsupported`](::cluster::Unsupported), and the suite reports the scenario as
//! unsupported for that implementation.
//!
//! # Cleanup
//! A cluster leaves nothing behind. Processes die with the thread that started them (`setpriv`), however that thread
//! ends. Namespaces and their file systems are anonymous and disappear with the process that holds them. If that
//! process is killed, the next process that starts a cluster removes its directories.

mod client_pool;
mod cluster;
mod dir;
mod driver;
#[cfg(target_os = "linux")]
mod kernel;
#[cfg(not(target_os = "linux"))]
#[path = "processes/elsewhere.rs"]
mod kernel;
mod namespaces;
mod network;
mod own_node;
mod process;
mod relay;
mod relays;
mod rules;
mod space;
mod tool;

use std::fmt;
use std::sync::OnceLock;

pub use self::cluster::Cluster;
pub use self::driver::{Client, NodeFaults, NodeSpec, NodeView, ProcessDriver};
pub(crate) use self::own_node::serve;
pub use self::own_node::{ControlClient, OwnNode, OwnPattern, ProcessConfig, Serve, become_node};
pub use self::process::Launch;
pub use self::relays::{Relays, Route};
pub use self::tool::find;

/// The kind of network that connects the node processes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Each node has its own network namespace.
    Namespaces,
    /// All nodes share the loopback interface.
    Loopback,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Namespaces => "in namespaces",
            Self::Loopback => "over relays on loopback",
        })
    }
}

/// The reason why network namespaces are unavailable.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Missing {
    /// The operating system is not Linux.
    #[error("no namespaces: this is not Linux")]
    Linux,
    /// The process does not run as root.
    #[error("no namespaces: not root")]
    Root,
    /// A required program is not installed.
    #[error("no namespaces: {program} not found (Debian: {package})")]
    Program {
        /// The name of the program.
        program: &'static str,
        /// The Debian package that provides the program.
        package: &'static str,
    },
    /// All requirements are met, but creating a test network failed.
    #[error("no namespaces: {0}")]
    Refused(String),
}

/// The programs needed to set up a network, each with its Debian package.
const PROGRAMS: [(&str, &str); 5] = [
    ("ip", "iproute2"),
    ("tc", "iproute2"),
    ("nft", "nftables"),
    ("nsenter", "util-linux"),
    ("setpriv", "util-linux"),
];

/// Checks whether nodes can have their own namespaces on this machine. The first call creates a test network, and the
/// result is cached.
///
/// # Errors
/// Returns [`Missing`] with the reason if namespaces are unavailable.
pub fn available() -> Result<(), Missing> {
    static KNOWN: OnceLock<Result<(), Missing>> = OnceLock::new();
    KNOWN.get_or_init(find_out).clone()
}

fn find_out() -> Result<(), Missing> {
    if !cfg!(target_os = "linux") {
        return Err(Missing::Linux);
    }
    if !kernel::is_root() {
        return Err(Missing::Root);
    }
    for (program, package) in PROGRAMS {
        if find(program).is_none() {
            return Err(Missing::Program { program, package });
        }
    }
    namespaces::try_out().map_err(|error| Missing::Refused(error.to_string()))
}

/// Returns the default kind of network: namespaces if they are available, and loopback otherwise.
pub fn kind() -> Kind {
    if available().is_ok() { Kind::Namespaces } else { Kind::Loopback }
}
