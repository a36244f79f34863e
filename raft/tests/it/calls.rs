//! Calls, turn by turn: what is asked of whom, and what the caller is told.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use cluster::{NoAnswer, NodeId, Port, ReplyTo, Role, TooLong};
use raft::{
    CallError, Change, Configuration, DiskId, Error, Handle, Kind, LogIndex, MemberStatus, Raft,
    ReadLevel, Reply, Request, Response, Sequence, SessionId, Status, Term,
};

use crate::journal::Journal;
use crate::stage::{Asked, LONG, Stage};
use crate::table::n;

const SHORT: Duration = Duration::from_millis(60);

fn not_leader(leader: Option<u32>) -> Error {
    Error::NotLeader { leader: leader.map(n) }
}

#[track_caller]
fn unknown<T: std::fmt::Debug>(result: Result<T, CallError>) {
    match result {
        Err(error @ CallError::Unknown { .. }) => assert!(!error.nothing_done()),
        other => panic!("expected unknown, got {other:?}"),
    }
}

#[track_caller]
fn unavailable<T: std::fmt::Debug>(result: Result<T, CallError>) {
    match result {
        Err(error @ CallError::Unavailable { .. }) => assert!(error.nothing_done()),
        other => panic!("expected unavailable, got {other:?}"),
    }
}

/// Answers a request for the node's status. The node leads if `leader` names it.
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

/// A redirection is followed; whoever served is asked first from then on.
#[test]
fn the_leader_is_found_and_remembered() {
    let stage = Stage::new();
    let call = stage.handle.write_sessionless(5);
    let first = stage.next();
    assert_eq!(first.node, n(1));
    first.refuse(not_leader(Some(3)));
    let second = stage.next();
    assert_eq!(second.node, n(3));
    second.written(4);
    assert_eq!(call.wait(), Ok(4));
    let call = stage.handle.read(());
    let third = stage.next();
    assert_eq!(third.node, n(3));
    third.answer(Ok(Reply::Answer(8)));
    assert_eq!(call.wait(), Ok(8));
}

/// A node that takes no part answers no reads, and the next one may.
#[test]
fn who_takes_no_part_is_passed_over() {
    let stage = Stage::new();
    let call = stage.handle.read_at(ReadLevel::Follower, ());
    let first = stage.next();
    let after = n(1 + first.node.get() % 3);
    first.refuse(Error::NoSuchMember);
    let second = stage.next();
    assert_eq!(second.node, after);
    second.answer(Ok(Reply::Answer(8)));
    assert_eq!(call.wait(), Ok(8));
    // It is asked again, as long as it answers; and who leads is another matter.
    let call = stage.handle.read_at(ReadLevel::Follower, ());
    let third = stage.next();
    assert_eq!(third.node, after);
    third.answer(Ok(Reply::Answer(9)));
    assert_eq!(call.wait(), Ok(9));
    let call = stage.handle.read(());
    let fourth = stage.next();
    assert_eq!(fourth.node, n(1));
    fourth.answer(Ok(Reply::Answer(9)));
    assert_eq!(call.wait(), Ok(9));
    // Whom to hand over to is another matter.
    let call = stage.handle.transfer(Some(n(9)));
    stage.next().refuse(Error::NoSuchMember);
    assert_eq!(call.wait().err(), Some(CallError::NoSuchMember));
}

/// A node that hangs costs one call its time, and not each: whether that runs out, or is given up by its owner.
#[test]
fn the_call_after_one_in_vain_begins_elsewhere() {
    let stage = Stage::new();
    let after = |node: NodeId| n(1 + node.get() % 3);
    let given_up = stage.handle.read_at(ReadLevel::Follower, ());
    let silent_reader = stage.next();
    let hasty = stage.handle.with_timeout(4 * SHORT);
    unavailable(hasty.read(()).wait());
    let silent = stage.next();
    assert_eq!(silent.node, n(1));
    drop(given_up);
    for (level, expected) in
        [(ReadLevel::Index, n(2)), (ReadLevel::Follower, after(silent_reader.node))]
    {
        let call = stage.handle.read_at(level, ());
        let next = stage.next();
        assert_eq!(next.node, expected, "{level:?}");
        next.answer(Ok(Reply::Answer(8)));
        assert_eq!(call.wait(), Ok(8));
    }
}

/// A call without any time asks no node.
#[test]
fn a_call_without_time_does_nothing() {
    let stage = Stage::with_session();
    unavailable(stage.handle.with_timeout(Duration::ZERO).write(5).wait());
    stage.nothing_asked();
}

/// However little time that is.
#[test]
fn a_call_with_little_time_leaves_a_node_that_hangs() {
    let stage = Stage::new();
    unavailable(stage.handle.with_timeout(SHORT).read(()).wait());
    let silent = stage.next();
    let call = stage.handle.read(());
    let next = stage.next();
    assert_eq!((silent.node, next.node), (n(1), n(2)));
    next.answer(Ok(Reply::Answer(8)));
    assert_eq!(call.wait(), Ok(8));
}

/// However soon each is given up.
#[test]
fn calls_that_are_dropped_at_once_leave_a_node_that_hangs() {
    let (stage, begun) = (Stage::new(), Instant::now());
    loop {
        let call = stage.handle.read(());
        let asked = stage.next();
        if asked.node == n(2) {
            asked.answer(Ok(Reply::Answer(8)));
            assert_eq!(call.wait(), Ok(8));
            break;
        }
        assert!(begun.elapsed() < LONG, "{} is asked for ever", asked.node);
        drop(call);
    }
}

/// What no connection takes is not tried again, and the caller learns which it was.
#[test]
fn what_no_connection_takes_ends_at_once() {
    let stage = Stage::with_session();
    let (bytes, limit) = (30, 20);
    let write = stage.handle.write(5);
    stage.next().fail(TooLong::Request { bytes, limit }.into());
    assert_eq!(write.wait(), Err(CallError::TooLarge { bytes, limit }));
    let read = stage.handle.read(());
    stage.next().fail(TooLong::Answer { bytes, limit }.into());
    assert_eq!(read.wait(), Err(CallError::AnswerTooLarge { bytes, limit }));
    // Another node takes less than the one that may have had it.
    let write = stage.handle.write(5);
    stage.next().fail(NoAnswer::Lost);
    stage.next().fail(TooLong::Request { bytes, limit }.into());
    unknown(write.wait());
    stage.nothing_asked();
}

/// While there is no leader it asks around, and rests in between; so do nodes that are down.
#[test]
fn without_a_leader_it_asks_around() {
    let stage = Stage::new();
    let call = stage.handle.write_sessionless(5);
    for turn in 0..7 {
        let asked = stage.next();
        assert_eq!(asked.node, n(1 + turn % 3));
        match turn % 2 {
            0 => asked.refuse(not_leader(None)),
            _ => asked.fail(NoAnswer::Unreachable),
        }
    }
    stage.next().written(1);
    assert_eq!(call.wait(), Ok(1));
}

/// Two nodes that take each other for the leader do not keep a call running.
#[test]
fn it_rests_between_nodes_that_name_each_other() {
    let stage = Stage::new();
    let begun = Instant::now();
    let call = stage.handle.write_sessionless(5);
    for _ in 0..16 {
        let asked = stage.next();
        let other = if asked.node == n(1) { 2 } else { 1 };
        asked.refuse(not_leader(Some(other)));
    }
    assert!(begun.elapsed() >= Duration::from_millis(2 + 4 + 8), "four at once, then a rest");
    drop(call);
}

/// A write in a session is sent again after its leader was deposed, died, or lost it without a word
/// (complaint 13: openraft#1810, #1816, #1761; braft#531), under the same number each time.
#[test]
fn complaint_13_a_write_whose_answer_is_lost_is_sent_again() {
    let stage = Stage::with_session();
    let call = stage.handle.write(5);
    let number = stage.next();
    let submission = number.submission();
    assert_eq!(submission, (SessionId::new(7), Sequence::new(2), Sequence::new(2), 5));
    number.refuse(Error::Deposed);
    let second = stage.next();
    assert_eq!(second.submission(), submission);
    second.fail(NoAnswer::Lost);
    let third = stage.next();
    assert_eq!(third.submission(), submission);
    drop(third);
    let fourth = stage.next();
    assert_eq!(fourth.submission(), submission);
    fourth.written(3);
    assert_eq!(call.wait(), Ok(3));
}

/// Without a session it is not: that could apply it twice. Nor is a transfer.
#[test]
fn what_may_have_happened_outside_a_session_is_unknown() {
    let stage = Stage::new();
    for how in 0..3 {
        let call = stage.handle.write_sessionless(5);
        let asked = stage.next();
        match how {
            0 => asked.refuse(Error::Deposed),
            1 => asked.fail(NoAnswer::Lost),
            _ => drop(asked),
        }
        unknown(call.wait());
    }
    let call = stage.handle.transfer(None);
    answer_status(stage.next(), Some(n(1)));
    stage.next().refuse(Error::NotTransferred);
    unknown(call.wait());
    stage.nothing_asked();
}

/// The hung node could carry it out later, so the call could neither move on nor say that nothing was done.
#[test]
fn a_change_is_not_sent_to_a_node_that_hangs() {
    let stage = Stage::new();
    std::thread::scope(|scope| {
        let call = stage.handle.change(Change::Remove(n(1)));
        let waiting = scope.spawn(|| call.wait());
        let mut unanswered = Vec::new();
        let change = loop {
            match stage.next() {
                asked if !matches!(asked.request, Request::Status) => break asked,
                asked if asked.node == n(1) => unanswered.push(asked),
                asked => answer_status(asked, Some(n(3))),
            }
        };
        assert_eq!((unanswered[0].node, change.node), (n(1), n(3)));
        change.refuse(Error::LastVoter);
        assert_eq!(waiting.join().expect("no panic"), Err(CallError::LastVoter));
    });
    unavailable(stage.handle.with_timeout(SHORT).change(Change::Remove(n(1))).wait());
}

/// A node that is silent: the write goes on to the next one after a while, and after a longer one to
/// the third. If the first answers after all, that is an answer too.
#[test]
fn a_silent_node_is_left_and_its_late_answer_taken() {
    let stage = Stage::with_session();
    std::thread::scope(|scope| {
        let call = stage.handle.write(5);
        let waiting = scope.spawn(|| call.wait());
        let (first, begun) = (stage.next(), Instant::now());
        let (second, left) = (stage.next(), Instant::now());
        let third = stage.next();
        assert!(left.elapsed() > (left - begun).mul_f64(1.2), "a cluster that is slow is spared");
        let asked = [&first, &second, &third].map(|asked| (asked.node, asked.submission()));
        assert_eq!(asked.map(|(node, _)| node), [n(1), n(2), n(3)]);
        assert!(asked.iter().all(|(_, submission)| *submission == asked[0].1));
        first.written(9);
        assert_eq!(waiting.join().unwrap(), Ok(9));
        // What the others say then, nobody waits for.
        second.written(77);
        third.refuse(Error::Deposed);
    });
    stage.nothing_asked();
}

/// Deadlines: of a write that a node has taken the end is unknown; of one that nobody took, and of a
/// read, it is known that nothing was done.
#[test]
fn deadlines_are_kept_and_honest() {
    let stage = Stage::with_session();
    let hasty = stage.handle.with_timeout(SHORT);
    let begun = Instant::now();
    let write = hasty.write(5);
    let taken = stage.next();
    unknown(write.wait());
    assert!(begun.elapsed() >= SHORT && begun.elapsed() < LONG);
    taken.written(0);
    let read = hasty.read(());
    let taken = stage.next();
    unavailable(read.wait());
    drop(taken);
    let turned_away = Handle::over(Arc::new(Refusing::default()));
    unavailable(turned_away.with_timeout(SHORT).write(6).wait());
}

/// Where all nodes refuse at once, as those do that have shut down, a write that has no session yet is
/// not sent faster and faster as its time runs out.
#[test]
fn a_session_is_asked_for_no_faster_at_the_end() {
    let nodes = Arc::new(Refusing::default());
    let handle = Handle::over(Arc::clone(&nodes) as Arc<dyn Port<Raft<Journal>>>);
    let handle = handle.with_timeout(SHORT);
    let calls = [handle.write(1), handle.write(2)];
    calls.into_iter().for_each(|call| unavailable(call.wait()));
    let asked = nodes.asked.load(Ordering::Relaxed);
    assert!((1..100).contains(&asked), "asked {asked} times within {SHORT:?}");
}

/// Nodes of which none leads, or knows who does. They say so at once: an attempt that is under way when
/// time is up leaves the end unknown.
#[derive(Default)]
struct Refusing {
    asked: AtomicUsize,
}

impl Port<Raft<Journal>> for Refusing {
    fn members(&self) -> &[NodeId] {
        const { &[NodeId::new(1), NodeId::new(2), NodeId::new(3)] }
    }

    fn submit(&self, _: NodeId, _: Request<Journal>, reply: ReplyTo<Response<Journal>>) {
        self.asked.fetch_add(1, Ordering::Relaxed);
        reply.complete(Ok(Err(not_leader(None))));
    }
}

/// A session that ended before the first attempt got anywhere is replaced; one that ended after an
/// attempt that may have taken effect leaves that unknown (thesis §6.3).
#[test]
fn thesis_6_3_an_expired_session_is_replaced_or_tells_the_truth() {
    let stage = Stage::with_session();
    let call = stage.handle.write(5);
    stage.next().refuse(Error::SessionExpired);
    stage.open(11);
    let again = stage.next();
    assert_eq!(again.submission(), (SessionId::new(11), Sequence::new(1), Sequence::new(1), 5));
    again.written(1);
    assert_eq!(call.wait(), Ok(1));
    let call = stage.handle.write(6);
    stage.next().refuse(Error::Deposed);
    stage.next().refuse(Error::SessionExpired);
    unknown(call.wait());
    stage.nothing_asked();
}

/// The leader is told from where on answers are awaited: the lowest number that has none, whatever
/// order they come in, and be it that one is given up.
#[test]
fn unanswered_is_the_lowest_that_is() {
    let stage = Stage::with_session();
    let calls = [stage.handle.write(1), stage.handle.write(2), stage.handle.write(3)];
    let asked = [stage.next(), stage.next(), stage.next()];
    let numbers = asked.each_ref().map(|it| it.submission().1.get());
    assert_eq!(numbers, [2, 3, 4]);
    let unanswered = || {
        let call = stage.handle.write(9);
        let asked = stage.next();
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
    stage.nothing_asked();
}

/// One session for all who wait for one, and for all clones; another handle has its own.
#[test]
fn clones_share_a_session() {
    let stage = Stage::new();
    let clone = stage.handle.clone();
    let calls = [stage.handle.write(1), clone.write(2), stage.handle.write(3)];
    stage.open(5);
    let mut sent: Vec<_> = (0..3)
        .map(|_| {
            let asked = stage.next();
            let (session, sequence, _, command) = asked.submission();
            asked.written(command as usize);
            (session.get(), sequence.get())
        })
        .collect();
    sent.sort_unstable();
    assert_eq!(sent, [(5, 1), (5, 2), (5, 3)]);
    assert_eq!(calls.map(|call| call.wait()), [Ok(1), Ok(2), Ok(3)]);
}

/// What the leader refuses for good is told as it is.
#[test]
fn refusals_are_told() {
    let stage = Stage::with_session();
    let too_large = Error::TooLarge { bytes: 9, limit: 8 };
    for (error, expected) in [
        (Error::Overloaded, CallError::Overloaded),
        (too_large, CallError::TooLarge { bytes: 9, limit: 8 }),
    ] {
        let call = stage.handle.write(5);
        stage.next().refuse(error);
        assert!(expected.nothing_done());
        assert_eq!(call.wait(), Err(expected));
    }
    let call = stage.handle.transfer(Some(n(9)));
    stage.next().refuse(Error::NoSuchMember);
    assert_eq!(call.wait(), Err(CallError::NoSuchMember));
    // When no session can be opened, nothing was written.
    let other = Stage::new();
    let call = other.handle.write(5);
    other.next().refuse(Error::Overloaded);
    assert_eq!(call.wait(), Err(CallError::Overloaded));
    other.nothing_asked();
}

/// An overloaded leader does not hide what an earlier attempt came to.
#[test]
fn a_doubtful_write_outlasts_an_overload() {
    let stage = Stage::with_session();
    let call = stage.handle.write(5);
    stage.next().refuse(Error::Deposed);
    stage.next().refuse(Error::Overloaded);
    stage.next().written(6);
    assert_eq!(call.wait(), Ok(6));
}

/// A call that is dropped is not sent again, and holds nothing up.
#[test]
fn a_dropped_call_is_given_up() {
    let stage = Stage::with_session();
    let call = stage.handle.write(5);
    let asked = stage.next();
    drop(call);
    asked.refuse(Error::Deposed);
    let resting = stage.handle.write(6);
    stage.next().refuse(not_leader(None));
    drop(resting);
    let next = stage.handle.write(7);
    let asked = stage.next();
    assert_eq!(asked.submission().3, 7, "and not 5 or 6");
    assert_eq!(asked.submission().2, asked.submission().1, "nobody waits for 5 and 6");
    asked.written(1);
    assert_eq!(next.wait(), Ok(1));
}

/// A call to one node goes to no other, and does not wait for one that is down.
#[test]
fn a_call_to_one_node_stays_there() {
    let stage = Stage::new();
    let call = stage.handle.status(n(3));
    let asked = stage.next();
    assert_eq!((asked.node, matches!(asked.request, Request::Status)), (n(3), true));
    asked.fail(NoAnswer::Unreachable);
    unavailable(call.wait());
    let call = stage.handle.read_from(n(2), raft::ReadLevel::Follower, ());
    for _ in 0..3 {
        let asked = stage.next();
        assert_eq!(asked.node, n(2));
        asked.refuse(not_leader(Some(1)));
    }
    stage.next().answer(Ok(Reply::Answer(5)));
    assert_eq!(call.wait(), Ok(5));
}

/// The session is closed when nobody can use it any more: not while a clone or a call is left.
#[test]
fn the_last_to_leave_closes_the_session() {
    let stage = Stage::with_session();
    let (clone, call) = (stage.handle.clone(), stage.handle.write(5));
    let asked = stage.next();
    let stage = stage.without_handle();
    drop(clone);
    stage.nothing_asked();
    asked.written(2);
    assert_eq!(call.wait(), Ok(2));
    let close = stage.next();
    assert!(matches!(close.request, Request::Close(it) if it == SessionId::new(7)));
    close.refuse(Error::NotLeader { leader: Some(n(2)) });
    let close = stage.next();
    assert_eq!(close.node, n(2));
    close.answer(Ok(Reply::Closed));
}

/// A session that is opened for somebody who is gone by then is closed at once.
#[test]
fn a_session_that_comes_too_late_is_closed() {
    let stage = Stage::new();
    drop(stage.handle.write(5));
    let stage = stage.without_handle();
    stage.open(5);
    let close = stage.next();
    assert!(matches!(close.request, Request::Close(it) if it == SessionId::new(5)));
}

struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// A call that moves from one task to another wakes the one that polled it last, once.
#[test]
fn the_last_to_poll_is_woken() {
    let stage = Stage::new();
    let mut call = stage.handle.read(());
    let asked = stage.next();
    let wakes = [Arc::new(Wakes(AtomicUsize::new(0))), Arc::new(Wakes(AtomicUsize::new(0)))];
    for wakes in &wakes {
        let waker = Waker::from(Arc::clone(wakes));
        assert!(Pin::new(&mut call).poll(&mut Context::from_waker(&waker)).is_pending());
    }
    asked.answer(Ok(Reply::Answer(3)));
    assert_eq!(wakes.each_ref().map(|it| it.0.load(Ordering::SeqCst)), [0, 1]);
    let poll = Pin::new(&mut call).poll(&mut Context::from_waker(Waker::noop()));
    assert_eq!(poll, Poll::Ready(Ok(3)));
}

/// A cluster that answers what was not asked does no harm.
#[test]
fn a_reply_to_something_else_is_no_answer() {
    let stage = Stage::new();
    let call = stage.handle.write_sessionless(5);
    stage.next().answer(Ok(Reply::Closed));
    unknown(call.wait());
}
