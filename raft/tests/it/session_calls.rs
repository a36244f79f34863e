//! Tests of writes in a session against a mock cluster: how a client opens, uses and closes its session.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cluster::{NoAnswer, Port};
use raft::{Error, Handle, Raft, Reply, Request, Sequence, SessionId};

use crate::journal::Journal;
use crate::manual_cluster::n;
use crate::mock_cluster::{MockCluster, Refusing, SHORT, not_leader, unavailable, unknown};

/// A write in a session is resent with the same sequence number if the leader is deposed, crashes or silently drops it
/// (openraft#1810, #1816, #1761; braft#531).
#[test]
fn session_write_is_resent_after_a_lost_reply() {
    let mock = MockCluster::with_session();
    let call = mock.handle.write(5);
    let number = mock.next();
    let submission = number.submission();
    assert_eq!(submission, (SessionId::new(7), Sequence::new(2), Sequence::new(2), 5));
    number.refuse(Error::Deposed);
    let second = mock.next();
    assert_eq!(second.submission(), submission);
    second.fail(NoAnswer::Lost);
    let third = mock.next();
    assert_eq!(third.submission(), submission);
    drop(third);
    let fourth = mock.next();
    assert_eq!(fourth.submission(), submission);
    fourth.written(3);
    assert_eq!(call.wait(), Ok(3));
}

/// All nodes reject requests immediately, as they do after shutdown. A write that is waiting for a session must not
/// retry faster as its deadline approaches.
#[test]
fn session_retries_do_not_speed_up_near_the_deadline() {
    let nodes = Arc::new(Refusing::default());
    let handle = Handle::over(Arc::clone(&nodes) as Arc<dyn Port<Raft<Journal>>>);
    let handle = handle.with_timeout(SHORT);
    let calls = [handle.write(1), handle.write(2)];
    calls.into_iter().for_each(|call| unavailable(call.wait()));
    let asked = nodes.asked.load(Ordering::Relaxed);
    assert!((1..100).contains(&asked), "asked {asked} times within {SHORT:?}");
}

/// An expired session is replaced if no attempt can have taken effect. Otherwise the outcome is unknown (thesis §6.3).
#[test]
fn thesis_6_3_expired_session_is_replaced_unless_a_write_is_in_doubt() {
    let mock = MockCluster::with_session();
    let call = mock.handle.write(5);
    mock.next().refuse(Error::SessionExpired);
    mock.open(11);
    let again = mock.next();
    assert_eq!(again.submission(), (SessionId::new(11), Sequence::new(1), Sequence::new(1), 5));
    again.written(1);
    assert_eq!(call.wait(), Ok(1));
    let call = mock.handle.write(6);
    mock.next().refuse(Error::Deposed);
    mock.next().refuse(Error::SessionExpired);
    unknown(call.wait());
    mock.nothing_asked();
}

/// Each write carries the lowest sequence number that still awaits a reply. This holds when replies arrive out of
/// order, and when a call is dropped.
#[test]
fn write_carries_the_lowest_unanswered_sequence_number() {
    let mock = MockCluster::with_session();
    let calls = [mock.handle.write(1), mock.handle.write(2), mock.handle.write(3)];
    let asked = [mock.next(), mock.next(), mock.next()];
    let numbers = asked.each_ref().map(|it| it.submission().1.get());
    assert_eq!(numbers, [2, 3, 4]);
    let unanswered = || {
        let call = mock.handle.write(9);
        let asked = mock.next();
        let unanswered = asked.submission().2.get();
        asked.written(0);
        call.wait().unwrap();
        unanswered
    };
    let [first, second, third] = asked;
    let [one, two, three] = calls;
    second.written(0);
    two.wait().unwrap();
    assert_eq!(unanswered(), 2);
    first.written(0);
    one.wait().unwrap();
    assert_eq!(unanswered(), 4);
    drop(three);
    assert_eq!(unanswered(), 7);
    drop(third);
    mock.nothing_asked();
}

/// Concurrent writes through a handle and its clones wait for the same session.
#[test]
fn cloned_handles_share_one_session() {
    let mock = MockCluster::new();
    let clone = mock.handle.clone();
    let calls = [mock.handle.write(1), clone.write(2), mock.handle.write(3)];
    mock.open(5);
    let mut sent: Vec<_> = (0..3)
        .map(|_| {
            let asked = mock.next();
            let (session, sequence, _, command) = asked.submission();
            asked.written(command as usize);
            (session.get(), sequence.get())
        })
        .collect();
    sent.sort_unstable();
    assert_eq!(sent, [(5, 1), (5, 2), (5, 3)]);
    assert_eq!(calls.map(|call| call.wait()), [Ok(1), Ok(2), Ok(3)]);
}

/// An earlier attempt may have taken effect, so the call must retry instead of reporting `Overloaded`.
#[test]
fn in_doubt_write_is_retried_after_an_overload() {
    let mock = MockCluster::with_session();
    let call = mock.handle.write(5);
    mock.next().refuse(Error::Deposed);
    mock.next().refuse(Error::Overloaded);
    mock.next().written(6);
    assert_eq!(call.wait(), Ok(6));
}

/// A dropped call is not resent, and does not hold back the lowest unanswered sequence number.
#[test]
fn dropped_call_is_not_retried() {
    let mock = MockCluster::with_session();
    let call = mock.handle.write(5);
    let asked = mock.next();
    drop(call);
    asked.refuse(Error::Deposed);
    let resting = mock.handle.write(6);
    mock.next().refuse(not_leader(None));
    drop(resting);
    let next = mock.handle.write(7);
    let asked = mock.next();
    assert_eq!(asked.submission().3, 7, "a dropped write was resent");
    assert_eq!(asked.submission().2, asked.submission().1, "5 and 6 are not pending");
    asked.written(1);
    assert_eq!(next.wait(), Ok(1));
}

/// The session stays open while a clone of the handle or a call exists.
#[test]
fn session_closes_after_the_last_handle_and_call_are_dropped() {
    let mock = MockCluster::with_session();
    let (clone, call) = (mock.handle.clone(), mock.handle.write(5));
    let asked = mock.next();
    let mock = mock.without_handle();
    drop(clone);
    mock.nothing_asked();
    asked.written(2);
    assert_eq!(call.wait(), Ok(2));
    let close = mock.next();
    assert_matches!(close.request, Request::Close(it) if it == SessionId::new(7));
    close.refuse(Error::NotLeader { leader: Some(n(2)) });
    mock.next_at(n(2)).answer(Ok(Reply::Closed));
}

#[test]
fn session_opened_after_its_handle_was_dropped_is_closed() {
    let mock = MockCluster::new();
    drop(mock.handle.write(5));
    let mock = mock.without_handle();
    mock.open(5);
    let close = mock.next();
    assert_matches!(close.request, Request::Close(it) if it == SessionId::new(5));
}
