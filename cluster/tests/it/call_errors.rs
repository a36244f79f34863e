//! Tests what the errors of calls say about their causes.

use std::sync::Arc;

use cluster::call::{CallError, Caller, ConnectionErrors};
use cluster::many::{GroupId, GroupPort};
use cluster::{Access, NoAnswer, Node, NodeId, Port, ReplyTo, TooLong, adapt_port};

use crate::scribe::{Ask, Scribe, n};
use crate::threads_calls::LONG;

/// Two nodes, of which the given number refuse the client. Every request fails with the given error.
struct Refusing(u32, NoAnswer);

impl<N: Node> Port<N> for Refusing {
    fn members(&self) -> &[NodeId] {
        const { &[NodeId::new(1), NodeId::new(2)] }
    }

    fn submit(&self, _: NodeId, _: N::Request, reply: ReplyTo<N::Response>) {
        reply.complete(Err(self.1));
    }

    fn obstacle(&self, node: NodeId) -> Option<String> {
        (node.get() <= self.0).then(|| "no".to_owned())
    }

    fn is_refused(&self, node: NodeId) -> bool {
        node.get() <= self.0
    }
}

#[test]
fn refusals_pass_through_wrapped_ports() {
    for (count, text) in [(0, ""), (1, "; n1: no"), (2, "; n1: no, n2: no")] {
        let port = Arc::new(Refusing(count, NoAnswer::Unreachable));
        let port = Arc::new(GroupPort::<Scribe>::new(port, GroupId::new(1)));
        let port = adapt_port::<Scribe, Scribe>(port, |it| it, Ok);
        let errors = ConnectionErrors::now(&*port, port.members());
        assert_eq!((&*errors.to_string(), errors.are_refusals()), (text, count == 2));
        assert_eq!(format!("{errors:?}").matches("\"no\"").count(), count as usize);
        assert!(!errors.lack_leader() && errors.without_leader().lack_leader());
        assert!(!ConnectionErrors::now(&*port, &[]).are_refusals());
        let batch = Caller::over(port).call_all(n(1), vec![Ask::Count], LONG);
        crate::support::unavailable(batch.wait().remove(0));
    }
}

#[test]
fn missing_role_is_a_refusal() {
    let denial = TooLong::Request { bytes: 0, limit: 1 }.into();
    let caller = Caller::<Scribe>::over(Arc::new(Refusing(0, denial)));
    let outcome = caller.call_all(n(1), vec![Ask::Count], LONG).wait().remove(0);
    let Err(CallError::Unavailable { obstacles, .. }) = outcome else { panic!("{outcome:?}") };
    assert_eq!((obstacles.missing_role(), obstacles.are_refusals()), (Some(Access::Write), true));
}

#[test]
fn problem_with_a_request_names_no_node() {
    let errors = ConnectionErrors::in_request("bad".to_owned());
    assert_eq!((errors.request(), errors.iter().count()), (Some("bad"), 0));
    assert_eq!(errors.to_string(), "; bad");
}

#[test]
fn missing_answer_states_its_cause_and_effect() {
    for (error, is_without_effect, text) in [
        (NoAnswer::Unreachable, true, "is down"),
        (NoAnswer::Lost, false, "went down"),
        (TooLong::Request { bytes: 9, limit: 2 }.into(), true, "9 bytes, where 2 is the limit"),
        (TooLong::Request { bytes: 0, limit: 0 }.into(), true, "lacks the role `read`"),
        (TooLong::UNREADABLE_ANSWER.into(), false, "an answer that cannot be decoded"),
    ] {
        assert_eq!(error.is_without_effect(), is_without_effect, "{error}");
        assert!(error.to_string().contains(text), "{error}");
    }
}
