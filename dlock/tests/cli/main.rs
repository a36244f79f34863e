//! End-to-end tests of the `dlock` binary, with real processes.

mod backup;
mod codes;
#[cfg(target_os = "linux")]
mod ended;
#[cfg(target_os = "linux")]
mod jobs;
mod local;
mod lost;
mod members;
mod online;

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use testkit::{Dev, LONG, Ports, Process, ProcessExt, Signal, eventually, unheard};

const DLOCK: &str = env!("CARGO_BIN_EXE_dlock");

/// Starts node `id` of the cluster `nodes` as a separate process.
fn run(id: u16, nodes: &str, data: &Path) -> Process {
    std::fs::create_dir_all(data).expect("mkdir succeeds");
    let mut command = Command::new(DLOCK);
    command.args(["run", "--id", &id.to_string(), "--cluster", "dev", "--nodes", nodes, "--data"]);
    command.arg(data).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    Process::start(&mut command)
}

/// Wraps `command` so that it runs with default signal dispositions, as from a terminal. A test started in the
/// background or under `nohup` would otherwise pass on ignored signals.
fn heeding_signals(command: &Command) -> Command {
    let mut plain = Command::new("env");
    // Only GNU `env` has this option.
    plain.args(cfg!(target_os = "linux").then_some("--default-signal=HUP,INT,QUIT"));
    plain.arg(command.get_program()).args(command.get_args());
    plain.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    plain
}

/// The command receives an increasing fencing token, and `dlock` exits with the command's exit code.
#[test]
fn command_receives_the_lock_name_and_fencing_token() {
    let dev = Dev::start(DLOCK);
    let show = ["sky", "--", "sh", "-c", "echo $DLOCK_RESOURCE $DLOCK_TOKEN; exit 3"];
    let token = || {
        let (code, said) = dev.said("lock", &show);
        assert_eq!(code, Some(3), "{said}");
        let token = said.trim().strip_prefix("sky ").and_then(|it| it.parse::<u64>().ok());
        token.unwrap_or_else(|| panic!("a token in {said:?}"))
    };
    let first = token();
    assert!(token() > first);
    assert_eq!(dev.said("elect", &show).0, Some(3));
    let (_, held) = dev.said("locks", &[]);
    assert_eq!(held.lines().count(), 1, "no lock should be held: {held}");
    for node in ["n1", "n2", "n3"] {
        dev.says(&format!(" has a leader node={node} leader=n"));
    }
}

/// The exit codes differ from that of a failed acquire, and the lock is released.
#[test]
fn failure_to_start_the_command_exits_with_126_or_127() {
    let dev = Dev::start(DLOCK);
    for (command, code) in [("/no/such/command", 127), ("/", 126)] {
        let words = ["--ttl", "10m", "--wait", "0s", "sky", "--", command];
        let (ended, said) = dev.said("lock", &words);
        assert_eq!(ended, Some(code), "{said}");
        assert!(said.contains(&format!("dlock: {command}: ")), "{said}");
    }
}

/// Two commands exclude each other even with the same `--owner`. With `--wait 0s`, the error names the holder.
#[test]
fn lock_excludes_a_second_command() {
    let dev = Dev::start(DLOCK);
    let mut holder = dev.command("lock", &["--owner", "first", "sky", "--", "cat"]);
    let mut holder = Process::start(holder.stdin(Stdio::piped()));
    eventually("it is not locked", || dev.said("locks", &[]).1.contains("first").then_some(()));
    for wait in ["50ms", "0s"] {
        let words = ["--owner", "first", "--wait", wait, "sky", "--", "true"];
        let (code, said) = dev.said("lock", &words);
        assert_eq!(code, Some(75), "{said}");
        assert!(said.contains("cannot lock sky"), "{said}");
        assert_eq!(said.contains("held by first"), wait == "0s", "{said}");
    }
    // Closing the input ends the command, which releases the lock.
    drop(holder.child().stdin.take());
    assert!(holder.wait().success());
    assert_eq!(dev.said("lock", &["--wait", "50ms", "sky", "--", "true"]).0, Some(0));
}

/// Asserts that the lock `sky` stays held for three seconds, which requires renewals if its TTL is one second.
#[track_caller]
fn lasts(dev: &Dev) {
    let since = Instant::now();
    eventually("the lock did not last", || {
        let (_, held) = dev.said("locks", &[]);
        assert!(held.contains("sky"), "it was lost after {:?}", since.elapsed());
        (since.elapsed() > Duration::from_secs(3)).then_some(())
    });
}

/// A command that holds the lock `sky`. After a signal, it simulates cleanup until `let_go` is called.
struct Tidy {
    locker: Process,
    directory: tempfile::TempDir,
}

impl Tidy {
    /// The script logs its progress to a file, and also exits if the directory is removed.
    const SCRIPT: &str = "trap 'told=1' TERM INT HUP USR1 USR2 ALRM; echo begun >> log
        while [ -e log ] && [ -z \"$told\" ]; do sleep 0.01; done; echo told >> log
        while [ -e log ] && ! [ -e go ]; do sleep 0.01; done; echo ended >> log; exit 7";

    fn start(dev: &Dev, ttl: &str) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let words = ["--ttl", ttl, "--grace", "10m", "sky", "--", "sh", "-c", Self::SCRIPT];
        let locker =
            Process::start(heeding_signals(&dev.command("lock", &words)).current_dir(&directory));
        let mut tidy = Self { locker, directory };
        tidy.writes("begun\n");
        tidy
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }

    /// Waits until the log equals `expected`, asserting that `dlock` keeps running.
    #[track_caller]
    fn writes(&mut self, expected: &str) {
        eventually(&format!("it does not write {expected:?}"), || {
            let ended = self.locker.child().try_wait().expect("a child");
            assert_eq!(ended, None, "dlock exited early; the log is {:?}", self.log());
            (self.log() == expected).then_some(())
        });
    }

    /// Sends a signal to `dlock` only, and waits until the command has received it.
    #[track_caller]
    fn signal(&mut self, signal: Signal) {
        self.locker.signal(signal);
        self.writes("begun\ntold\n");
    }

    /// Lets the command finish, and checks that `dlock` exits with the command's exit code.
    #[track_caller]
    fn let_go(&mut self) {
        std::fs::write(self.directory.path().join("go"), "").expect("it is written");
        let ended = self.locker.wait();
        assert_eq!(ended.code(), Some(7));
    }
}

/// The interrupted client also leaves the wait queue.
#[test]
fn signal_cancels_the_wait_for_a_lock() {
    let dev = Dev::start(DLOCK);
    let mut holder = Tidy::start(&dev, "10m");
    let waiting = |count: &str| {
        let looks = || dev.said("locks", &[]).1.trim_end().ends_with(count).then_some(());
        eventually(&format!("expected {count} waiters"), looks);
    };
    for (signal, code) in [(Signal::INT, 130), (Signal::TERM, 143)] {
        let words = ["--wait", "10m", "sky", "--", "true"];
        let mut next = Process::start(&mut heeding_signals(&dev.command("lock", &words)));
        waiting("1");
        next.signal(signal);
        let ended = next.wait();
        assert_eq!(ended.code(), Some(code));
        waiting("0");
    }
    holder.signal(Signal::TERM);
    holder.let_go();
}

/// The next waiter gets the lock only after the signalled command has cleaned up, but long before the TTL expires.
#[test]
fn signal_is_forwarded_and_the_lock_is_released_after_exit() {
    let dev = Dev::start(DLOCK);
    for signal in
        [Signal::TERM, Signal::INT, Signal::HUP, Signal::USR1, Signal::USR2, Signal::ALARM]
    {
        let mut first = Tidy::start(&dev, "10m");
        let words = ["--wait", "10m", "sky", "--", "sh", "-c", "echo second >> log"];
        let mut second = Process::start(dev.command("lock", &words).current_dir(&first.directory));
        let waits = || dev.said("locks", &[]).1.trim_end().ends_with('1').then_some(());
        eventually("no waiter is queued", waits);
        first.signal(signal);
        first.let_go();
        let ended = second.wait();
        assert!(ended.success());
        assert_eq!(first.log(), "begun\ntold\nended\nsecond\n", "after {signal:?}");
    }
}

/// The lock is renewed throughout the grace period.
#[test]
fn lock_is_renewed_while_the_command_cleans_up() {
    let dev = Dev::start(DLOCK);
    let mut holder = Tidy::start(&dev, "1s");
    holder.signal(Signal::TERM);
    lasts(&dev);
    holder.let_go();
}

/// The terminal delivers Ctrl-C to the command, so `dlock` must not forward it. A later SIGTERM is still forwarded.
#[cfg(target_os = "linux")]
#[test]
fn a_command_gets_ctrl_c_once() {
    use std::io::Write;

    if !testkit::program::has("script") {
        return;
    }
    let dev = Dev::start(DLOCK);
    let directory = tempfile::tempdir().expect("a directory");
    // The command's parent, `$PPID`, is `dlock`.
    let tells =
        "trap 'echo INT >> log; kill -s TERM $PPID' INT; trap 'echo TERM >> log; exit 7' TERM
        echo begun >> log; while [ -e log ]; do sleep 0.01; done";
    std::fs::write(directory.path().join("tells"), tells).expect("it is written");
    let locker = dev.command("lock", &["sky", "--", "sh", "tells"]);
    let words = std::iter::once(locker.get_program()).chain(locker.get_args());
    let words: Vec<_> = words.map(|word| word.to_str().expect("text")).collect();
    let mut terminal = Command::new("script");
    // Use `exec`, because Ctrl-C would kill an intermediate shell, whose exit code would then be reported.
    let words = format!("exec env --default-signal=INT {}", words.join(" "));
    terminal.args(["-qec", &words, "/dev/null"]).current_dir(&directory);
    let mut terminal = Process::start(terminal.stdin(Stdio::piped()).stdout(Stdio::null()));
    let log = || std::fs::read_to_string(directory.path().join("log")).unwrap_or_default();
    eventually("it does not begin", || (log() == "begun\n").then_some(()));
    let mut keyboard = terminal.child().stdin.take().expect("it is piped");
    keyboard.write_all(b"\x03").expect("it is read");
    let ended = terminal.wait();
    assert_eq!((ended.code(), log().as_str()), (Some(7), "begun\nINT\nTERM\n"));
}

/// An ignored SIGHUP is inherited by the command, as it would be without `dlock`.
#[test]
fn command_under_nohup_ignores_sighup() {
    let dev = Dev::start(DLOCK);
    let locker = dev.command("lock", &["sky", "--", "sh", "-c", "kill -s HUP $$; exit 7"]);
    let ends = |how: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{how} exec \"$@\""), "sh"]).arg(locker.get_program());
        let status = heeding_signals(shell.args(locker.get_args())).status();
        status.expect("it starts").code()
    };
    assert_eq!(ends(""), Some(128 + 1));
    assert_eq!(ends("trap '' HUP;"), Some(7));
}

#[test]
fn program_exits_cleanly_when_stdout_is_closed_or_full() {
    unheard::check(DLOCK, 75);
}

#[test]
fn clients_connect_from_an_address_string_as_separate_owners() {
    let directory = tempfile::tempdir().expect("a directory");
    let ports = Ports::reserve(1).expect("free ports");
    let nodes = ports.nodes();
    let _node = run(1, &nodes, directory.path());
    let connect =
        || dlock::Locks::connect_to("dev", &nodes, "worker").expect("valid").with_timeout(LONG);
    connect().try_acquire("sky", Some(Duration::from_secs(60))).wait().expect("the lock is free");
    let error = connect().try_acquire("sky", None).wait().expect_err("the lock is held");
    assert!(
        error.is_without_effect() && error.to_string().starts_with("held by worker"),
        "{error}"
    );
}
