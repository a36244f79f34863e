//! The queues of pending reads on leaders and followers.

use std::collections::VecDeque;

use cluster::{NodeId, Now, RequestId, Timestamp};

use crate::message::ReadTag;
use crate::{LogIndex, Round};

/// The pending linearizable reads of a leader.
///
/// A read is confirmed once a majority has acknowledged a round that began after the read arrived. That proves that no
/// later leader had committed anything when the read arrived. Only one round of reads is in flight at a time, and reads
/// that arrive in the meantime share the next round.
#[derive(Clone, Default)]
pub(crate) struct Reads {
    /// The latest round.
    pub(crate) round: Round,
    /// The reads that are waiting for round `asked_in` to be acknowledged.
    pub(crate) asked: Vec<Asker>,
    pub(crate) asked_in: Round,
    /// The reads that are waiting for a round to begin.
    pub(crate) arrived: Vec<Asker>,
    /// The lease reads that are waiting for the next flush to check the lease.
    pub(crate) by_lease: Vec<RequestId>,
    /// The start time of each unconfirmed round, in ascending order. Only used with leases.
    pub(crate) begun: VecDeque<(Round, Timestamp)>,
    /// The start time of the latest round that a majority has acknowledged.
    pub(crate) leased_from: Option<Timestamp>,
}

/// The origin of a read.
#[derive(Clone, Copy, Hash, Debug)]
pub(crate) enum Asker {
    /// A client of this node.
    Here(RequestId),
    /// A follower, on behalf of its own clients.
    Follower(NodeId, ReadTag),
}

impl Reads {
    pub(crate) fn count(&self) -> usize {
        self.asked.len() + self.arrived.len() + self.by_lease.len()
    }

    pub(crate) fn begin_round(&mut self, now: Now, leases: bool) {
        self.round = self.round.next();
        if leases {
            self.begun.push_back((self.round, now.monotonic));
        }
    }

    /// Records that a majority has acknowledged `round`.
    pub(crate) fn confirmed(&mut self, round: Round) {
        while let Some((_, at)) = self.begun.pop_front_if(|(begun, _)| *begun <= round) {
            self.leased_from = Some(at);
        }
    }

    /// Returns the origins of all pending reads, in arrival order as far as it is known.
    pub(crate) fn into_askers(self) -> impl Iterator<Item = Asker> {
        let by_lease = self.by_lease.into_iter().map(Asker::Here);
        self.asked.into_iter().chain(self.arrived).chain(by_lease)
    }
}

/// The pending reads of a follower. A leader also queues its confirmed reads here until their index is applied.
#[derive(Clone)]
pub(crate) struct FollowerReads<Q> {
    /// The node's incarnation, which distinguishes its requests from those sent before a restart.
    pub(crate) life: u64,
    /// The number of read index requests that this incarnation has made.
    pub(crate) number: u64,
    /// The reads that are waiting for a request to be sent.
    pub(crate) arrived: Vec<RequestId>,
    /// The reads that are waiting for the response to request `number`. Non-empty while a request is in flight.
    pub(crate) asked: Vec<RequestId>,
    /// The reads that are waiting for their read index to be applied, in ascending index order.
    pub(crate) known: VecDeque<(LogIndex, Vec<RequestId>)>,
    /// The time at which to resend the request. Only meaningful while a request is in flight.
    pub(crate) ask_again_at: Timestamp,
    /// The queries of the reads that arrived through the [`Node`](cluster::Node) interface, in arrival order.
    pub(crate) queries: VecDeque<(RequestId, Q)>,
}

impl<Q> FollowerReads<Q> {
    /// Creates empty queues for the incarnation `life`.
    pub(crate) fn new(life: u64) -> Self {
        Self {
            life,
            number: 0,
            arrived: Vec::new(),
            asked: Vec::new(),
            known: VecDeque::new(),
            ask_again_at: Timestamp::ZERO,
            queries: VecDeque::new(),
        }
    }

    pub(crate) fn count(&self) -> usize {
        let known: usize = self.known.iter().map(|(_, requests)| requests.len()).sum();
        self.arrived.len() + self.asked.len() + known
    }

    /// Queues `requests` until the log is applied up to `index`.
    pub(crate) fn await_applied(
        &mut self,
        index: LogIndex,
        requests: impl IntoIterator<Item = RequestId>,
    ) {
        match self.known.back_mut() {
            Some((last, waiting)) if *last >= index => waiting.extend(requests),
            _ => self.known.push_back((index, requests.into_iter().collect())),
        }
    }

    /// Returns `true` if a read index request is in flight.
    pub(crate) fn asks(&self) -> bool {
        !self.asked.is_empty()
    }
}
