//! Changing a cell, and reading it.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use cluster::explore::{Fingerprint, Frame};
use cluster::{NodeId, Now, RequestId, Timestamp};

use super::{Cell, Change};
use crate::coordinator::operation::Tally;
use crate::error::Error;
use crate::layout::ring::Place;
use crate::level::{Level, Needed};
use crate::message::Message;
use crate::node::{ENTRY_HEAD, Out, Replica};
use crate::request::Reply;
use crate::version::{Entry, Key, OpId, Version, size};

/// How long a round between datacentres takes at most, as a rule.
const FAR_ROUND: Duration = Duration::from_millis(300);

/// A request for a cell that is under way; or one that is answered, and waits for its stragglers.
#[derive(Clone, Debug)]
pub(crate) struct Proposal {
    /// The operation by which replicas are asked now.
    pub(super) count: u64,
    /// The client to answer; none once that is done.
    pub(crate) request: Option<RequestId>,
    pub(super) key: Key,
    pub(super) place: Place,
    pub(crate) change: Change,
    /// What it needs beside a majority, if its request has a level of its own.
    pub(super) asked: Option<Needed>,
    pub(super) step: Step,
    /// How often it has begun, and when it last did.
    pub(super) rounds: u32,
    pub(super) begun: Timestamp,
    /// The largest counter that it has heard of.
    pub(super) counter: u64,
    /// The ballots by which it has proposed its change: any of them may have taken effect.
    pub(super) tried: Vec<Version>,
    /// Whether it first has to see what became of its last try.
    pub(super) is_in_doubt: bool,
    /// Whether other changes of the key wait for it at this node.
    pub(super) has_turn: bool,
    pub(super) deadline: Timestamp,
    pub(super) patience: Duration,
    pub(super) wake: Timestamp,
}

#[derive(Clone, Debug, Hash)]
pub(super) enum Step {
    /// It begins at its next wake.
    Pause,
    /// What do the replicas hold? With ballot zero, they promise nothing.
    Ask {
        ballot: Version,
        heard: Tally,
        /// The greatest of all, and who has it.
        best: Entry,
        carriers: Tally,
        refused: Tally,
    },
    /// They are to accept this, and then the client is answered that.
    Propose { entry: Entry, acked: Tally, refused: Tally, reply: Reply },
}

/// What became of the changes that a proposal has tried.
pub(super) enum Fate {
    /// One took effect.
    Done(Version),
    /// None is in what the cell is made of.
    NotSeen,
    /// The cell does not say: too much has happened since.
    Unknown,
}

impl Proposal {
    pub(crate) fn key(&self) -> &Key {
        &self.key
    }

    /// Whether it only brings the replicas into line, for no client.
    pub(super) fn is_repair(&self) -> bool {
        self.request.is_none() && self.change == Change::Read
    }

    pub(super) fn fate(&self, cell: &Cell) -> Fate {
        let mut tried = self.tried.iter().map(|&ballot| (ballot, cell.has_been(ballot)));
        match tried.clone().find(|(_, has_been)| *has_been == Some(true)) {
            Some((ballot, _)) => Fate::Done(ballot),
            None if tried.all(|(_, has_been)| has_been == Some(false)) => Fate::NotSeen,
            None => Fate::Unknown,
        }
    }

    pub(super) fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        let Self { request, key, change, step, rounds, counter, tried, .. } = self;
        (request, key, change, step, rounds, counter, tried).hash(into);
        (self.is_in_doubt, self.has_turn).hash(into);
        into.write_u64(frame.until(self.begun));
        into.write_u64(frame.until(self.deadline));
        self.patience.hash(into);
        into.write_u64(frame.until(self.wake));
    }
}

// Beginning.
impl Replica {
    pub(crate) fn begin_change(
        &mut self,
        now: Now,
        request: RequestId,
        key: Key,
        change: Change,
        level: Option<Level>,
        out: &mut Out,
    ) {
        let is_read = change == Change::Read;
        if let Change::Write { value, .. } = &change {
            // What a cell holds beside its value takes room, too.
            let limit = self.config.entry_bytes_max().saturating_sub(ENTRY_HEAD);
            let bytes = size(&key, value.as_ref());
            if bytes > limit {
                return out.respond_now(request, Err(Error::TooLarge { bytes, limit }));
            }
        }
        let asked = level.map(|level| match is_read {
            true => self.quorums.read(Some(level), &self.config).0,
            false => self.quorums.write(Some(level), &self.config).0,
        });
        let place = self.placement.place(&key);
        let needed = [Some(self.majority()), asked];
        if let Err(error) = self.admit(place, level, needed.into_iter().flatten()) {
            return out.respond_now(request, Err(error));
        }
        let mut proposal = self.new_proposal(now, key.clone(), change);
        (proposal.request, proposal.asked) = (Some(request), asked);
        if !is_read {
            if let Some(waiting) = self.cells.waiting.get_mut(&key) {
                self.cells.queued += 1;
                return waiting.push_back(proposal);
            }
            self.cells.waiting.insert(key, Default::default());
        }
        self.begin_round(now, proposal, out);
    }

    /// Begins a change that the node makes on its own behalf, unless it is changing `key` already.
    pub(crate) fn begin_own_change(
        &mut self,
        now: Now,
        request: RequestId,
        key: Key,
        change: Change,
        out: &mut Out,
    ) {
        if !self.cells.waiting.contains_key(&key) {
            let mut proposal = self.new_proposal(now, key.clone(), change);
            proposal.request = Some(request);
            self.cells.waiting.insert(key, Default::default());
            self.begin_round(now, proposal, out);
        }
    }

    /// Reads a cell that its replicas do not hold alike, so that they do; for no client.
    pub(crate) fn mend_cell(&mut self, now: Now, key: Key, out: &mut Out) {
        // A round across an ocean outlasts several probes: a repair for each would outbid the one before it for ever.
        if !self.cells.proposals.values().any(|proposal| proposal.key == key) {
            let proposal = self.new_proposal(now, key, Change::Read);
            self.begin_round(now, proposal, out);
        }
    }

    /// Whether this replica waits for the value of another node's proposal.
    fn is_others_turn(&self, now: Now, key: &Key) -> bool {
        let promise = self.cells.promises.get(key);
        promise.is_some_and(|it| it.ballot.writer() != self.id && now.monotonic < it.turn_ends)
    }

    fn new_proposal(&self, now: Now, key: Key, change: Change) -> Box<Proposal> {
        let deadline = now.monotonic + self.config.timeout();
        Box::new(Proposal {
            count: 0,
            request: None,
            place: self.placement.place(&key),
            key,
            has_turn: change != Change::Read,
            change,
            asked: None,
            step: Step::Pause,
            rounds: 0,
            begun: now.monotonic,
            counter: 0,
            tried: Vec::new(),
            is_in_doubt: false,
            deadline,
            patience: Duration::ZERO,
            wake: deadline,
        })
    }

    pub(super) fn majority(&self) -> Needed {
        self.quorums.spread.needed(Level::Quorum, 0)
    }

    /// Whether these replicas are enough.
    pub(super) fn are_enough(&self, proposal: &Proposal, tally: Tally) -> bool {
        if proposal.key.layout_number().is_some() {
            // Only the replicas of the current layout decide on the next one. They have the first slots.
            let spread = &self.quorums.spread;
            return spread.is_met(tally.of(0..spread.replicas()), self.majority());
        }
        let is_met = |needed| self.is_met(proposal.place, tally, needed);
        is_met(self.majority()) && proposal.asked.is_none_or(is_met)
    }

    /// Asks all replicas, by a new operation: so that no answer to an earlier one counts.
    pub(super) fn begin_round(&mut self, now: Now, mut proposal: Box<Proposal>, out: &mut Out) {
        // The other proposal brings the replicas into line as well. If it fails, the next comparison repairs them.
        if proposal.is_repair() && self.is_others_turn(now, &proposal.key) {
            return;
        }
        self.op_count += 1;
        proposal.count = self.op_count;
        let only_looks = proposal.change == Change::Read && proposal.rounds == 0;
        let ballot = if only_looks || proposal.is_in_doubt {
            Version::ZERO
        } else {
            let promised = self.cells.promises.get(&proposal.key);
            let own = promised.map_or(self.storage.version(&proposal.key), |it| it.ballot);
            // Who has tried more often goes first: so its ballot exceeds what others bid at the same time.
            let ahead = 1 + u64::from(proposal.rounds);
            proposal.counter = proposal.counter.max(own.counter()) + ahead;
            Version::new(proposal.counter, self.id, self.op(&proposal))
        };
        // The layout may have changed.
        proposal.place = self.placement.place(&proposal.key);
        proposal.rounds += 1;
        proposal.begun = now.monotonic;
        let none = Tally::default();
        let best = Entry::NEVER;
        proposal.step = Step::Ask { ballot, heard: none, best, carriers: none, refused: none };
        self.ask_replicas(now, proposal, self.round_time(), |_| true, out);
    }

    /// How long a round takes at most, as a rule. A majority of the replicas is never in one datacentre alone.
    pub(super) fn round_time(&self) -> Duration {
        let interval = self.config.resend_interval();
        if self.is_far() { interval.max(FAR_ROUND) } else { interval }
    }

    /// Whether other replicas may be in other datacentres.
    pub(super) fn is_far(&self) -> bool {
        self.config.datacentres().len() > 1
    }

    pub(super) fn op(&self, proposal: &Proposal) -> OpId {
        OpId { incarnation: self.incarnation, count: proposal.count }
    }

    /// Asks those replicas that have not answered and are `asked`, and gives all so long to answer.
    pub(super) fn ask_replicas(
        &mut self,
        now: Now,
        mut proposal: Box<Proposal>,
        patience: Duration,
        is_asked: impl Fn(NodeId) -> bool,
        out: &mut Out,
    ) {
        let (op, key) = (self.op(&proposal), &proposal.key);
        for slot in 0..self.placement.at(proposal.place).len() {
            let to = self.placement.at(proposal.place)[slot];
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
                self.post(to, message, out);
            }
        }
        proposal.patience = patience;
        proposal.wake = proposal.deadline.min(now.monotonic + patience);
        self.cells.keep(proposal);
    }
}

// As time goes by.
impl Replica {
    pub(crate) fn proposals_go_on(&mut self, now: Now, out: &mut Out) {
        while let Some(mut proposal) = self.cells.take_due(now.monotonic) {
            if now.monotonic >= proposal.deadline {
                self.overdue(&mut proposal, out);
                self.hint_stragglers(&proposal, out);
                self.give_turn(now, &mut proposal, out);
                continue;
            }
            let is_stuck = match &proposal.step {
                Step::Pause => {
                    self.begin_round(now, proposal, out);
                    continue;
                }
                Step::Ask { ballot, heard, .. } if ballot.is_zero() => {
                    self.are_enough(&proposal, *heard)
                }
                Step::Ask { refused, .. } | Step::Propose { refused, .. } => refused.count() > 0,
            };
            // It waits for silent replicas, which may be gone.
            if is_stuck && proposal.request.is_some() {
                self.bid_again(now, proposal, out);
                continue;
            }
            self.counts.resends += 1;
            let patience = proposal.patience.saturating_mul(2);
            let peers = self.peers.clone();
            self.ask_replicas(now, proposal, patience, |node| peers.is_live(node), out);
        }
    }

    pub(super) fn overdue(&mut self, proposal: &mut Proposal, out: &mut Out) {
        if proposal.request.is_none() {
            return;
        }
        self.counts.timeouts += 1;
        let tally = match &proposal.step {
            Step::Pause => Tally::default(),
            Step::Ask { heard, .. } => *heard,
            Step::Propose { acked, .. } => *acked,
        };
        // One that waited for its turn may be older than the layout.
        let place = self.placement.place(&proposal.key);
        let (counted, needed) = self.progress(place, tally, self.majority());
        let error = match proposal.tried.is_empty() {
            true => Error::TimedOut { replied: counted, needed },
            false => Error::Unknown { acked: counted, needed },
        };
        self.answer_client(proposal, Err(error), out);
    }

    /// Keeps what is there to stay for the replicas that have not said that they have it.
    pub(super) fn hint_stragglers(&mut self, proposal: &Proposal, out: &mut Out) {
        let Step::Propose { entry, acked, .. } = &proposal.step else { return };
        if !self.are_enough(proposal, *acked) {
            return;
        }
        for slot in 0..self.placement.at(proposal.place).len() {
            let to = self.placement.at(proposal.place)[slot];
            if to != self.id && !acked.has(slot) {
                self.hint_at_last(to, &proposal.key, entry, out);
            }
        }
    }

    /// Ends the proposals that no client waits for.
    pub(crate) fn end_answered_proposals(&mut self, out: &mut Out) {
        let answered = self.cells.proposals.iter().filter(|(_, it)| it.request.is_none());
        for count in answered.map(|(&count, _)| count).collect::<Vec<_>>() {
            if let Some(proposal) = self.cells.take(count) {
                self.hint_stragglers(&proposal, out);
            }
        }
    }

    /// Asks anew for all that is not answered and that `node`, whose disk was emptied, has a part in: it has forgotten
    /// what it promised.
    pub(crate) fn propose_anew(&mut self, now: Now, node: Option<NodeId>, out: &mut Out) {
        let is_concerned = |proposal: &Proposal| {
            let has_part =
                node.is_none_or(|node| self.placement.at(proposal.place).contains(&node));
            proposal.request.is_some() && has_part
        };
        let all = self.cells.proposals.iter();
        let concerned: Vec<u64> =
            all.filter(|(_, it)| is_concerned(it)).map(|(&count, _)| count).collect();
        for count in concerned {
            if let Some(proposal) = self.cells.take(count) {
                self.begin_round(now, proposal, out);
            }
        }
    }
}
