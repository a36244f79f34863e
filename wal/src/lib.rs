//! A write-ahead log that stores byte records in checksummed segment files, so that they survive crashes. Open a log
//! with `Wal::open`.
//!
//! **Append any number of records, sync once, and only then act on the records.**
//!
//! ```
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let temporary = tempfile::TempDir::new()?;
//! # let directory = temporary.path().join("log");
//! use wal::{Options, Replay, Wal};
//!
//! let mut records = Vec::new();
//! let (mut wal, recovered) = Wal::open(&directory, Options::default(), |replay| match replay {
//!     Replay::Record { sequence, bytes } => records.push((sequence, bytes.to_vec())),
//!     Replay::Head(_) => {}
//! })?;
//! assert_eq!((records.len(), recovered.torn), (0, None));
//!
//! wal.append(b"set x to 1")?;
//! let last = wal.append(b"set y to 2")?;
//! assert_eq!(wal.sync()?, last); // one write to the disk for both
//! wal.close()?;
//!
//! let (_, recovered) = Wal::open(&directory, Options::default(), |_| {})?;
//! assert_eq!(recovered.next, last.next());
//! # Ok(())
//! # }
//! ```
//!
//! # Failure model
//! - **Unsynced data is lost.** Data that was written but not synced is only in memory. A power loss can drop any part
//!   of it, not just a suffix: the end of a write may survive without the beginning.
//! - **Directory changes are lost.** Creating, renaming or removing a file is durable only after the directory is
//!   synced.
//! - **A sync fails once.** The OS may then mark unwritten pages as clean. The next sync succeeds and reads return the
//!   data, but a power loss still drops it. A log is therefore poisoned after a failure, and recovery rewrites the last
//!   data that it reads before treating that data as durable.
//! - **Bit rot, lost writes and misdirected writes.** These are detected by checksums that cover both the data and its
//!   location.
//!
//! The hard part of recovery is to distinguish the first case from the last. Truncating data that was never reported
//! durable is correct. Truncating durable data because of a flipped bit silently loses acknowledged writes. Rejecting
//! every damaged log would be safe, but would require manual repair after every power loss.
//!
//! # Torn writes and corruption
//! ```text
//!  segment-1                          segment-2: created after segment-1 is durable, stores its end
//! ┌────────┬───────┬───────┬──────┐  ┌────────┬───────┬───────┬───────┬─ ─ ─ ─ ─ ┐
//! │ header │ start │ batch │ seal │  │ header │ start │ batch │ batch │  zeroes
//! │        │ head  │ 1 2 3 │      │  │        │ head  │ 4 5   │ 6     │          │
//! └────────┴───────┴───────┴──────┘  └────────┴───────┴───────┴───────┴─ ─ ─ ─ ─ ┘
//!                                                       ▲ records that all earlier data was durable:
//!                                                          proves 4 5, but not itself
//! ```
//!
//! The records of one sync form a *batch* with a single checksum. Each batch also stores the offset up to which the
//! segment was durable when the batch was written. Damage is corruption if a valid later batch or a later segment
//! proves that the damaged location was durable. Otherwise it is a torn write. `FORMAT.md` specifies the byte layout
//! and these proofs.
//!
//! # The head
//! The *head* is a small value for state that must survive compaction, such as a Raft vote. Updates to the head are
//! ordered with the records, and every segment starts with a copy of the current head. Old segments can therefore be
//! deleted without losing the head.
//!
//! # Guarantees
//! 1. Once [`Wal::sync`] has returned successfully, the records survive any crash or power loss.
//! 2. Unsynced records are either lost, or recovered in order up to a batch boundary.
//! 3. Recovery never returns a record that was not appended.
//! 4. If data that is proven to be durable is damaged, opening fails with the file name and offset, and changes
//!    nothing. With [`OnCorruption::Truncate`], opening instead discards the data and reports the loss.
//!
//! # Limitations
//! - If the disk loses the last batches after reporting them durable, and the process crashed right after writing them,
//!   the loss may go undetected. Nothing on the disk proves that the last batch was durable, and the proof for the
//!   preceding batches may share a 4 KiB page with them. [`Wal::close`] and the next open write a proof for all batches
//!   to a separate page, unless the disk is full.
//! - The log does not survive a sector being garbled by a write to adjacent bytes in that sector. See
//!   [`Options::align`] for a mitigation.
//! - There is no encryption or tamper detection. The checksums are not signatures.
//!
//! # Performance
//! A sync is a single write of the batch that returns once the data is on the disk. On ext4 and xfs, the write bypasses
//! the page cache with `O_DIRECT` and `O_DSYNC`. Elsewhere, it is followed by `fdatasync`.
//!
//! Segment files are preallocated. A new segment overwrites either an obsolete segment, or a zero-filled file that a
//! background thread prepares while the current segment fills up. Starting a new segment costs four additional syncs,
//! once per 32 MiB.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod background;
mod compat;
mod directory;
mod error;
mod files;
mod format;
mod mutants;
mod options;
mod recovery;
mod repair;
mod segment;
mod segment_pool;
mod wal;

pub use background::BackgroundJob;
#[doc(hidden)]
pub use compat::Beside;
pub use error::{AppendError, Corrupt, OpenError, OptionsError, Poisoned, SyncError};
pub use files::{Files, Os, OsFile, OsLock};
#[cfg(feature = "sim")]
pub use files::{Restart, SimDirectory, SimFile, Trouble};
pub use format::Sequence;
#[cfg(feature = "mutants")]
pub use mutants::Mutant;
pub use options::{OnCorruption, Options};
pub use recovery::{Recovered, Replay, Torn};
pub use segment::{LOCK as LOCK_FILE, segment_name};
pub use wal::Wal;

/// Runs the README's examples as doctests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
