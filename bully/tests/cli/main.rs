//! The binary `bully`, as its users meet it: real processes.

#[path = "../../../cluster/tests/support/dev.rs"]
mod dev;
mod machine;
#[path = "../../../cluster/tests/support/metrics.rs"]
mod metrics;
mod monitoring;
#[path = "../../../cluster/tests/support/unheard.rs"]
mod unheard;

use std::net::TcpListener;
use std::process::{Command, Output, Stdio};

use dev::listen::listen;
use dev::wait::{eventually, first_port};
use dev::{Dev, Process};

const BULLY: &str = env!("CARGO_BIN_EXE_bully");

/// The highest node leads; when it resigns, another one does, in a later epoch.
#[test]
fn who_leads_is_told_and_can_be_told_to_resign() {
    let dev = Dev::start(BULLY, 10_500);
    let epoch = |said: &str| {
        let (_, epoch) = said.trim().split_once(" leads, epoch ")?;
        epoch.parse::<u64>().ok()
    };
    let first = eventually("n3 does not lead", || {
        let (_, said) = dev.said("leader", &[]);
        epoch(&said).filter(|_| said.starts_with("n3 "))
    });
    assert_eq!(dev.said("resign", &["3"]), (Some(0), "n3 leads no more\n".to_owned()));
    eventually("nobody leads in its place", || {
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
fn nobody_has_to_take_what_it_prints() {
    unheard::check(BULLY, 1);
}

/// What it ends with, and what it says on standard output and on standard error.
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
    Process(command.spawn().expect("it starts"))
}

/// The other spans go with it.
#[test]
fn a_short_timeout_asks_for_no_other_setting() {
    let (port, directory) = (first_port(12_100), tempdir());
    let (nodes, data) = (format!("1=127.0.0.1:{port}"), directory.path().to_str().expect("text"));
    let node = ["run", "--id", "1", "--cluster", "tests", "--nodes", &nodes, "--data", data];
    let _node = start(&[&node[..], &["--timeout", "60ms", "--heartbeat", "20ms"]].concat());
    let asked = run(&["leader", "--cluster", "tests", "--nodes", &nodes, "--timeout", "1m"]);
    assert_eq!(asked, (Some(0), "n1 leads, epoch 1\n".to_owned(), String::new()));
}

/// However long it may wait: a leader that hangs is passed over.
#[test]
fn who_takes_over_from_a_leader_that_hangs_is_told() {
    let (port, directory) = (first_port(12_200), tempdir());
    let nodes = [1, 2, 3].map(|id| format!("{id}=127.0.0.1:{}", port + id - 1)).join(",");
    let [_first, _second, third] = ["1", "2", "3"].map(|id| {
        let data = directory.path().join(id);
        std::fs::create_dir(&data).expect("it can be made");
        let data = data.to_str().expect("text");
        let cluster = ["--cluster", "tests", "--nodes", &nodes];
        start(&[&["run", "--id", id, "--data", data], &cluster[..]].concat())
    });
    let watch = ["watch", "--cluster", "tests", "--nodes", &nodes, "--timeout", "1h"];
    let mut watch = start(&watch);
    let said = listen(watch.0.stdout.take().expect("it is piped"));
    let says = |leads: &str| {
        eventually(&format!("it does not say {leads:?}"), || {
            let said = said.lock().expect("nobody panics");
            said.lines().next_back()?.starts_with(leads).then_some(())
        });
    };
    says("n3 leads, epoch ");
    let id = third.0.id().to_string();
    let sent = Command::new("kill").args(["-s", "STOP", &id]).status().expect("kill starts");
    assert!(sent.success());
    says("n2 leads, epoch ");
}

/// Once, though it asks again and again.
#[test]
fn why_no_leader_is_reached_is_told() {
    let (port, directory) = (first_port(12_500), tempdir());
    let (nodes, data) = (format!("1=127.0.0.1:{port}"), directory.path().to_str().expect("text"));
    let cluster = ["--cluster", "tests", "--nodes", &nodes];
    let watch = ["watch", "--timeout", "100ms", "--every", "1ms"];
    let mut watch = start(&[&watch[..], &cluster].concat());
    let said = listen(watch.0.stdout.take().expect("it is piped"));
    let says = |words: &str| {
        eventually(&format!("it does not say {words:?}"), || {
            said.lock().expect("nobody panics").contains(words).then_some(())
        });
    };
    says("no node that leads was reached; n1: ");
    let _node = start(&[&["run", "--id", "1", "--data", data], &cluster[..]].concat());
    says("n1 leads, epoch 1\n");
    let said = said.lock().expect("nobody panics").clone();
    // It would be another one each time.
    assert!(!said.contains(" within "), "{said}");
}

/// Once, though more than one part of the program has to do with it.
#[test]
fn an_address_in_use_is_named() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("some port is free");
    let (address, directory) = (taken.local_addr().expect("it is bound"), tempdir());
    let (nodes, data) = (format!("1={address}"), directory.path().to_str().expect("text"));
    let (code, _, said) =
        run(&["run", "--id", "1", "--cluster", "tests", "--nodes", &nodes, "--data", data]);
    let expected =
        format!("bully: cannot listen on {address}: Address already in use (os error 98)\n");
    assert_eq!((code, said), (Some(1), expected));
}

/// The others are not left to themselves.
#[test]
fn dev_ends_when_a_node_does_not_start() {
    let (port, directory) = (first_port(11_800).to_string(), tempdir());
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
