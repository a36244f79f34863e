//! Tests of `raft dev`, which runs a cluster in one terminal.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use testkit::{Ports, Process, ProcessExt, Signal, eventually, listen, metrics};

use crate::processes::{answers, in_directory, output, processes_in, raft};

struct Dev {
    process: Process,
    _ports: Ports,
    directory: tempfile::TempDir,
    fronts: Vec<SocketAddr>,
    /// The standard output captured so far.
    said: Arc<Mutex<String>>,
}

fn start(words: &[&str]) -> Dev {
    let ports = Ports::reserve_dev(3).expect("free ports");
    let port = ports.first();
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = raft(["dev", "--port", &port.to_string(), "--data"]);
    command.arg(directory.path()).args(words).stdout(Stdio::piped());
    let mut process = Process::start(&mut command);
    let said = listen(process.child().stdout.take().expect("piped"));
    let fronts = (port..port + 3).map(|port| (Ipv4Addr::LOCALHOST, port).into()).collect();
    let dev = Dev { process, _ports: ports, directory, fronts, said };
    answers(dev.fronts[0], &["SET", "sky", "blue"], "+OK");
    dev.fronts.iter().for_each(|&front| answers(front, &["GET", "sky"], "blue"));
    dev
}

impl Dev {
    /// Waits until the output contains `expected` exactly `times` times.
    #[track_caller]
    fn says(&self, expected: &str, times: usize) {
        let said = || self.said.lock().expect("not poisoned");
        eventually(&format!("the output lacks {expected:?}"), || {
            (said().matches(expected).count() == times).then_some(())
        });
    }
}

/// The nodes exit with `raft dev`, both on Ctrl-C and when it is killed. A graceful shutdown logs no warnings.
#[test]
fn dev_leaves_no_process_behind() {
    for signal in [Signal::INT, Signal::TERM, Signal::KILL] {
        let mut dev = start(&[]);
        assert_eq!(in_directory(dev.directory.path()), 4, "three nodes and their parent");
        dev.process.signal(signal);
        let ended = dev.process.wait();
        assert_eq!(ended.success(), signal != Signal::KILL);
        if ended.success() {
            dev.says(" │ ended\n", 3);
            let said = dev.said.lock().expect("not poisoned");
            let (_, ending) = said.split_once("ending: ").expect("a shutdown message");
            assert!(!ending.contains(" WARN "), "{ending}");
        }
        eventually("nodes are left", || (in_directory(dev.directory.path()) == 0).then_some(()));
    }
}

/// Each surviving node reports the lost connection once and keeps serving. `--restart` restarts the killed node.
#[test]
fn dev_reports_and_restarts_a_killed_node() {
    let dev = start(&["--restart"]);
    let killed = dev.directory.path().join("n2");
    let id = processes_in(&killed).pop().expect("running");
    let sent = std::process::Command::new("kill").arg("-9").arg(&id).status();
    assert!(sent.expect("kill starts").success());
    dev.says("n2 │ died, signal: 9 (SIGKILL); starting it again\n", 1);
    answers(dev.fronts[0], &["SET", "sky", "grey"], "+OK");
    answers(dev.fronts[1], &["GET", "sky"], "grey");
    dev.says("connection lost node=n2 ", 2);
}

#[test]
fn call_latency_is_exported_as_a_histogram() {
    let dev = start(&[]);
    let page = metrics::scrape(dev.fronts[0].port() + 20_000);
    assert!(page.contains("# TYPE raft_call_seconds histogram\n"), "{page}");
    let writes = r#"raft_call_seconds_bucket{group="raft",call="write",le="+Inf"}"#;
    assert!(metrics::value(&page, writes) >= 1.0, "{page}");
}

#[test]
fn error_names_the_port_that_is_in_use() {
    let ports = Ports::reserve_dev(3).expect("free ports");
    let port = ports.first();
    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, port + 10_001)).expect("free port");
    let mut command = raft(["dev", "--port", &port.to_string()]);
    command.stdin(Stdio::null());
    let (ended, said) = output(command);
    assert!(!ended.status.success(), "{said}");
    let number = taken.local_addr().expect("local address").port().to_string();
    assert!(said.contains(&number) && said.contains("--port"), "{said}");
}
