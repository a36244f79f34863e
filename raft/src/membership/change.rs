//! Membership changes on the leader (§6; chapter 4 of the thesis).
//!
//! ```text
//!  Change ─▶ new voters get the log, in rounds ──────────▶ one voter more or less: C_new ──────────▶ committed:
//!            │ too slow, or silent: NotCaughtUp            otherwise: C_old,new ─ committed ─▶ C_new    answered
//!            │ a disk of the other kind: OtherKind
//! ```
//! Until its configuration is appended, a change exists only on the leader, and leaves no trace if the leader abandons
//! it or steps down. Once a joint configuration is committed, the current leader leaves it.
//!
//! A new voter is recorded with the disk id that it reports while it catches up. The same applies to a voter that is
//! renewed after losing its disk. A voter with a different disk counts as a different voter, so a renewal is a joint
//! change. The renewed node only needs to follow the leader.
//!
//! A new learner need not catch up, or even be running. However, only the learner knows which [kind](crate::Kind) of
//! log its disk holds, so the leader contacts the learner before appending the change. If the kind does not match, the
//! change fails without effect. A learner that does not reply within the maximum election timeout is added anyway. A
//! mismatch then appears later in the learner's [`Status`](crate::Status), and makes its promotion fail.
//!
//! A leader must not begin a change before an entry of its own term is committed. Otherwise two leaders could each make
//! a single-voter change to the same configuration, and commit with majorities that do not overlap (D. Ongaro, "bug in
//! single-server membership changes", raft-dev, 10 July 2015).

use std::sync::Arc;

use cluster::{NodeId, Now, RequestId};

use crate::membership::catch_up::{CatchUp, CatchUpState, Joining, Leaving, Ongoing};
use crate::membership::configuration::Configuration;
use crate::membership::history::EffectiveConfiguration;
use crate::mutants::Mutant;
use crate::node::{Raft, RoleState};
use crate::replication::leadership::Leadership;
use crate::request::Completed;
use crate::{Change, DiskId, Entry, Error, LogIndex, Payload, Round, StateMachine};

// Accepting a change.
impl<S: StateMachine> Raft<S> {
    /// Starts a membership change.
    ///
    /// Success is reported as [`Completed::Changed`] for `request`. [`Completed::Failed`] means that the change was
    /// abandoned, or that this node will not learn its outcome.
    ///
    /// # Errors
    /// Fails without effect with [`Error::NotLeader`], [`Error::Transferring`], [`Error::ChangeInProgress`],
    /// [`Error::NoSuchMember`], [`Error::UnfitMember`], [`Error::LastVoter`] or [`Error::Witness`].
    pub fn change(
        &mut self,
        now: Now,
        request: Option<RequestId>,
        change: &Change,
    ) -> Result<(), Error> {
        let RoleState::Leader(leadership) = &self.role else {
            return Err(Error::NotLeader { leader: self.leader });
        };
        if let Some(to) = leadership.hands_over(self.id) {
            return Err(Error::Transferring { to });
        }
        if self.is_changing() {
            return Err(Error::ChangeInProgress);
        }
        let change = match change {
            Change::AddVoter(node) if self.has_lost_disk(*node) => &Change::Renew(*node),
            change => change,
        };
        let next = self.next_configuration(change)?;
        self.invite(now, request, change, next);
        Ok(())
    }

    /// Returns `true` if `node` is a voter whose last reported disk differs from its disk in the configuration.
    fn has_lost_disk(&self, node: NodeId) -> bool {
        let current = &self.log.effective().configuration;
        let known = self
            .members
            .index_of(node)
            .map_or(DiskId::UNNAMED, |place| self.identities.peers[place].disk);
        current.votes(node) && ![DiskId::UNNAMED, current.disk(node)].contains(&known)
    }

    /// Returns the result of applying `change` to the latest configuration.
    fn next_configuration(&self, change: &Change) -> Result<Configuration, Error> {
        let current = &self.log.effective().configuration;
        let planted = self.config.planted;
        let renews_at_once =
            matches!(change, Change::Renew(_)) && planted.is(Mutant::RenewsInOneStep);
        let next = if planted.is(Mutant::ChangesManyAtOnce) || renews_at_once {
            let joint = change.apply(current)?;
            joint.leave_joint().unwrap_or(joint)
        } else if planted.is(Mutant::AnyNumberOfWitnesses) {
            change.unbounded(current)?
        } else {
            change.apply(current)?
        };
        // Reject a mistyped id, or the operator would shut down a node that was never removed.
        let unknown = |node: &NodeId| !self.members.contains(*node) && !current.contains(*node);
        let removes_nobody = matches!(change, Change::Remove(node) if unknown(node));
        let cannot_catch_up = next.new_voters(current).iter().any(|&it| !self.members.contains(it));
        if removes_nobody || cannot_catch_up || next.nodes().iter().any(unknown) {
            return Err(Error::NoSuchMember);
        }
        Ok(next)
    }

    /// Starts replicating the log to the new voters and learners of `next`.
    fn invite(
        &mut self,
        now: Now,
        request: Option<RequestId>,
        change: &Change,
        next: Configuration,
    ) {
        let effective = self.log.effective();
        let current = &effective.configuration;
        let waits = !self.config.planted.is(Mutant::AddsWithoutCatchUp);
        let new_voters =
            next.new_voters(current).into_iter().filter(|&node| waits && node != self.id);
        let place = |node: &NodeId| self.members.index_of(*node);
        // Reset the progress of a renewed voter too, because that progress may refer to its old disk.
        let fresh = |node: &NodeId| !current.contains(*node) || current.votes(*node);
        let new_voters: Vec<_> = new_voters.collect();
        let learner = match change {
            Change::AddLearner(node) if waits && *node != self.id => Some(*node),
            _ => None,
        };
        let slot = |node: &NodeId| Some((place(node)?, next.kind(*node)));
        let newcomers = new_voters.iter().chain(&learner);
        let strangers = newcomers.filter(|node| fresh(node)).filter_map(slot).collect();
        let learner = learner.as_ref().and_then(place);
        let joining = |place| Joining { place, answered: false };
        let joining: Vec<_> = new_voters.iter().filter_map(place).map(joining).collect();
        let (goal, since) = (self.log.last_index(), now.monotonic);
        let everyone = effective.everyone.clone();
        let RoleState::Leader(leadership) = &mut self.role else { return };
        leadership.add_followers(now, strangers, goal);
        for newcomer in &joining {
            leadership.followers[newcomer.place].due = true;
        }
        // A learner that has already acknowledged entries need not be probed.
        let answered = |place: usize| leadership.followers[place].matched > LogIndex::ZERO;
        let learner = learner.map(|place| Joining { place, answered: answered(place) });
        let (next, round) = (Box::new(next), 1);
        leadership.reads.begin_round(now, self.config.lease().is_some());
        let heartbeat = leadership.reads.round;
        if self.config.check_quorum {
            leadership.all_due();
        }
        let catch_up = CatchUp { request, next, joining, learner, heartbeat, round, goal, since };
        leadership.change = Some(Ongoing::CatchUp(catch_up));
        leadership.retarget(&everyone);
    }

    /// Returns `true` if this node is the leader and a change is in progress or cannot be ruled out yet.
    pub fn is_changing(&self) -> bool {
        let RoleState::Leader(leadership) = &self.role else { return false };
        let planted = self.config.planted;
        let effective = self.log.effective();
        let knows = self.commit >= leadership.term_start || planted.is(Mutant::ChangesBeforeNoop);
        let open = effective.index > self.commit || effective.configuration.is_joint();
        !knows || leadership.change.is_some() || open && !planted.is(Mutant::ChangesTwiceAtOnce)
    }
}

// Driving a change.
impl<S: StateMachine> Raft<S> {
    /// Fails the change that is waiting for the member at index `place` to catch up. Returns `false` if there is no
    /// such change.
    pub(crate) fn fail_joining(&mut self, place: usize, error: Error) -> bool {
        let RoleState::Leader(leadership) = &mut self.role else { return false };
        let joins = |change: &mut Ongoing| match change {
            Ongoing::CatchUp(catch_up) => catch_up.newcomers().any(|newcomer| newcomer == place),
            Ongoing::Joint(_) => false,
        };
        let Some(change) = leadership.change.take_if(joins) else { return false };
        leadership.retarget(&self.log.effective().everyone);
        let request = change.into_request();
        self.completed.extend(request.map(|request| Completed::Failed { request, error }));
        true
    }

    /// Advances the current change as far as possible, by appending a configuration or abandoning the change.
    pub(crate) fn drive_change(&mut self, now: Now) {
        let RoleState::Leader(leadership) = &mut self.role else { return };
        if leadership.change.is_none() && !self.log.effective().configuration.leaves_by_itself() {
            return;
        }
        let last = self.log.last_index();
        let timeouts = (self.config.election_timeout_min(), self.config.quorum_timeout());
        // During a transfer or re-election the leader appends nothing, and leaves the change to the next leader.
        if leadership.hands_over(self.id).is_some() {
            return;
        }
        let is_catch_up = |change: &mut Ongoing| matches!(change, Ongoing::CatchUp(_));
        let Some(Ongoing::CatchUp(mut catch_up)) = leadership.change.take_if(is_catch_up) else {
            return self.leave_joint(now);
        };
        match catch_up.look(now, (&leadership.followers, &leadership.heard), last, timeouts) {
            CatchUpState::Behind => leadership.change = Some(Ongoing::CatchUp(catch_up)),
            CatchUpState::Ready => self.append_if_viable(now, catch_up),
            CatchUpState::Hopeless => self.give_up_change(catch_up.request),
        }
    }

    /// Appends the configuration of `catch_up` once the leader is in contact with its majority. Otherwise the leader
    /// would have to step down after the change, and no node could undo the change.
    fn append_if_viable(&mut self, now: Now, catch_up: CatchUp) {
        let next = catch_up.next.clone().named(|node| match self.members.index_of(node) {
            Some(place) => self.identities.peers[place].disk,
            None => DiskId::UNNAMED,
        });
        let (state, request) =
            (self.majority_state(now, &next, catch_up.heartbeat), catch_up.request);
        let RoleState::Leader(leadership) = &mut self.role else { return };
        match state {
            CatchUpState::Behind => leadership.change = Some(Ongoing::CatchUp(catch_up)),
            CatchUpState::Ready if next.is_joint() => {
                leadership.change = Some(Ongoing::Joint(request));
                self.append_configuration(now, None, next);
            }
            CatchUpState::Ready => self.append_configuration(now, request, next),
            CatchUpState::Hopeless => self.give_up_change(request),
        }
    }

    /// Evaluates the leader's contact with a majority of `next`, which must acknowledge the round `heartbeat`.
    fn majority_state(&mut self, now: Now, next: &Configuration, heartbeat: Round) -> CatchUpState {
        let RoleState::Leader(leadership) = &mut self.role else { return CatchUpState::Hopeless };
        if !self.config.check_quorum {
            return CatchUpState::Ready;
        }
        let (next, planted) = (Arc::new(next.clone()), self.config.planted);
        let next = EffectiveConfiguration::new(LogIndex::ZERO, next, &self.members, planted);
        let heard = leadership.quorum_heard(&next, &self.identities.peers, self.place, now);
        if now.monotonic.since(heard) >= self.config.quorum_timeout() {
            CatchUpState::Hopeless
        } else if leadership.answered(&next, &self.identities.peers, self.place) >= heartbeat
            || planted.is(Mutant::ChangesBeforeNoop)
            || planted.is(Mutant::AddsWithoutCatchUp)
        {
            CatchUpState::Ready
        } else {
            CatchUpState::Behind
        }
    }

    /// Fails a change for which no entry has been appended.
    fn give_up_change(&mut self, request: Option<RequestId>) {
        let error = Error::NotCaughtUp;
        self.completed.extend(request.map(|request| Completed::Failed { request, error }));
        if let RoleState::Leader(leadership) = &mut self.role {
            leadership.retarget(&self.log.effective().everyone);
        }
    }

    /// Leaves a committed joint configuration, whether this leader or an earlier leader appended it: "Once C_old,new
    /// has been committed, […] it is now safe for the leader to create a log entry describing C_new" (§6).
    fn leave_joint(&mut self, now: Now) {
        let planted = self.config.planted;
        let RoleState::Leader(leadership) = &mut self.role else { return };
        let effective = self.log.effective();
        let committed = effective.index <= self.commit && self.commit >= leadership.term_start;
        let leaves = effective.configuration.leaves_by_itself()
            && (committed || planted.is(Mutant::LeavesJointEarly));
        let forsaken = leadership.change.is_none() && planted.is(Mutant::StaysJoint);
        if !leaves || forsaken {
            return;
        }
        let Ok(next) = effective.configuration.leave_joint() else { return };
        let request = match leadership.change.take() {
            Some(Ongoing::Joint(request)) => request,
            Some(Ongoing::CatchUp(_)) | None => None,
        };
        self.append_configuration(now, request, next);
    }

    /// Appends `next` to the log, where it takes effect immediately.
    fn append_configuration(&mut self, now: Now, request: Option<RequestId>, next: Configuration) {
        let before = self.log.effective().everyone.clone();
        let (term, last) = (self.term, self.log.last_index());
        let index = last.next();
        let next = Arc::new(next);
        let payload = Payload::Configuration(Arc::clone(&next));
        self.log.push(Entry { term, index, payload });
        self.proposals.requests.extend(request.map(|request| (index, request)));
        let everyone = &self.log.effective().everyone;
        let RoleState::Leader(leadership) = &mut self.role else { return };
        let left = |place| leadership.leaving.iter().any(|leaving| leaving.place == place);
        let known = |place| leadership.targets.contains(&place) && !left(place);
        let slot = |place: usize| (place, next.kind(self.members.as_slice()[place]));
        let new = everyone.iter().copied().filter(|&place| !known(place)).map(slot).collect();
        leadership.add_followers(now, new, last);
        let since = now.monotonic;
        let gone = before.iter().copied().filter(|place| !everyone.contains(place));
        leadership.leaving.extend(gone.map(|place| Leaving { place, index, since }));
        leadership.retarget(everyone);
    }

    /// Stops replicating to removed nodes that know of their removal or do not respond. A node that has the entry that
    /// removes it receives one final message with the commit index.
    pub(crate) fn drop_departed(&mut self, now: Now) {
        let (commit, timeout) = (self.commit, self.config.quorum_timeout());
        let RoleState::Leader(leadership) = &mut self.role else { return };
        if leadership.leaving.is_empty() {
            return;
        }
        let Leadership { leaving, followers, heard, .. } = &mut **leadership;
        leaving.retain(|it| {
            let follower = &mut followers[it.place];
            // Repeated snapshots are too expensive just to notify a node of its removal.
            if follower.in_vain > 0 {
                return false;
            }
            if commit >= it.index && follower.matched >= it.index && !follower.told {
                (follower.due, follower.told) = (true, true);
                return true;
            }
            !follower.told && now.monotonic.since(it.silent_since(heard)) < timeout
        });
        leadership.retarget(&self.log.effective().everyone);
    }

    /// Returns `true` if this node is the leader but not a voter in the latest configuration, and that configuration is
    /// committed: "at this point the leader steps down" (§4.2.2 of the thesis).
    pub(crate) fn is_retired(&self) -> bool {
        let effective = self.log.effective();
        self.is_leader()
            && !effective.votes_at(self.place)
            && effective.index <= self.commit
            && !self.config.planted.is(Mutant::RemovedLeadsOn)
    }

    /// Makes a leader that has lost its vote transfer leadership to the most up-to-date voter. The leader steps down if
    /// no transfer is possible.
    pub(crate) fn retire(&mut self, now: Now) {
        if !self.is_retired() || self.transferring().is_some() {
            return;
        }
        if self.transfer(now, None, None).is_err() {
            self.step_down(now);
            self.lose_leader();
        }
    }

    /// Fails the pending `change` after this node has lost leadership.
    pub(crate) fn fail_change(&mut self, change: Option<Ongoing>) {
        let (request, error) = match change {
            Some(Ongoing::CatchUp(CatchUp { request, .. })) => {
                (request, Error::NotLeader { leader: None })
            }
            Some(Ongoing::Joint(request)) => (request, Error::Deposed),
            None => return,
        };
        self.completed.extend(request.map(|request| Completed::Failed { request, error }));
    }
}
