//! The leader's state, including its view of the followers.

use cluster::{NodeId, Now, Timestamp};

use crate::election::state::Transfer;
use crate::membership::catch_up::{Leaving, Ongoing};
use crate::membership::history::EffectiveConfiguration;
use crate::mutants::{Mutant, Planted};
use crate::quorum::reached_by_majority;
use crate::reads::waiting::Reads;
use crate::replication::progress::{Progress, ProgressState};
use crate::{Config, Identity, Kind, LogIndex, Round, StateMachine, Term};

/// The state that a node has only while it is the leader.
#[derive(Clone)]
pub(crate) struct Leadership {
    /// The index of the first entry of this leader's term.
    pub(crate) term_start: LogIndex,
    pub(crate) heartbeat_at: Timestamp,
    /// The progress of each member, by index. Only the entries of `targets` other than the leader are used.
    pub(crate) followers: Vec<Progress>,
    /// The member indexes of the nodes that receive the log, in ascending order.
    pub(crate) targets: Vec<usize>,
    pub(crate) has_witnesses: bool,
    /// The removed nodes that may not know of their removal yet.
    pub(crate) leaving: Vec<Leaving>,
    /// The membership change in progress.
    pub(crate) change: Option<Ongoing>,
    /// The time of each member's last response in this term, by index. The leader's own entry is unused.
    pub(crate) heard: Vec<Timestamp>,
    /// The time at which this node became the leader.
    pub(crate) began: Timestamp,
    /// The goal that each member, by index, must reach to count as keeping up (see
    /// [`witness`](crate::membership::witness)).
    pub(crate) goals: Vec<Goal>,
    pub(crate) reads: Reads,
    pub(crate) spares: Spares,
    /// Whether leases are disabled for the rest of this term.
    pub(crate) lease_void: bool,
    pub(crate) transfer: Option<Transfer>,
    /// The highest non-voter term that a re-election must exceed, and the round that a majority must acknowledge first
    /// (see [`term_catch_up`](crate::election::term_catch_up)).
    pub(crate) beyond: Option<(Term, Round)>,
    /// Scratch buffers, kept to avoid allocations.
    indexes: Vec<LogIndex>,
    rounds: Vec<Round>,
}

/// The leader's schedule for its [spares](super::spares).
#[derive(Clone, Copy, Default)]
pub(crate) struct Spares {
    /// The earliest time of the next message.
    pub(crate) next_at: Timestamp,
    /// Whether a message waits for that time.
    pub(crate) is_deferred: bool,
}

impl Spares {
    pub(crate) fn deadline(&self) -> Timestamp {
        if self.is_deferred { self.next_at } else { Timestamp::MAX }
    }
}

impl Leadership {
    /// Creates the state for a term whose first entry is at `first`, with the initial progress `followers`.
    pub(crate) fn new(now: Now, first: LogIndex, followers: Vec<Progress>) -> Self {
        let (count, began) = (followers.len(), now.monotonic);
        Self {
            term_start: first,
            heartbeat_at: began,
            followers,
            targets: Vec::new(),
            has_witnesses: false,
            leaving: Vec::new(),
            change: None,
            heard: vec![began; count],
            began,
            goals: vec![Goal { index: first, since: began }; count],
            reads: Reads::default(),
            spares: Spares::default(),
            lease_void: false,
            transfer: None,
            beyond: None,
            indexes: Vec::with_capacity(count),
            rounds: Vec::with_capacity(count),
        }
    }

    /// Returns the highest index that a majority has stored. `own` is the leader's member index and its last durable
    /// log index.
    pub(crate) fn majority_match(
        &mut self,
        effective: &EffectiveConfiguration,
        peers: &[Identity],
        own: (usize, LogIndex),
        planted: Planted,
    ) -> LogIndex {
        let (followers, indexes) = (&self.followers, &mut self.indexes);
        let matched = |place: usize| if place == own.0 { own.1 } else { followers[place].matched };
        let reached = effective.reached(indexes, peers, matched);
        if planted.is(Mutant::CommitsWithoutMajority) {
            return indexes[(indexes.len() / 2).saturating_sub(1)];
        }
        if planted.is(Mutant::RemovedCountsItself) && !effective.votes_at(own.0) {
            indexes.push(own.1);
            return reached_by_majority(indexes).unwrap_or(reached);
        }
        reached
    }

    /// Returns the latest round that a majority has acknowledged. The leader, at index `own`, counts for every round.
    pub(crate) fn answered(
        &mut self,
        effective: &EffectiveConfiguration,
        peers: &[Identity],
        own: usize,
    ) -> Round {
        let (followers, latest) = (&self.followers, self.reads.round);
        let answered = |place: usize| if place == own { latest } else { followers[place].round };
        effective.reached(&mut self.rounds, peers, answered)
    }

    /// Begins a round, and makes the next flush send it to every follower.
    pub(crate) fn broadcast_round(&mut self, now: Now, leases: bool) -> Round {
        self.reads.begin_round(now, leases);
        self.all_due();
        self.reads.round
    }

    /// Makes the next flush send a message to every follower.
    pub(crate) fn all_due(&mut self) {
        for follower in &mut self.followers {
            follower.due = true;
        }
    }

    /// Schedules a heartbeat to every follower. Missed heartbeats only affect how much log is retained for lagging
    /// followers, so they are not counted until a snapshot exists.
    pub(crate) fn beat(&mut self, holds_snapshot: bool) {
        self.all_due();
        if holds_snapshot {
            for follower in &mut self.followers {
                follower.silent = follower.silent.saturating_add(1);
                if let ProgressState::Snapshot(transfer) = &mut follower.state {
                    transfer.beat();
                }
            }
        }
    }

    /// Returns the target of the leadership transfer in progress, or `own` if a re-election is scheduled.
    pub(crate) fn hands_over(&self, own: NodeId) -> Option<NodeId> {
        self.transfer.map(|transfer| transfer.to).or(self.beyond.map(|_| own))
    }

    /// Returns the latest time since which a majority has responded. The leader, at index `own`, counts as responding
    /// at `now`.
    pub(crate) fn quorum_heard(
        &self,
        effective: &EffectiveConfiguration,
        peers: &[Identity],
        own: usize,
        now: Now,
    ) -> Timestamp {
        let heard = |place| if place == own { now.monotonic } else { self.heard[place] };
        effective.reached(&mut Vec::new(), peers, heard)
    }

    /// Resets the progress of the members in `places`, to start replicating to each as the given kind.
    pub(crate) fn add_followers(&mut self, now: Now, places: Vec<(usize, Kind)>, last: LogIndex) {
        for (place, kind) in places {
            self.leaving.retain(|leaving| leaving.place != place);
            self.followers[place] = Progress::unknown(last, kind);
            self.heard[place] = now.monotonic;
        }
    }

    /// Records that the member at index `place` has responded to an append or a snapshot chunk of `round`. Even a
    /// rejection confirms the round, because it carries this leader's term.
    pub(crate) fn heard_from(&mut self, now: Now, place: usize, round: Round) {
        let follower = &mut self.followers[place];
        if round <= self.reads.round {
            follower.round = follower.round.max(round);
        }
        self.heard[place] = now.monotonic;
        match &mut self.change {
            Some(Ongoing::CatchUp(catch_up)) => catch_up.answered(place, follower.round),
            Some(Ongoing::Joint(_)) | None => {}
        }
    }

    /// Recomputes the nodes that receive the log: `everyone` in the configuration, joining voters and learners, and
    /// removed nodes that do not know of their removal yet.
    pub(crate) fn retarget(&mut self, everyone: &[usize]) {
        self.targets.clear();
        self.targets.extend(everyone);
        match &self.change {
            Some(Ongoing::CatchUp(catch_up)) => self.targets.extend(catch_up.newcomers()),
            Some(Ongoing::Joint(_)) | None => {}
        }
        self.targets.extend(self.leaving.iter().map(|leaving| leaving.place));
        self.targets.sort_unstable();
        self.targets.dedup();
        for (place, follower) in self.followers.iter_mut().enumerate() {
            // A node that is not a target must not keep a snapshot in memory.
            if matches!(follower.state, ProgressState::Snapshot(_))
                && !self.targets.contains(&place)
            {
                follower.state = ProgressState::Probe { asked: None };
            }
        }
        let mut kinds = self.targets.iter().map(|&place| self.followers[place].kind);
        self.has_witnesses = kinds.any(|kind| kind == Kind::Witness);
    }

    /// Returns the last index that may be sent to witnesses. The leader's log ends at `last` and is durable up to
    /// `durable`.
    ///
    /// If another voting full replica responds and keeps up, the result is the highest index that such a replica has
    /// acknowledged, and that a voting leader has synced too. Otherwise it is the highest index that is durable on any
    /// voting full replica.
    ///
    /// A replica is responsive if it replied within the maximum election timeout, as for check-quorum. A replica that
    /// has not replied in this term gets only one heartbeat interval. A replica keeps up if it reaches, within that
    /// timeout, the index at which the log ended when the timeout began. A replica that is still catching up therefore
    /// does not delay the witnesses.
    pub(crate) fn witnessed_upto<S: StateMachine>(
        &mut self,
        now: Now,
        (effective, peers, own): (&EffectiveConfiguration, &[Identity], usize),
        (last, durable): (LogIndex, LogIndex),
        config: &Config<S>,
    ) -> LogIndex {
        if !self.has_witnesses || config.planted.is(Mutant::WitnessesFirst) {
            return last;
        }
        let timeout = config.quorum_timeout();
        let (mut acknowledged, mut held, mut own_end) = (None, LogIndex::ZERO, last);
        for place in effective.full_voters(peers) {
            if place == own {
                (held, own_end) = (held.max(durable), durable);
                continue;
            }
            let (matched, heard) = (self.followers[place].matched, self.heard[place]);
            held = held.max(matched);
            let goal = &mut self.goals[place];
            if matched >= goal.index {
                *goal = Goal { index: last, since: now.monotonic };
            }
            let waits = if heard == self.began { config.heartbeat } else { timeout };
            let answers = now.monotonic.since(heard) < waits;
            if answers && now.monotonic.since(goal.since) < timeout {
                acknowledged = acknowledged.max(Some(matched));
            }
        }
        let unsafely = config.planted.is(Mutant::WitnessesBeforeDisks);
        // Otherwise the follower and a witness could commit an entry that only the follower has stored.
        acknowledged.map(|it| it.min(own_end)).unwrap_or(if unsafely { last } else { held })
    }
}

/// The index that a follower must reach in time to count as keeping up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Goal {
    /// The last log index when the goal was set.
    pub(crate) index: LogIndex,
    /// The time at which the goal was set.
    pub(crate) since: Timestamp,
}
