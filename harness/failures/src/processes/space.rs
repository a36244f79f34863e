//! Linux namespaces held through file descriptors. The kernel frees a namespace when its last holder exits, however
//! that happens.

use std::fs::File;
use std::io;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::thread;

use super::kernel;
use super::tool::run;

/// An anonymous network namespace, initially without links. It may include a small file system that is visible only
/// from inside.
#[derive(Debug)]
pub(super) struct Space {
    net: File,
    small: Option<SmallDisk>,
}

/// A resizable tmpfs.
#[derive(Debug)]
struct SmallDisk {
    mounts: File,
    dir: PathBuf,
}

/// The capacity of a small disk that is not full. Memory is allocated only for written data.
const ROOM_BYTES: u64 = 512 << 20;
/// The maximum number of attempts to fill a disk whose contents keep growing.
const GROWTHS_MAX: usize = 1_000;

impl Space {
    /// Creates a network namespace.
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self { net: kernel::new_network()?, small: None })
    }

    /// Creates a network namespace, and a small disk at `dir` for the processes that run in it.
    pub(super) fn with_small_disk(dir: &Path) -> io::Result<Self> {
        let (net, mounts) = kernel::new_network_and_mounts(dir, ROOM_BYTES)?;
        Ok(Self { net, small: Some(SmallDisk { mounts, dir: dir.to_owned() }) })
    }

    /// Permanently moves the calling thread into this network namespace.
    pub(super) fn enter(&self) -> io::Result<()> {
        kernel::enter_network(&self.net)
    }

    /// Runs `f` on a new thread in this network namespace.
    pub(super) fn inside<T: Send>(&self, f: impl FnOnce() -> T + Send) -> io::Result<T> {
        aside(|| self.enter().map(|()| f()))
    }

    /// Runs `f` in the mount namespace of the small disk, or on the current thread if there is no small disk.
    pub(super) fn with_disk<T: Send>(&self, f: impl FnOnce() -> T + Send) -> io::Result<T> {
        match &self.small {
            Some(disk) => aside(|| kernel::enter_mounts(&disk.mounts).map(|()| f())),
            None => Ok(f()),
        }
    }

    /// Returns the command prefix that runs a program in these namespaces.
    pub(super) fn prefix(&self, nsenter: &Path) -> Vec<String> {
        let mut prefix = vec![nsenter.display().to_string(), format!("--net={}", self.path())];
        prefix.extend(self.small.iter().map(|disk| format!("--mount={}", path(&disk.mounts))));
        prefix.push("--".to_owned());
        prefix
    }

    /// Returns the path through which other processes can open the network namespace while this process lives.
    pub(super) fn path(&self) -> String {
        path(&self.net)
    }

    /// Runs each of `lines` as an `ip` command in this network namespace.
    pub(super) fn ip(&self, lines: &[String]) -> io::Result<()> {
        self.inside(|| run("ip", &["-batch", "-"], &lines.join("\n")))?.map(drop)
    }

    /// Returns `true` if there is a small disk that can be filled.
    pub(super) fn has_small_disk(&self) -> bool {
        self.small.is_some()
    }

    /// Shrinks the small disk to its used size if `full` is set, and otherwise restores its capacity.
    pub(super) fn fill(&self, full: bool) -> io::Result<()> {
        let disk = self.small.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        self.with_disk(|| {
            if !full {
                return kernel::resize(&disk.dir, ROOM_BYTES);
            }
            // The kernel rejects the resize if the contents have grown since they were measured, so retry.
            for _ in 1..GROWTHS_MAX {
                if kernel::resize(&disk.dir, kernel::used(&disk.dir)?).is_ok() {
                    return Ok(());
                }
            }
            kernel::resize(&disk.dir, kernel::used(&disk.dir)?)
        })?
    }
}

/// Runs `f` on a temporary thread, because a thread that enters a namespace stays there.
fn aside<T: Send>(f: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    fn run_on_thread(task: Box<dyn FnOnce() + Send + '_>) {
        thread::scope(|scope| scope.spawn(task).join())
            .unwrap_or_else(|panic| resume_unwind(panic));
    }
    let mut result = None;
    run_on_thread(Box::new(|| result = Some(f())));
    result.expect("the thread has finished")
}

fn path(held: &File) -> String {
    use std::os::fd::AsRawFd;
    format!("/proc/{}/fd/{}", std::process::id(), held.as_raw_fd())
}
