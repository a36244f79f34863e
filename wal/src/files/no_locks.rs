//! A stub for `fs4` on WebAssembly, which has no file locks.

use std::fs::File;
use std::io;

#[allow(dead_code)] // the stub never returns `WouldBlock`
pub(super) enum TryLockError {
    WouldBlock,
    Error(io::Error),
}

pub(super) struct FileExt;

impl FileExt {
    pub(super) fn try_lock(_: &File) -> Result<(), TryLockError> {
        Err(TryLockError::Error(io::ErrorKind::Unsupported.into()))
    }

    pub(super) fn unlock(_: &File) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
