//! Tests that an oversized request or response fails with its size, without affecting other requests.

use std::sync::Arc;

use cluster::call::{CallError, Caller};
use cluster::net::{Limits, Remote, Server};
use cluster::{NoAnswer, NoAnswerKind, Port, TooLong};

use crate::net::{LONG, ask, first_of, orders, submit};
use crate::scribe::{Answer, Ask, Scribe, eventually, n};

/// Starts a node and a client with the given frame limits, and submits a request that is never answered.
///
/// The returned closure reports whether that request is still pending.
fn start(node: usize, client: usize) -> (Server<Scribe>, Arc<Remote<Scribe>>, impl Fn() -> bool) {
    let limits = |frame_max| Limits { frame_max, ..Limits::default() };
    let (builder, nodes) = first_of(1);
    let server = builder.limits(limits(node)).start().expect("it starts");
    let port = Remote::<Scribe>::builder(orders(), nodes).limits(limits(client));
    let port = port.connect().expect("it starts");
    let outcomes = submit(&*port, Ask::Ignore);
    (server, port, move || outcomes.try_recv().is_err())
}

/// The client learns the node's frame limit in the handshake, and does not send larger requests.
#[test]
fn oversized_request_fails_without_closing_the_connection() {
    let (_server, port, is_under_way) = start(2000, 1 << 20);
    // The request number, the variant index and the length of the payload.
    let header = 1 + 1 + 2;
    let longest = Ask::Weigh(vec![7; 2000 - header]);
    assert_eq!(ask(&*port, 1, longest), Ok(Answer::Count(1996)));
    let longer = Ask::Weigh(vec![7; 2001 - header]);
    let told = TooLong::Request { bytes: 2001, limit: 2000 };
    let outcome = ask(&*port, 1, longer.clone());
    assert_eq!(outcome, Err(NoAnswer::TooLong(told)));
    assert_eq!(outcome.map_err(NoAnswer::kind), Err(NoAnswerKind::RequestTooLarge));
    // Calls report the error too, instead of retrying.
    let caller = Caller::over(port);
    assert_eq!(caller.ask(longer.clone(), LONG).wait(), Err(CallError::TooLong(told)));
    assert_eq!(caller.call(n(1), longer, LONG).wait(), Err(CallError::TooLong(told)));
    assert!(is_under_way(), "the connection is the same");
}

/// The node learns the client's frame limit in the handshake too.
#[test]
fn oversized_response_fails_without_closing_the_connection() {
    let (server, port, is_under_way) = start(1 << 20, 1024);
    assert_eq!(ask(&*port, 1, Ask::Flood { to: n(1), count: 2000 }), Ok(Answer::Done));
    eventually("n1 receives its own messages", || {
        server.gauges().is_some_and(|it| it.contains(&("heard", 2000)))
    });
    // Three header bytes, a two-byte length, and 2000 varints, which take one byte below 128 and two bytes otherwise.
    let told = TooLong::Answer { bytes: 1 + 1 + 1 + 2 + 128 + 2 * (2000 - 128), limit: 1024 };
    let outcome = ask(&*port, 1, Ask::Heard);
    assert_eq!(outcome, Err(NoAnswer::TooLong(told)));
    assert_eq!(outcome.map_err(NoAnswer::kind), Err(NoAnswerKind::ResponseTooLarge));
    let caller = Caller::over(Arc::clone(&port) as Arc<dyn Port<Scribe>>);
    assert_eq!(caller.ask(Ask::Heard, LONG).wait(), Err(CallError::TooLong(told)));
    assert!(is_under_way(), "the connection is the same");
}
