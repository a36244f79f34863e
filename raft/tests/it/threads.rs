//! Tests that need real threads. They wait for conditions with a deadline, and never sleep.

use std::assert_matches;
use std::time::{Duration, Instant};

use cluster::threads::{Options, Threads};
use cluster::{Cluster, Fault, Members, NodeId};
use raft::{LogIndex, Raft, Reply, Request};

use crate::journal::Journal;
use crate::sim_cluster::config;

const LIMIT: Duration = Duration::from_secs(10);

fn start(nodes: usize) -> Threads<Raft<Journal>> {
    // A long timeout keeps a busy machine from deposing the leader during a write.
    let timeout = Duration::from_millis(500)..=Duration::from_secs(1);
    let config = config().with_election_timeout(timeout);
    Threads::start(config, Members::first(nodes).unwrap(), Options::default()).unwrap()
}

#[track_caller]
fn await_leader(cluster: &mut Threads<Raft<Journal>>) -> NodeId {
    let deadline = Instant::now() + LIMIT;
    loop {
        let members = cluster.members().to_vec();
        if let Some(&leader) = members.iter().find(|&&id| cluster.state(id).leads()) {
            return leader;
        }
        assert!(Instant::now() < deadline, "no leader");
        std::thread::yield_now();
    }
}

#[test]
fn writes_and_reads_continue_after_a_leader_crash() {
    let mut cluster = start(3);
    let client = cluster.caller();
    for value in 0..100 {
        let reply = client.ask(Request::Write(value), LIMIT).wait().unwrap().unwrap();
        assert_matches!(reply, Reply::Written { output, .. } if output == value as usize);
    }
    let leader = await_leader(&mut cluster);
    cluster.inject(&Fault::Crash { node: leader }).unwrap();
    let reply = client.ask(Request::Read(()), LIMIT).wait().unwrap().unwrap();
    assert_matches!(&reply, Reply::Answer(values) if values.len() == 100);
    client.ask(Request::Write(100), LIMIT).wait().unwrap().unwrap();
    cluster.inject(&Fault::Restart { node: leader }).unwrap();
    let deadline = Instant::now() + LIMIT;
    let committed = Request::Committed { from: LogIndex::ZERO, max: usize::MAX };
    let values = loop {
        let reply = client.call(leader, committed.clone(), LIMIT).wait().unwrap().unwrap();
        let Reply::Committed(entries) = reply else { panic!("{reply:?}") };
        let values: Vec<u64> =
            entries.iter().filter_map(|entry| entry.payload.command().copied()).collect();
        if values.len() > 100 {
            break values;
        }
        assert!(Instant::now() < deadline, "it did not catch up: {values:?}");
    };
    assert_eq!(values, (0..=100).collect::<Vec<_>>());
    cluster.shutdown();
}

#[test]
fn concurrent_clients_have_each_write_applied_once() {
    let cluster = start(5);
    let client = |number: u64| {
        let caller = cluster.caller();
        let write = move |value| match caller.ask(Request::Write(value), LIMIT).wait().unwrap() {
            Ok(Reply::Written { output, .. }) => output,
            other => panic!("{other:?}"),
        };
        std::thread::spawn(move || (number * 1000..).take(200).map(write).collect::<Vec<_>>())
    };
    let clients: Vec<_> = (0..8).map(client).collect();
    let mut places: Vec<_> = clients.into_iter().flat_map(|it| it.join().unwrap()).collect();
    places.sort_unstable();
    assert_eq!(places, (0..1600).collect::<Vec<_>>());
    cluster.shutdown();
}
