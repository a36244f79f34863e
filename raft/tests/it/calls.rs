//! Tests of client calls against a mock cluster: the requests that a call sends to each node, and the result it
//! returns.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use cluster::{NoAnswer, NodeId, Role, TooLong};
use raft::{
    CallError, Change, Configuration, DiskId, Error, Handle, Kind, LogIndex, MemberStatus,
    ReadLevel, Reply, Request, Status, Term,
};

use crate::journal::HEAVY;
use crate::manual_cluster::n;
use crate::mock_cluster::{
    Asked, LONG, MockCluster, Refusing, SHORT, not_leader, unavailable, unknown,
};

/// Replies to a status request. The node reports itself as leader if `leader` is its id.
#[track_caller]
fn answer_status(asked: Asked, leader: Option<NodeId>) {
    assert!(matches!(asked.request, Request::Status), "{:?}", asked.request);
    let status = Status {
        node: asked.node,
        disk: DiskId::UNNAMED,
        recognition: MemberStatus::Voter,
        kind: Kind::Full,
        role: if leader == Some(asked.node) { Role::Leader } else { Role::Follower },
        term: Term::ZERO,
        leader,
        commit: LogIndex::ZERO,
        applied: LogIndex::ZERO,
        last: LogIndex::ZERO,
        snapshot: LogIndex::ZERO,
        configuration: Configuration::default(),
        followers: Vec::new(),
        gauges: Vec::new(),
    };
    asked.answer(Ok(Reply::Status(Box::new(status))));
}

/// The call follows a redirect, and later calls start at the node that served it.
#[test]
fn client_follows_a_redirect_and_remembers_the_leader() {
    let mock = MockCluster::new();
    let call = mock.handle.write_sessionless(5);
    mock.next_at(n(1)).refuse(not_leader(Some(3)));
    mock.next_at(n(3)).written(4);
    assert_eq!(call.wait(), Ok(4));
    let call = mock.handle.read(());
    mock.next_at(n(3)).serve_read(call, 8);
}

/// A node outside the configuration rejects reads, so the call tries the next node.
#[test]
fn follower_read_skips_a_non_member() {
    let mock = MockCluster::new();
    let call = mock.handle.read_at(ReadLevel::Follower, ());
    let first = mock.next();
    let after = n(1 + first.node.get() % 3);
    first.refuse(Error::NoSuchMember);
    mock.next_at(after).serve_read(call, 8);
    // Follower reads stay with that node while it responds. The cached leader is tracked separately.
    let call = mock.handle.read_at(ReadLevel::Follower, ());
    mock.next_at(after).serve_read(call, 9);
    let call = mock.handle.read(());
    mock.next_at(n(1)).serve_read(call, 9);
    // For a transfer, `NoSuchMember` refers to the target, so the call fails.
    let call = mock.handle.transfer(Some(n(9)));
    mock.next().refuse(Error::NoSuchMember);
    assert_eq!(call.wait().err(), Some(CallError::NoSuchMember));
}

/// A hung node delays only one call, whether that call times out or is dropped.
#[test]
fn call_after_an_unanswered_call_starts_at_another_node() {
    let mock = MockCluster::new();
    let after = |node: NodeId| n(1 + node.get() % 3);
    let given_up = mock.handle.read_at(ReadLevel::Follower, ());
    let silent_reader = mock.next();
    let hasty = mock.handle.with_timeout(4 * SHORT);
    unavailable(hasty.read(()).wait());
    let silent = mock.next();
    assert_eq!(silent.node, n(1));
    drop(given_up);
    for (level, expected) in
        [(ReadLevel::Index, n(2)), (ReadLevel::Follower, after(silent_reader.node))]
    {
        let call = mock.handle.read_at(level, ());
        mock.next_at(expected).serve_read(call, 8);
    }
}

#[test]
fn call_with_a_zero_timeout_sends_nothing() {
    let mock = MockCluster::with_session();
    unavailable(mock.handle.with_timeout(Duration::ZERO).write(5).wait());
    mock.nothing_asked();
}

/// The next call moves to another node even if the timeout of the first call was very short.
#[test]
fn calls_with_short_timeouts_move_past_a_hung_node() {
    let mock = MockCluster::new();
    unavailable(mock.handle.with_timeout(SHORT).read(()).wait());
    let silent = mock.next();
    let call = mock.handle.read(());
    let next = mock.next();
    assert_eq!((silent.node, next.node), (n(1), n(2)));
    next.serve_read(call, 8);
}

/// Calls eventually move to another node even if each call is dropped immediately.
#[test]
fn immediately_dropped_calls_move_past_a_hung_node() {
    let (mock, begun) = (MockCluster::new(), Instant::now());
    loop {
        let call = mock.handle.read(());
        let asked = mock.next();
        if asked.node == n(2) {
            asked.serve_read(call, 8);
            break;
        }
        assert!(begun.elapsed() < LONG, "calls keep going to {}", asked.node);
        drop(call);
    }
}

/// A message that exceeds the connection's limit is not retried. The error distinguishes requests from responses.
#[test]
fn oversized_message_fails_without_a_retry() {
    let mock = MockCluster::with_session();
    let (bytes, limit) = (30, 20);
    let write = mock.handle.write(5);
    mock.next().fail(TooLong::Request { bytes, limit }.into());
    assert_eq!(write.wait(), Err(CallError::TooLarge { bytes, limit }));
    let read = mock.handle.read(());
    mock.next().fail(TooLong::Answer { bytes, limit }.into());
    assert_eq!(read.wait(), Err(CallError::AnswerTooLarge { bytes, limit }));
    // The first node may have received the write, and the second node has a lower limit.
    let write = mock.handle.write(5);
    mock.next().fail(NoAnswer::Lost);
    mock.next().fail(TooLong::Request { bytes, limit }.into());
    unknown(write.wait());
    mock.nothing_asked();
}

/// The call tries the nodes round-robin, with a backoff, while they know no leader or are unreachable.
#[test]
fn call_tries_each_node_while_there_is_no_leader() {
    let mock = MockCluster::new();
    let call = mock.handle.write_sessionless(5);
    for turn in 0..7 {
        let asked = mock.next();
        assert_eq!(asked.node, n(1 + turn % 3));
        match turn % 2 {
            0 => asked.refuse(not_leader(None)),
            _ => asked.fail(NoAnswer::Unreachable),
        }
    }
    mock.next().written(1);
    assert_eq!(call.wait(), Ok(1));
}

/// Two nodes that each report the other as leader must not cause a busy loop.
#[test]
fn call_backs_off_in_a_redirect_loop() {
    let mock = MockCluster::new();
    let begun = Instant::now();
    let call = mock.handle.write_sessionless(5);
    for _ in 0..16 {
        let asked = mock.next();
        let other = if asked.node == n(1) { 2 } else { 1 };
        asked.refuse(not_leader(Some(other)));
    }
    assert!(begun.elapsed() >= Duration::from_millis(2 + 4 + 8), "no backoff after four tries");
    drop(call);
}

/// Resending a write without a session could apply it twice. A leadership transfer is not resent either.
#[test]
fn sessionless_call_with_a_lost_reply_fails_as_unknown() {
    let mock = MockCluster::new();
    for how in 0..3 {
        let call = mock.handle.write_sessionless(5);
        let asked = mock.next();
        match how {
            0 => asked.refuse(Error::Deposed),
            1 => asked.fail(NoAnswer::Lost),
            _ => drop(asked),
        }
        unknown(call.wait());
    }
    let call = mock.handle.transfer(None);
    answer_status(mock.next(), Some(n(1)));
    mock.next().refuse(Error::NotTransferred);
    unknown(call.wait());
    mock.nothing_asked();
}

/// The hung node could execute the change later, so the call could neither try another node nor report that nothing was
/// done.
#[test]
fn membership_change_is_not_sent_to_a_hung_node() {
    let mock = MockCluster::new();
    std::thread::scope(|scope| {
        let call = mock.handle.change(Change::Remove(n(1)));
        let waiting = scope.spawn(|| call.wait());
        let mut unanswered = Vec::new();
        let change = loop {
            match mock.next() {
                asked if !matches!(asked.request, Request::Status) => break asked,
                asked if asked.node == n(1) => unanswered.push(asked),
                asked => answer_status(asked, Some(n(3))),
            }
        };
        assert_eq!((unanswered[0].node, change.node), (n(1), n(3)));
        change.refuse(Error::LastVoter);
        assert_eq!(waiting.join().expect("no panic"), Err(CallError::LastVoter));
    });
    unavailable(mock.handle.with_timeout(SHORT).change(Change::Remove(n(1))).wait());
}

/// If a node does not respond, the write is sent to the next node after a delay, and to the third after a longer delay.
/// A late reply from the first node still completes the call.
#[test]
fn write_moves_past_a_silent_node_but_accepts_its_late_reply() {
    let mock = MockCluster::with_session();
    std::thread::scope(|scope| {
        let call = mock.handle.write(5);
        let waiting = scope.spawn(|| call.wait());
        let (first, begun) = (mock.next(), Instant::now());
        let (second, left) = (mock.next(), Instant::now());
        let third = mock.next();
        assert!(left.elapsed() > (left - begun).mul_f64(1.2), "the delay did not grow");
        let asked = [&first, &second, &third].map(|asked| (asked.node, asked.submission()));
        assert_eq!(asked.map(|(node, _)| node), [n(1), n(2), n(3)]);
        assert!(asked.iter().all(|(_, submission)| *submission == asked[0].1));
        first.written(9);
        assert_eq!(waiting.join().unwrap(), Ok(9));
        // The later replies of the other nodes are ignored.
        second.written(77);
        third.refuse(Error::Deposed);
    });
    mock.nothing_asked();
}

/// A further copy would share a slow link with the first one.
#[test]
fn large_write_gets_time_for_its_transfer_before_it_moves_on() {
    let (mock, begun) = (MockCluster::with_session(), Instant::now());
    let call = mock.handle.write(HEAVY);
    let waiting = std::thread::spawn(|| call.wait());
    let (first, _second) = (mock.next_at(n(1)), mock.next_at(n(2)));
    assert!(begun.elapsed() > Duration::from_secs(2), "a second, and a microsecond per byte");
    first.written(9);
    assert_eq!(waiting.join().unwrap(), Ok(9));
}

/// The leader would otherwise send a large answer twice.
#[test]
fn read_that_is_redirected_to_a_silent_leader_keeps_waiting_for_it() {
    let mock = MockCluster::new();
    let call = mock.handle.read(());
    let waiting = std::thread::spawn(|| call.wait());
    let first = mock.next_at(n(1));
    mock.next_at(n(2)).refuse(not_leader(Some(1)));
    // The call asks another node only after it has waited for the leader again.
    let _next = mock.next_at(n(2));
    first.answer(Ok(Reply::Answer(vec![8])));
    assert_eq!(waiting.join().unwrap(), Ok(vec![8]));
}

/// At the deadline, a write that a node has received fails with `Unknown`. A read, or a write that every node rejected,
/// fails with `Unavailable`.
#[test]
fn timeout_error_reports_whether_the_call_may_have_taken_effect() {
    let mock = MockCluster::with_session();
    let hasty = mock.handle.with_timeout(SHORT);
    let begun = Instant::now();
    let write = hasty.write(5);
    let taken = mock.next();
    unknown(write.wait());
    assert!(begun.elapsed() >= SHORT && begun.elapsed() < LONG);
    taken.written(0);
    let read = hasty.read(());
    let taken = mock.next();
    unavailable(read.wait());
    drop(taken);
    let turned_away = Handle::over(Arc::new(Refusing::default()));
    unavailable(turned_away.with_timeout(SHORT).write(6).wait());
}

#[test]
fn permanent_errors_are_returned_to_the_caller() {
    let mock = MockCluster::with_session();
    let too_large = Error::TooLarge { bytes: 9, limit: 8 };
    for (error, expected) in [
        (Error::Overloaded, CallError::Overloaded),
        (too_large, CallError::TooLarge { bytes: 9, limit: 8 }),
    ] {
        let call = mock.handle.write(5);
        mock.next().refuse(error);
        assert!(expected.is_without_effect());
        assert_eq!(call.wait(), Err(expected));
    }
    let call = mock.handle.transfer(Some(n(9)));
    mock.next().refuse(Error::NoSuchMember);
    assert_eq!(call.wait(), Err(CallError::NoSuchMember));
    // If no session can be opened, nothing was written.
    let other = MockCluster::new();
    let call = other.handle.write(5);
    other.next().refuse(Error::Overloaded);
    assert_eq!(call.wait(), Err(CallError::Overloaded));
    other.nothing_asked();
}

/// The call never tries another node, and fails immediately if its node is down.
#[test]
fn call_to_a_specific_node_is_not_redirected() {
    let mock = MockCluster::new();
    let call = mock.handle.status(n(3));
    let asked = mock.next();
    assert_eq!((asked.node, matches!(asked.request, Request::Status)), (n(3), true));
    asked.fail(NoAnswer::Unreachable);
    unavailable(call.wait());
    let call = mock.handle.read_from(n(2), raft::ReadLevel::Follower, ());
    for _ in 0..3 {
        mock.next_at(n(2)).refuse(not_leader(Some(1)));
    }
    mock.next().serve_read(call, 5);
}

struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// A call that moves between tasks wakes only the task that polled it last, exactly once.
#[test]
fn call_wakes_only_the_most_recent_waker() {
    let mock = MockCluster::new();
    let mut call = mock.handle.read(());
    let asked = mock.next();
    let wakes = [Arc::new(Wakes(AtomicUsize::new(0))), Arc::new(Wakes(AtomicUsize::new(0)))];
    for wakes in &wakes {
        let waker = Waker::from(Arc::clone(wakes));
        assert!(Pin::new(&mut call).poll(&mut Context::from_waker(&waker)).is_pending());
    }
    asked.answer(Ok(Reply::Answer(vec![3])));
    assert_eq!(wakes.each_ref().map(|it| it.0.load(Ordering::SeqCst)), [0, 1]);
    let poll = Pin::new(&mut call).poll(&mut Context::from_waker(Waker::noop()));
    assert_eq!(poll, Poll::Ready(Ok(vec![3])));
}

#[test]
fn reply_of_the_wrong_type_fails_as_unknown() {
    let mock = MockCluster::new();
    let call = mock.handle.write_sessionless(5);
    mock.next().answer(Ok(Reply::Closed));
    unknown(call.wait());
}

#[test]
fn undecodable_message_fails_with_the_name_of_its_type() {
    let mock = MockCluster::with_session();
    let check = |error: CallError, has_effect: bool, text: &str| {
        assert_eq!(error.is_without_effect(), !has_effect);
        assert!(error.to_string().contains(text), "{error}");
    };
    for (what, has_effect, [write, read, transfer]) in [
        (TooLong::UNREADABLE_REQUEST, false, ["`u64`", "`()`", "Request<"]),
        (TooLong::UNREADABLE_ANSWER, true, ["cannot decode", "Vec<u64>", "Reply<"]),
    ] {
        let calls = (mock.handle.write(1), mock.handle.read(()), mock.handle.transfer(None));
        (0..3).for_each(|_| mock.next().fail(what.into()));
        check(calls.0.wait().unwrap_err(), has_effect, write);
        check(calls.1.wait().unwrap_err(), false, read);
        check(calls.2.wait().unwrap_err(), false, transfer);
    }
    check(CallError::TooLarge { bytes: 9, limit: 8 }, false, "a request of 9 bytes");
    check(CallError::TooLarge { bytes: usize::MAX, limit: 8 }, false, "cannot encode");
}

#[test]
fn read_skips_a_witness_but_a_transfer_to_a_witness_fails() {
    let mock = MockCluster::new();
    let refusal = raft::WitnessRefusal::NoReplica { node: n(1) };
    let call = mock.handle.read_from(n(1), ReadLevel::Local, ());
    mock.next().refuse(Error::Witness(refusal));
    assert_eq!(call.wait(), Err(CallError::Witness(refusal)));
    let call = mock.handle.read(());
    mock.next_at(n(1)).refuse(Error::Witness(refusal));
    mock.next_at(n(2)).serve_read(call, 7);
    let call = mock.handle.transfer(Some(n(1)));
    answer_status(mock.next(), Some(n(2)));
    mock.next().refuse(Error::Witness(refusal));
    assert_eq!(call.wait(), Err(CallError::Witness(refusal)));
}
