//! The role that each request needs, on every node type that serves the request.

use std::time::Duration;

use bully::{Bully, CandidateRequest, Elector, Reconfigurable, Request, VoterRequest};
use cluster::Extended::{Extension, Released};
use cluster::{Access, Epoch, Node, NodeId};

#[track_caller]
fn check<N: Node>(request: N::Request, role: Access) {
    assert_eq!(N::access(&request), role, "{request:?}");
}

#[test]
fn only_an_admin_makes_the_leader_resign() {
    for (request, role) in [
        (Request::Leader, Access::Read),
        (Request::Lead, Access::Write),
        (Request::Resign, Access::Admin),
    ] {
        check::<Bully>(request, role);
        check::<Elector>(Released(request), role);
        check::<Reconfigurable>(Released(request), role);
        check::<Reconfigurable<Elector>>(Released(request), role);
    }
}

#[test]
fn a_reader_observes_and_a_writer_campaigns() {
    let (ticket, wait) = (1, Duration::ZERO);
    for (request, role) in [
        (CandidateRequest::Observe, Access::Read),
        (CandidateRequest::Campaign { ticket, value: String::new(), wait }, Access::Write),
        (CandidateRequest::Renew { ticket, epoch: Epoch::new(1), value: None }, Access::Write),
        (CandidateRequest::Resign { ticket }, Access::Write),
    ] {
        check::<Elector>(Extension(request.clone()), role);
        check::<Reconfigurable<Elector>>(Extension(Released(request)), role);
    }
}

#[test]
fn only_an_admin_changes_the_voters() {
    for (request, role) in [
        (VoterRequest::Show, Access::Read),
        (VoterRequest::Add(NodeId::new(4)), Access::Admin),
        (VoterRequest::Remove(NodeId::new(1)), Access::Admin),
    ] {
        check::<Reconfigurable>(request.into_request(), role);
        check::<Reconfigurable<Elector>>(request.into_request(), role);
    }
}
