//! Tests the errors that a client receives for unanswered requests.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use cluster::call::Caller;
use cluster::net::{ClusterId, Limits, PROTOCOL, Reason, Remote};
use cluster::{NoAnswer, NoAnswerKind, Port, ReplyTo, Sink};

use crate::net::{Basket, LONG, Outcome, doors, orders};
use crate::net_hostile::{
    CLIENT, FAREWELL, HELLO, REQUEST, RESPONSE, admitted, frame, hello, next_frame, start, welcome,
};
use crate::scribe::{Answer, Ask, Scribe, eventually, n};

/// A sink that submits a second request from its completion callback, and forwards both outcomes.
struct Again {
    port: Arc<Remote<Scribe>>,
    basket: Arc<Basket>,
}

impl Sink<Answer> for Again {
    fn complete(self: Arc<Self>, tag: u64, outcome: Outcome) {
        self.port.submit(n(1), Ask::Count, ReplyTo::new(self.basket.clone(), tag + 1));
        self.basket.clone().complete(tag, outcome);
    }
}

/// A mock node receives a request, sends `last` and closes the connection. Asserts that the request fails with
/// `expected`, and that the completion callback can submit another request to the same node.
#[track_caller]
fn check_unanswered(last: &[u8], expected: NoAnswerKind) {
    let (doors, nodes) = doors(1);
    // Use a long backoff, so that the client does not reconnect during the test.
    let limits = Limits { rest_min: LONG, rest_max: LONG, ..Limits::default() };
    let port = Remote::<Scribe>::builder(orders(), nodes.iter().copied()).limits(limits);
    let port = port.connect().expect("it starts");
    let (basket, outcomes) = Basket::new();
    let again = Arc::new(Again { port: port.clone(), basket });
    port.submit(n(1), Ask::Count, ReplyTo::new(again, 1));
    let (mut stream, _) = doors[0].accept().expect("it is called");
    assert_eq!(next_frame(&mut stream).map(|it| it.0), Some(HELLO));
    stream.write_all(&welcome()).expect("it is sent");
    assert_eq!(next_frame(&mut stream), Some((REQUEST, vec![1, 1])), "request 1: `Count`");
    stream.write_all(last).expect("it is sent");
    drop(stream);
    let mut told: Vec<_> =
        (0..2).map(|_| outcomes.recv_timeout(LONG).expect("an outcome")).collect();
    told.sort_unstable_by_key(|(tag, _)| *tag);
    let kinds = told.into_iter().map(|(tag, outcome)| (tag, outcome.map_err(NoAnswer::kind)));
    assert_eq!(Vec::from_iter(kinds), [(1, Err(expected)), (2, Err(NoAnswerKind::Unreachable))]);
}

#[test]
fn pending_request_is_lost_when_the_connection_closes() {
    check_unanswered(&[], NoAnswerKind::Lost);
}

#[test]
fn pending_request_fails_as_unreachable_after_a_shutdown_notice() {
    check_unanswered(&frame(PROTOCOL, FAREWELL, &[]), NoAnswerKind::Unreachable);
}

/// After a failed attempt the node is known to be unreachable, and another attempt may take seconds.
#[test]
fn request_waits_only_for_the_first_connection_attempt() {
    let (doors, nodes) = doors(1);
    let limits = Limits { greeting_timeout: Duration::from_secs(600), ..Limits::default() };
    let port = Remote::<Scribe>::builder(orders(), nodes.iter().copied()).limits(limits);
    let port = port.connect().expect("it starts");
    let (basket, outcomes) = Basket::new();
    let submit = |tag| port.submit(n(1), Ask::Count, ReplyTo::new(basket.clone(), tag));
    let call = || doors[0].accept().expect("it is called").0;
    let first = call();
    submit(1);
    assert!(outcomes.try_recv().is_err(), "it does not wait");
    drop(first);
    assert_eq!(outcomes.recv_timeout(LONG), Ok((1, Err(NoAnswer::Unreachable))));
    let mut second = call();
    submit(2);
    assert_eq!(outcomes.try_recv(), Ok((2, Err(NoAnswer::Unreachable))), "it waits");
    second.write_all(&welcome()).expect("it is sent");
    eventually("it is connected", || {
        submit(3);
        outcomes.try_recv().is_err()
    });
}

/// The server answers the accepted requests and sends a farewell, which arrives even though the client keeps sending.
#[test]
fn graceful_shutdown_sends_clients_a_shutdown_notice_as_the_last_frame() {
    let (server, _) = start(Limits::default());
    let mut stream = admitted(&server, &hello("orders", 1, CLIENT));
    let mut asking = stream.try_clone().expect("the same socket");
    let count = |tag| frame(PROTOCOL, REQUEST, &[tag, 1]);
    asking.write_all(&count(1)).expect("it is sent");
    assert_eq!(next_frame(&mut stream).expect("an answer").0, RESPONSE);
    let asks = std::thread::spawn(move || while asking.write_all(&count(2)).is_ok() {});
    let retires = std::thread::spawn(move || server.retire(LONG, |_| {}));
    let last = std::iter::from_fn(|| next_frame(&mut stream)).last();
    assert_eq!(last, Some((FAREWELL, Vec::new())));
    drop(stream);
    retires.join().expect("it does not panic");
    asks.join().expect("it does not panic");
}

#[test]
fn call_error_includes_the_connection_error() {
    let (_server, nodes) = start(Limits::default());
    let (here, gone) = (nodes[0].1, nodes[1].1);
    let others = ClusterId::new("others").expect("a name");
    let nodes = nodes.into_iter().take(2);
    let port = Remote::<Scribe>::builder(others, nodes).connect().expect("it starts");
    let caller = Caller::over(Arc::clone(&port) as Arc<dyn Port<Scribe>>);
    let why =
        |node| caller.call(n(node), Ask::Count, LONG).wait().expect_err("no answer").to_string();
    let expected = format!("; n1: at {here}: refused: a call for cluster others, this is orders");
    assert!(why(1).ends_with(&expected), "{}", why(1));
    assert!(port.refused(Reason::Cluster) > 0, "it may have called again");
    assert!(why(2).contains(&format!("; n2: at {gone}: Connection refused")), "{}", why(2));
    assert!(why(9).ends_with("; n9: no such node, expected one of n1, n2"), "{}", why(9));
}

#[test]
fn only_a_call_to_a_given_node_waits_for_a_handshake_while_another_node_is_connected() {
    let (listeners, nodes) = doors(3);
    let limits = Limits { greeting_timeout: 2 * LONG, ..Limits::default() };
    let port = Remote::<Scribe>::builder(orders(), nodes).limits(limits).connect().unwrap();
    let caller = Caller::over(port).starting_at(n(1));
    let routed = caller.ask(Ask::Lead, LONG);
    let direct = caller.call(n(1), Ask::Lead, LONG);
    for (call, listener) in [(routed, &listeners[2]), (direct, &listeners[0])] {
        let (mut stream, _) = listener.accept().unwrap();
        stream.set_read_timeout(Some(LONG)).unwrap();
        assert_eq!(next_frame(&mut stream).map(|it| it.0), Some(HELLO));
        stream.write_all(&welcome()).unwrap();
        assert_eq!(next_frame(&mut stream).map(|it| it.0), Some(REQUEST));
        stream.write_all(&frame(PROTOCOL, RESPONSE, &[1, 0, 0])).unwrap();
        assert_eq!(call.wait(), Ok(Answer::Done));
    }
}
