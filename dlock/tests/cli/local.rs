//! Tests of the commands without a server.

use std::process::{Command, Stdio};

use tempfile::TempDir;
use testkit::{Process, ProcessExt, eventually};

use crate::DLOCK;

/// A home directory.
struct Home(TempDir);

impl Home {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(DLOCK);
        command.args(line.split(' ')).env("HOME", self.0.path()).env_remove("DLOCK_URL");
        command
    }

    /// Starts a command, and waits until `dlock locks` lists its owner.
    fn start(&self, line: &str, owner: &str) -> Process {
        let mut command = self.command(&format!("{line} --ttl 10m --owner {owner} sky -- cat"));
        let process = Process::start(command.stdin(Stdio::piped()));
        eventually("it is not listed", || self.run("locks", 0).contains(owner).then_some(()));
        process
    }

    #[track_caller]
    fn run(&self, line: &str, code: i32) -> String {
        output(&mut self.command(line), code)
    }
}

#[track_caller]
fn output(command: &mut Command, code: i32) -> String {
    let output = command.output().expect("it starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

#[test]
fn lock_needs_no_flags_and_states_its_scope() {
    let home = Home::new();
    let said = home.run("lock sky -- printenv DLOCK_TOKEN", 0);
    assert!(said.starts_with("1\n") && said.contains("only this machine"), "{said}");
    let token = home.run("lock --url file: sky -- printenv DLOCK_TOKEN", 0);
    assert!(token.trim().parse::<u64>().expect("only a token") > 1);
    home.run("lock --min-hold 1h sky -- false", 1);
    assert!(home.run("lock --wait 0s sky -- true", 75).contains("minimum hold time"));
}

#[test]
fn misconfigured_backend_never_falls_back_to_a_local_lock() {
    let home = Home::new();
    let unreachable = if cfg!(feature = "redis") { 69 } else { 2 };
    for (variable, value, code) in [
        ("DLOCK_URL", "redis://:secret@127.0.0.1:1", unreachable),
        ("DLOCK_URL", "file:/dev/null/locks", 69),
        ("DLOCK_URL", "", 2),
        ("COORD_NODES", "", 2),
        ("COORD_CLUSTER", "prod", 2),
    ] {
        let said = output(home.command("lock sky -- true").env(variable, value), code);
        let help = output(home.command("lock --help").env(variable, value), 0);
        assert!(!said.contains("secret") && !help.contains("secret"), "{said}{help}");
    }
    let cluster = [("COORD_CLUSTER", "prod"), ("COORD_NODES", "1=127.0.0.1:1")];
    output(home.command("lock --wait 0s --timeout 100ms sky -- true").envs(cluster), 69);
    output(home.command("lock --url file: sky -- true").envs(cluster), 2);
    assert!(
        output(home.command("lock --shared sky -- true").envs(cluster), 2).contains("--shared")
    );
    assert!(!home.0.path().join(".local").exists());
}

#[test]
fn permits_and_shared_locks_admit_several_commands() {
    for (mode, third) in [("--permits 2", 75), ("--shared", 0)] {
        let home = Home::new();
        let _holders = ["first", "second"].map(|owner| home.start(&format!("lock {mode}"), owner));
        assert!(!home.run("locks", 0).contains("waiting"));
        home.run(&format!("lock {mode} --wait 0s sky -- true"), third);
    }
}

#[test]
fn deposed_leader_is_killed_and_the_next_candidate_takes_over() {
    let home = Home::new();
    let mut leader = home.command("elect --value host-1 sky -- cat");
    let mut leader = Process::start(leader.stdin(Stdio::piped()));
    eventually("there is no leader", || home.run("locks", 0).contains("host-1").then_some(()));
    let mut next = home.start("elect", "second");
    assert!(home.run("force-release sky", 0).contains("token 1"));
    let status = leader.wait();
    assert_eq!(status.code(), Some(76));
    assert!(next.child().wait().expect("it ends").success());
    let history = home.run("inspect sky", 0);
    assert!(history.contains("forced") && history.contains("released"), "{history}");
}
