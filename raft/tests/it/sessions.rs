//! Tests of client sessions, which give commands exactly-once semantics (§8 of the paper, §6.3 of the thesis).

use std::time::Duration;

use cluster::RequestId;
use raft::{
    Config, Error, LogIndex, Record, Reply, Request, Sequence, SessionId, Submission, Term,
};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::paper::table;
use crate::sim_cluster::config;

const ALL: [u32; 3] = [1, 2, 3];

fn open(table: &mut ManualCluster, leader: u32) -> SessionId {
    open_among(table, leader, &ALL)
}

/// Opens a session at `leader`, and delivers messages only among `nodes`.
pub(crate) fn open_among(table: &mut ManualCluster, leader: u32, nodes: &[u32]) -> SessionId {
    let request = table.ask(n(leader), Request::Open);
    table.settle(nodes);
    match table.answer(request) {
        Some(Ok(Reply::Opened(session))) => *session,
        other => panic!("expected a session, got {other:?}"),
    }
}

pub(crate) fn submission(
    session: SessionId,
    sequence: u64,
    unanswered: u64,
    command: u64,
) -> Request<Journal> {
    let (sequence, unanswered) = (Sequence::new(sequence), Sequence::new(unanswered));
    Request::Submit(Submission { session, sequence, unanswered, command })
}

/// Submits a command in `session`, delivers all messages, and returns the response of `leader`.
fn submit(
    table: &mut ManualCluster,
    leader: u32,
    session: SessionId,
    (sequence, unanswered, command): (u64, u64, u64),
) -> Result<(LogIndex, usize), Error> {
    let request = table.ask(n(leader), submission(session, sequence, unanswered, command));
    table.settle(&ALL);
    answer(table, request)
}

pub(crate) fn answer(
    table: &ManualCluster,
    request: RequestId,
) -> Result<(LogIndex, usize), Error> {
    match table.answer(request) {
        Some(Ok(Reply::Written { index, output })) => Ok((*index, *output)),
        Some(Err(error)) => Err(*error),
        other => panic!("expected a write response, got {other:?}"),
    }
}

fn heartbeats(table: &mut ManualCluster, leader: u32) {
    for _ in 0..4 {
        table.tick_after(n(leader), Duration::from_millis(50));
        table.settle(&ALL);
    }
    table.assert_safe();
}

/// "If it receives a command whose serial number has already been executed, it responds immediately without
/// re-executing the request" (§8). The retry is sent to the same leader, to the next leader, and to a leader restored
/// from a snapshot after a full restart.
pub(crate) fn applied_once(config: Config<Journal>) {
    let config = config.with_snapshot_every(6).with_keep_behind(0).with_chunk_bytes(16);
    let mut table = table(3, config);
    table.elect(1, &[2, 3]);
    let session = open(&mut table, 1);
    let first = submit(&mut table, 1, session, (1, 1, 70)).unwrap();
    assert_eq!(submit(&mut table, 1, session, (1, 1, 70)), Ok(first), "the same leader");
    table.elect(2, &[1, 3]);
    assert_eq!(submit(&mut table, 2, session, (1, 1, 70)), Ok(first), "the next leader");
    for value in 1..=8 {
        table.write(n(2), value);
        table.settle(&[1, 2]);
    }
    heartbeats(&mut table, 2);
    assert!(table.node(n(3)).snapshot_index() > first.0, "it is in a snapshot");
    for id in ALL {
        table.crash(n(id), 0);
        table.restart(n(id));
    }
    table.elect(3, &[1, 2]);
    assert_eq!(submit(&mut table, 3, session, (1, 1, 70)), Ok(first), "after a restart of all");
    heartbeats(&mut table, 3);
    for id in ALL {
        let values = &table.node(n(id)).machine().values;
        assert_eq!(values.iter().filter(|&&value| value == 70).count(), 1, "n{id}: {values:?}");
    }
}

#[test]
fn section_8_a_command_sent_again_is_applied_once() {
    applied_once(config());
}

/// A node that received the session table in a leader's snapshot also deduplicates retries.
pub(crate) fn known_by_snapshot(config: Config<Journal>) {
    let config = config.with_snapshot_every(6).with_keep_behind(0).with_chunk_bytes(16);
    let mut table = table(3, config.with_lag_max(0));
    table.elect(1, &[2, 3]);
    table.crash(n(3), 0);
    let session = open(&mut table, 1);
    let first = submit(&mut table, 1, session, (1, 1, 70)).unwrap();
    for value in 1..=20 {
        table.write(n(1), value);
        table.settle(&ALL);
    }
    table.restart(n(3));
    heartbeats(&mut table, 1);
    heartbeats(&mut table, 1);
    assert_eq!(table.node(n(3)).sessions(), 1);
    table.crash(n(1), 0);
    table.elect(3, &[2]);
    assert_eq!(submit(&mut table, 3, session, (1, 1, 70)), Ok(first));
}

#[test]
fn sessions_are_installed_with_a_snapshot() {
    known_by_snapshot(config());
}

/// A log can contain a command twice, for example after a leader is deposed and re-elected.
#[test]
fn concurrent_duplicates_of_a_command_are_applied_once() {
    let mut table = table(3, config());
    table.elect(1, &[2, 3]);
    let session = open(&mut table, 1);
    let one = table.ask(n(1), submission(session, 1, 1, 70));
    let two = table.ask(n(1), submission(session, 1, 1, 70));
    table.settle(&ALL);
    let (first, second) = (answer(&table, one), answer(&table, two));
    assert!(first.is_ok() && first == second, "{first:?} {second:?}");
    assert_eq!(table.node(n(1)).machine().values, [70]);
}

/// The commands of a session may arrive out of order. Each command reports the lowest sequence number that the client
/// still waits for.
#[test]
fn cached_outputs_are_dropped_once_the_client_acknowledges_them() {
    let outputs = |table: &ManualCluster, id: u32| {
        let gauges = cluster::Node::gauges(table.node(n(id)));
        gauges.into_iter().find(|(name, _)| *name == "session outputs").unwrap().1
    };
    let mut table = table(3, config());
    table.elect(1, &[2, 3]);
    let session = open(&mut table, 1);
    for (sequence, unanswered, value) in [(3, 1, 30), (1, 1, 10), (2, 1, 20)] {
        assert!(submit(&mut table, 1, session, (sequence, unanswered, value)).is_ok());
    }
    assert_eq!(outputs(&table, 1), 3);
    let third = submit(&mut table, 1, session, (3, 3, 30));
    assert_eq!(third.map(|(_, place)| place), Ok(0));
    assert_eq!(outputs(&table, 1), 1);
    // A command below that number is rejected, whether or not it was applied before.
    assert_eq!(submit(&mut table, 1, session, (2, 1, 20)), Err(Error::SessionExpired));
    assert_eq!(submit(&mut table, 1, session, (0, 0, 99)), Err(Error::SessionExpired));
    heartbeats(&mut table, 1);
    assert_eq!(outputs(&table, 2), 1);
    assert_eq!(table.node(n(2)).machine().values, [30, 10, 20]);
}

/// Thesis §6.3: "all servers must agree on when to expire a client's session". The least recently used session is
/// evicted, according to the limit of the leader that opened the new session.
#[test]
fn thesis_6_3_all_nodes_evict_the_least_recently_used_session() {
    expire_alike(config());
}

pub(crate) fn expire_alike(config: Config<Journal>) {
    let mut table = table(3, config.with_sessions_max(2));
    table.elect(1, &[2, 3]);
    let (one, two) = (open(&mut table, 1), open(&mut table, 1));
    submit(&mut table, 1, one, (1, 1, 10)).unwrap();
    let three = open(&mut table, 1);
    assert_eq!(submit(&mut table, 1, two, (1, 1, 20)), Err(Error::SessionExpired));
    assert!(submit(&mut table, 1, one, (2, 2, 11)).is_ok());
    assert!(submit(&mut table, 1, three, (1, 1, 30)).is_ok());
    heartbeats(&mut table, 1);
    for id in ALL {
        assert_eq!(table.node(n(id)).sessions(), 2, "n{id}");
        assert_eq!(table.node(n(id)).machine().values, [10, 11, 30]);
    }
}

fn close(table: &mut ManualCluster, leader: u32, session: SessionId) {
    let request = table.ask(n(leader), Request::Close(session));
    table.settle(&ALL);
    let answer = table.answer(request);
    assert!(matches!(answer, Some(Ok(Reply::Closed))), "{answer:?}");
}

/// A closed session is removed on all nodes and frees its slot, so no live session is evicted in its place. Later
/// commands in the closed session are rejected.
pub(crate) fn closed_everywhere(config: Config<Journal>) {
    let mut table = table(3, config.with_sessions_max(2));
    table.elect(1, &[2, 3]);
    let (stays, leaves) = (open(&mut table, 1), open(&mut table, 1));
    submit(&mut table, 1, leaves, (1, 1, 10)).unwrap();
    close(&mut table, 1, leaves);
    // Closing is idempotent, because a client may retry after a lost reply.
    close(&mut table, 1, leaves);
    let third = open(&mut table, 1);
    heartbeats(&mut table, 1);
    table.elect(2, &[1, 3]);
    assert_eq!(submit(&mut table, 2, leaves, (2, 1, 99)), Err(Error::SessionExpired));
    assert!(submit(&mut table, 2, stays, (1, 1, 20)).is_ok(), "a live session was evicted");
    assert!(submit(&mut table, 2, third, (1, 1, 30)).is_ok());
    heartbeats(&mut table, 2);
    for id in ALL {
        assert_eq!(table.node(n(id)).sessions(), 2, "n{id}");
        assert_eq!(table.node(n(id)).machine().values, [10, 20, 30], "n{id}");
    }
}

/// If all nodes lose their disks, the new cluster opens its first session at the same log index as the old cluster did.
#[test]
fn recreated_cluster_rejects_sessions_of_the_old_cluster() {
    let [(_, old), (mut table, new)] = [1, 2].map(|seed| {
        let mut table = ManualCluster::checked(3, config(), seed);
        table.settle(&ALL);
        table.elect(1, &[2, 3]);
        let session = open(&mut table, 1);
        (table, session)
    });
    submit(&mut table, 1, new, (1, 1, 70)).unwrap();
    assert_eq!(submit(&mut table, 1, old, (1, 1, 80)), Err(Error::SessionExpired));
}

/// The bytes are a log record from a build whose session ids did not include a disk id. It holds a no-op, an open
/// session and a command in that session.
#[test]
fn session_opened_by_an_earlier_build_still_works() {
    let bytes = [&[1, 3][..], &[1, 1, 0], &[1, 2, 2, 128, 32], &[1, 3, 3, 2, 1, 1, 70]].concat();
    let (ballot, log) =
        (Record::Ballot { term: Term::new(1), vote: None }, postcard::from_bytes(&bytes));
    let log = [ballot, log.expect("a record")];
    let mut table = ManualCluster::checked(3, config(), 1);
    table.settle(&ALL);
    for id in ALL.map(n) {
        table.replace_disk(id, [table.records(id), &log].concat());
    }
    table.elect(1, &[2, 3]);
    let (old, new) = (SessionId::new(2), open(&mut table, 1));
    submit(&mut table, 1, new, (1, 1, 80)).unwrap();
    for id in ALL {
        assert_eq!(submit(&mut table, 1, old, (1, 1, 70)), Ok((LogIndex::new(3), 0)));
        assert_eq!(submit(&mut table, 1, new, (1, 1, 80)).map(|(_, place)| place), Ok(1));
        // The log that the node replays contains both kinds of session.
        table.crash(n(id), 0);
        table.restart(n(id));
        table.elect(1, &[2, 3]);
        assert_eq!(table.node(n(id)).machine().values, [70, 80], "n{id}");
    }
}

#[test]
fn closed_session_is_removed_on_all_nodes() {
    closed_everywhere(config());
}

/// "If there is no session, it returns an error" (thesis §6.3). The command is not applied.
#[test]
fn thesis_6_3_a_command_without_a_session_is_refused() {
    let mut table = table(3, config());
    table.elect(1, &[2, 3]);
    let none = SessionId::new(77);
    assert_eq!(submit(&mut table, 1, none, (1, 1, 10)), Err(Error::SessionExpired));
    assert_eq!(table.node(n(1)).machine().values, []);
}

#[test]
fn followers_redirect_session_requests() {
    let mut table = table(3, config());
    table.elect(1, &[2, 3]);
    heartbeats(&mut table, 1);
    let leader = Some(n(1));
    let session = SessionId::new(1);
    for request in [Request::Open, submission(session, 1, 1, 1), Request::Close(session)] {
        let asked = table.ask(n(2), request);
        assert!(
            matches!(table.answer(asked), Some(Err(Error::NotLeader { leader: it })) if *it == leader)
        );
    }
}
