//! Tests of a service's client against mock nodes.

use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};

use cluster::{Extended, Node, NodeId, Port, ReplyTo, TooLong};
use raft::service::{ServiceReply, ServiceRequest};
use raft::{CallErrorKind as Kind, Client, Durable, Error, LogIndex, Service};

use crate::manual_cluster::n;
use crate::mock_cluster::LONG;
use crate::tape::Tape;

type Served = Service<Durable<Tape>>;
type Pending = ReplyTo<<Served as Node>::Response>;

struct MockPort([NodeId; 3], Sender<(NodeId, <Served as Node>::Request, Pending)>);

impl Port<Served> for MockPort {
    fn members(&self) -> &[NodeId] {
        &self.0
    }

    fn submit(&self, node: NodeId, request: <Served as Node>::Request, reply: Pending) {
        let _ = self.1.send((node, request, reply));
    }

    fn obstacle(&self, _: NodeId) -> Option<String> {
        Some("wrong certificate".into())
    }
}

#[test]
fn indexed_read_carries_its_timeout_unless_the_node_is_too_old() {
    let (sender, requests) = channel();
    let client = Client::over(Arc::new(MockPort([1, 2, 3].map(n), sender))).with_timeout(LONG);
    // Returns the node, and whether the request has a timeout.
    let reply = |outcome| {
        let (node, request, reply) = requests.recv_timeout(LONG).unwrap();
        reply.complete(outcome);
        (node.get(), matches!(request, Extended::Extension(ServiceRequest::TimedRead { .. })))
    };
    let (call, index) = (client.read_indexed(()), LogIndex::new(5));
    assert_eq!(reply(Ok(Err(Error::NotLeader { leader: Some(n(3)) }).into())), (1, true));
    assert_eq!(reply(Err(TooLong::UNREADABLE_REQUEST.into())), (3, true));
    assert_eq!(reply(Ok(Err(Error::NotLeader { leader: Some(n(3)) }).into())), (1, true));
    assert_eq!(reply(Ok(Extended::Extension(ServiceReply::Answer(index, 7)))), (3, false));
    assert_eq!(call.wait(), Ok((index, 7)));
    for (outcome, kind) in [
        (Err(TooLong::UNREADABLE_REQUEST.into()), Kind::Undecodable),
        (Ok(Err(Error::QueryPanicked).into()), Kind::QueryPanicked),
        (Err(TooLong::Request { bytes: 2, limit: 1 }.into()), Kind::TooLarge),
        (Err(TooLong::Answer { bytes: 2, limit: 1 }.into()), Kind::AnswerTooLarge),
    ] {
        let call = client.read_indexed(());
        reply(outcome);
        assert_eq!(call.wait().unwrap_err().kind(), kind);
    }
    let call = client.status(n(2));
    reply(Err(cluster::NoAnswer::Unreachable));
    assert!(call.wait().unwrap_err().to_string().contains("wrong certificate"));
}

#[test]
fn watch_asks_every_node_before_it_reports_a_compaction() {
    let (sender, requests) = channel();
    let client = Client::over(Arc::new(MockPort([1, 2, 3].map(n), sender))).with_timeout(LONG);
    let mut watch = client.watch(LogIndex::ZERO);
    let _call = cluster::call::Call::run(async move { watch.next().await.is_ok() });
    let compacted = || Extended::Extension(ServiceReply::Compacted(LogIndex::new(5)));
    let redirect = Err(Error::NotLeader { leader: Some(n(1)) }).into();
    for (expected, response) in [(1, compacted()), (2, redirect), (3, compacted())] {
        let (node, _, reply) = requests.recv_timeout(LONG).unwrap();
        assert_eq!(node, n(expected));
        reply.complete(Ok(response));
    }
}
