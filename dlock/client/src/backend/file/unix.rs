//! The operations that the processes and users of a Unix system share.

use std::fs::{DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Access, FlockOperation, access, flock};
use rustix::time::{ClockId, clock_gettime};

/// The amount by which [`uptime`] can lag.
pub(super) const TICK: Duration = Duration::ZERO;

/// Creates a private directory. An existing directory keeps its permissions, so that users can share it.
pub(super) fn create_directory(path: &Path) -> io::Result<()> {
    let missing = path.ancestors().take_while(|it| !it.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    path.ancestors().skip(1).take(missing).try_for_each(sync_directory)
}

pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Waits for exclusive access to the directory. Closing the returned file ends that access.
pub(super) fn lock_directory(path: &Path) -> io::Result<File> {
    let directory = File::open(path)?;
    rustix::io::retry_on_intr(|| flock(&directory, FlockOperation::LockExclusive))?;
    Ok(directory)
}

pub(super) fn check_writable(directory: &Path) -> io::Result<()> {
    Ok(access(directory, Access::WRITE_OK | Access::EXEC_OK)?)
}

/// Returns `true` if users cannot delete each other's files in `directory`.
pub(super) fn is_sticky(directory: &Path) -> bool {
    directory.metadata().is_ok_and(|it| it.mode() & 0o1000 != 0)
}

/// Creates a file with the permissions and the owner of its directory, so that one user cannot lock out the others.
pub(super) fn create(directory: &Path, name: &str) -> io::Result<File> {
    let (parent, file) = (directory.metadata()?, File::create_new(directory.join(name))?);
    // Only root may change the owner, and only members may change the group.
    let _ = fchown(&file, Some(parent.uid()), Some(parent.gid()))
        .or_else(|_| fchown(&file, None, Some(parent.gid())));
    file.set_permissions(Permissions::from_mode(parent.mode() & 0o666))?;
    Ok(file)
}

/// Returns `true` if `path` still names `file`.
pub(super) fn is_same(file: &File, path: &Path) -> io::Result<bool> {
    Ok(file.metadata()?.ino() == path.metadata()?.ino())
}

/// Makes [`is_claimed`] return `true` until the new `file` is closed.
pub(super) fn claim(file: &File) -> io::Result<()> {
    Ok(flock(file, FlockOperation::NonBlockingLockExclusive)?)
}

pub(super) fn is_claimed(path: &Path) -> io::Result<bool> {
    match claim(&File::open(path)?) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
        result => result.map(|()| false),
    }
}

/// Reads the machine's monotonic clock, without the offset of a Linux time namespace.
pub(super) fn uptime() -> io::Result<Duration> {
    let now = clock_gettime(ClockId::Monotonic);
    let nanos = i128::from(now.tv_sec) * 1_000_000_000 + i128::from(now.tv_nsec);
    Ok(Duration::from_nanos((nanos - namespace_offset().unwrap_or(0)).try_into().unwrap_or(0)))
}

/// Returns the offset in nanoseconds. It changes when a container is restored, so it is not cached.
fn namespace_offset() -> Option<i128> {
    let offsets = std::fs::read_to_string("/proc/self/timens_offsets").ok()?;
    let mut fields = offsets.strip_prefix("monotonic")?.split_whitespace().map(str::parse::<i128>);
    Some(fields.next()?.ok()? * 1_000_000_000 + fields.next()?.ok()?)
}
