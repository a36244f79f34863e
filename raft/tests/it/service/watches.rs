//! The client's side of watches. The failure suite checks the nodes' replies under faults.

use std::assert_matches;

use cluster::call::Call;
use raft::service::{Watch, WatchError};
use raft::{Client, LogIndex};
use testkit::LONG;

use super::machine::COUNT;
use super::nodes::{Machine, Nodes};

/// Returns the next command of `watch`, and the watch.
fn next(mut watch: Watch<Machine>) -> (Result<String, WatchError>, Watch<Machine>) {
    let next = async move { (watch.next().await.map(|applied| applied.command), watch) };
    Call::run(next).wait_for(LONG).expect("the watch returns")
}

#[test]
fn watch_continues_on_other_nodes_and_resumes_at_its_position() {
    let mut nodes = Nodes::with_rows(1);
    let (start, _) = nodes.client.read_indexed(COUNT.into()).wait().unwrap();
    let mut watch = nodes.client.watch(start);
    let command = |number| format!("INSERT INTO t (v) VALUES ({number})");
    for place in 0..3 {
        nodes.stop(place);
        nodes.client.write(command(place)).wait().unwrap().unwrap();
        let applied;
        (applied, watch) = next(watch);
        assert_eq!(applied, Ok(command(place)));
        nodes.start(place);
    }
    let mut position = start;
    for place in 0..3 {
        let local = Client::over(nodes.server(place).port().unwrap()).with_timeout(LONG);
        let (applied, watch) = next(local.watch(position));
        assert_eq!(applied, Ok(command(place)));
        position = watch.position();
    }
}

#[test]
fn watch_behind_the_log_fails_and_a_read_gives_a_new_start() {
    let nodes = Nodes::with_rows(100);
    (0..3).for_each(|place| nodes.await_compaction(place));
    let (applied, watch) = next(nodes.client.watch(LogIndex::ZERO));
    assert_matches!(applied, Err(WatchError::Lagged { .. }));
    assert_eq!(watch.position(), LogIndex::ZERO);

    let (index, rows) = nodes.client.read_indexed(COUNT.into()).wait().unwrap();
    assert_eq!(rows, Ok(100));
    nodes.client.write("DELETE FROM t".into()).wait().unwrap().unwrap();
    assert_eq!(next(nodes.client.watch(index)).0.unwrap(), "DELETE FROM t");
}
