//! The progress of a membership change: the nodes that are catching up, and the nodes that are leaving.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use cluster::{Now, RequestId, Timestamp};

use crate::membership::configuration::Configuration;
use crate::replication::progress::Progress;
use crate::{LogIndex, Round};

/// The number of rounds that a node gets to catch up: "such as 10" (§4.2.1 of the thesis).
const ROUNDS_MAX: u32 = 10;
/// The number of futile snapshot transfers after which catch-up is abandoned. A single failure may be caused by the
/// network. Two failures point to the node's speed or its software.
const SNAPSHOTS_IN_VAIN: u32 = 2;

/// A membership change that this leader has accepted but not completed.
#[derive(Clone, Debug)]
pub(crate) enum Ongoing {
    /// The new voters are receiving the log.
    CatchUp(CatchUp),
    /// The joint configuration is in the log. Holds the request to complete once that configuration has been left.
    Joint(Option<RequestId>),
}

/// The catch-up phase of a change (§4.2.1 of the thesis).
///
/// Replication to new voters is split into rounds, and each round sends the entries that were in the log when it began.
/// Once a round takes less than an election timeout, the new voters are close enough to start voting.
#[derive(Clone, Debug)]
pub(crate) struct CatchUp {
    pub(crate) request: Option<RequestId>,
    /// The configuration to append.
    pub(crate) next: Box<Configuration>,
    /// The nodes that must catch up before they vote.
    pub(crate) joining: Vec<Joining>,
    /// The node that is being added as a learner.
    pub(crate) learner: Option<Joining>,
    /// The heartbeat round that began with the request. A node that acknowledges it was running after the request.
    pub(crate) heartbeat: Round,
    pub(crate) round: u32,
    /// The last log index at the start of the round.
    pub(crate) goal: LogIndex,
    /// The start time of the round.
    pub(crate) since: Timestamp,
}

/// A new voter or learner, and whether it has replied since the change began.
///
/// A reply other than a kind mismatch confirms that the node's disk is of the expected kind. An acknowledgement from
/// before the change proves neither that, nor that the node is still running. It may arrive after the change has begun.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Joining {
    pub(crate) place: usize,
    pub(crate) answered: bool,
}

/// A removed node that the leader is still notifying of its removal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leaving {
    pub(crate) place: usize,
    /// The index of the configuration entry that removes the node.
    pub(crate) index: LogIndex,
    /// The time at which that entry was appended.
    pub(crate) since: Timestamp,
}

impl Leaving {
    /// Returns the time of the node's last reply or of its removal, whichever is later.
    pub(crate) fn silent_since(&self, heard: &[Timestamp]) -> Timestamp {
        heard[self.place].max(self.since)
    }
}

pub(crate) enum CatchUpState {
    Ready,
    Behind,
    Hopeless,
}

impl Ongoing {
    pub(crate) fn into_request(self) -> Option<RequestId> {
        match self {
            Self::CatchUp(CatchUp { request, .. }) | Self::Joint(request) => request,
        }
    }
}

impl CatchUp {
    /// Returns the member indexes of the joining nodes.
    pub(crate) fn newcomers(&self) -> impl Iterator<Item = usize> {
        self.joining.iter().chain(&self.learner).map(|newcomer| newcomer.place)
    }

    /// Records that the member at index `place` has accepted an append of `round`, or rejected it because of a log
    /// mismatch.
    pub(crate) fn answered(&mut self, place: usize, round: Round) {
        for newcomer in self.joining.iter_mut().chain(&mut self.learner) {
            newcomer.answered |= newcomer.place == place && round >= self.heartbeat;
        }
    }

    /// Returns the time of the last reply from the member at index `place`, or the start of the round if that is later.
    pub(crate) fn silent_since(&self, place: usize, heard: &[Timestamp]) -> Timestamp {
        heard[place].max(self.since)
    }

    /// Hashes everything except timestamps.
    pub(crate) fn fingerprint(&self, into: &mut impl Hasher) {
        (self.request, &self.next, &self.joining, self.learner).hash(into);
        (self.heartbeat, self.round, self.goal).hash(into);
    }

    /// Evaluates the progress of the joining nodes, and starts the next round if needed. `shortest` and `longest` are
    /// the bounds of the election timeout.
    pub(crate) fn look(
        &mut self,
        now: Now,
        (followers, heard): (&[Progress], &[Timestamp]),
        last: LogIndex,
        (shortest, longest): (Duration, Duration),
    ) -> CatchUpState {
        let silent = |&place: &usize| {
            let timeout = longest + followers[place].busy_for();
            now.monotonic.since(self.silent_since(place, heard)) >= timeout
        };
        let vain = |&place: &usize| followers[place].in_vain >= SNAPSHOTS_IN_VAIN;
        if self.joining.iter().any(|newcomer| silent(&newcomer.place) || vain(&newcomer.place)) {
            return CatchUpState::Hopeless;
        }
        let awaited = |learner: &Joining| !learner.answered && !silent(&learner.place);
        if self.learner.as_ref().is_some_and(awaited) {
            return CatchUpState::Behind;
        }
        if self.joining.is_empty() {
            return CatchUpState::Ready;
        }
        let reached = |newcomer: &Joining| {
            newcomer.answered && followers[newcomer.place].matched >= self.goal
        };
        if !self.joining.iter().all(reached) {
            return CatchUpState::Behind;
        }
        if now.monotonic.since(self.since) < shortest {
            return CatchUpState::Ready;
        }
        if self.round >= ROUNDS_MAX {
            return CatchUpState::Hopeless;
        }
        self.round += 1;
        self.goal = last;
        self.since = now.monotonic;
        CatchUpState::Behind
    }
}
