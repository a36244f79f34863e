//! Tests that deprecated names still work in patterns and imports, and can be mixed with their replacements.

#![allow(deprecated, reason = "the deprecated names are what is tested")]

use std::assert_matches;
use std::time::Duration;

use raft::cluster::Members;
use raft::cluster::call::{Heard, Question, RetryDecision, RoutedRequest};
use raft::cluster::threads::{Options, Threads};
use raft::{Config, MemberStatus, Raft, Reply, Request};

use crate::journal::Journal;

#[test]
fn variants_can_be_imported_through_a_deprecated_enum_name() {
    use raft::Recognition::Guest;
    assert_eq!(Guest, MemberStatus::Guest);
}

#[test]
fn routed_request_accepts_the_deprecated_and_the_current_retry_decision_type() {
    let members = Members::first(3).expect("members");
    let cluster = Threads::<Raft<Journal>>::start(
        Config::new(Journal::default()),
        members,
        Options::default(),
    );
    let cluster = cluster.expect("start");
    let (timeout, silence_max) = (Duration::from_secs(60), Some(Duration::from_secs(1)));
    let earlier: Question<Raft<Journal>> = Question {
        request: Request::Read(()),
        timeout,
        silence_max,
        heard: |response| match Heard::by_redirection::<Raft<Journal>>(response) {
            Heard::Elsewhere(to) => Heard::Elsewhere(to),
            Heard::Answer if response.is_ok() => Heard::Answer,
            Heard::Answer | Heard::Unable | Heard::Doubt => Heard::Doubt,
        },
    };
    let heard = |response: &raft::Response<Journal>| match response {
        Ok(_) => RetryDecision::Done(()),
        Err(_) => RetryDecision::Redirect(None),
    };
    let later = RoutedRequest { request: Request::Read(()), timeout, silence_max, heard };
    let mixed = Question { request: Request::Read(()), timeout, silence_max, heard };
    let caller = cluster.caller();
    for call in [caller.send(earlier), caller.send(later), caller.send(mixed)] {
        assert_matches!(call.wait().outcome, Ok(Ok(Reply::Answer(_))));
    }
    cluster.shutdown();
}
