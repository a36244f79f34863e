//! Faults, sinks and assertions for the tests of all runtimes.

use std::assert_matches;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use cluster::call::CallError;
use cluster::{Cluster, DiskFault, Fault, NoAnswer, Sink};

use crate::scribe::{Answer, n};
use crate::threads_calls::LONG;

pub(crate) type Outcome = Result<Answer, NoAnswer>;

/// A sink that sends each outcome and its tag to a channel.
pub(crate) struct Basket(Sender<(u64, Outcome)>);

impl Basket {
    pub(crate) fn new() -> (Arc<Self>, Receiver<(u64, Outcome)>) {
        let (sender, receiver) = channel();
        (Arc::new(Self(sender)), receiver)
    }
}

impl Sink<Answer> for Basket {
    fn complete(self: Arc<Self>, tag: u64, outcome: Outcome) {
        let _ = self.0.send((tag, outcome));
    }
}

#[track_caller]
pub(crate) fn inject(cluster: &mut impl Cluster, fault: Fault) {
    cluster.inject(&fault).expect("supported");
}

pub(crate) fn disk(cluster: &mut impl Cluster, node: u32, disk: DiskFault) {
    inject(cluster, Fault::Disk { node: n(node), disk });
}

pub(crate) fn reboot(cluster: &mut impl Cluster, node: u32) {
    inject(cluster, Fault::Crash { node: n(node) });
    inject(cluster, Fault::Restart { node: n(node) });
}

#[track_caller]
pub(crate) fn unknown<T: std::fmt::Debug>(outcome: Result<T, CallError>) {
    assert_matches!(outcome, Err(CallError::Unknown { .. }));
}

#[track_caller]
pub(crate) fn unavailable<T: std::fmt::Debug>(outcome: Result<T, CallError>) {
    assert_matches!(outcome, Err(CallError::Unavailable { .. }));
}

pub(crate) const NONE: [u64; 0] = [];

pub(crate) fn all(count: u64) -> Vec<u64> {
    (0..count).collect()
}

/// Receives `count` outcomes, and asserts that each tag below `count` is `Done` exactly once.
#[track_caller]
pub(crate) fn assert_each_done(outcomes: &Receiver<(u64, Outcome)>, count: u64) {
    let mut tags = Vec::new();
    for _ in 0..count {
        let (tag, outcome) = outcomes.recv_timeout(LONG).expect("an outcome");
        assert_eq!(outcome, Ok(Answer::Done));
        tags.push(tag);
    }
    tags.sort_unstable();
    assert_eq!(tags, all(count));
}
