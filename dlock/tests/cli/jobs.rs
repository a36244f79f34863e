//! Tests that the lock is held until every process of the job has exited.

use std::fs;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use testkit::{Dev, Process, ProcessExt, Signal, eventually, program};

use crate::{DLOCK, heeding_signals};

/// A script for a step of a job. It writes its process id to the file `step`, and runs until that file is removed.
const STEP: &str = "echo $$ > step.new; mv step.new step; while [ -e step ]; do sleep 0.02; done";
/// A script that exits with 1 if the step is running.
const CHECK: &str = "! grep -qs '^State:.[^Z]' /proc/$(cat step)/status";

/// A `dlock lock` whose script starts [`STEP`] as `sh step.sh`.
struct Job<'a> {
    dev: &'a Dev,
    locker: Process,
    directory: tempfile::TempDir,
}

impl<'a> Job<'a> {
    /// Starts `script` and waits until its step is running. `prelude` is prepended to the step's script.
    fn start(dev: &'a Dev, options: &[&str], script: &str, prelude: &str) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join("step.sh"), format!("{prelude}\n{STEP}")).expect("written");
        let mut command = dev.command("lock", options);
        let mut command = heeding_signals(command.args(["sky", "--", "sh", "-c", script]));
        let locker = Process::start(command.current_dir(&directory).process_group(0));
        let job = Self { dev, locker, directory };
        job.wait_for("step");
        job
    }

    #[track_caller]
    fn wait_for(&self, file: &str) {
        let exists = || self.directory.path().join(file).exists().then_some(());
        eventually(&format!("there is no file {file}"), exists);
    }

    /// Waits for the lock, and checks that the step has exited by the time the lock is granted.
    #[track_caller]
    fn check_next_runs_alone(&self) {
        let mut next = self.dev.command("lock", &["--wait", "60s", "sky", "--", "sh", "-c", CHECK]);
        let status = next.current_dir(&self.directory).status().expect("it starts");
        assert_eq!(status.code(), Some(0), "1 means that two jobs ran at once");
    }

    #[track_caller]
    fn code(&mut self) -> Option<i32> {
        self.locker.wait().code()
    }
}

#[test]
fn child_exits_before_release_for_any_signal_that_ends_the_script() {
    let dev = Dev::start(DLOCK);
    for (signal, code) in
        [(Signal::TERM, 143), (Signal::INT, 130), (Signal::HUP, 129), (Signal::USR1, 138)]
    {
        for script in ["sh step.sh; true", "setsid sh step.sh & wait"] {
            let mut job = Job::start(&dev, &["--grace", "1s"], script, "");
            job.locker.signal(signal);
            job.check_next_runs_alone();
            assert_eq!(job.code(), Some(code), "{signal:?} for {script:?}");
        }
    }
}

#[test]
fn lock_is_held_while_a_child_process_cleans_up() {
    let dev = Dev::start(DLOCK);
    let mut job = Job::start(&dev, &["--grace", "10m"], "sh step.sh; true", "trap ': > told' TERM");
    job.locker.signal(Signal::TERM);
    job.wait_for("told");
    assert_eq!(dev.said("lock", &["--wait", "500ms", "sky", "--", "true"]).0, Some(75));
    fs::remove_file(job.directory.path().join("step")).expect("it is there");
    assert_eq!(job.code(), Some(143));
}

#[test]
fn a_job_that_ignores_sigterm_is_killed_after_the_grace_period() {
    let dev = Dev::start(DLOCK);
    let mut job = Job::start(&dev, &["--grace", "200ms"], "trap '' TERM; sh step.sh; true", "");
    job.locker.signal(Signal::TERM);
    job.check_next_runs_alone();
    assert_eq!(job.code(), Some(137));
}

#[test]
fn leftover_daemon_is_terminated_before_the_lock_is_released() {
    let dev = Dev::start(DLOCK);
    let script = "(env -i setsid sh step.sh &); until [ -e step ]; do sleep 0.02; done; exit 3";
    for prelude in ["", "trap '' TERM"] {
        let mut job = Job::start(&dev, &["--grace", "1s"], script, prelude);
        job.check_next_runs_alone();
        assert_eq!(job.code(), Some(3));
    }
}

/// Daemons reload their configuration on SIGHUP.
#[test]
fn a_command_that_handles_sighup_keeps_running() {
    let dev = Dev::start(DLOCK);
    let mut job = Job::start(&dev, &["--grace", "0s"], "exec sh step.sh", "trap ': > told' HUP");
    job.locker.signal(Signal::HUP);
    job.wait_for("told");
    assert_eq!(dev.said("lock", &["--wait", "500ms", "sky", "--", "true"]).0, Some(75));
    fs::remove_file(job.directory.path().join("step")).expect("it is there");
    assert_eq!(job.code(), Some(0));
}

#[test]
fn child_in_another_session_is_killed_when_dlock_dies_or_stops() {
    let dev = Dev::start(DLOCK);
    let orphan = "(setsid sh step.sh &); sleep 60";
    let child = "setsid sh step.sh; true";
    // A minus sign addresses the process group, which includes the script.
    for (signal, group, script) in
        [("KILL", "", orphan), ("KILL", "-", child), ("STOP", "", orphan)]
    {
        let job = Job::start(&dev, &["--ttl", "3s", "--end-when-lost"], script, "");
        let target = format!("{group}{}", job.locker.id());
        let sent = Command::new("kill").args(["-s", signal, "--", &target]).status();
        assert!(sent.expect("kill starts").success());
        job.check_next_runs_alone();
    }
}

/// The inherited `cat` is a child of `dlock` too, but it is not part of the job.
#[test]
fn orphan_without_the_variable_is_killed_while_dlock_is_stopped() {
    let (dev, directory) = (Dev::start(DLOCK), tempfile::tempdir().expect("a directory"));
    fs::write(directory.path().join("step.sh"), STEP).expect("written");
    let script = "kill -s STOP $PPID; (env -i sh step.sh &); sleep 60";
    let options = ["--ttl", "3s", "--end-when-lost", "sky", "--", "sh", "-c", script];
    let locker = dev.command("lock", &options);
    let mut command = Command::new("sh");
    command.args(["-c", "exec 3<&0; (cat <&3; : > spared) & exec \"$@\"", "sh"]);
    command.arg(locker.get_program()).args(locker.get_args());
    let locker = Process::start(command.current_dir(&directory).stdin(Stdio::piped()));
    let mut job = Job { dev: &dev, locker, directory };
    job.wait_for("step");
    job.check_next_runs_alone();
    drop(job.locker.child().stdin.take());
    job.wait_for("spared");
}

/// Returns the exit code of `dlock lock` running `script`, when `dlock` is started through `launcher`.
fn code_through(launcher: &[&str], dev: &Dev, script: &str) -> Option<i32> {
    let locker = dev.command("lock", &["--grace", "10m", "sky", "--", "sh", "-c", script]);
    let mut command = Command::new(launcher[0]);
    command.args(&launcher[1..]).arg(locker.get_program()).args(locker.get_args());
    let mut process = Process::start(command.stdin(Stdio::piped()));
    process.wait().code()
}

#[test]
fn exit_status_is_reported_despite_ignored_or_blocked_signals() {
    let dev = Dev::start(DLOCK);
    let stopped = "kill -s TERM $PPID; while kill -0 $PPID; do sleep 0.02; done";
    for option in ["--ignore-signal=CHLD", "--block-signal"] {
        for (script, code) in [("exit 7", 7), ("kill -40 $$", 168), (stopped, 143)] {
            assert_eq!(
                code_through(&["env", option], &dev, script),
                Some(code),
                "{option} {script}"
            );
        }
    }
}

/// When a shell calls `exec` on `dlock`, `dlock` inherits the shell's children, such as a `tee` for the output.
#[test]
fn a_child_that_dlock_inherits_is_not_part_of_the_job() {
    let dev = Dev::start(DLOCK);
    let launcher = ["sh", "-c", "exec 3<&0; cat <&3 & exec \"$@\"", "sh"];
    assert_eq!(code_through(&launcher, &dev, "exit 7"), Some(7));
}

/// `dlock` adopts the orphan, as PID 1 would. The orphan's entry in `/proc` remains until `dlock` reaps it.
#[test]
fn orphans_are_reaped_while_the_command_runs() {
    let dev = Dev::start(DLOCK);
    let script = "orphan=$(sleep 60 > /dev/null & echo $!)
        grep -q \"^PPid:.$PPID$\" /proc/$orphan/status; adopted=$?
        kill $orphan; while [ -e /proc/$orphan ]; do sleep 0.02; done; exit $adopted";
    assert_eq!(code_through(&["env"], &dev, script), Some(0));
}

#[test]
fn an_interactive_command_survives_ctrl_c_and_reads_its_terminal() {
    if !program::has("script") {
        return;
    }
    let dev = Dev::start(DLOCK);
    let directory = tempfile::tempdir().expect("a directory");
    let prompt = "trap ': > interrupted' INT; : > begun; until read code; do :; done; exit $code";
    fs::write(directory.path().join("prompt"), prompt).expect("it is written");
    let locker = dev.command("lock", &["--grace", "0s", "sky", "--", "sh", "prompt"]);
    let words = std::iter::once(locker.get_program()).chain(locker.get_args());
    let words: Vec<_> = words.map(|word| word.to_str().expect("text")).collect();
    let words = format!("exec env --default-signal=INT {}", words.join(" "));
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &words, "/dev/null"]).current_dir(&directory);
    let mut terminal = Process::start(terminal.stdin(Stdio::piped()).stdout(Stdio::null()));
    let mut keyboard = terminal.child().stdin.take().expect("it is piped");
    let wait_for = |file| eventually(file, || directory.path().join(file).exists().then_some(()));
    wait_for("begun");
    // Repeat Ctrl-C, because the shell defers a signal that arrives just before `read` until the next signal.
    eventually("Ctrl-C does not arrive", || {
        keyboard.write_all(b"\x03").expect("it is read");
        directory.path().join("interrupted").exists().then_some(())
    });
    assert_eq!(dev.said("lock", &["--wait", "500ms", "sky", "--", "true"]).0, Some(75));
    keyboard.write_all(b"7\n").expect("it is read");
    let ended = terminal.wait();
    assert_eq!(ended.code(), Some(7));
}
