//! Tests of `Candidate::builder`.

use bully::{Candidate, Config};
use testkit::LONG;
#[cfg(feature = "net")]
use {cluster::NodeId, testkit::Ports};

#[test]
fn tokens_increase_across_restarts_in_a_directory() {
    let root = tempfile::tempdir().unwrap();
    let tokens = [(); 2].map(|()| {
        let builder = Candidate::builder("workers", Config::default()).directory(root.path());
        let (candidate, _nodes) = builder.start(3).unwrap();
        candidate.campaign().wait_for(LONG).expect("the candidate wins").unwrap().token()
    });
    assert!(tokens[0] < tokens[1], "{tokens:?}");
}

#[test]
#[cfg(feature = "net")]
fn joining_node_becomes_a_voter_and_can_lead() {
    let (root, ports) = (tempfile::tempdir().unwrap(), Ports::reserve(2).unwrap());
    let at =
        |name| Candidate::builder("workers", Config::default()).directory(root.path().join(name));
    let _first = at("1").serve(NodeId::new(1), &format!("1={}", ports.address(0))).unwrap();
    let own = format!("1={},2={}", ports.address(0), ports.address(1));
    let (candidate, _second) =
        at("2").serve_with(NodeId::new(2), &own, |it| it.join(ports.address(0))).unwrap();
    assert!(candidate.campaign().wait_for(LONG).expect("the candidate wins").is_ok());
}

#[test]
#[cfg(feature = "net")]
fn founder_still_leads_after_a_restart_with_a_cluster_to_join() {
    let (root, ports) = (tempfile::tempdir().unwrap(), Ports::reserve(2).unwrap());
    let at =
        |name| Candidate::builder("workers", Config::default()).directory(root.path().join(name));
    let nodes = format!("1={},2={}", ports.address(0), ports.address(1));
    let _first = at("1").serve(NodeId::new(1), &nodes).unwrap();
    for joins in [false, true] {
        let started = at("2").serve_with(NodeId::new(2), &nodes, |it| {
            if joins { it.join(ports.address(0)) } else { it }
        });
        let (candidate, _second) = started.unwrap();
        assert!(candidate.campaign().wait_for(LONG).expect("the candidate wins").is_ok());
    }
}
