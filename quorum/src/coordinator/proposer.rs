//! The CASPaxos proposer: starting, retrying and ending reads and changes of a cell.

use std::time::Duration;

use cluster::{NodeId, RequestId};

use crate::coordinator::Coordinator;
use crate::coordinator::hints::Hints;
use crate::coordinator::proposal::{Proposal, Proposals, Step};
use crate::env::{Common, Env};
use crate::error::Error;
use crate::keyspace::cell::Change;
use crate::layout::change::LayoutManager;
use crate::level::{Level, Tally};
use crate::message::Message;
use crate::replica::LocalReplica;
use crate::version::{ENTRY_HEAD, Entry, Key, Version, size};

/// The coordinator's proposals, with the other parts of the node that a proposal uses.
pub(crate) struct Proposer<'a> {
    pub(super) cells: &'a mut Proposals,
    pub(super) hints: &'a mut Hints,
    /// The local acceptor, whose promises determine the next ballot.
    replica: &'a LocalReplica,
    /// Receives the results for the cells that hold layouts.
    pub(super) layout: &'a mut LayoutManager,
    /// The number of the coordinator's other requests.
    others: usize,
}

impl Coordinator {
    pub(crate) fn proposer<'a>(
        &'a mut self,
        replica: &'a LocalReplica,
        layout: &'a mut LayoutManager,
    ) -> Proposer<'a> {
        let others = self.operations.len() + self.batches.count;
        Proposer { cells: &mut self.cells, hints: &mut self.hints, replica, layout, others }
    }
}

// Starting proposals.
impl Proposer<'_> {
    pub(crate) fn begin_change(
        &mut self,
        env: &mut Env,
        request: RequestId,
        key: Key,
        change: Change,
        level: Option<Level>,
    ) {
        let is_read = change == Change::Read;
        if let Change::Write { value, .. } = &change {
            // Reserve space for the cell's version history.
            let limit = env.config.entry_bytes_max().saturating_sub(ENTRY_HEAD);
            let bytes = size(&key, value.as_ref());
            if bytes > limit {
                return env.out.respond_now(request, Err(Error::TooLarge { bytes, limit }));
            }
        }
        let asked = level.map(|level| match is_read {
            true => env.quorums.read(Some(level), &env.config).0,
            false => env.quorums.write(Some(level), &env.config).0,
        });
        let place = env.placement.place(&key);
        let needed = [Some(env.majority()), asked];
        if let Err(error) =
            env.admit(self.others + self.cells.len(), place, level, needed.into_iter().flatten())
        {
            return env.out.respond_now(request, Err(error));
        }
        let mut proposal = self.new_proposal(env, key.clone(), change);
        (proposal.request, proposal.asked) = (Some(request), asked);
        if !is_read {
            if let Some(waiting) = self.cells.waiting.get_mut(&key) {
                self.cells.queued += 1;
                return waiting.push_back(proposal);
            }
            self.cells.waiting.insert(key, Default::default());
        }
        self.begin_round(env, proposal);
    }

    /// Starts a change on the node's own behalf, unless the node is already changing `key`.
    pub(crate) fn begin_own_change(
        &mut self,
        env: &mut Env,
        request: RequestId,
        key: Key,
        change: Change,
    ) {
        if !self.cells.waiting.contains_key(&key) {
            let mut proposal = self.new_proposal(env, key.clone(), change);
            proposal.request = Some(request);
            self.cells.waiting.insert(key, Default::default());
            self.begin_round(env, proposal);
        }
    }

    /// Repairs a cell whose replicas differ, by starting a read without a client.
    pub(crate) fn repair_cell(&mut self, env: &mut Env, key: Key) {
        // A round between datacentres spans several probe intervals. If each interval started a repair, every repair
        // would preempt the previous repair.
        if !self.cells.proposals.values().any(|proposal| proposal.key == key) {
            let proposal = self.new_proposal(env, key, Change::Read);
            self.begin_round(env, proposal);
        }
    }

    fn new_proposal(&self, env: &Env, key: Key, change: Change) -> Box<Proposal> {
        let deadline = env.now.monotonic + env.config.timeout();
        Box::new(Proposal {
            count: 0,
            request: None,
            place: env.placement.place(&key),
            key,
            has_turn: change != Change::Read,
            change,
            asked: None,
            step: Step::Pause,
            rounds: 0,
            begun: env.now.monotonic,
            counter: 0,
            tried: Vec::new(),
            is_in_doubt: false,
            deadline,
            patience: Duration::ZERO,
            wake: deadline,
        })
    }

    /// Returns `true` if the replicas in `tally` form a quorum for `proposal`.
    pub(super) fn are_enough(&self, env: &Common, proposal: &Proposal, tally: Tally) -> bool {
        if proposal.key.layout_number().is_some() {
            // Only the replicas of the current layout decide on the next layout. They occupy the first slots.
            let spread = &env.quorums.spread;
            return spread.is_met(tally.of(0..spread.replicas()), env.majority());
        }
        let is_met = |needed| env.is_met(proposal.place, tally, needed);
        is_met(env.majority()) && proposal.asked.is_none_or(is_met)
    }

    /// Starts a round by sending `Prepare` to all replicas. The round has a new operation id, so replies to earlier
    /// rounds are ignored.
    pub(super) fn begin_round(&mut self, env: &mut Env, mut proposal: Box<Proposal>) {
        // The other proposal also makes the replicas converge. If it fails, anti-entropy repairs them.
        if proposal.is_repair() && self.replica.is_others_turn(env, &proposal.key) {
            return;
        }
        proposal.count = env.new_op().count;
        let only_looks = proposal.change == Change::Read && proposal.rounds == 0;
        let ballot = if only_looks || proposal.is_in_doubt {
            Version::ZERO
        } else {
            let own = self.replica.highest_ballot(&proposal.key);
            // A proposer with more retries has priority, so its ballot must exceed concurrent ballots.
            let ahead = 1 + u64::from(proposal.rounds);
            proposal.counter = proposal.counter.max(own.counter()) + ahead;
            Version::new(proposal.counter, env.id, env.op_id(proposal.count))
        };
        // The layout may have changed.
        proposal.place = env.placement.place(&proposal.key);
        proposal.rounds += 1;
        proposal.begun = env.now.monotonic;
        let none = Tally::default();
        let best = Entry::NEVER;
        proposal.step = Step::Ask { ballot, heard: none, best, carriers: none, refused: none };
        self.ask_replicas(env, proposal, env.round_time(), |_| true);
    }

    /// Sends the current phase's message to the replicas that have not replied and satisfy `is_asked`. Sets the timer
    /// to `patience`.
    pub(super) fn ask_replicas(
        &mut self,
        env: &mut Env,
        mut proposal: Box<Proposal>,
        patience: Duration,
        is_asked: impl Fn(NodeId) -> bool,
    ) {
        let (op, key) = (env.op_id(proposal.count), &proposal.key);
        for slot in 0..env.placement.at(proposal.place).len() {
            let to = env.placement.at(proposal.place)[slot];
            let message = match &proposal.step {
                Step::Ask { ballot, heard, .. } if !heard.has(slot) => {
                    let tries = proposal.rounds - 1;
                    Message::Prepare { op, key: key.clone(), ballot: *ballot, tries }
                }
                Step::Propose { entry, acked, .. } if !acked.has(slot) => {
                    Message::Store { op, key: key.clone(), entry: entry.clone() }
                }
                Step::Pause | Step::Ask { .. } | Step::Propose { .. } => continue,
            };
            if is_asked(to) {
                env.post(to, message);
            }
        }
        proposal.patience = patience;
        proposal.wake = proposal.deadline.min(env.now.monotonic + patience);
        self.cells.keep(proposal);
    }
}

// Timeouts and retries.
impl Proposer<'_> {
    pub(crate) fn wake_due(&mut self, env: &mut Env) {
        while let Some(mut proposal) = self.cells.take_due(env.now.monotonic) {
            if env.now.monotonic >= proposal.deadline {
                self.overdue(env, &mut proposal);
                self.hint_stragglers(env, &proposal);
                self.give_turn(env, &mut proposal);
                continue;
            }
            let is_stuck = match &proposal.step {
                Step::Pause => {
                    self.begin_round(env, proposal);
                    continue;
                }
                Step::Ask { ballot, heard, .. } if ballot.is_zero() => {
                    self.are_enough(env, &proposal, *heard)
                }
                Step::Ask { refused, .. } | Step::Propose { refused, .. } => refused.count() > 0,
            };
            // The outstanding replies may never arrive, so retry instead of waiting.
            if is_stuck && proposal.request.is_some() {
                self.bid_again(env, proposal);
                continue;
            }
            env.counts.resends += 1;
            let patience = proposal.patience.saturating_mul(2);
            let peers = env.peers.clone();
            self.ask_replicas(env, proposal, patience, |node| peers.is_live(node));
        }
    }

    pub(super) fn overdue(&mut self, env: &mut Env, proposal: &mut Proposal) {
        if proposal.request.is_none() {
            return;
        }
        env.counts.timeouts += 1;
        let tally = match &proposal.step {
            Step::Pause => Tally::default(),
            Step::Ask { heard, .. } => *heard,
            Step::Propose { acked, .. } => *acked,
        };
        // The layout may have changed while the proposal was queued.
        let place = env.placement.place(&proposal.key);
        let asked = proposal.asked.filter(|_| env.is_met(place, tally, env.majority()));
        let (counted, needed) = env.progress(place, tally, asked.unwrap_or(env.majority()));
        let error = match proposal.tried.is_empty() {
            true => Error::TimedOut { replied: counted, needed },
            false => Error::Unknown { acked: counted, needed },
        };
        self.answer_client(env, proposal, Err(error));
    }

    /// If the proposed value was chosen, stores hints for the replicas that have not acknowledged it.
    pub(super) fn hint_stragglers(&mut self, env: &mut Env, proposal: &Proposal) {
        let Step::Propose { entry, acked, .. } = &proposal.step else { return };
        if !self.are_enough(env, proposal, *acked) {
            return;
        }
        for slot in 0..env.placement.at(proposal.place).len() {
            let to = env.placement.at(proposal.place)[slot];
            if to != env.id && !acked.has(slot) {
                self.hints.hint_at_last(env, to, &proposal.key, entry);
            }
        }
    }

    /// Drops the proposals for `key` without answering them. No client may be waiting for one.
    pub(crate) fn cancel(&mut self, key: &Key) {
        for count in self.cells.matching(|proposal| proposal.key == *key) {
            self.cells.take(count);
        }
        self.cells.waiting.remove(key);
    }

    /// Ends the proposals that no client waits for.
    pub(super) fn end_answered_proposals(&mut self, env: &mut Env) {
        for count in self.cells.matching(|proposal| proposal.request.is_none()) {
            if let Some(proposal) = self.cells.take(count) {
                self.hint_stragglers(env, &proposal);
            }
        }
    }

    /// Restarts the pending proposals that involve `node`, which lost its promises when its disk was wiped. With
    /// `None`, restarts all pending proposals.
    pub(super) fn restart_proposals(&mut self, env: &mut Env, node: Option<NodeId>) {
        let is_concerned = |proposal: &Proposal| {
            let has_part = node.is_none_or(|node| env.placement.at(proposal.place).contains(&node));
            proposal.request.is_some() && has_part
        };
        for count in self.cells.matching(is_concerned) {
            if let Some(proposal) = self.cells.take(count) {
                self.begin_round(env, proposal);
            }
        }
    }
}
