//! The operations of `unix.rs` for Windows. New files and directories inherit their access rules.

use std::fs::{self, File};
use std::io;
use std::os::windows::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use same_file::Handle;

pub(super) const TICK: Duration = Duration::from_millis(16);

const FILE_SHARE_READ: u32 = 1;
const FILE_SHARE_DELETE: u32 = 4;
const ERROR_SHARING_VIOLATION: i32 = 32;

pub(super) fn create_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

/// NTFS writes a renaming to its journal when the renamed file is flushed.
pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    File::options().write(true).open(path.join("records"))?.sync_all()
}

pub(super) fn lock_directory(path: &Path) -> io::Result<File> {
    let file = File::options().write(true).create(true).truncate(false).open(path.join("lock"))?;
    file.lock()?;
    Ok(file)
}

/// Only an attempt to write evaluates the access rules.
pub(super) fn check_writable(_directory: &Path) -> io::Result<()> {
    Ok(())
}

pub(super) fn is_sticky(_directory: &Path) -> bool {
    false
}

pub(super) fn create(directory: &Path, name: &str) -> io::Result<File> {
    File::create_new(directory.join(name))
}

pub(super) fn is_same(file: &File, path: &Path) -> io::Result<bool> {
    Ok(Handle::from_file(file.try_clone()?)? == Handle::from_path(path)?)
}

/// A file is claimed while it is open for writing. A lock would also stop other processes from reading it.
pub(super) fn claim(_file: &File) -> io::Result<()> {
    Ok(())
}

pub(super) fn is_claimed(path: &Path) -> io::Result<bool> {
    match File::options().read(true).share_mode(FILE_SHARE_READ | FILE_SHARE_DELETE).open(path) {
        Err(error) if error.raw_os_error() == Some(ERROR_SHARING_VIOLATION) => Ok(true),
        result => result.map(|_| false),
    }
}

pub(super) fn uptime() -> io::Result<Duration> {
    uptime_lib::get().map_err(io::Error::other)
}
