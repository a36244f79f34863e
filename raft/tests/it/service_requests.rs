//! Tests of the limits and timers of backups and watches.

use std::assert_matches;

use cluster::Extended;
use raft::backup::{Reply, Request};
use raft::service::{ServiceReply, ServiceRequest};
use raft::{Config, Error, LogIndex, StateMachine};

use crate::counter::{Command, Counter};
use crate::service_cluster::Services;
use crate::sim_cluster::{MILLI, SECOND};
use crate::tape::Tapes;

/// Checks the exports of a node whose snapshot is `state`, in chunks of two bytes.
fn check_exports<S: StateMachine>(mut nodes: Services<S>, state: &[u8]) {
    let begin = |nodes: &mut Services<S>| match nodes.backup(Request::Begin) {
        Reply::Begun { export, manifest } => {
            assert_eq!(manifest.position, nodes.node(1).raft().last());
            Some(export)
        }
        _ => None,
    };
    let begun = nodes.clock;
    let [export, idle, closed, _] = [(); 4].map(|()| begin(&mut nodes).unwrap());
    assert!(nodes.clock.since(begun) < 200 * MILLI, "a backup does not wait for a timer");
    assert_eq!(begin(&mut nodes), None);
    assert_eq!(nodes.backup(Request::Close { export: closed }), Reply::Closed);
    assert_eq!(nodes.backup(Request::Read { export: closed, offset: 0 }), Reply::Gone);
    assert!(begin(&mut nodes).is_some());
    let beyond = nodes.backup(Request::Read { export, offset: 3 });
    assert_matches!(beyond, Reply::Gone | Reply::Refused(_));
    for (offset, pause) in [(0, 0), (0, 59), (2, 2), (2, 0), (4, 0)] {
        nodes.run(pause * SECOND);
        let expected = Reply::Data(state[offset..state.len().min(offset + 2)].into());
        assert_eq!(nodes.backup(Request::Read { export, offset: offset as u64 }), expected);
    }
    for _ in 0..2 {
        assert_eq!(nodes.backup(Request::Read { export, offset: state.len() as u64 }), Reply::End);
    }
    assert_eq!(nodes.backup(Request::Read { export: idle, offset: 0 }), Reply::Gone);
}

#[test]
fn node_serves_four_backups_repeats_lost_chunks_and_discards_idle_backups() {
    let config = Config::new(Counter { count: 9, bytes: vec![5, 6, 7] });
    check_exports(Services::led(1, config.with_chunk_bytes(2)), &[9, 3, 5, 6, 7]);
    for (stamps, state) in [(false, &b"abcde"[..]), (true, b"abcdef")] {
        let mut nodes = Services::led(1, Tapes::new(stamps).1.with_chunk_bytes(2));
        nodes.write(state.iter().copied());
        check_exports(nodes, state);
    }
}

fn watch<Q>(after: u64) -> ServiceRequest<Q> {
    ServiceRequest::Watch(LogIndex::new(after))
}

#[test]
fn idle_watch_is_held_for_half_a_second_and_an_isolated_node_redirects_it() {
    let mut nodes = Services::led(3, Config::new(Counter::default()).with_pending_max(1));
    nodes.isolated = Some(3);
    for id in 1..=3 {
        let (begun, held) = (nodes.clock, nodes.ask(id, Extended::Extension(watch(1))));
        assert_matches!(nodes.call(id, watch(1)).into_released(), Ok(Err(Error::Overloaded)));
        match (id, nodes.wait(held).into_released()) {
            (1 | 2, Err(ServiceReply::Applied(new, at))) if new.is_empty() && at.get() == 1 => {}
            (3, Ok(Err(Error::NotLeader { leader: None }))) => {}
            other => panic!("{other:?}"),
        }
        assert_eq!(nodes.clock.since(begun), SECOND / 2);
    }
}

#[test]
fn follower_that_receives_only_heartbeats_redirects_a_watch() {
    let mut nodes = Services::led(3, Config::new(Counter::default()).with_inflight_max(1));
    nodes.muted = Some(3);
    nodes.write(vec![Command::Increment; 5]);
    let applied = nodes.gauges("applied");
    assert!(applied[2] < applied[0], "{applied:?}");
    let reply = nodes.call(3, watch(applied[2] + 1)).into_released();
    assert_matches!(reply, Ok(Err(Error::NotLeader { leader: Some(_) })));
}

#[test]
fn watch_returns_bounded_batches_from_the_oldest_retained_entry() {
    let config = Config::new(Counter::default()).with_snapshot_every(10).with_keep_behind(4);
    let mut nodes = Services::led(1, config.with_append_bytes_max(24));
    nodes.write(vec![Command::Increment; 9]);
    nodes.run(SECOND);
    let replies = [5, 6, 9].map(|after| match nodes.call(1, watch(after)).into_released() {
        Err(ServiceReply::Applied(commands, upto)) => Ok((commands.len(), upto.get())),
        Err(ServiceReply::Compacted(oldest)) => Err(oldest.get()),
        other => panic!("{other:?}"),
    });
    assert_eq!(replies, [Err(6), Ok((3, 9)), Ok((1, 10))]);
}
