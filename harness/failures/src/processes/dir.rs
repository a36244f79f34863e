//! The temporary directory of a cluster.

use std::io;
use std::path::Path;
use std::sync::Once;

use tempfile::TempDir;

/// The prefix of the directory names. It is followed by the owner's process id and a random suffix.
const PREFIX: &str = "hosts-";
/// A file system in memory on Linux.
const MEMORY: &str = "/dev/shm";

/// A directory that is removed on drop. Creating the first directory also removes those that dead processes left
/// behind.
pub(super) struct ClusterDir(TempDir);

impl ClusterDir {
    pub(super) fn new() -> io::Result<Self> {
        Self::inside(&std::env::temp_dir())
    }

    /// Prefers a file system in memory. Other programs can stall the machine's disk for longer than a client waits,
    /// which would be a fault that no scenario has injected. `TMPDIR` overrides this choice.
    pub(super) fn in_memory() -> io::Result<Self> {
        let parent = std::env::var_os("TMPDIR").unwrap_or_else(|| MEMORY.into());
        Self::inside(Path::new(&parent)).or_else(|_| Self::new())
    }

    fn inside(parent: &Path) -> io::Result<Self> {
        static SWEPT: Once = Once::new();
        SWEPT.call_once(|| [&std::env::temp_dir(), Path::new(MEMORY)].into_iter().for_each(sweep));
        let prefix = format!("{PREFIX}{}-", std::process::id());
        Ok(Self(tempfile::Builder::new().prefix(&prefix).tempdir_in(parent)?))
    }

    pub(super) fn path(&self) -> &Path {
        self.0.path()
    }
}

/// Removes the directories in `parent` that dead processes have left behind.
fn sweep(parent: &Path) {
    let Ok(entries) = std::fs::read_dir(parent) else { return };
    for entry in entries.filter_map(Result::ok) {
        let name = entry.file_name();
        if owner(&name.to_string_lossy()).is_some_and(|owner| !lives(owner)) {
            // Another process may be removing the same directory.
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

/// Returns the id of the process that created the directory, if `name` is the name of a cluster directory.
fn owner(name: &str) -> Option<i32> {
    name.strip_prefix(PREFIX)?.split('-').next()?.parse().ok()
}

fn lives(process: i32) -> bool {
    use nix::errno::Errno;
    use nix::sys::signal::kill;
    use nix::unistd::Pid;
    // For `kill`, ids below 1 refer to groups of processes.
    process < 1 || kill(Pid::from_raw(process), None) != Err(Errno::ESRCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sweep_removes_only_directories_of_dead_processes() {
        let parent = tempfile::tempdir().expect("a directory");
        let mut child = std::process::Command::new("true").spawn().expect("it starts");
        let dead = child.id();
        child.wait().expect("it ends");
        let make = |name: &str| std::fs::create_dir(parent.path().join(name)).expect("it is new");
        let of = |process: u32| format!("{PREFIX}{process}-abc");
        let keep = [of(std::process::id()), format!("{PREFIX}x"), format!("x{PREFIX}{dead}-abc")];
        keep.iter().map(String::as_str).for_each(make);
        make(&of(dead));
        sweep(parent.path());
        let left = std::fs::read_dir(parent.path()).expect("it is there").count();
        assert_eq!(left, keep.len());
        assert!(!parent.path().join(of(dead)).exists());
    }
}
