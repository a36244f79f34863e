//! Linearizable reads: ReadIndex, lease reads and follower reads (§8; §6.4 of the thesis).

pub(crate) mod waiting;

use cluster::{NodeId, Now, RequestId};

use crate::message::{Message, ReadTag};
use crate::mutants::Mutant;
use crate::node::{Raft, RoleState};
use crate::reads::waiting::{Asker, Reads};
use crate::request::Completed;
use crate::{Error, LogIndex, ReadLevel, Round, StateMachine, WitnessRefusal};

// Starting reads.
impl<S: StateMachine> Raft<S> {
    /// Starts a linearizable read on this leader ([`ReadLevel::Index`]).
    ///
    /// [`Completed::Readable`] is reported once the state machine reflects every command that any node applied before
    /// this call. [`Completed::Failed`] is reported if the read cannot complete.
    ///
    /// # Errors
    /// Fails without effect with [`Error::NotLeader`] or [`Error::Overloaded`].
    pub fn read_index(&mut self, _now: Now, request: RequestId) -> Result<(), Error> {
        self.reads_of_leader()?.arrived.push(Asker::Here(request));
        Ok(())
    }

    /// Like [`read_index`](Raft::read_index), but with the consistency of `level`.
    ///
    /// Match completions by `request`, because lease reads may complete out of order. A [`ReadLevel::Local`] read is
    /// reported with the completions of the next flush.
    ///
    /// # Errors
    /// Fails without effect with [`Error::NotLeader`] or [`Error::Overloaded`], with [`Error::NoSuchMember`] on a node
    /// outside the configuration, and with [`Error::Witness`] on a witness.
    pub fn read(&mut self, now: Now, request: RequestId, level: ReadLevel) -> Result<(), Error> {
        if self.config.planted.is(Mutant::IgnoresReadLevel) && level == ReadLevel::Follower {
            return self.read(now, request, ReadLevel::Local);
        }
        match level {
            ReadLevel::Index => self.read_index(now, request),
            ReadLevel::Lease => {
                self.reads_of_leader()?.by_lease.push(request);
                Ok(())
            }
            ReadLevel::Follower if self.is_leader() => self.read_index(now, request),
            ReadLevel::Follower => {
                self.serves_queries()?;
                if self.leader.is_none() {
                    return Err(self.no_follower_read());
                }
                if self.reads.count() >= self.config.pending_max {
                    return Err(Error::Overloaded);
                }
                self.reads.arrived.push(request);
                Ok(())
            }
            ReadLevel::Local => {
                self.serves_queries()?;
                self.completed.push(Completed::Readable { request });
                Ok(())
            }
        }
    }

    /// Fails if this node cannot answer queries, because it is a witness or has the log of another cluster.
    pub(crate) fn serves_queries(&self) -> Result<(), Error> {
        if self.is_witness() {
            Err(Error::Witness(WitnessRefusal::NoReplica { node: self.id }))
        } else if self.is_foreign() {
            Err(Error::NotLeader { leader: self.leader })
        } else {
            Ok(())
        }
    }

    fn reads_of_leader(&mut self) -> Result<&mut Reads, Error> {
        let RoleState::Leader(leadership) = &mut self.role else {
            return Err(Error::NotLeader { leader: self.leader });
        };
        if leadership.reads.count() >= self.config.pending_max {
            return Err(Error::Overloaded);
        }
        Ok(&mut leadership.reads)
    }
}

// The leader's side.
impl<S: StateMachine> Raft<S> {
    /// Starts a round that renews the lease, if leases are enabled. Called for each heartbeat.
    pub(crate) fn renew_lease(&mut self, now: Now) {
        let leases = self.config.lease().is_some();
        let RoleState::Leader(leadership) = &mut self.role else { return };
        if leases {
            leadership.reads.begin_round(now, leases);
        }
    }

    /// Releases the reads that a majority or a lease has confirmed, and starts a round for newly arrived reads.
    #[inline]
    pub(crate) fn confirm_reads(&mut self, now: Now) {
        let RoleState::Leader(leadership) = &self.role else { return };
        if leadership.reads.count() > 0 || !leadership.reads.begun.is_empty() {
            self.confirm_some(now);
        }
    }

    fn confirm_some(&mut self, now: Now) {
        self.settle_reads();
        self.settle_by_lease(now);
        let leases = self.config.lease().is_some();
        let RoleState::Leader(leadership) = &mut self.role else { return };
        let reads = &mut leadership.reads;
        if !reads.asked.is_empty() || reads.arrived.is_empty() {
            return;
        }
        // The leader's commit index may be stale until an entry of its own term is committed (§8).
        let knows = self.commit >= leadership.term_start;
        if knows || self.config.planted.is(Mutant::ReadsBeforeNoop) {
            if !self.config.planted.is(Mutant::ReusesRounds) || reads.round == Round::ZERO {
                reads.begin_round(now, leases);
            }
            reads.asked_in = reads.round;
            std::mem::swap(&mut reads.asked, &mut reads.arrived);
            leadership.all_due();
            self.settle_reads();
        }
    }

    fn settle_reads(&mut self) {
        let RoleState::Leader(leadership) = &mut self.role else { return };
        if leadership.reads.asked.is_empty() && leadership.reads.begun.is_empty() {
            return;
        }
        let reached = leadership.answered(self.log.effective(), &self.identities.peers, self.place);
        let reads = &mut leadership.reads;
        reads.confirmed(reached);
        if reached >= reads.asked_in || self.config.planted.is(Mutant::ReadsWithoutQuorum) {
            for asker in reads.asked.drain(..) {
                match asker {
                    Asker::Here(request) => {
                        self.reads.await_applied(self.commit, [request]);
                    }
                    Asker::Follower(to, tag) => {
                        let index = Some(self.commit);
                        self.out.send_now(to, Message::ReadFrom { term: self.term, tag, index });
                    }
                }
            }
        }
    }

    /// Returns `true` if this node holds a valid lease at `now`. At most one node does, provided that clock drift stays
    /// within the configured bound.
    pub fn holds_lease(&self, now: Now) -> bool {
        let RoleState::Leader(leadership) = &self.role else { return false };
        let Some(from) = leadership.reads.leased_from else { return false };
        let knows = self.commit >= leadership.term_start;
        let lasts = |lease| knows && !leadership.lease_void && now.monotonic < from + lease;
        self.config.lease().is_some_and(lasts) || self.config.planted.is(Mutant::LeaseNeverEnds)
    }

    /// Confirms the pending lease reads if the lease is valid. Otherwise they fall back to ReadIndex.
    fn settle_by_lease(&mut self, now: Now) {
        let leased = self.holds_lease(now);
        let RoleState::Leader(leadership) = &mut self.role else { return };
        let reads = &mut leadership.reads;
        if reads.by_lease.is_empty() {
            return;
        }
        if leased {
            self.reads.await_applied(self.commit, reads.by_lease.drain(..));
        } else {
            reads.arrived.extend(reads.by_lease.drain(..).map(Asker::Here));
        }
    }

    pub(crate) fn on_ask_index(&mut self, from: NodeId, tag: ReadTag) {
        if self.config.planted.is(Mutant::FollowerReadsUnconfirmed) && self.is_leader() {
            let index = Some(self.commit);
            self.out.send_now(from, Message::ReadFrom { term: self.term, tag, index });
            return;
        }
        // A node outside the configuration receives no entries, so it would never reach this index.
        let served =
            self.configuration().contains(from) || self.config.planted.is(Mutant::AnswersOutsiders);
        match self.reads_of_leader() {
            Ok(reads) if served => reads.arrived.push(Asker::Follower(from, tag)),
            Ok(_) | Err(_) => {
                self.save_hard_state();
                self.out.send(from, Message::ReadFrom { term: self.term, tag, index: None });
            }
        }
    }

    /// Fails the pending `reads` after this node has lost leadership.
    pub(crate) fn fail_reads(&mut self, reads: Reads) {
        for asker in reads.into_askers() {
            match asker {
                Asker::Here(request) => {
                    let error = Error::NotLeader { leader: None };
                    self.completed.push(Completed::Failed { request, error });
                }
                Asker::Follower(to, tag) => {
                    let term = self.term;
                    self.out.send(to, Message::ReadFrom { term, tag, index: None });
                }
            }
        }
    }
}

// The follower's side.
impl<S: StateMachine> Raft<S> {
    /// Completes the reads whose read index has been applied. Requests a read index for newly arrived reads, unless a
    /// request is already in flight.
    #[inline]
    pub(crate) fn follow_reads(&mut self, now: Now) {
        let reads = &self.reads;
        if !reads.arrived.is_empty() || !reads.known.is_empty() {
            self.follow_some(now);
        }
    }

    fn follow_some(&mut self, now: Now) {
        let applied = self.applied_index();
        let reads = &mut self.reads;
        while let Some((index, requests)) = reads.known.front_mut() {
            if *index > applied && !self.config.planted.is(Mutant::FollowerReadsUnapplied) {
                break;
            }
            let readable = requests.drain(..).map(|request| Completed::Readable { request });
            self.completed.extend(readable);
            reads.known.pop_front();
        }
        if reads.arrived.is_empty() || reads.asks() {
            return;
        }
        std::mem::swap(&mut reads.arrived, &mut reads.asked);
        reads.number += 1;
        self.ask_leader(now);
    }

    /// Sends or resends the current read index request to the leader.
    pub(crate) fn ask_leader(&mut self, now: Now) {
        match self.leader.filter(|&leader| leader != self.id) {
            Some(leader) => {
                let tag = ReadTag { life: self.reads.life, number: self.reads.number };
                self.reads.ask_again_at = now.monotonic + self.config.heartbeat;
                // Persist the term first, because the request carries it.
                self.save_hard_state();
                self.out.send(leader, Message::AskIndex { term: self.term, tag });
            }
            None => self.fail_follower_reads(),
        }
    }

    pub(crate) fn on_read_from(&mut self, tag: ReadTag, index: Option<LogIndex>) {
        let reads = &mut self.reads;
        let current = tag.life == reads.life
            && (tag.number == reads.number || self.config.planted.is(Mutant::OldReadIndex));
        if !current || !reads.asks() {
            return;
        }
        match index {
            Some(index) => {
                let requests = std::mem::take(&mut reads.asked);
                reads.await_applied(index, requests);
            }
            None => self.fail_follower_reads(),
        }
    }

    /// Removes and returns the follower reads that have no read index yet, so that this new leader can confirm them
    /// itself.
    pub(crate) fn take_follower_reads(&mut self) -> Vec<Asker> {
        let reads = &mut self.reads;
        reads.asked.drain(..).chain(reads.arrived.drain(..)).map(Asker::Here).collect()
    }

    /// Returns the error for a follower read that cannot get a read index, because this node is outside the
    /// configuration or cannot reach a leader.
    fn no_follower_read(&self) -> Error {
        let effective = self.log.effective();
        if effective.index <= self.commit && !effective.configuration.contains(self.id) {
            Error::NoSuchMember
        } else {
            Error::NotLeader { leader: self.leader }
        }
    }

    /// Forgets the leader, and fails the follower reads that depend on it.
    pub(crate) fn lose_leader(&mut self) {
        self.leader = None;
        self.fail_follower_reads();
    }

    /// Fails the follower reads that have no read index yet, because the leader has changed or is unknown.
    pub(crate) fn fail_follower_reads(&mut self) {
        let error = self.no_follower_read();
        let reads = &mut self.reads;
        let failed = reads.asked.drain(..).chain(reads.arrived.drain(..));
        self.completed.extend(failed.map(|request| Completed::Failed { request, error }));
        // A removed node receives no more entries, so reads beyond its commit index can never complete.
        if error == Error::NoSuchMember {
            let here = reads.known.partition_point(|&(index, _)| index <= self.commit);
            let failed = reads.known.drain(here..).flat_map(|(_, requests)| requests);
            self.completed.extend(failed.map(|request| Completed::Failed { request, error }));
        }
    }
}
