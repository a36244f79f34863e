//! Checks that a cluster leaves no processes, files, namespaces or mounts behind.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use harness::processes::Kind;
use testkit::{Process, ProcessExt};

use crate::probe::DIR;
use crate::{kinds, start, until};

/// The environment variable that selects the kind of cluster that the test's child process starts.
const OWNS: &str = "HOSTS_OWNS";

/// Returns the probe processes whose data directory is below `dir`.
fn probes_in(dir: &Path) -> Vec<PathBuf> {
    let prefix = format!("{DIR}={}/", dir.display());
    let processes = fs::read_dir("/proc").expect("there is a /proc").filter_map(Result::ok);
    let uses_dir = |process: &PathBuf| {
        let environment = fs::read(process.join("environ")).unwrap_or_default();
        environment.split(|&byte| byte == 0).any(|line| line.starts_with(prefix.as_bytes()))
    };
    processes.map(|entry| entry.path()).filter(uses_dir).collect()
}

#[test]
fn dropped_cluster_leaves_no_processes_or_files() {
    for kind in kinds() {
        let cluster = start(kind, 2, true);
        let dir = cluster.specs()[0].dir.parent().expect("it has a parent").to_owned();
        assert_eq!(probes_in(&dir).len(), 2, "{kind}");
        assert!(dir.exists());
        drop(cluster);
        assert_eq!(probes_in(&dir), Vec::<PathBuf>::new(), "{kind}");
        assert!(!dir.exists(), "{kind}");
    }
}

#[test]
fn namespaces_and_mounts_are_invisible_to_the_host() {
    if crate::namespaces().is_none() {
        return;
    }
    let seen = || {
        let names = fs::read_dir("/run/netns").map_or(0, Iterator::count);
        let links = fs::read_dir("/sys/class/net").expect("sysfs is mounted").count();
        (names, links)
    };
    let before = seen();
    let cluster = start(Kind::Namespaces, 2, true);
    assert_eq!(seen(), before);
    let mounts = fs::read_to_string("/proc/self/mounts").expect("there are mounts");
    assert!(!mounts.contains(&cluster.specs()[0].dir.display().to_string()), "{mounts}");
}

/// The entry point of an owner process: starts a cluster, prints its directory and waits to be killed. Does nothing
/// when run as an ordinary test.
#[test]
fn owner_main() {
    let Some(kind) = std::env::var_os(OWNS) else { return };
    let kind = if kind == "namespaces" { Kind::Namespaces } else { Kind::Loopback };
    let cluster = start(kind, 2, true);
    println!("\nat {}", cluster.specs()[0].dir.parent().expect("it has a parent").display());
    loop {
        std::thread::park();
    }
}

/// Spawns a process that owns a cluster. Returns the process and the cluster's directory.
#[track_caller]
fn owner(kind: Kind) -> (Process, PathBuf) {
    let mut owner = Process::start(
        Command::new(std::env::current_exe().expect("a test runs from a file"))
            .args(["--exact", "cleanup::owner_main", "--nocapture"])
            .env(OWNS, if kind == Kind::Namespaces { "namespaces" } else { "loopback" })
            .stdout(Stdio::piped()),
    );
    let lines = BufReader::new(owner.child().stdout.take().expect("it is piped")).lines();
    let at = |line: std::io::Result<String>| line.ok()?.strip_prefix("at ").map(PathBuf::from);
    let dir = lines.into_iter().find_map(at).expect("the owner prints its directory");
    (owner, dir)
}

/// After `kill -9` of the owner, its nodes die too, and the next owner removes their files.
#[test]
fn cluster_of_a_killed_owner_is_cleaned_up() {
    for kind in kinds() {
        let (first, dir) = owner(kind);
        assert_eq!(probes_in(&dir).len(), 2, "{kind}");
        drop(first);
        until("its nodes die", || probes_in(&dir).is_empty().then_some(()));
        let (second, other) = owner(kind);
        assert!(!dir.exists(), "{kind}: the second owner must clean up");
        drop(second);
        until("its nodes die", || probes_in(&other).is_empty().then_some(()));
        fs::remove_dir_all(&other).expect("the directory still exists");
    }
}
