//! Tests the routing, retries and outcomes of client calls, against a mock cluster and against real runtimes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use cluster::call::{
    Attempt, Call, CallError, Caller, Operation, Prepared, RetryDecision, RoutedReply,
    RoutedRequest,
};
use cluster::threads::{Options, Threads};
use cluster::{Cluster, Fault, Members, NoAnswer, NodeId, Port, ReplyTo};

use crate::scribe::{Answer, Ask, Config, Scribe, n};
use crate::support::{unavailable, unknown};

const LONG: Duration = Duration::from_secs(20);
const SHORT: Duration = Duration::from_millis(60);

/// A request received by a mock node.
struct Asked {
    node: NodeId,
    reply: ReplyTo<Answer>,
}

/// A mock cluster of three nodes, whose replies the test supplies.
struct Stage {
    caller: Caller<Scribe>,
    asked: Receiver<Asked>,
}

struct Wings {
    members: [NodeId; 3],
    /// The node that is known to be unreachable, if any.
    gone: Option<NodeId>,
    asked: Sender<Asked>,
}

impl Port<Scribe> for Wings {
    fn members(&self) -> &[NodeId] {
        &self.members
    }

    fn submit(&self, node: NodeId, _: Ask, reply: ReplyTo<Answer>) {
        if self.gone == Some(node) {
            return reply.complete(Err(NoAnswer::Unreachable));
        }
        // Requests sent after the test has ended are dropped.
        let _ = self.asked.send(Asked { node, reply });
    }

    fn obstacle(&self, node: NodeId) -> Option<String> {
        (self.gone == Some(node)).then(|| "it is gone".to_owned())
    }
}

impl Stage {
    fn new() -> Self {
        Self::without(None)
    }

    fn without(gone: Option<NodeId>) -> Self {
        let (sender, asked) = channel();
        let members = [n(1), n(2), n(3)];
        Self { caller: Caller::over(Arc::new(Wings { members, gone, asked: sender })), asked }
    }

    /// Waits for the next request, and asserts that it was sent to `node`.
    #[track_caller]
    fn next(&self, node: u32) -> ReplyTo<Answer> {
        let asked = self.asked.recv_timeout(LONG).expect("a request arrives");
        assert_eq!(asked.node, n(node));
        asked.reply
    }

    #[track_caller]
    fn nothing_asked(&self) {
        assert!(self.asked.try_recv().is_err(), "unexpected request");
    }

    /// Sends a request that falls back to another node if a node cannot serve it.
    fn ask_who_is_able(&self) -> Call<RoutedReply<Answer>> {
        let heard = |answer: &Answer| match answer {
            Answer::NotHere(_) => RetryDecision::Fallback(()),
            _ => RetryDecision::Done(()),
        };
        let request = RoutedRequest { request: Ask::Lead, timeout: LONG, silence_max: None, heard };
        let caller = self.caller.clone();
        Call::run(async move { caller.send(request).await })
    }

    /// Sends a request that is retried on the next node if a node does not reply within `SHORT`.
    fn find(&self, request: Ask) -> Call<RoutedReply<Answer>> {
        let caller = self.caller.clone();
        let (silence_max, heard) = (Some(SHORT), RetryDecision::by_redirection::<Scribe>);
        let request = RoutedRequest { request, timeout: LONG, silence_max, heard };
        Call::run(async move { caller.send(request).await })
    }
}

fn elsewhere(reply: ReplyTo<Answer>, to: Option<u32>) {
    reply.complete(Ok(Answer::NotHere(to.map(n))));
}

#[test]
fn call_continues_after_wait_for_times_out() {
    let stage = Stage::new();
    let mut call = stage.caller.ask(Ask::Lead, LONG);
    let reply = stage.next(1);
    assert_eq!(call.wait_for(Duration::ZERO), None);
    assert_eq!(call.wait_for(SHORT), None);
    let answering = std::thread::spawn(move || reply.complete(Ok(Answer::Done)));
    assert_eq!(call.wait_for(LONG), Some(Ok(Answer::Done)));
    answering.join().expect("it answers");
}

#[test]
fn caller_finds_and_remembers_the_serving_node() {
    let stage = Stage::new();
    let call = stage.caller.ask(Ask::Lead, LONG);
    elsewhere(stage.next(1), Some(3));
    elsewhere(stage.next(3), None);
    stage.next(1).complete(Err(NoAnswer::Unreachable));
    stage.next(2).complete(Ok(Answer::Done));
    assert_eq!(call.wait(), Ok(Answer::Done));
    let again = stage.caller.clone().ask(Ask::Lead, LONG);
    stage.next(2).complete(Ok(Answer::Count(2)));
    assert_eq!(again.wait(), Ok(Answer::Count(2)));
}

/// Otherwise every call of a client would time out on the same hung node.
#[test]
fn next_call_starts_at_another_node_after_a_timeout() {
    let stage = Stage::new();
    let call = stage.caller.ask(Ask::Append(1), SHORT);
    let silent = stage.next(1);
    unknown(call.wait());
    let call = stage.caller.ask(Ask::Append(2), LONG);
    stage.next(2).complete(Ok(Answer::Done));
    assert_eq!(call.wait(), Ok(Answer::Done));
    drop(silent);
}

/// The client must move on from a hung node even if every call is dropped before it times out.
#[test]
fn dropped_calls_eventually_avoid_a_hung_node() {
    let stage = Stage::new();
    let begun = Instant::now();
    let first_asked = || {
        drop(stage.caller.ask(Ask::Count, LONG));
        stage.asked.recv_timeout(LONG).expect("a request arrives").node
    };
    while first_asked() == n(1) {
        assert!(begun.elapsed() < LONG, "calls keep going to the hung node");
        std::thread::yield_now();
    }
    assert_eq!(first_asked(), n(2));
}

#[test]
fn lost_request_is_retried_only_if_retries_are_safe() {
    let stage = Stage::new();
    let call = stage.caller.ask(Ask::Append(1), LONG);
    stage.next(1).complete(Err(NoAnswer::Lost));
    unknown(call.wait());
    stage.nothing_asked();
    let call = stage.find(Ask::Count);
    drop(stage.next(1));
    stage.next(2).complete(Ok(Answer::Count(1)));
    let found = call.wait();
    assert_eq!((found.outcome, found.node, found.doubtful), (Ok(Answer::Count(1)), n(2), true));
}

/// A request that a node cannot serve is tried on the other nodes. If no node can serve it, the call ends.
#[test]
fn call_returns_the_last_refusal_if_no_node_can_serve_it() {
    let stage = Stage::new();
    let call = stage.ask_who_is_able();
    elsewhere(stage.next(1), None);
    stage.next(2).complete(Ok(Answer::Done));
    assert_eq!(call.wait().outcome, Ok(Answer::Done));
    // The next call starts at the node that served the previous call.
    let call = stage.ask_who_is_able();
    elsewhere(stage.next(2), Some(2));
    stage.next(3).complete(Err(NoAnswer::Unreachable));
    elsewhere(stage.next(1), Some(1));
    let found = call.wait();
    assert_eq!((found.outcome, found.node), (Ok(Answer::NotHere(Some(n(1)))), n(1)));
    stage.nothing_asked();
    // An unknown outcome is final: a later refusal could not rule out execution, so no other node is tried.
    let call = stage.ask_who_is_able();
    elsewhere(stage.next(2), None);
    stage.next(3).complete(Err(NoAnswer::Lost));
    unknown(call.wait().outcome);
    stage.nothing_asked();
    let stage = Stage::without(Some(n(2)));
    let call = stage.ask_who_is_able();
    elsewhere(stage.next(1), None);
    elsewhere(stage.next(3), None);
    assert_eq!(call.wait().outcome, Ok(Answer::NotHere(None)));
}

/// The call moves on from a silent node without being polled, and ignores that node's late reply to a write.
#[test]
fn call_retries_without_being_polled() {
    let stage = Stage::new();
    let call = stage.find(Ask::Append(1));
    let silent = stage.next(1);
    let second = stage.next(2);
    silent.complete(Ok(Answer::Count(1)));
    second.complete(Ok(Answer::Count(2)));
    assert_eq!(call.wait().outcome, Ok(Answer::Count(2)));
    stage.nothing_asked();
}

/// On a slow link, every node needs longer than the silence limit to send a large value.
#[test]
fn read_accepts_a_late_reply() {
    let stage = Stage::new();
    let call = stage.find(Ask::Count);
    let first = stage.next(1);
    let (first_received, _others) = (Instant::now(), [2, 3].map(|node| stage.next(node)));
    first.complete(Ok(Answer::Count(1)));
    let found = call.wait();
    assert_eq!((found.outcome, found.node), (Ok(Answer::Count(1)), n(1)));
    assert!(found.sent <= first_received);
    stage.nothing_asked();
}

/// Nodes that know no leader. They reply at once, so no request is pending at the deadline.
struct Leaderless([NodeId; 3]);

impl Port<Scribe> for Leaderless {
    fn members(&self) -> &[NodeId] {
        &self.0
    }

    fn submit(&self, _: NodeId, _: Ask, reply: ReplyTo<Answer>) {
        elsewhere(reply, None);
    }
}

#[test]
fn timeout_error_reports_whether_the_call_may_have_taken_effect() {
    let stage = Stage::new();
    let begun = Instant::now();
    let call = stage.caller.ask(Ask::Append(1), SHORT);
    let silent = stage.next(1);
    unknown(call.wait());
    assert!(begun.elapsed() >= SHORT && begun.elapsed() < LONG);
    silent.complete(Ok(Answer::Done));
    let outcome =
        Caller::over(Arc::new(Leaderless([n(1), n(2), n(3)]))).ask(Ask::Append(2), SHORT).wait();
    assert!(outcome.as_ref().is_err_and(|it| it.to_string().ends_with("know no leader")));
    unavailable(outcome);
    unknown(stage.caller.call(n(3), Ask::Count, Duration::ZERO).wait());
}

/// A dropped call is not retried, whether it was in flight or in backoff.
#[test]
fn dropped_call_is_not_retried() {
    let stage = Stage::new();
    let call = stage.find(Ask::Count);
    let asked = stage.next(1);
    drop(call);
    elsewhere(asked, Some(2));
    let call = stage.find(Ask::Count);
    elsewhere(stage.next(1), None);
    drop(call);
    let call = stage.caller.call(n(3), Ask::Count, LONG);
    stage.next(3).complete(Ok(Answer::Count(0)));
    assert_eq!(call.wait(), Ok(Answer::Count(0)));
    stage.nothing_asked();
}

struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

fn poll<R>(call: &mut Call<R>, waker: &Waker) -> Poll<R> {
    std::pin::Pin::new(call).poll(&mut Context::from_waker(waker))
}

/// A call that moves between tasks wakes only the last task that polled it, exactly once.
#[test]
fn call_wakes_only_the_latest_waker() {
    let stage = Stage::new();
    let mut call = stage.caller.ask(Ask::Count, LONG);
    let asked = stage.next(1);
    let wakes = [Arc::new(Wakes(AtomicUsize::new(0))), Arc::new(Wakes(AtomicUsize::new(0)))];
    for wakes in &wakes {
        assert!(poll(&mut call, &Waker::from(Arc::clone(wakes))).is_pending());
    }
    asked.complete(Ok(Answer::Count(3)));
    assert_eq!(wakes.each_ref().map(|it| it.0.load(Ordering::SeqCst)), [0, 1]);
    assert_eq!(poll(&mut call, Waker::noop()), Poll::Ready(Ok(Answer::Count(3))));
}

struct Dropped(Arc<AtomicUsize>);

impl Drop for Dropped {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// An unclaimed result is dropped with the call. A claimed result outlives the call.
#[test]
fn unclaimed_result_is_dropped_with_the_call() {
    let dropped = Arc::new(AtomicUsize::new(0));
    let start = || {
        let result = Dropped(Arc::clone(&dropped));
        Call::run_then(async move { result }, Some)
    };
    let (taken, left) = (start().wait(), start());
    assert_eq!(dropped.load(Ordering::SeqCst), 0);
    drop(left);
    assert_eq!(dropped.load(Ordering::SeqCst), 1);
    drop(taken);
    assert_eq!(dropped.load(Ordering::SeqCst), 2);
}

/// A wake-up during a poll causes another poll, so no wake-up is lost.
#[test]
fn self_waking_future_is_polled_again() {
    let mut left = 1000;
    let call = Call::run(std::future::poll_fn(move |context| {
        context.waker().wake_by_ref();
        left -= 1;
        if left == 0 { Poll::Ready("over") } else { Poll::Pending }
    }));
    assert_eq!(call.wait(), "over");
}

/// Kills the leader during a call. That call must report an unknown outcome, and later calls must find another node.
async fn survives_the_leader(caller: &Caller<Scribe>, kill: impl FnOnce(NodeId)) {
    assert_eq!(caller.ask(Ask::Append(1), LONG).await, Ok(Answer::Done));
    let count = |node: &NodeId| caller.call(*node, Ask::Count, LONG).wait();
    let has_it = |node: &NodeId| count(node) == Ok(Answer::Count(1));
    let leader = caller.members().iter().copied().find(has_it).expect("a node has the value");
    let lost = caller.call(leader, Ask::Ignore, LONG);
    // Requests are handled in order, so this reply proves that the leader has received `lost`.
    assert!(has_it(&leader));
    kill(leader);
    unknown(lost.await);
    // Calls may still report an unknown outcome until the connection has closed.
    let begun = Instant::now();
    while let Err(CallError::Unknown { .. }) = caller.call(leader, Ask::Count, LONG).await {
        assert!(begun.elapsed() < LONG, "the leader is still reachable");
    }
    unavailable(caller.call(leader, Ask::Count, LONG).await);
    assert_eq!(caller.ask(Ask::Append(2), LONG).await, Ok(Answer::Done), "another node serves");
}

#[test]
fn calls_fail_over_after_a_leader_crash_on_threads() {
    let members = Members::first(3).expect("three nodes");
    let mut cluster =
        Threads::<Scribe>::start(Config::default(), members, Options::default()).expect("valid");
    let caller = cluster.caller();
    pollster::block_on(survives_the_leader(&caller, |node| {
        cluster.inject(&Fault::Crash { node }).expect("threads can be stopped");
    }));
    cluster.shutdown();
    unavailable(caller.ask(Ask::Count, SHORT).wait());
}

#[cfg(feature = "tls")]
#[test]
fn calls_fail_over_after_a_leader_crash_over_tcp() {
    let (mut servers, nodes) = crate::net::servers(3);
    let caller = Caller::over(crate::net::remote(&nodes));
    pollster::block_on(survives_the_leader(&caller, |node| {
        drop(servers.remove(node.get() as usize - 1));
    }));
}

#[cfg(feature = "tls")]
#[test]
fn calls_fail_over_after_a_leader_crash_over_tls() {
    let (_authority, mut servers, port) = crate::net_tls::servers(3);
    pollster::block_on(survives_the_leader(&Caller::over(port), |node| {
        drop(servers.remove(node.get() as usize - 1));
    }));
}

#[test]
fn call_all_returns_an_outcome_per_request() {
    let stage = Stage::new();
    let call = stage.caller.call_all(n(2), vec![Ask::Count, Ask::Lead, Ask::Count], LONG);
    let [first, second, third] = [2, 2, 2].map(|node| stage.next(node));
    third.complete(Ok(Answer::Count(3)));
    second.complete(Err(NoAnswer::Unreachable));
    first.complete(Ok(Answer::Count(1)));
    let [first, second, third] = call.wait().try_into().expect("three outcomes");
    assert_eq!((first, third), (Ok(Answer::Count(1)), Ok(Answer::Count(3))));
    unavailable(second);
    assert_eq!(stage.caller.call_all(n(2), Vec::new(), LONG).wait(), []);
}

#[test]
fn call_all_reports_timed_out_requests_as_unknown() {
    let stage = Stage::new();
    let call = stage.caller.call_all(n(1), vec![Ask::Lead, Ask::Lead], SHORT);
    let (first, second) = (stage.next(1), stage.next(1));
    second.complete(Ok(Answer::Done));
    let [unanswered, answered] = call.wait().try_into().expect("two outcomes");
    unknown(unanswered);
    assert_eq!(answered, Ok(Answer::Done));
    // A late reply is harmless.
    first.complete(Ok(Answer::Done));
}

/// A running node receives the whole batch. A node that is down fails every request.
#[test]
fn call_all_works_on_the_threaded_runtime() {
    let members = Members::first(3).expect("a cluster");
    let mut threads =
        Threads::<Scribe>::start(Config::default(), members, Options::default()).expect("valid");
    let caller = threads.caller();
    let outcomes = caller.call_all(n(3), vec![Ask::Count; 5], LONG).wait();
    assert_eq!(outcomes.len(), 5);
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    threads.inject(&Fault::Crash { node: n(3) }).expect("supported");
    caller.call_all(n(3), vec![Ask::Count; 5], LONG).wait().into_iter().for_each(unavailable);
    caller.call_all(n(9), vec![Ask::Count], LONG).wait().into_iter().for_each(unavailable);
}

#[test]
fn refusal_or_repetition_never_hides_an_attempt_with_an_unknown_outcome() {
    let heard = |answer: &Answer| match answer {
        Answer::Count(0) => RetryDecision::Again,
        Answer::Count(1) => RetryDecision::Refused(()),
        _ => RetryDecision::Fallback(()),
    };
    let [again, refused, unable, lost] = [Some(0), Some(1), Some(2), None];
    for (script, expected) in [
        (&[(1, again), (1, refused)][..], refused),
        (&[(1, lost), (2, refused)], lost),
        (&[(1, lost), (2, again)], lost),
        (&[(1, unable), (2, lost), (3, unable)], unable),
    ] {
        let (stage, silence_max) = (Stage::new(), Some(LONG));
        let request = RoutedRequest { request: Ask::Count, timeout: LONG, silence_max, heard };
        let call = stage.caller.send(request);
        for &(node, reply) in script {
            stage.next(node).complete(reply.map(Answer::Count).ok_or(NoAnswer::Lost));
        }
        stage.nothing_asked();
        match expected {
            Some(count) => assert_eq!(call.wait().outcome, Ok(Answer::Count(count))),
            None => unknown(call.wait().outcome),
        }
    }
}

/// A slow write that leaves its first three nodes at once, and then sends a signal. Returns the answered attempt.
struct LongRunning(Sender<()>);

impl Operation<Scribe> for LongRunning {
    type Output = Attempt;

    fn prepare(&mut self, _: Attempt, _: &dyn Fn() -> Waker) -> Prepared<Ask, Attempt> {
        Prepared::Send(Ask::Count)
    }

    fn on_response(&mut self, _: Answer, attempt: Attempt) -> RetryDecision<Attempt> {
        RetryDecision::Done(attempt)
    }

    fn on_error(&mut self, _: CallError, last: Attempt) -> Attempt {
        last
    }

    fn silence_max(&self, silent: u32) -> Option<Duration> {
        Some(if silent >= 3 && self.0.send(()).is_ok() { LONG } else { Duration::ZERO })
    }

    fn may_run_long(&self) -> bool {
        true
    }
}

#[test]
fn long_running_request_is_sent_once_per_node_and_accepts_a_late_reply() {
    for answering in 0..2 {
        let (stage, (signal, has_returned)) = (Stage::new(), channel());
        let call = Call::run(stage.caller.start(None, LONG, LongRunning(signal)));
        let mut replies = Vec::from([1, 2, 3].map(|node| stage.next(node)));
        has_returned.recv_timeout(LONG).unwrap();
        // The loss of an earlier attempt does not disturb the call.
        let deadline = replies.remove(2).adapt(Ok).deadline();
        replies.remove(answering).complete(Ok(Answer::Done));
        let last = call.wait();
        let node = n(1 + answering as u32);
        assert_eq!((last.node, last.is_late, last.doubtful), (node, answering > 0, true));
        assert_eq!(deadline, Some(last.begun + LONG));
        stage.nothing_asked();
    }
}

#[test]
fn call_to_a_given_node_does_not_change_the_preferred_node() {
    let stage = Stage::new();
    let caller = stage.caller.starting_at(n(2));
    let _answered = caller.call(n(3), Ask::Count, LONG);
    stage.next(3).complete(Ok(Answer::Done));
    let _routed = caller.ask(Ask::Count, LONG);
    assert!(format!("{:?}", stage.next(2)).contains("tag"));
    assert!(format!("{caller:?}").contains("[n1, n2, n3]"));
}

#[test]
fn rest_ends_no_earlier_than_requested() {
    let until = Instant::now() + Duration::from_millis(20);
    pollster::block_on(Stage::new().caller.rest(until));
    assert!(Instant::now() >= until);
}
