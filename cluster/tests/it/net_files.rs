//! Tests a server under a low limit on open files.

use std::fs::File;
use std::process::Command;

use cluster::Port as _;
use cluster::net::Reason;
use rlimit::Resource;

use crate::net::{ask, remote, servers};
use crate::net_hostile::{CLIENT, admitted, connect, hello};
use crate::scribe::{Answer, Ask, n};

/// The environment variable that marks a child process running a single test.
const ALONE: &str = "CLUSTER_TEST_ALONE";

/// Returns `true` in a child process that runs only `test`. Otherwise runs `test` in such a child, asserts that it
/// passes, and returns `false`.
///
/// The limit on open files applies to the whole process, so these tests need their own processes.
#[track_caller]
fn is_alone(test: &str) -> bool {
    if std::env::var_os(ALONE).is_some() {
        return true;
    }
    let this = std::env::current_exe().expect("it has a path");
    let test = format!("net_files::{test}");
    let output = Command::new(this).args(["--exact", &test]).env(ALONE, "1").output();
    let output = output.expect("it starts");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && said.contains("1 passed"), "{said}");
    false
}

fn let_be_open(files: u64) {
    let (_, hard) = Resource::NOFILE.get().expect("there is a limit");
    Resource::NOFILE.set(files, hard).expect("within the hard limit");
}

/// A node would go down if no file descriptor were left for its journal.
#[test]
fn client_limit_reserves_file_descriptors_for_the_node() {
    if !is_alone("client_limit_reserves_file_descriptors_for_the_node") {
        return;
    }
    let_be_open(60);
    let (_servers, nodes) = servers(1);
    // Raise the limit again, because this process holds both ends of each connection.
    let_be_open(1000);
    let clients: Vec<_> = (0..30).map(|_| remote(&nodes)).collect();
    for client in &clients {
        assert_eq!(ask(&**client, 1, Ask::Count), Ok(Answer::Count(0)));
    }
    let late = remote(&nodes);
    assert!(ask(&*late, 1, Ask::Count).is_err());
    let obstacle = late.obstacle(n(1)).expect("it is refused");
    assert!(obstacle.ends_with("refused: 30 clients are connected"), "{obstacle}");
}

#[test]
fn silent_connection_is_evicted_when_file_descriptors_run_out() {
    if !is_alone("silent_connection_is_evicted_when_file_descriptors_run_out") {
        return;
    }
    let_be_open(100);
    let (servers, nodes) = servers(1);
    let _silent: Vec<_> = (0..3).map(|_| connect(&servers[0])).collect();
    let client = remote(&nodes);
    // This client connected last, so its reply proves that the silent connections have been accepted.
    assert_eq!(ask(&*client, 1, Ask::Count), Ok(Answer::Count(0)));
    let mut files: Vec<_> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
    drop(files.pop().expect("some were left"));
    // The client end of this connection takes the last file descriptor.
    let _late = admitted(&servers[0], &hello("orders", 1, CLIENT));
    assert!(servers[0].refused(Reason::Full) > 0, "no connection was evicted");
}
