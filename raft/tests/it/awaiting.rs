//! Awaiting events, failures and shutdowns.

use std::time::Duration;

use cluster::{Cluster, DiskFault, FailureCause, Fault, LeadershipChanges, NodeId};
use raft::Group;

use crate::counter::{Command, Counter};

/// Runs `test` on another thread, with a deadline.
fn run(test: impl Future<Output = ()> + Send + 'static) {
    let (sender, done) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        pollster::block_on(test);
        sender.send(())
    });
    done.recv_timeout(Duration::from_secs(120)).expect("the test completes");
}

/// Waits until the node knows a leader other than `old`.
async fn next_leader(changes: &mut LeadershipChanges, old: Option<NodeId>) -> NodeId {
    loop {
        let state = changes.next().await.expect("the node is running");
        match state.standing().and_then(|standing| standing.leader) {
            Some(leader) if Some(leader) != old => return leader,
            _ => {}
        }
    }
}

#[test]
fn streams_follow_a_failover() {
    run(async {
        let mut group = Group::builder(Counter::default()).start().unwrap();
        for &node in group.members() {
            next_leader(&mut group.leadership(node), None).await;
        }
        let old = next_leader(&mut group.leadership(NodeId::new(1)), None).await;
        let survivor = *group.members().iter().find(|&&node| node != old).unwrap();
        let mut changes = group.leadership(survivor);
        group.cluster().inject(&Fault::Crash { node: old }).unwrap();
        assert!(group.members().contains(&next_leader(&mut changes, Some(old)).await));
        group.shutdown_async().await;
        assert_eq!(changes.next().await, Some(cluster::NodeState::Down));
    });
}

#[test]
fn full_disk_fails_the_node() {
    run(async {
        let mut group = Group::builder(Counter::default()).nodes(1).start().unwrap();
        let disk = DiskFault { full: true, ..DiskFault::default() };
        group.cluster().inject(&Fault::Disk { node: NodeId::new(1), disk }).unwrap();
        let handle = group.handle();
        let _call = handle.write(Command::Increment);
        let failure = group.failed().await;
        assert!(matches!(failure.cause, FailureCause::Storage(_)), "{failure}");
    });
}
