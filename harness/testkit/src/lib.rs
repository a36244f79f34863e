//! Ports, child processes, certificates and other fixtures for the tests and benchmarks of this workspace.
//!
//! | need | fixture |
//! |---|---|
//! | ports that no test in any process shares | [`Port`], [`Ports`] |
//! | a child process that is killed on drop | [`Process`], [`ProcessExt`] |
//! | certificates | `Authority`, with the feature `certificates` |
//! | a cluster of one of the four programs | [`Dev`], [`Fleet`] |
//! | a wait with a deadline | [`eventually`] |
//!
//! Functions that do not return a `Result` panic on failure. This crate depends on no other crate of the workspace.

#[cfg(feature = "certificates")]
mod authority;
mod dev;
mod fleet;
mod listen;
pub mod metrics;
#[cfg(feature = "tracing")]
pub mod news;
mod port;
mod process;
pub mod program;
mod release;
pub mod unheard;
mod wait;

#[cfg(feature = "certificates")]
pub use authority::{Authority, Credentials};
pub use dev::Dev;
pub use fleet::Fleet;
pub use listen::listen;
pub use port::{Port, Ports};
pub use process::{Process, ProcessExt};
pub use release::{has_roster, previous_release};
pub use rustix::process::Signal;
pub use wait::{LONG, eventually};
