//! Persisting a node's state, and recovering it at boot.

use cluster::{Boot, CorruptRecords, Effects, Rng};

use crate::election::state::Election;
use crate::log::Log;
use crate::membership::history::ConfigurationHistory;
use crate::membership::identity::Identities;
use crate::mutants::Mutant;
use crate::node::counts::Counts;
use crate::node::{Raft, RoleState};
use crate::reads::waiting::FollowerReads;
use crate::replication::apply::Replica;
use crate::replication::disk_watch::DiskWatch;
use crate::replication::proposals::Proposals;
use crate::snapshot::Chunk;
use crate::snapshot::contents::{Restored, scan};
use crate::snapshot::writing::Snapshots;
use crate::{Checkpoint, Config, Kind, LogIndex, Record, StateMachine, Term};

impl<S: StateMachine> Raft<S> {
    /// Creates a node from the records on its disk. The node does nothing before its first input.
    ///
    /// # Errors
    /// Fails if the records are inconsistent, or if the node is not a member. The node must then stay down, because it
    /// could otherwise forget a vote or an acknowledged entry.
    pub fn boot_core(
        config: &Config<S>,
        boot: Boot<Record<S::Command>>,
    ) -> Result<Self, CorruptRecords> {
        let Boot { id, members, now, seed, records } = boot;
        let Some(place) = members.index_of(id) else {
            let problem = format!("{id} is not among the members {members:?}");
            return Err(CorruptRecords { node: id, position: 0, problem });
        };
        let first = config.first_configuration(&members);
        let history = ConfigurationHistory::new(members.clone(), first.clone(), config.planted);
        let mut rng = Rng::from_seed(seed);
        let incarnation = rng.next();
        let mut node = Self {
            id,
            place,
            identities: Identities::unknown(members.count(), first),
            members,
            config: config.clone(),
            rng,
            term: Term::ZERO,
            vote: None,
            hard_state_unsaved: false,
            log: Log::new(history),
            commit: LogIndex::ZERO,
            replica: Replica::new(config.machine.clone()),
            role: RoleState::Follower,
            leader: None,
            election: Election::default(),
            proposals: Proposals::default(),
            reads: FollowerReads::new(incarnation),
            snapshots: Snapshots::new(),
            disk: DiskWatch::default(),
            ack: None,
            readiness_target: None,
            leader_commit: LogIndex::ZERO,
            contradicted_at: None,
            out: Effects::default(),
            completed: Vec::new(),
            events: Vec::new(),
            counts: Counts::default(),
        };
        node.recover_all(records).map_err(|(position, problem)| CorruptRecords {
            node: id,
            position,
            problem,
        })?;
        node.log.recovered();
        node.load_metadata();
        if config.planted.is(Mutant::CommitsAllAtBoot) {
            node.commit = node.log.last_index();
            node.apply();
        }
        node.draw_election_timeout(now);
        if config.lease_drift_ppm.is_some() && !config.planted.is(Mutant::ForgetsLeaseAtBoot) {
            // The node may have granted a lease just before it stopped.
            node.election.supports_until = now.monotonic + config.election_timeout_min();
        }
        Ok(node)
    }
}

// Writing.
impl<S: StateMachine> Raft<S> {
    /// Hands the metadata, term and vote to the disk if they have changed.
    #[inline]
    pub(crate) fn save_hard_state(&mut self) {
        if self.identities.unsaved || self.hard_state_unsaved {
            self.save_unsaved();
        }
    }

    #[cold]
    fn save_unsaved(&mut self) {
        self.save_metadata();
        if std::mem::take(&mut self.hard_state_unsaved) {
            self.out.persist(Record::Ballot { term: self.term, vote: self.vote });
        }
    }

    /// Hands the metadata to the disk if it has changed.
    pub(crate) fn save_metadata(&mut self) {
        if std::mem::take(&mut self.identities.unsaved) {
            self.out.persist(Record::Papers(self.identities.metadata.clone()));
        }
    }
}

// Recovery.
impl<S: StateMachine> Raft<S> {
    /// Restores the state from `records`. On failure, returns the position of the invalid record and the problem.
    pub(crate) fn recover_all(
        &mut self,
        mut records: Vec<Record<S::Command>>,
    ) -> Result<(), (usize, String)> {
        let mut start = 0;
        if let (Some((first, held)), _) = scan(&records)? {
            // Free the chunks of older snapshots before the state machine is restored.
            for record in &mut records {
                if let Record::Piece { chunk, .. } = record {
                    *chunk = Chunk::from(Vec::new());
                }
            }
            let kind = match &records[first] {
                Record::Checkpoint(checkpoint) if checkpoint.papers.witness => Kind::Witness,
                _ => Kind::Full,
            };
            let machine = self.config.machine.clone();
            let restored =
                Restored::read(&held, kind, machine).map_err(|it| (first, it.to_string()))?;
            self.replica.machine = restored.machine;
            self.replica.sessions = restored.sessions;
            self.log.restart(held.id.position, restored.configured, false);
            self.commit = held.id.position.index;
            self.replica.applied = self.commit;
            self.snapshots.latest = Some(held.kept());
            start = first;
        }
        let mut goes_on = false;
        for (position, record) in records.into_iter().enumerate().skip(start) {
            let recovered = match record {
                Record::Checkpoint(checkpoint) if position == start => {
                    goes_on = true;
                    self.begin_at(*checkpoint)
                }
                Record::Rest(entries) if goes_on => self.recover(Record::Entries(entries)),
                record => {
                    // A later checkpoint belongs to an unfinished snapshot, so its `Rest` records are ignored.
                    goes_on &= !matches!(record, Record::Checkpoint(_));
                    self.recover(record)
                }
            };
            recovered.map_err(|problem| (position, problem))?;
        }
        Ok(())
    }

    /// Restores the state in `checkpoint`, the record at which recovery starts.
    fn begin_at(&mut self, checkpoint: Checkpoint<S::Command>) -> Result<(), String> {
        let Checkpoint { position, term, vote, entries, papers: metadata } = checkpoint;
        if self.log.base() != position {
            let problem = format!("a snapshot up to {position:?}, whose last piece is missing");
            return Err(format!("{problem}, and no earlier records to recover from"));
        }
        (self.term, self.vote, self.identities.metadata) = (term, vote, metadata);
        if !entries.follow(position, term) {
            return Err(format!("entries that do not follow {position:?}"));
        }
        self.refuse_withheld(&entries)?;
        self.log.extend(entries);
        Ok(())
    }

    /// Replays a record that is not part of a snapshot. Returns the problem if the record is invalid.
    fn recover(&mut self, record: Record<S::Command>) -> Result<(), String> {
        match record {
            Record::Ballot { term, vote } => {
                if term < self.term {
                    return Err(format!("term {term} after {}", self.term));
                }
                if term == self.term && self.vote.is_some() && vote != self.vote {
                    let (first, second) = (self.vote, vote);
                    return Err(format!("two votes in {term}: {first:?} and {second:?}"));
                }
                self.term = term;
                self.vote = vote;
            }
            Record::Entries(entries) => {
                let Some(first) = entries.first() else {
                    return Err("a record with no entries".to_owned());
                };
                let last = self.log.last_index();
                if first.index <= self.log.base().index || first.index > last.next() {
                    return Err(format!("entries from {} on after {last}", first.index));
                }
                self.log.truncate_after(first.index.prev());
                if !entries.follow(self.log.last(), self.term) {
                    return Err(format!("entries that do not follow {:?}", self.log.last()));
                }
                self.refuse_withheld(&entries)?;
                self.log.extend(entries);
            }
            Record::Papers(metadata) => {
                if !self.identities.metadata.may_become(&metadata) {
                    let (own, other) = (self.identities.metadata.own, metadata.own);
                    return Err(format!("a disk called {other:?} after {own:?}"));
                }
                self.identities.metadata = metadata;
            }
            Record::Checkpoint(_) | Record::Piece { .. } | Record::Rest(_) => {}
        }
        Ok(())
    }
}
