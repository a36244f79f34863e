//! Online backups, and restoring a cluster from a backup.
//!
//! A backup is the state machine at one log index. It contains every write that was acknowledged before the backup
//! began. It contains neither the members nor the client sessions, so any set of nodes can restore it.
//!
//! ```text
//!  leader ── chunks ──▶ client ──▶ file ──▶ first node ── snapshot ──▶ other nodes
//!  Exports              download   Reader   Restore::first             Restore::other
//! ```
//!
//! A node that embeds [`Exports`] serves backups. A client saves a backup with [`download_from`] and [`save`].
//! [`Reader`] verifies a file, and [`Restore`] creates the initial records of the new nodes.

mod download;
mod error;
pub(crate) mod export;
mod file;
mod mutants;
mod protocol;
mod restore;

pub use download::{download, download_from};
pub use error::Error;
pub use export::Exports;
pub use file::{Reader, Summary, save};
#[cfg(feature = "mutants")]
pub use mutants::Bug;
pub use protocol::{Manifest, Reply, Request, Source};
pub use restore::Restore;
