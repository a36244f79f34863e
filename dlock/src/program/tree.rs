//! Finding and killing process trees.
//!
//! Processes are looked up in Linux's `/proc`. Without `/proc`, every process appears to have no children.

#![allow(clippy::disallowed_methods, reason = "it inspects real processes")]

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitStatus;

use cluster::cli::complain;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustix::process::{WaitOptions, wait};

/// Makes this process a subreaper, so that orphaned descendants become its children and cannot leave its tree.
#[cfg(target_os = "linux")]
pub(crate) fn adopt_orphans() -> std::io::Result<()> {
    Ok(rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?)
}

/// Does nothing. On this platform, orphans are reparented to the init process.
#[cfg(not(target_os = "linux"))]
pub(crate) fn adopt_orphans() -> std::io::Result<()> {
    Ok(())
}

/// Reaps a child that has exited, if there is one. On Linux, this leaves the children of other threads to those threads.
pub(crate) fn reap() -> rustix::io::Result<Option<(Pid, ExitStatus)>> {
    let options = WaitOptions::NOHANG;
    #[cfg(target_os = "linux")]
    let options = options
        | WaitOptions::from_bits_retain(
            nix::sys::wait::WaitPidFlag::__WNOTHREAD.bits().cast_unsigned(),
        );
    // Use `rustix`, because `nix` loses the status of a child that was killed by a real-time signal.
    Ok(wait(options)?.map(|(id, status)| {
        (Pid::from_raw(id.as_raw_nonzero().get()), ExitStatus::from_raw(status.as_raw()))
    }))
}

/// Returns the children of the main thread of `parent`, which also adopts the orphans. The other threads of `dlock` start
/// credential plugins.
pub(crate) fn main_children(parent: Pid) -> Vec<Pid> {
    children_of_threads(parent, |thread| thread == parent)
}

/// Returns the children of the selected threads of `parent`, including those that have exited and were not reaped.
fn children_of_threads(parent: Pid, is_selected: impl Fn(Pid) -> bool) -> Vec<Pid> {
    if !has_proc() {
        return Vec::new();
    }
    // The kernel may be built without the `children` files. Every thread then counts as selected.
    if !Path::new("/proc/thread-self/children").exists() {
        return ids_in("/proc").filter(|&id| parent_of(id) == Some(parent)).collect();
    }
    let tasks = format!("/proc/{parent}/task");
    let threads = ids_in(&tasks).filter(|&thread| is_selected(thread));
    let lists = threads.filter_map(|it| fs::read_to_string(format!("{tasks}/{it}/children")).ok());
    lists.flat_map(|list| list.split_whitespace().filter_map(parse).collect::<Vec<_>>()).collect()
}

/// Returns the processes that were started with `variable`, given as `NAME=value`, in their environment.
pub(crate) fn with_variable(variable: &str) -> Vec<Pid> {
    if !has_proc() {
        return Vec::new();
    }
    let has_it = |id: &Pid| {
        let environment = fs::read(format!("/proc/{id}/environ")).unwrap_or_default();
        environment.split(|&byte| byte == 0).any(|entry| entry == variable.as_bytes())
    };
    ids_in("/proc").filter(has_it).collect()
}

/// Returns `roots` and all their descendants, parents first.
pub(crate) fn descendants(roots: &[Pid]) -> Vec<Pid> {
    walk(roots, |_| {})
}

/// Sends SIGKILL to `roots` and all their descendants, and returns their ids.
pub(crate) fn kill_all(roots: &[Pid]) -> Vec<Pid> {
    // Stop each process first, so that it cannot fork while its children are listed.
    let tree = walk(roots, |id| send(id, Signal::SIGSTOP));
    // Kill children first. `dlock` and the watchdog may run this concurrently, and a process that either finds dead
    // must have no surviving children.
    tree.iter().rev().for_each(|&id| send(id, Signal::SIGKILL));
    tree
}

/// Sends a signal, unless the process has exited or belongs to another user.
pub(crate) fn send(id: Pid, signal: Signal) {
    let _ = kill(id, signal);
}

/// Reports those of `processes` that still run because this user may not signal them. Returns `true` if there are any.
pub(crate) fn report_unkillable(processes: impl IntoIterator<Item = Pid>) -> bool {
    let is_protected = |&id: &Pid| kill(id, None) == Err(Errno::EPERM) && is_running(id);
    let ids = Vec::from_iter(processes.into_iter().filter(is_protected).map(|id| id.to_string()));
    if !ids.is_empty() {
        let ids = ids.join(" ");
        complain!(
            "dlock: the job is still running, because dlock may not signal it; run `sudo kill -9 {ids}`, and start dlock as the job's user"
        );
    }
    !ids.is_empty()
}

/// Returns `false` if the process has exited. Without `/proc`, it must also have been reaped.
pub(crate) fn is_running(id: Pid) -> bool {
    let is_zombie = || {
        has_proc()
            && status_of(id, "State:").is_some_and(|it| it.starts_with('Z'))
            && status_of(id, "Threads:").is_some_and(|it| it == "1")
    };
    kill(id, None) != Err(Errno::ESRCH) && !is_zombie()
}

/// Parses a process id. Rejects zero and negative numbers, which denote process groups.
pub(crate) fn parse(id: &str) -> Option<Pid> {
    id.parse().ok().filter(|&id| id > 0).map(Pid::from_raw)
}

/// Returns all processes in the trees under `roots`, calling `visit` on each before its children are listed.
fn walk(roots: &[Pid], visit: impl Fn(Pid)) -> Vec<Pid> {
    let mut seen = BTreeSet::new();
    let mut tree: Vec<Pid> = roots.iter().copied().filter(|&id| seen.insert(id)).collect();
    let mut visited = 0;
    while let Some(&id) = tree.get(visited) {
        visit(id);
        tree.extend(children_of_threads(id, |_| true).into_iter().filter(|&id| seen.insert(id)));
        visited += 1;
    }
    tree
}

/// Returns `true` if `/proc` belongs to this PID namespace. Ids from another namespace would denote the wrong
/// processes.
pub(crate) fn has_proc() -> bool {
    fs::read_link("/proc/self").is_ok_and(|link| link.to_str().and_then(parse) == Some(Pid::this()))
}

fn ids_in(directory: &str) -> impl Iterator<Item = Pid> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| parse(entry.file_name().to_str()?))
}

fn parent_of(id: Pid) -> Option<Pid> {
    parse(&status_of(id, "PPid:")?)
}

fn status_of(id: Pid, field: &str) -> Option<String> {
    let status = fs::read(format!("/proc/{id}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    Some(status.lines().find_map(|line| line.strip_prefix(field))?.trim().to_owned())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn child_of_another_thread_is_left_to_that_thread() {
        let starter = std::thread::spawn(|| {
            let mut child = Command::new("true").spawn().unwrap();
            let id = Pid::from_raw(child.id().cast_signed());
            testkit::eventually("it runs", || (!is_running(id)).then_some(()));
            assert!(!main_children(Pid::this()).contains(&id));
            let reaped = std::thread::spawn(reap).join().unwrap();
            assert_eq!(reaped, Err(rustix::io::Errno::CHILD));
            child.wait().unwrap()
        });
        assert!(starter.join().unwrap().success());
    }
}
