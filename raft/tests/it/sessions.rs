//! Tests of client sessions, which give commands exactly-once semantics (§8 of the paper, §6.3 of the thesis).

use std::assert_matches;

use cluster::RequestId;
use raft::{
    Config, Error, LogIndex, Record, Reply, Request, Sequence, SessionId, Submission, Term,
};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::sim_cluster::config;

const ALL: [u32; 3] = [1, 2, 3];

fn open(cluster: &mut ManualCluster, leader: u32) -> SessionId {
    open_among(cluster, leader, &ALL)
}

/// Opens a session at `leader`, and delivers messages only among `nodes`.
pub(crate) fn open_among(cluster: &mut ManualCluster, leader: u32, nodes: &[u32]) -> SessionId {
    let request = cluster.ask(leader, Request::Open);
    cluster.settle(nodes);
    match cluster.answer(request) {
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
    cluster: &mut ManualCluster,
    leader: u32,
    session: SessionId,
    (sequence, unanswered, command): (u64, u64, u64),
) -> Result<(LogIndex, usize), Error> {
    let request = cluster.ask(leader, submission(session, sequence, unanswered, command));
    cluster.settle(&ALL);
    answer(cluster, request)
}

pub(crate) fn answer(
    cluster: &ManualCluster,
    request: RequestId,
) -> Result<(LogIndex, usize), Error> {
    match cluster.answer(request) {
        Some(Ok(Reply::Written { index, output })) => Ok((*index, *output)),
        Some(Err(error)) => Err(*error),
        other => panic!("expected a write response, got {other:?}"),
    }
}

/// "If it receives a command whose serial number has already been executed, it responds immediately without
/// re-executing the request" (§8). The retry is sent to the same leader, to the next leader, and to a leader restored
/// from a snapshot after a full restart.
pub(crate) fn applied_once(config: Config<Journal>) {
    let config = config.with_snapshot_every(6).with_keep_behind(0).with_chunk_bytes(16);
    let mut cluster = ManualCluster::led(3, config);
    let session = open(&mut cluster, 1);
    let first = submit(&mut cluster, 1, session, (1, 1, 70)).unwrap();
    assert_eq!(submit(&mut cluster, 1, session, (1, 1, 70)), Ok(first), "the same leader");
    cluster.elect(2, &[1, 3]);
    assert_eq!(submit(&mut cluster, 2, session, (1, 1, 70)), Ok(first), "the next leader");
    cluster.replicate(2, 1..=8, &[1, 2]);
    cluster.heartbeats(2, &ALL, 4);
    assert!(cluster.node(3).snapshot_index() > first.0, "it is in a snapshot");
    for id in ALL {
        cluster.reboot(id);
    }
    cluster.elect(3, &[1, 2]);
    assert_eq!(submit(&mut cluster, 3, session, (1, 1, 70)), Ok(first), "after a restart of all");
    cluster.heartbeats(3, &ALL, 4);
    for id in ALL {
        let values = cluster.values(id);
        assert_eq!(values.iter().filter(|&&value| value == 70).count(), 1, "n{id}: {values:?}");
    }
}

#[test]
fn section_8_a_command_sent_again_is_applied_once() {
    applied_once(config());
}

/// A node that received the session table in a leader's snapshot also deduplicates retries.
pub(crate) fn snapshot_carries_sessions(config: Config<Journal>) {
    let config = config.with_snapshot_every(6).with_keep_behind(0).with_chunk_bytes(16);
    let mut cluster = ManualCluster::led(3, config.with_lag_max(0));
    cluster.crash(3, 0);
    let session = open(&mut cluster, 1);
    let first = submit(&mut cluster, 1, session, (1, 1, 70)).unwrap();
    cluster.replicate(1, 1..=20, &ALL);
    cluster.restart(3);
    cluster.heartbeats(1, &ALL, 4);
    cluster.heartbeats(1, &ALL, 4);
    assert_eq!(cluster.node(3).sessions(), 1);
    cluster.crash(1, 0);
    cluster.elect(3, &[2]);
    assert_eq!(submit(&mut cluster, 3, session, (1, 1, 70)), Ok(first));
}

#[test]
fn sessions_are_installed_with_a_snapshot() {
    snapshot_carries_sessions(config());
}

/// A log can contain a command twice, for example after a leader is deposed and re-elected.
#[test]
fn concurrent_duplicates_of_a_command_are_applied_once() {
    let mut cluster = ManualCluster::led(3, config());
    let session = open(&mut cluster, 1);
    let one = cluster.ask(1, submission(session, 1, 1, 70));
    let two = cluster.ask(1, submission(session, 1, 1, 70));
    cluster.settle(&ALL);
    let (first, second) = (answer(&cluster, one), answer(&cluster, two));
    assert!(first.is_ok() && first == second, "{first:?} {second:?}");
    assert_eq!(cluster.values(1), [70]);
}

/// The commands of a session may arrive out of order. Each command reports the lowest sequence number that the client
/// still waits for.
#[test]
fn cached_outputs_are_dropped_once_the_client_acknowledges_them() {
    let mut cluster = ManualCluster::led(3, config());
    let session = open(&mut cluster, 1);
    for (sequence, unanswered, value) in [(3, 1, 30), (1, 1, 10), (2, 1, 20)] {
        assert!(submit(&mut cluster, 1, session, (sequence, unanswered, value)).is_ok());
    }
    assert_eq!(cluster.gauge(1, "session outputs"), 3);
    let third = submit(&mut cluster, 1, session, (3, 3, 30));
    assert_eq!(third.map(|(_, place)| place), Ok(0));
    assert_eq!(cluster.gauge(1, "session outputs"), 1);
    // A command below that number is rejected, whether or not it was applied before.
    assert_eq!(submit(&mut cluster, 1, session, (2, 1, 20)), Err(Error::SessionExpired));
    assert_eq!(submit(&mut cluster, 1, session, (0, 0, 99)), Err(Error::SessionExpired));
    cluster.heartbeats(1, &ALL, 4);
    assert_eq!(cluster.gauge(2, "session outputs"), 1);
    assert_eq!(cluster.values(2), [30, 10, 20]);
}

/// Thesis §6.3: "all servers must agree on when to expire a client's session". The least recently used session is
/// evicted, according to the limit of the leader that opened the new session.
#[test]
fn thesis_6_3_all_nodes_evict_the_least_recently_used_session() {
    all_nodes_evict_the_same_session(config());
}

pub(crate) fn all_nodes_evict_the_same_session(config: Config<Journal>) {
    let mut cluster = ManualCluster::led(3, config.with_sessions_max(2));
    let (one, two) = (open(&mut cluster, 1), open(&mut cluster, 1));
    submit(&mut cluster, 1, one, (1, 1, 10)).unwrap();
    let three = open(&mut cluster, 1);
    assert_eq!(submit(&mut cluster, 1, two, (1, 1, 20)), Err(Error::SessionExpired));
    assert!(submit(&mut cluster, 1, one, (2, 2, 11)).is_ok());
    assert!(submit(&mut cluster, 1, three, (1, 1, 30)).is_ok());
    cluster.heartbeats(1, &ALL, 4);
    for id in ALL {
        assert_eq!(cluster.node(id).sessions(), 2, "n{id}");
        assert_eq!(cluster.values(id), [10, 11, 30]);
    }
}

fn close(cluster: &mut ManualCluster, leader: u32, session: SessionId) {
    let request = cluster.ask(leader, Request::Close(session));
    cluster.settle(&ALL);
    let answer = cluster.answer(request);
    assert_matches!(answer, Some(Ok(Reply::Closed)));
}

/// A closed session is removed on all nodes and frees its slot, so no live session is evicted in its place. Later
/// commands in the closed session are rejected.
pub(crate) fn closed_everywhere(config: Config<Journal>) {
    let mut cluster = ManualCluster::led(3, config.with_sessions_max(2));
    let (stays, leaves) = (open(&mut cluster, 1), open(&mut cluster, 1));
    submit(&mut cluster, 1, leaves, (1, 1, 10)).unwrap();
    close(&mut cluster, 1, leaves);
    // Closing is idempotent, because a client may retry after a lost reply.
    close(&mut cluster, 1, leaves);
    let third = open(&mut cluster, 1);
    cluster.heartbeats(1, &ALL, 4);
    cluster.elect(2, &[1, 3]);
    assert_eq!(submit(&mut cluster, 2, leaves, (2, 1, 99)), Err(Error::SessionExpired));
    assert!(submit(&mut cluster, 2, stays, (1, 1, 20)).is_ok(), "a live session was evicted");
    assert!(submit(&mut cluster, 2, third, (1, 1, 30)).is_ok());
    cluster.heartbeats(2, &ALL, 4);
    for id in ALL {
        assert_eq!(cluster.node(id).sessions(), 2, "n{id}");
        assert_eq!(cluster.values(id), [10, 20, 30], "n{id}");
    }
}

/// If all nodes lose their disks, the new cluster opens its first session at the same log index as the old cluster did.
#[test]
fn recreated_cluster_rejects_sessions_of_the_old_cluster() {
    let [(_, old), (mut cluster, new)] = [1, 2].map(|seed| {
        let mut cluster = ManualCluster::checked(3, config(), seed);
        cluster.settle(&ALL);
        cluster.elect(1, &[2, 3]);
        let session = open(&mut cluster, 1);
        (cluster, session)
    });
    submit(&mut cluster, 1, new, (1, 1, 70)).unwrap();
    assert_eq!(submit(&mut cluster, 1, old, (1, 1, 80)), Err(Error::SessionExpired));
}

/// The bytes are a log record from a build whose session ids did not include a disk id. It holds a no-op, an open
/// session and a command in that session.
#[test]
fn session_opened_by_an_earlier_build_still_works() {
    let bytes = [&[1, 3][..], &[1, 1, 0], &[1, 2, 2, 128, 32], &[1, 3, 3, 2, 1, 1, 70]].concat();
    let (ballot, log) =
        (Record::Ballot { term: Term::new(1), vote: None }, postcard::from_bytes(&bytes));
    let log = [ballot, log.expect("a record")];
    let mut cluster = ManualCluster::checked(3, config(), 1);
    cluster.settle(&ALL);
    for id in ALL {
        cluster.replace_disk(id, [cluster.records(id), &log].concat());
    }
    cluster.elect(1, &[2, 3]);
    let (old, new) = (SessionId::new(2), open(&mut cluster, 1));
    submit(&mut cluster, 1, new, (1, 1, 80)).unwrap();
    for id in ALL {
        assert_eq!(submit(&mut cluster, 1, old, (1, 1, 70)), Ok((LogIndex::new(3), 0)));
        assert_eq!(submit(&mut cluster, 1, new, (1, 1, 80)).map(|(_, place)| place), Ok(1));
        // The log that the node replays contains both kinds of session.
        cluster.reboot(id);
        cluster.elect(1, &[2, 3]);
        assert_eq!(cluster.values(id), [70, 80], "n{id}");
    }
}

#[test]
fn closed_session_is_removed_on_all_nodes() {
    closed_everywhere(config());
}

/// "If there is no session, it returns an error" (thesis §6.3). The command is not applied.
#[test]
fn thesis_6_3_a_command_without_a_session_is_refused() {
    let mut cluster = ManualCluster::led(3, config());
    let none = SessionId::new(77);
    assert_eq!(submit(&mut cluster, 1, none, (1, 1, 10)), Err(Error::SessionExpired));
    assert!(cluster.values(1).is_empty());
}

#[test]
fn followers_redirect_session_requests() {
    let mut cluster = ManualCluster::led(3, config());
    cluster.heartbeats(1, &ALL, 4);
    let leader = Some(n(1));
    let session = SessionId::new(1);
    for request in [Request::Open, submission(session, 1, 1, 1), Request::Close(session)] {
        let asked = cluster.ask(2, request);
        cluster.assert_failed(asked, Error::NotLeader { leader });
    }
}
