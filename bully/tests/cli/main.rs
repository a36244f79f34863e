//! End-to-end tests of the `bully` binary, with real processes.

mod machine;
mod monitoring;
mod options;
mod voters;

use std::net::TcpListener;
use std::process::{Command, Output, Stdio};

use testkit::{Dev, LONG, Port, Ports, Process, ProcessExt, Signal, eventually, listen, unheard};

const BULLY: &str = env!("CARGO_BIN_EXE_bully");

/// The highest node is elected. After it resigns, another node is elected in a later epoch.
#[test]
fn leader_prints_the_leader_and_resign_replaces_it() {
    let dev = Dev::start(BULLY);
    let epoch = |said: &str| {
        let (_, epoch) = said.trim().split_once(" leads, epoch ")?;
        epoch.parse::<u64>().ok()
    };
    let first = eventually("n3 does not lead", || {
        let (_, said) = dev.said("leader", &[]);
        epoch(&said).filter(|_| said.starts_with("n3 "))
    });
    dev.says(" resign --cluster dev ");
    eventually("the status does not show one leader and two followers", || {
        let (code, said) = dev.said("status", &[]);
        let counts = [" leads ", " follows n3 "].map(|role| said.matches(role).count());
        (code == Some(0) && counts == [1, 2]).then_some(())
    });
    assert_eq!(dev.said("resign", &["3"]), (Some(0), "n3 leads no more\n".to_owned()));
    eventually("no successor was elected", || {
        let (_, said) = dev.said("leader", &[]);
        epoch(&said).filter(|&next| next > first)
    });
    for node in ["n1", "n2", "n3"] {
        dev.says(&format!(" has a leader node={node} leader=n2 "));
    }
    let (code, said) = dev.said("resign", &["4"]);
    assert_eq!((code, &*said), (Some(2), "bully: node is n4, expected one of n1, n2, n3\n"));
}

#[test]
fn program_exits_cleanly_when_stdout_is_closed_or_full() {
    unheard::check(BULLY, 1);
}

/// Runs the binary and returns its exit code, standard output and standard error.
fn run(words: &[&str]) -> (Option<i32>, String, String) {
    let output =
        Command::new(BULLY).args(words).env_remove("RUST_LOG").stdin(Stdio::null()).output();
    let Output { status, stdout, stderr } = output.expect("it starts");
    let text = |said: Vec<u8>| String::from_utf8(said).expect("text");
    (status.code(), text(stdout), text(stderr))
}

fn start(words: &[&str]) -> Process {
    let mut command = Command::new(BULLY);
    command.args(words).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    Process::start(&mut command)
}

/// The other durations scale with `--timeout`.
#[test]
fn node_starts_with_a_short_timeout_because_other_durations_scale_with_it() {
    let (port, directory) = (Port::reserve().expect("a free port"), tempdir());
    let (nodes, data) = (format!("1=127.0.0.1:{port}"), directory.path().to_str().expect("text"));
    let node = ["run", "--id", "1", "--cluster", "tests", "--nodes", &nodes, "--data", data];
    let _node = start(&[&node[..], &["--timeout", "60ms", "--heartbeat", "20ms"]].concat());
    let asked = run(&["leader", "--cluster", "tests", "--nodes", &nodes, "--timeout", "1m"]);
    assert_eq!(asked, (Some(0), "n1 leads, epoch 1\n".to_owned(), String::new()));
}

/// `watch` moves on from a hung leader even if its own timeout is very long.
#[test]
fn watch_reports_the_successor_of_a_hung_leader() {
    let (ports, directory) = (Ports::reserve(3).expect("free ports"), tempdir());
    let nodes = ports.nodes();
    let [_first, _second, mut third] = ["1", "2", "3"].map(|id| {
        let data = directory.path().join(id);
        std::fs::create_dir(&data).expect("mkdir succeeds");
        let data = data.to_str().expect("text");
        let cluster = ["--cluster", "tests", "--nodes", &nodes];
        start(&[&["run", "--id", id, "--data", data], &cluster[..]].concat())
    });
    let watch = ["watch", "--cluster", "tests", "--nodes", &nodes, "--timeout", "1h"];
    let mut watch = start(&watch);
    let said = listen(watch.child().stdout.take().expect("it is piped"));
    let says = |leads: &str| {
        eventually(&format!("watch did not print {leads:?}"), || {
            let said = said.lock().expect("not poisoned");
            said.lines().next_back()?.starts_with(leads).then_some(())
        });
    };
    says("n3 leads, epoch ");
    third.signal(Signal::STOP);
    says("n2 leads, epoch ");
}

/// The reason is printed only once, although `watch` polls repeatedly.
#[test]
fn watch_reports_why_no_leader_is_reachable() {
    let (port, directory) = (Port::reserve().expect("a free port"), tempdir());
    let (nodes, data) = (format!("1=127.0.0.1:{port}"), directory.path().to_str().expect("text"));
    let cluster = ["--cluster", "tests", "--nodes", &nodes];
    let watch = ["watch", "--timeout", "100ms", "--every", "1ms"];
    let mut watch = start(&[&watch[..], &cluster].concat());
    let said = listen(watch.child().stdout.take().expect("it is piped"));
    let says = |words: &str| {
        eventually(&format!("watch did not print {words:?}"), || {
            said.lock().expect("not poisoned").contains(words).then_some(())
        });
    };
    says("no node that leads was reached; n1: ");
    let _node = start(&[&["run", "--id", "1", "--data", data], &cluster[..]].concat());
    says("n1 leads, epoch 1\n");
    let said = said.lock().expect("not poisoned").clone();
    // The elapsed time would make the line differ on every poll.
    assert!(!said.contains(" within "), "{said}");
}

/// The error is printed only once, although several layers of the program handle it.
#[test]
fn bind_error_names_the_address_in_use() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("some port is free");
    let (address, directory) = (taken.local_addr().expect("it is bound"), tempdir());
    let (nodes, data) = (format!("1={address}"), directory.path().to_str().expect("text"));
    let (code, _, said) =
        run(&["run", "--id", "1", "--cluster", "tests", "--nodes", &nodes, "--data", data]);
    let remedy = "stop the process that uses it, or listen on another address";
    let expected = format!(
        "bully: cannot listen on {address}: Address already in use (os error 98): {remedy}\n"
    );
    assert_eq!((code, said), (Some(1), expected));
}

#[test]
fn limit_on_file_sizes_is_reported_with_its_remedy() {
    let (script, directory) = (r#"ulimit -f 0; exec "$@""#, tempdir());
    let mut command = Command::new("sh");
    command.args(["-c", script, "sh", BULLY, "run", "--id", "1", "--cluster", "tests", "--nodes"]);
    command.args(["1=127.0.0.1:0", "--data"]).arg(directory.path());
    let output = command.output().expect("it starts");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("raise the limit on the size of files"), "{said}");
}

/// The nodes that did start are stopped too.
#[test]
fn dev_exits_when_a_node_fails_to_start() {
    let ports = Ports::reserve_dev(3).expect("free ports");
    let (port, directory) = (ports.first().to_string(), tempdir());
    std::fs::write(directory.path().join("n2"), "no directory").expect("it is written");
    let data = directory.path().to_str().expect("text");
    let (code, said, complained) = run(&["dev", "--port", &port, "--data", data]);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("n2 │ bully: ") && said.contains("n3 │ ended\n"), "{said}");
    assert_eq!(complained, "bully: n2 did not start: it says why above\n");
}

fn tempdir() -> tempfile::TempDir {
    tempfile::tempdir().expect("a directory")
}

#[test]
fn client_connects_from_an_address_string() {
    let (port, directory) = (Port::reserve().expect("a free port"), tempdir());
    let (nodes, data) = (format!("1=127.0.0.1:{port}"), directory.path().to_str().expect("text"));
    let _node =
        start(&["run", "--id", "1", "--cluster", "tests", "--nodes", &nodes, "--data", data]);
    let election = bully::Election::connect_to("tests", &format!(" n{nodes}, ")).expect("valid");
    let leader = election.with_timeout(LONG).leader().wait().expect("a leader");
    assert_eq!(leader.node.to_string(), "n1");
    let error =
        bully::Election::connect_to("tests", &format!("{nodes},2=nowhere")).expect_err("no port");
    assert!(error.to_string().contains("\"2=nowhere\", expected ID=HOST:PORT"), "{error}");
}
