//! Linux-specific system calls for namespaces and mounts.

use std::fs::File;
use std::io;
use std::path::Path;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::statvfs::statvfs;
use nix::unistd::geteuid;

/// Returns `true` if this process runs as root, and so may create namespaces.
pub(super) fn is_root() -> bool {
    geteuid().is_root()
}

/// Creates a network namespace.
pub(super) fn new_network() -> io::Result<File> {
    std::thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET)?;
        File::open("/proc/thread-self/ns/net")
    })
    .join()
    .map_err(|_| io::Error::other("the thread that makes a namespace panicked"))?
}

/// Creates a network namespace, and a mount namespace with a tmpfs of at most `bytes` mounted at `dir`.
pub(super) fn new_network_and_mounts(dir: &Path, bytes: u64) -> io::Result<(File, File)> {
    let dir = dir.to_owned();
    std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS)?;
        let nothing = None::<&str>;
        // Keep later mounts from propagating to other namespaces.
        mount(nothing, "/", nothing, MsFlags::MS_REC | MsFlags::MS_PRIVATE, nothing)?;
        let options = format!("size={bytes},mode=0700");
        mount(Some("tmpfs"), &dir, Some("tmpfs"), MsFlags::empty(), Some(options.as_str()))?;
        Ok((File::open("/proc/thread-self/ns/net")?, File::open("/proc/thread-self/ns/mnt")?))
    })
    .join()
    .map_err(|_| io::Error::other("the thread that makes namespaces panicked"))?
}

/// Moves the calling thread into `network`.
pub(super) fn enter_network(network: &File) -> io::Result<()> {
    Ok(setns(network, CloneFlags::CLONE_NEWNET)?)
}

/// Moves the calling thread into the mount namespace `mounts`.
pub(super) fn enter_mounts(mounts: &File) -> io::Result<()> {
    // Threads that share a working directory cannot be in different mount namespaces.
    unshare(CloneFlags::CLONE_FS)?;
    Ok(setns(mounts, CloneFlags::CLONE_NEWNS)?)
}

/// Returns the number of bytes used in the tmpfs at `dir`.
pub(super) fn used(dir: &Path) -> io::Result<u64> {
    let all = statvfs(dir)?;
    Ok((all.blocks() - all.blocks_free()) * all.fragment_size())
}

/// Limits the tmpfs at `dir` to `bytes`, or to one page if that is more.
///
/// # Errors
/// Returns an error if the file system already holds more than that.
pub(super) fn resize(dir: &Path, bytes: u64) -> io::Result<()> {
    // A tmpfs treats a size of zero as unlimited.
    let size = format!("size={}", bytes.max(4_096));
    let nothing = None::<&str>;
    Ok(mount(nothing, dir, nothing, MsFlags::MS_REMOUNT, Some(size.as_str()))?)
}
