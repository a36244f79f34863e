//! Tests of the stored formats.

use cluster::{Cluster, Extended, Node};
use raft::{LogIndex, Part, Snapshot, StateMachine};
use serde::Serialize;

use super::world::{SECOND, acquire, record, simulate};
use crate::service::protocol::Update;
use crate::service::state::{ServiceCommand, ServiceSnapshot, ServiceState};
use crate::{Config, LockNode, LogTime, Request, ServiceNode, TableSnapshot};

/// Returns the encoded responses and disks after each request of a workload that includes snapshots.
fn transcript<N>() -> Vec<u8>
where
    N: Node<Config = Config, Request: From<Request>, Response: Serialize, Record: Serialize>,
{
    let (mut sim, mut bytes) = (simulate::<N>(1), Vec::new());
    let nodes = sim.members().to_vec();
    for (step, &node) in nodes.iter().cycle().take(90).enumerate() {
        // The last names exceed the size limit.
        let name = "x".repeat(1 + step / 80 * 5_000);
        sim.submit(node, acquire(&name, &step.to_string(), 20 * SECOND).into());
        let until = sim.now() + SECOND / 20;
        while let Some(completion) = sim.poll(until) {
            postcard::to_extend(&completion.outcome, &mut bytes).unwrap();
        }
        postcard::to_extend(sim.durable(node), &mut bytes).unwrap();
    }
    let gauges = sim.node(nodes[0]).unwrap().gauges();
    assert!(gauges.iter().any(|&(name, count)| name == "snapshots taken" && count > 0));
    bytes
}

#[test]
fn cluster_without_records_writes_the_released_formats() {
    assert!(transcript::<ServiceNode>() == transcript::<LockNode>());
}

#[test]
fn encodings_of_updates_and_snapshots_are_stable() {
    let mut state = ServiceState::from(Config::default().table());
    let write = Update::Write { writes: vec![record("a", 0, &[6])], topics: vec![9] };
    let ttl = std::time::Duration::from_nanos(20);
    for (update, encoding) in [
        (Update::Enable, &[0][..]),
        (Update::Open { ttl, client: Some(7) }, &[2, 0, 20, 1, 7]),
        (write, &[1, 1, 1, b'a', 0, 1, 1, 1, 6, 1, 9]),
        (Update::Renew(6), &[3, 6]),
        (Update::Close(8), &[4, 8]),
    ] {
        let command =
            ServiceCommand { at: LogTime::from_nanos(5), action: Extended::Extension(update) };
        assert_eq!(postcard::to_vec(&command).unwrap(), [&[5, 127], encoding].concat());
        state.apply(LogIndex::ZERO, &command);
    }
    let (table, records, sessions) =
        ([7, 5, 2, 0, 0, 0, 0, 0], [1, 1, b'a', 2, 1, 1, 1, 6], [1, 6, 0, 20, 25, 1, 7]);
    let bytes = [&[0xff; 10][..], &table, &records, &sessions, &[0]].concat();
    assert!(TableSnapshot::restore(&mut Config::default().table(), &bytes).is_err());
    assert_eq!(ServiceSnapshot::take(&state).read(usize::MAX), Part::Bytes(bytes));
}
