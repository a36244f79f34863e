//! Tests of the commands without a server.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use tempfile::TempDir;
use testkit::{Process, ProcessExt, Signal, eventually};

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
    assert!(home.run("force-release sky", 0).contains("ended the minimum hold time"));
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

/// Starts `command`, whose job is `cat`, and waits until the job runs. Returns the input of the job.
fn start_job(command: &mut Command) -> (Process, std::process::ChildStdin) {
    let mut process = Process::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
    let mut input = process.child().stdin.take().expect("it is piped");
    let echo = testkit::listen(process.child().stdout.take().expect("it is piped"));
    input.write_all(b"running\n").expect("the pipe is open");
    eventually("the job does not run", || {
        echo.lock().expect("not poisoned").contains("running").then_some(())
    });
    (process, input)
}

#[cfg(target_os = "linux")]
#[test]
fn killed_holder_hands_over_once_its_job_has_ended() {
    let home = Home::new();
    let (mut holder, mut input) = start_job(&mut home.command("lock --ttl 1h sky -- cat"));
    holder.signal(Signal::KILL);
    holder.wait();
    home.run("lock --wait 1m --history 0 sky -- true", 0);
    eventually("the job still runs", || input.write_all(b"\n").err());
    assert!(!home.run("inspect sky", 0).contains("sky"));
}

fn can_act_as_others() -> bool {
    let can = rustix::process::geteuid().is_root() && cfg!(target_os = "linux");
    if !can {
        cluster::complain!("skipped: acting as other users needs root on Linux");
    }
    can
}

#[test]
fn job_that_cannot_be_killed_is_reported_and_keeps_the_lease() {
    if !can_act_as_others() {
        return;
    }
    let (home, mut command) = (Home::new(), Command::new("setpriv"));
    command
        .args(["--bounding-set", "-kill", "--inh-caps", "-kill", DLOCK])
        .env("HOME", home.0.path());
    command.args("elect --url file: --ttl 1h sky -- setpriv --reuid 60001 cat".split(' '));
    let (mut holder, _input) = start_job(command.stderr(Stdio::piped()));
    let said = testkit::listen(holder.child().stderr.take().expect("it is piped"));
    holder.signal(Signal::KILL);
    let says = |text| said.lock().expect("not poisoned").contains(text);
    eventually("the job is not reported", || says("still running").then_some(()));
    home.run("lock --wait 0s sky -- true", 75);
    assert!(!says("was killed"));
}

#[test]
fn users_share_a_sticky_directory() {
    if !can_act_as_others() {
        return;
    }
    let Home(directory) = Home::new();
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o1777)).expect("it exists");
    // Other users may be unable to reach the build directory.
    output(Command::new("cp").arg(DLOCK).arg(directory.path()), 0);
    for user in [60_001, 60_002, 60_001] {
        let mut command = Command::new(directory.path().join("dlock"));
        // Each user must get past the expired timer of the previous one.
        command.args("lock --url file:. --min-hold 1ms sky -- true".split(' '));
        output(command.current_dir(&directory).uid(user), 0);
    }
}
