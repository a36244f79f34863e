//! The file system interface that a log uses. The interface is small so that it can be simulated.

#[cfg_attr(not(target_os = "linux"), path = "no_direct.rs")]
mod direct;
mod os;
#[cfg(feature = "sim")]
mod sim;

use std::io;

use crate::BackgroundJob;
pub use os::{Os, OsFile, OsLock};

#[cfg(feature = "sim")]
pub use sim::{Restart, SimDirectory, SimFile, Trouble};

/// The page size in bytes. This is the most that a damaged disk is assumed to lose at once (a flash page or a sector),
/// and the smallest unit that the OS reads.
pub(crate) const PAGE: u64 = 4096;
/// The Unix error code for an unreadable disk region.
pub(crate) const EIO: i32 = 5;

/// A flat directory that belongs to one log.
///
/// Names are file names without a path. The log relies only on the following guarantees in a power loss:
/// 1. Data written to a file is durable once [`sync`](Files::sync) has returned for that file.
/// 2. A file's name is durable once [`sync_dir`](Files::sync_dir) has returned.
/// 3. A rename is atomic: the file is found under either the old or the new name.
/// 4. Any subset of the 512-byte sectors of an unsynced write may survive. Each sector has either the old or the new
///    contents, and sectors that were not written are unchanged.
pub trait Files: Send {
    /// An open file.
    type File: Send;
    /// A lock guard.
    type Lock: Send;

    /// Returns the names of all files, in any order. Subdirectories are omitted.
    ///
    /// # Errors
    /// Returns any I/O error. Nothing is changed.
    fn list(&mut self) -> io::Result<Vec<String>>;

    /// Locks the file `name`, creating it if necessary. Returns a guard that releases the lock when dropped, or `None`
    /// if the lock is already held.
    ///
    /// # Errors
    /// Returns any I/O error. The lock is not acquired.
    fn lock(&mut self, name: &str) -> io::Result<Option<Self::Lock>>;

    /// Creates an empty file. An existing file with the same name is truncated.
    ///
    /// # Errors
    /// Returns any I/O error. The file may have been created.
    fn create(&mut self, name: &str) -> io::Result<Self::File>;

    /// Opens an existing file for reading and writing.
    ///
    /// # Errors
    /// Returns any I/O error. Nothing is changed.
    fn open(&mut self, name: &str) -> io::Result<Self::File>;

    /// Returns the length of the file, in bytes.
    ///
    /// # Errors
    /// Returns any I/O error.
    fn len(&mut self, file: &Self::File) -> io::Result<u64>;

    /// Returns `true` if `name` leads to another file than the open `file`. The default implementation returns `false`.
    ///
    /// # Errors
    /// Returns any I/O error, also if `name` is missing.
    fn is_replaced(&mut self, _name: &str, _file: &Self::File) -> io::Result<bool> {
        Ok(false)
    }

    /// Reads from `offset` until `bytes` is full or the file ends. Returns the number of bytes read.
    ///
    /// # Errors
    /// Returns any I/O error. The contents of `bytes` are then unspecified.
    fn read_at(&mut self, file: &Self::File, offset: u64, bytes: &mut [u8]) -> io::Result<usize>;

    /// Writes all of `bytes` at `offset`. The file grows as needed, and any gap is filled with zeroes.
    ///
    /// # Errors
    /// Returns any I/O error. Any part of the data may have been written.
    fn write_at(&mut self, file: &Self::File, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes the file's contents and length durable (`fdatasync`).
    ///
    /// # Errors
    /// Returns any I/O error. Any part of the data written since the last sync may be permanently lost, even if a later
    /// sync succeeds.
    fn sync(&mut self, file: &Self::File) -> io::Result<()>;

    /// Combines [`write_at`](Files::write_at) and [`sync`](Files::sync) for a write at the end of the valid data.
    ///
    /// An implementation may overwrite the following bytes with zeroes, up to the next multiple of 4096 or the end of
    /// the file. It may also rewrite the preceding bytes in the same 4096-byte page, so no other handle may write to
    /// the file.
    ///
    /// # Errors
    /// Returns the errors of `write_at` and `sync`.
    fn append(&mut self, file: &Self::File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_at(file, offset, bytes)?;
        self.sync(file)
    }

    /// Renames a file, replacing any existing file named `to`.
    ///
    /// # Errors
    /// Returns any I/O error. The file may have been renamed.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// Returns any I/O error. The file may have been removed.
    fn remove(&mut self, name: &str) -> io::Result<()>;

    /// Syncs the directory, which makes all earlier creations, renames and removals durable.
    ///
    /// # Errors
    /// Returns any I/O error. Any of the changes may be lost.
    fn sync_dir(&mut self) -> io::Result<()>;

    /// Returns a random number for use as a log ID, which is unlikely to collide with that of another log.
    fn random(&mut self) -> u64;

    /// Runs `work` on a background thread, with a separate handle to the same directory. A single-threaded
    /// implementation runs `work` before returning, as the default implementation does.
    ///
    /// # Errors
    /// Returns an error if the thread cannot be spawned. `work` is then not run.
    fn beside<T, W>(&mut self, work: W) -> io::Result<BackgroundJob<T>>
    where
        Self: Sized,
        T: Send + 'static,
        W: FnOnce(&mut Self) -> T + Send + 'static,
    {
        Ok(BackgroundJob::done(work(self)))
    }
}
