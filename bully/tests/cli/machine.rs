//! Tests of the program's integration with environment variables, systemd and the shell.

use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};
use std::time::Instant;

use testkit::{LONG, Port, Process, ProcessExt, Signal, eventually, listen};

use crate::{BULLY, run, tempdir};

/// Also checks that the node and its clients read the cluster's name and addresses from the environment.
#[test]
fn node_notifies_systemd_of_readiness_leader_and_shutdown() {
    let (port, directory) = (Port::reserve().expect("a free port"), tempdir());
    let socket = directory.path().join("notify");
    let manager = UnixDatagram::bind(&socket).expect("a socket");
    manager.set_read_timeout(Some(LONG)).expect("a timeout");
    let hears = |expected: &str| {
        let mut notice = [0; 1024];
        let deadline = Instant::now() + LONG;
        loop {
            assert!(Instant::now() < deadline, "{expected}");
            let length = manager.recv(&mut notice).expect(expected);
            if String::from_utf8_lossy(&notice[..length]).lines().any(|line| line == expected) {
                return;
            }
        }
    };
    let program = |words: &[&str]| {
        let mut command = Command::new(BULLY);
        command.args(words).env("NOTIFY_SOCKET", &socket).env("COORD_CLUSTER", "tests");
        command.env("WATCHDOG_USEC", "1000").env_remove("WATCHDOG_PID");
        command.env("COORD_NODES", format!("1=127.0.0.1:{port}"));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        command
    };
    let data = directory.path().join("n1");
    std::fs::create_dir(&data).expect("mkdir succeeds");
    let data = data.to_str().expect("text");
    let mut node = Process::start(&mut program(&["run", "--id", "1", "--data", data]));
    hears("READY=1");
    hears("STATUS=n1 leads");
    hears("WATCHDOG=1");
    let leader = program(&["leader"]).output().expect("it starts");
    assert_eq!(String::from_utf8_lossy(&leader.stdout), "n1 leads, epoch 1\n");
    assert!(program(&["status"]).output().expect("it starts").status.success());
    node.signal(Signal::TERM);
    hears("STOPPING=1");
    assert!(node.wait().success());
}

#[test]
fn completions_and_man_pages_list_the_commands() {
    let check = |words: &[&str], expected: &str| {
        let (code, said, _) = run(words);
        assert!(code == Some(0) && said.contains(expected), "{expected:?} in {said}");
    };
    check(&["completions", "bash"], "resign");
    check(&["man"], "bully\\-resign(1)");
    check(&["man", "resign"], ".TH bully-resign 1");
    let (code, _, said) = run(&["man", "nothing"]);
    assert_eq!(code, Some(2), "{said}");
}

#[test]
fn dev_command_picks_free_ports_when_given_port_zero() {
    let mut command = Command::new(BULLY);
    command.args(["dev", "--port", "0"]).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut dev = Process::start(&mut command);
    let said = listen(dev.child().stdout.take().expect("it is piped"));
    eventually("it does not start", || {
        said.lock().expect("not poisoned").contains("End it with Ctrl-C.").then_some(())
    });
}
