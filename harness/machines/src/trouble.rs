//! Conditions under which system calls fail at random.

use std::io;

const EIO: i32 = 5;

/// A condition that makes some system calls fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trouble {
    /// File descriptors are scarce, so files, directories, sockets and pollers cannot be opened.
    Descriptors,
    /// Threads cannot be started.
    Threads,
    /// Host names cannot be resolved.
    Names,
    /// Files, their metadata and directories cannot be read.
    Reads,
    /// Files and directories cannot be changed. A failed write may have changed its first sectors.
    Writes,
}

impl Trouble {
    /// All conditions.
    pub const ALL: [Self; 5] =
        [Self::Descriptors, Self::Threads, Self::Names, Self::Reads, Self::Writes];

    /// Returns the error that Linux reports.
    pub(crate) fn error(self) -> io::Error {
        match self {
            Self::Descriptors => io::Error::from_raw_os_error(24),
            Self::Threads => io::ErrorKind::WouldBlock.into(),
            Self::Names => io::Error::other("temporary failure in name resolution"),
            Self::Reads | Self::Writes => io_error(),
        }
    }
}

/// Returns the error of a failing disk.
pub(crate) fn io_error() -> io::Error {
    io::Error::from_raw_os_error(EIO)
}
