//! Speculative reads: a read contacts only as many replicas as it needs, and contacts another if a replica is slow.

use std::assert_matches;
use std::time::Duration;

use cluster::NodeId;
use quorum::{Config, Message, Reply, Request};

use crate::rig::{Rig, n};
use crate::wire::{all, among, dropping, sent_to};

const MILLI: Duration = Duration::from_millis(1);

fn filled(config: Config) -> Rig {
    let mut rig = Rig::new(config.with_speculative_reads(true), 3);
    rig.done(n(1), Request::put("key", "value"));
    rig
}

/// Returns the destinations of the `Read` messages in flight.
fn asked(rig: &Rig) -> Vec<NodeId> {
    let reads = rig.wire.iter().filter(|it| matches!(it.message, Message::Read { .. }));
    reads.map(|letter| letter.to).collect()
}

/// Reads through n1, with the latency that `takes` returns for the contacted replica. Returns the replica contacted
/// first.
fn read_taking(rig: &mut Rig, takes: impl Fn(NodeId) -> Duration) -> NodeId {
    let read = rig.request(n(1), Request::get("key"));
    let first = asked(rig)[0];
    rig.pass(takes(first));
    rig.deliver(all);
    assert_matches!(rig.answer(read), Some(Ok(Reply::Value { value: Some(_), .. })));
    first
}

#[test]
fn read_contacts_the_local_replica_and_one_other() {
    let mut rig = filled(Config::default());
    let read = rig.request(n(1), Request::get("key"));
    assert_eq!(asked(&rig).len(), 1);
    rig.deliver(all);
    assert!(rig.answer(read).is_some());
    assert_eq!(rig.gauge(n(1), "operations"), 0, "the read does not wait for a third replica");
}

/// Returns `true` if a read succeeds within 2 ms although the contacted replica has just crashed.
pub(crate) fn survives_a_silent_replica(config: Config) -> bool {
    let mut rig = filled(config);
    let read = rig.request(n(1), Request::get("key"));
    rig.crash(asked(&rig)[0]);
    rig.pass(2 * MILLI);
    rig.deliver(all);
    rig.is_done(read)
}

#[test]
fn speculative_read_completes_within_two_milliseconds_if_a_replica_is_silent() {
    assert!(survives_a_silent_replica(Config::default()));
}

#[test]
fn silent_replica_is_not_contacted_first_by_the_next_read() {
    let mut rig = filled(Config::default());
    rig.request(n(1), Request::get("key"));
    let silent = asked(&rig)[0];
    rig.pass(2 * MILLI);
    rig.deliver(dropping(sent_to(silent)));
    assert_ne!(read_taking(&mut rig, |_| Duration::ZERO), silent);
}

#[test]
fn reads_prefer_the_faster_replica_and_wait_for_its_usual_latency() {
    let mut rig = filled(Config::default());
    let takes = |node| if node == n(2) { 20 * MILLI } else { 5 * MILLI };
    (0..50).for_each(|_| _ = read_taking(&mut rig, takes));
    let before = rig.gauge(n(1), "speculations");
    assert!((0..50).all(|_| read_taking(&mut rig, takes) == n(3)));
    assert_eq!(rig.gauge(n(1), "speculations"), before, "5 ms is the usual latency of n3");
    read_taking(&mut rig, |_| 15 * MILLI);
    assert_eq!(rig.gauge(n(1), "speculations"), before + 1);
}

#[test]
fn speculative_read_that_finds_two_versions_writes_back_the_newer_and_completes() {
    let mut rig = filled(Config::default().with_hints_max(0));
    rig.send(n(2), Request::put("key", "newer"), among(&[n(2), n(3)]));
    assert_eq!(rig.read(n(1), "key", all), "newer");
    assert_eq!(rig.entry(n(1), "key").value, Some("newer".into()));
    assert_eq!(rig.gauge(n(1), "operations"), 0);
}
