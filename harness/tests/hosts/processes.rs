//! Tests of process and disk faults.

use std::assert_matches;
use std::time::Duration;

use cluster::{ClockFault, Cluster as _, Damage, DiskFault, Fault, NoAnswer, NodeId, NodeState};
use harness::operations::{Op, Outcome};
use harness::processes::{Cluster, Kind};
use harness::system::SystemUnderTest as _;

use crate::probe::Probe;
use crate::{TIMEOUT, ask, kinds, n, namespaces, start, until};

#[track_caller]
fn write(cluster: &mut Cluster<Probe>, node: NodeId, value: u64) {
    let op = Op::Write { key: 1, value, ticket: None };
    let done = ask(cluster, node, op, TIMEOUT).map(|it| it.outcome);
    assert_eq!(done, Some(Ok(Ok(Outcome::Written))));
}

#[track_caller]
fn reads(cluster: &mut Cluster<Probe>, node: NodeId, value: Option<u64>) {
    // A node that has just started may not be listening yet.
    let read = until("it reads", || {
        let read = ask(cluster, node, Op::read(1), TIMEOUT)?;
        (read.outcome != Err(NoAnswer::Unreachable)).then_some(read.outcome)
    });
    assert_eq!(read, Ok(Ok(Outcome::Value(value))));
}

#[test]
fn killed_node_is_down_and_restarts_with_its_files() {
    for kind in kinds() {
        let mut cluster = start(kind, 2, false);
        let node = n(2);
        write(&mut cluster, node, 7);
        cluster.inject(&Fault::Crash { node }).expect("it can be killed");
        assert_eq!(cluster.state(node), NodeState::Down);
        let read = ask(&mut cluster, node, Op::read(1), TIMEOUT).map(|it| it.outcome);
        assert_eq!(read, Some(Err(NoAnswer::Unreachable)), "{kind}");
        cluster.inject(&Fault::Restart { node }).expect("it can be started");
        reads(&mut cluster, node, Some(7));
        assert_matches!(cluster.state(node), NodeState::Up(_));
        cluster.inject(&Fault::PowerLoss).expect("all can be killed");
        for node in [n(1), n(2)] {
            assert_eq!(cluster.state(node), NodeState::Down, "{kind}");
        }
    }
}

#[test]
fn paused_node_does_not_reply_until_resumed() {
    for kind in kinds() {
        let mut cluster = start(kind, 1, false);
        let node = n(1);
        write(&mut cluster, node, 7);
        cluster.inject(&Fault::Pause { node }).expect("it can be stopped");
        assert_eq!(cluster.state(node), NodeState::Paused);
        let late = ask(&mut cluster, node, Op::read(1), Duration::from_millis(300));
        assert!(late.is_none(), "{kind}: {late:?}");
        cluster.inject(&Fault::Resume { node }).expect("it can be resumed");
        reads(&mut cluster, node, Some(7));
    }
}

/// Killing a paused node clears the pause.
#[test]
fn node_killed_while_paused_restarts_unpaused() {
    let mut cluster = start(Kind::Loopback, 1, false);
    let node = n(1);
    for fault in [Fault::Pause { node }, Fault::Crash { node }, Fault::Restart { node }] {
        cluster.inject(&fault).expect("the fault is supported");
    }
    reads(&mut cluster, node, None);
    assert_matches!(cluster.state(node), NodeState::Up(_));
}

#[test]
fn wiped_node_loses_its_files() {
    for small_disks in [false, true] {
        for kind in kinds() {
            let mut cluster = start(kind, 2, small_disks);
            write(&mut cluster, n(1), 7);
            write(&mut cluster, n(2), 8);
            cluster.inject(&Fault::Wipe { node: n(1) }).expect("it can be wiped");
            assert_eq!(cluster.state(n(1)), NodeState::Down);
            cluster.inject(&Fault::Restart { node: n(1) }).expect("it can be started");
            reads(&mut cluster, n(1), None);
            reads(&mut cluster, n(2), Some(8));
        }
    }
}

/// A full disk rejects writes but still serves reads. Writes succeed again once space is freed.
#[test]
fn full_disk_rejects_writes_until_space_is_freed() {
    let Some(kind) = namespaces() else { return };
    let mut cluster = start(kind, 2, true);
    let (node, other) = (n(1), n(2));
    write(&mut cluster, node, 7);
    let disk = |full| Fault::Disk { node, disk: DiskFault { full, ..DiskFault::default() } };
    cluster.inject(&disk(true)).expect("it can be filled");
    // An empty disk can have one page left, the minimum size of a file, so keep writing until the node dies.
    until("the node dies of the full disk", || {
        if cluster.state(node) == NodeState::Down {
            return Some(());
        }
        ask(&mut cluster, node, Op::Write { key: 2, value: 1, ticket: None }, TIMEOUT);
        None
    });
    let said = cluster.said().into_iter().find(|(id, _)| *id == node).expect("it is a member").1;
    assert!(said.contains("No space left"), "{said}");
    write(&mut cluster, other, 9);
    cluster.inject(&Fault::Restart { node }).expect("it can be started");
    reads(&mut cluster, node, Some(7));
    cluster.inject(&disk(false)).expect("space can be freed");
    write(&mut cluster, node, 8);
    reads(&mut cluster, node, Some(8));
}

/// An unsupported fault is rejected instead of being ignored.
#[test]
fn unsupported_faults_are_rejected() {
    for kind in kinds() {
        let mut cluster = start(kind, 1, false);
        let node = n(1);
        let sound = DiskFault::default();
        let disk = |disk| Fault::Disk { node, disk };
        for fault in [
            disk(DiskFault { slow: Duration::from_millis(1), ..sound }),
            disk(DiskFault { stalled: true, ..sound }),
            disk(DiskFault { torn: true, ..sound }),
            // This fault requires small disks, which this cluster does not have.
            disk(DiskFault { full: true, ..sound }),
            Fault::Clock { node, clock: ClockFault { drift_ppm: 1, jump_nanos: 0 } },
            Fault::CrashAfter { node, effects: 1 },
            Fault::Rot { node, at_ppm: 0, damage: Damage::Flip },
        ] {
            cluster.inject(&fault).expect_err("the fault is unsupported");
        }
        for fault in [disk(sound), Fault::Clock { node, clock: ClockFault::default() }] {
            cluster.inject(&fault).expect("clearing a fault is supported");
        }
        reads(&mut cluster, node, None);
    }
}
