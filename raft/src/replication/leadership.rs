//! What a leader knows, of itself and of those who follow it.

use cluster::{NodeId, Now, Timestamp};

use crate::election::state::Transfer;
use crate::membership::catch_up::{Leaving, Ongoing};
use crate::membership::history::EffectiveConfiguration;
use crate::mutants::{Mutant, Planted};
use crate::reads::waiting::Reads;
use crate::replication::progress::{Progress, ProgressState};
use crate::{Config, Identity, Kind, LogIndex, Round, StateMachine, Term};

/// What a leader knows.
#[derive(Clone)]
pub(crate) struct Leadership {
    /// The first entry of its term: a no-op.
    pub(crate) term_start: LogIndex,
    pub(crate) heartbeat_at: Timestamp,
    /// One a member, by its place; only those of the targets are used, and its own is not.
    pub(crate) followers: Vec<Progress>,
    /// The indexes of the nodes that get the log, ascending.
    pub(crate) targets: Vec<usize>,
    /// Whether any of them is a witness.
    pub(crate) has_witnesses: bool,
    /// Those who are out, and may not know it.
    pub(crate) leaving: Vec<Leaving>,
    /// The change of the configuration that was asked of it.
    pub(crate) change: Option<Ongoing>,
    /// When each member, by its place, was heard from in this term; its own is not used.
    pub(crate) heard: Vec<Timestamp>,
    /// When it began.
    pub(crate) began: Timestamp,
    /// For each member, by its place, where it is to come: see [`witness`](crate::membership::witness).
    pub(crate) goals: Vec<Goal>,
    pub(crate) reads: Reads,
    /// Whether it must not hold a lease in this term any more.
    pub(crate) lease_void: bool,
    pub(crate) transfer: Option<Transfer>,
    /// The highest term that it is to outlive, and the round that a majority must have answered before: see
    /// [`renewal`](crate::election::term_catch_up).
    pub(crate) beyond: Option<(Term, Round)>,
    /// Kept for their memory.
    indexes: Vec<LogIndex>,
    rounds: Vec<Round>,
}

impl Leadership {
    /// That begins with the entry at `first`, over members of which nothing more is known than `followers` says.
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
            lease_void: false,
            transfer: None,
            beyond: None,
            indexes: Vec::with_capacity(count),
            rounds: Vec::with_capacity(count),
        }
    }

    /// The highest index that a majority has stored. `own` is the leader's place among the members, and the last index on
    /// its own disk.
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
        planted.miscount(reached, indexes, own.1, || effective.votes_at(own.0))
    }

    /// The latest round that a majority has answered; the leader, at `own`, has answered all.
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

    /// Lets the next flush send something to everyone.
    pub(crate) fn all_due(&mut self) {
        for follower in &mut self.followers {
            follower.due = true;
        }
    }

    /// A heartbeat is due. What silence matters for is the log kept for those who are behind, so there is
    /// no need to count before there is a snapshot.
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

    /// The node to which this leader, `own`, is handing over; itself, if it is to stand again.
    pub(crate) fn hands_over(&self, own: NodeId) -> Option<NodeId> {
        self.transfer.map(|transfer| transfer.to).or(self.beyond.map(|_| own))
    }

    /// The latest moment by which a majority had been heard from; the leader, at `own`, hears itself.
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

    /// The nodes at these places are sent the log from now on, each as what it is to be, as if nothing
    /// were known of them.
    pub(crate) fn add_followers(&mut self, now: Now, places: Vec<(usize, Kind)>, last: LogIndex) {
        for (place, kind) in places {
            self.leaving.retain(|leaving| leaving.place != place);
            self.followers[place] = Progress::unknown(last, kind);
            self.heard[place] = now.monotonic;
        }
    }

    /// The node at `place` has taken what it was sent, or said what it can take.
    pub(crate) fn heard_from(&mut self, now: Now, place: usize) {
        self.heard[place] = now.monotonic;
        match &mut self.change {
            Some(Ongoing::CatchUp(catch_up)) => catch_up.answered(place),
            Some(Ongoing::Joint(_)) | None => {}
        }
    }

    /// Chooses anew which nodes get the log: `everyone` in the configuration, nodes that catch up or are asked whether
    /// they can learn, and removed nodes that do not know it yet.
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
            // A node that gets nothing more must not keep a snapshot in memory.
            if matches!(follower.state, ProgressState::Snapshot(_))
                && !self.targets.contains(&place)
            {
                follower.state = ProgressState::Probe { asked: None };
            }
        }
        let mut kinds = self.targets.iter().map(|&place| self.followers[place].kind);
        self.has_witnesses = kinds.any(|kind| kind == Kind::Witness);
    }

    /// The last entry that witnesses are sent, of a log that ends at `last` and is durable here up to
    /// `durable`: the last that another full replica among the voters has acknowledged, if one answers and
    /// keeps pace; if none does, the last that is on the disk of any.
    ///
    /// One answers that was heard within the longest election timeout, as for the check of the quorum; a
    /// leader that has heard nothing of it in its term waits for it for one heartbeat only. It keeps
    /// pace as long as it comes within that time to where the log ended at the beginning of it: one that
    /// is catching up holds nothing up.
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
        let patience = config.quorum_patience();
        let (mut acknowledged, mut held) = (None, LogIndex::ZERO);
        for place in effective.full_voters(peers) {
            if place == own {
                held = held.max(durable);
                continue;
            }
            let (matched, heard) = (self.followers[place].matched, self.heard[place]);
            held = held.max(matched);
            let goal = &mut self.goals[place];
            if matched >= goal.index {
                *goal = Goal { index: last, since: now.monotonic };
            }
            let waits = if heard == self.began { config.heartbeat } else { patience };
            let answers = now.monotonic.since(heard) < waits;
            if answers && now.monotonic.since(goal.since) < patience {
                acknowledged = acknowledged.max(Some(matched));
            }
        }
        let unsafely = config.planted.is(Mutant::WitnessesBeforeDisks);
        acknowledged.unwrap_or(if unsafely { last } else { held })
    }
}

// At a leader.
/// Where a follower is to come, to be said to keep pace.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Goal {
    /// Where the log ended when it was set.
    pub(crate) index: LogIndex,
    /// When it was set.
    pub(crate) since: Timestamp,
}
