//! Checks and permissions for data files.

use std::io;
use std::path::{Path, PathBuf};

use platform::fs::{self, Metadata};

use super::remedy::{self, REPLACE};

/// A file or directory that must stay at its path.
///
/// A process can keep writing to a file that was deleted, moved or replaced, and the operating system reports no error.
/// That data would be missing after a restart. A store therefore [checks](Self::check) its files regularly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedFile {
    path: PathBuf,
    metadata: Metadata,
}

impl WatchedFile {
    /// Records the identity and length of the file that is currently at `path`.
    ///
    /// # Errors
    /// Returns an error that includes the path if the file's metadata cannot be read.
    pub fn new(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        let metadata = fs::metadata(&path).map_err(|error| named(&path, error))?;
        Ok(Self { path, metadata })
    }

    /// Returns the path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Checks that the same file is still at the path.
    ///
    /// # Errors
    /// Returns an error that names the path if the file was deleted, moved, replaced or truncated.
    pub fn check(&self) -> io::Result<()> {
        let metadata = fs::metadata(&self.path).map_err(|error| named(&self.path, error))?;
        // The creation time is compared because inode numbers are reused.
        let change =
            if (metadata.inode, metadata.created) != (self.metadata.inode, self.metadata.created) {
                "replaced"
            } else if metadata.len < self.metadata.len {
                "truncated"
            } else {
                return Ok(());
            };
        Err(io::Error::other(changed(&self.path, change)))
    }

    /// Converts the result of a comparison with the open file into an error like those of [`check`](Self::check).
    pub(super) fn check_not_replaced(&self, is_replaced: io::Result<bool>) -> io::Result<()> {
        match is_replaced.map_err(|error| named(&self.path, error))? {
            true => Err(io::Error::other(changed(&self.path, "replaced"))),
            false => Ok(()),
        }
    }
}

fn changed(path: &Path, change: &str) -> String {
    // Operators delete lock files that they take for stale. Such a file has no contents.
    let is_lock = path.extension().or(path.file_name()).is_some_and(|it| it == "lock");
    let restart =
        if is_lock { "; if only this file is affected, start the node again" } else { "" };
    format!("{} was {change} while in use{restart}{REPLACE}", path.display())
}

fn named(path: &Path, error: io::Error) -> io::Error {
    let kind = error.kind();
    let message = match kind {
        io::ErrorKind::NotFound => changed(path, "deleted or moved"),
        _ => format!("cannot check {}: {error}{}", path.display(), remedy::of(&error)),
    };
    io::Error::new(kind, message)
}

/// Removes all access by group and others from `path` and, if it is a directory, from its contents.
///
/// Symbolic links in the directory are not followed. Failures are ignored: a file may belong to another user, or be on a
/// file system without permissions, and its data must remain usable. Does nothing on systems other than Unix.
pub fn restrict_to_owner(path: &Path) {
    fs::restrict_to_owner(path);
}
