//! Tests of `--priorities`, `--no-preemption` and `--candidates`.

use std::time::Duration;

use bully::{Candidate, CandidateError, Election};
use cluster::NodeId;
use tempfile::TempDir;
use testkit::{LONG, Ports, Process, ProcessExt, Signal, eventually};

use crate::{run, start, tempdir};

/// The addresses and data directories of three nodes.
struct Nodes {
    ports: Ports,
    directory: TempDir,
}

impl Nodes {
    fn new() -> Self {
        Self { ports: Ports::reserve(3).expect("free ports"), directory: tempdir() }
    }

    fn start(&self, id: &str, flags: &[&str]) -> Process {
        let data = self.directory.path().join(id);
        std::fs::create_dir_all(&data).expect("mkdir succeeds");
        let node = ["run", "--id", id, "--data", data.to_str().expect("text")];
        start(&[&node[..], &["--cluster", "tests", "--nodes", &self.ports.nodes()], flags].concat())
    }

    fn election(&self) -> Election {
        Election::connect_to("tests", &self.ports.nodes()).expect("valid").with_timeout(LONG)
    }

    fn candidate(&self, id: u32) -> Candidate {
        Candidate::connect_to("tests", &self.ports.nodes(), NodeId::new(id))
            .expect("valid")
            .with_timeout(LONG)
    }
}

#[test]
fn priorities_apply_with_and_without_the_candidates_flag_and_campaigning_requires_it() {
    let nodes = Nodes::new();
    let _processes = [
        nodes.start("1", &["--priorities", "1=10, n2=5"]),
        nodes.start("2", &["--priorities", "1=10,2=5", "--candidates"]),
        nodes.start("3", &["--priorities", "1=10,2=5"]),
    ];
    let election = nodes.election();
    eventually("n2 does not follow n1", || {
        election.belief(NodeId::new(2)).wait().ok()?.leader.filter(|leader| leader.get() == 1)
    });
    let candidate = nodes.candidate(1).with_timeout(Duration::from_millis(200));
    eventually("the error does not name the cause", || {
        (candidate.campaign().wait().err()? == CandidateError::Unsupported).then_some(())
    });
}

#[test]
fn leader_without_preemption_hands_over_on_sigterm_only_after_its_guard_is_dropped() {
    let nodes = Nodes::new();
    let flags = ["--candidates", "--no-preemption", "--timeout", "5s"];
    let mut processes = ["1", "2", "3"].map(|id| nodes.start(id, &flags));
    let guard = nodes.candidate(2).campaign().wait_for(LONG).expect("in time").expect("elected");
    let mut successor = nodes.candidate(3).campaign();
    // With preemption, n3 would challenge after one timeout.
    assert_eq!(guard.lost().wait_for(Duration::from_secs(7)), None);

    let leader = &mut processes[1];
    leader.signal(Signal::TERM);
    assert_eq!(guard.lost().wait_for(LONG), Some(CandidateError::SteppedDown));
    assert!(successor.wait_for(Duration::from_millis(500)).is_none());
    let token = guard.token();
    drop(guard);
    assert!(successor.wait_for(LONG).expect("in time").expect("elected").token() > token);
    assert!(leader.wait().success());
}

#[test]
fn invalid_priorities_are_named_in_the_error() {
    let directory = tempdir();
    let node = ["run", "--id", "1", "--cluster", "tests", "--nodes", "1=127.0.0.1:1", "--data"];
    for (priorities, expected) in [
        ("1", "\"1\" is not ID=PRIORITY"),
        ("1=-1", "\"1=-1\" is not ID=PRIORITY"),
        ("1=1,1=2", "n1 is listed twice"),
        ("2=1", "priorities is n2"),
    ] {
        let rest = [directory.path().to_str().expect("text"), "--priorities", priorities];
        let (code, _, said) = run(&[&node[..], &rest].concat());
        assert!(code == Some(2) && said.contains(expected), "{code:?}: {said}");
    }
}
