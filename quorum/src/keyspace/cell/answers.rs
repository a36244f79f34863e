//! What a proposer makes of the replicas' answers.

use std::time::Duration;

use cluster::{NodeId, Now, Rng};

use super::Cell;
use super::Change;
use super::proposer::{Fate, Proposal, Step};
use crate::config::{Guarantee, Repair};
use crate::coordinator::operation::Tally;
use crate::error::Error;
use crate::expiry;
use crate::mutants::{Bug, Mutant};
use crate::node::{Out, Replica};
use crate::request::Reply;
use crate::version::{Entry, OpId, Version};

/// For how long one that was outbid waits before it bids again, at least: up to as long as its last round took, and twice as
/// long after each further time.
const PAUSE: Duration = Duration::from_millis(1);
/// How often that is doubled.
const DOUBLED: u32 = 3;

impl Replica {
    /// Whether `op` is that of a cell.
    pub(crate) fn is_proposal(&self, op: OpId) -> bool {
        op.incarnation == self.incarnation && self.cells.proposals.contains_key(&op.count)
    }

    /// Takes out the proposal that an answer belongs to, with the number of the replica that answered.
    fn proposal_answered(&mut self, from: NodeId, op: OpId) -> Option<(Box<Proposal>, usize)> {
        let proposal = match self.is_proposal(op) {
            true => self.cells.take(op.count),
            false => None,
        };
        let Some(proposal) = proposal else {
            self.counts.late += 1;
            return None;
        };
        match self.placement.at(proposal.place).iter().position(|&node| node == from) {
            Some(slot) => Some((proposal, slot)),
            None => {
                self.counts.dropped += 1;
                self.cells.keep(proposal);
                None
            }
        }
    }

    pub(crate) fn on_promised(
        &mut self,
        now: Now,
        from: NodeId,
        (op, to): (OpId, Version),
        (entry, is_copy): (Entry, bool),
        out: &mut Out,
    ) {
        if entry != Entry::NEVER && !entry.version.is_credible() {
            self.counts.dropped += 1;
            return;
        }
        let Some((mut proposal, slot)) = self.proposal_answered(from, op) else { return };
        let Step::Ask { ballot, heard, best, carriers, .. } = &mut proposal.step else {
            self.counts.late += 1;
            return self.cells.keep(proposal);
        };
        if *ballot != to || heard.has(slot) {
            self.counts.late += 1;
            return self.cells.keep(proposal);
        }
        heard.add(slot);
        let version = entry.version;
        if version > best.version {
            (*best, *carriers) = (entry, Tally::default());
        }
        let has_accepted = !is_copy || self.config.planted.is(Mutant::CountsCopies);
        if version == best.version && has_accepted {
            carriers.add(slot);
        }
        let (ballot, heard) = (*ballot, *heard);
        if !self.are_enough(&proposal, heard) {
            return self.cells.keep(proposal);
        }
        match ballot.is_zero() {
            true if proposal.is_in_doubt => self.settle_doubt(now, proposal, out),
            true => self.conclude_read_of_cell(now, proposal, out),
            false => self.propose(now, proposal, out),
        }
    }

    /// A majority has answered a read.
    fn conclude_read_of_cell(&mut self, now: Now, mut proposal: Box<Proposal>, out: &mut Out) {
        let Step::Ask { heard, best, carriers, .. } = &proposal.step else { return };
        let (heard, carriers, best) = (*heard, *carriers, best.clone());
        if self.are_enough(&proposal, carriers) {
            self.answer_client(&mut proposal, Ok(told(&best, now)), out);
        }
        let replicas = self.placement.at(proposal.place);
        // One that is silent may make the difference; a client does not wait for those that are believed dead.
        let is_awaited = |node| proposal.request.is_none() || self.counts_on(node);
        let is_silent = |(slot, &node): (usize, &NodeId)| !heard.has(slot) && is_awaited(node);
        if replicas.iter().enumerate().any(is_silent) {
            return self.cells.keep(proposal);
        }
        if proposal.request.is_some() {
            return self.begin_round(now, proposal, out);
        }
        let is_stale = carriers.count() < heard.count();
        if is_stale && self.config.repair() != Repair::Off {
            self.counts.repairs += 1;
            self.ask_to_accept(now, proposal, (best, told(&Entry::NEVER, now)), carriers, out);
        }
    }

    /// A majority has promised to accept no lesser ballot, and has told what there is: makes the change of that.
    fn propose(&mut self, now: Now, mut proposal: Box<Proposal>, out: &mut Out) {
        let Step::Ask { ballot, best, carriers, .. } = &proposal.step else { return };
        let (ballot, carriers, best) = (*ballot, *carriers, best.clone());
        let cell = Cell::of(&best);
        let done = match proposal.fate(&cell) {
            _ if self.config.planted.is(Mutant::RepeatsChanges) => None,
            Fate::Done(version) => Some(version),
            Fate::NotSeen => None,
            Fate::Unknown => {
                let acked = Tally::default();
                let (acked, needed) = self.progress(proposal.place, acked, self.majority());
                self.answer_client(&mut proposal, Err(Error::Unknown { acked, needed }), out);
                return self.give_turn(now, &mut proposal, out);
            }
        };
        let guarantee = Guarantee::Linearizable;
        let changed =
            if done.is_none() { cell.written(&proposal.change, ballot, now) } else { None };
        if let Some(changed) = changed {
            proposal.tried.push(ballot);
            let reply = Reply::Written { version: ballot, guarantee };
            let proposed = (changed.into_entry(ballot), reply);
            return self.ask_to_accept(now, proposal, proposed, Tally::default(), out);
        }
        let reply = match done {
            Some(version) => Reply::Written { version, guarantee },
            None if self.config.planted.has(Bug::RefusalHidesValue)
                && proposal.change != Change::Read =>
            {
                Reply::Value { value: None, version: cell.version, guarantee }
            }
            None => told(&best, now),
        };
        // What is to stay must be what every later proposer finds. An earlier try that did not take effect still could.
        let is_settled = done.is_some() || proposal.tried.is_empty();
        if is_settled && self.are_enough(&proposal, carriers) {
            self.answer_client(&mut proposal, Ok(reply.clone()), out);
            self.give_turn(now, &mut proposal, out);
        }
        // Also if the client is answered: so replicas are alike, and know that the turn is over.
        let proposed = (cell.into_entry(ballot), reply);
        self.ask_to_accept(now, proposal, proposed, Tally::default(), out);
    }

    /// Asks all replicas but those that have accepted `entry` to do so.
    fn ask_to_accept(
        &mut self,
        now: Now,
        mut proposal: Box<Proposal>,
        (entry, reply): (Entry, Reply),
        acked: Tally,
        out: &mut Out,
    ) {
        proposal.step = Step::Propose { entry, acked, refused: Tally::default(), reply };
        self.ask_replicas(now, proposal, self.round_time(), |_| true, out);
    }

    pub(crate) fn on_accepted(
        &mut self,
        now: Now,
        from: NodeId,
        op: OpId,
        version: Version,
        counts: bool,
        out: &mut Out,
    ) {
        let Some((mut proposal, slot)) = self.proposal_answered(from, op) else { return };
        match &mut proposal.step {
            Step::Propose { entry, acked, .. } if entry.version == version => match counts {
                true => acked.add(slot),
                false => acked.hear(slot),
            },
            Step::Pause | Step::Ask { .. } | Step::Propose { .. } => {
                self.counts.late += 1;
                return self.cells.keep(proposal);
            }
        }
        self.forget_hint(from, &proposal.key, version, out);
        self.hear_out(now, proposal, out);
    }

    /// A replica has promised more to another proposer.
    pub(crate) fn on_refused(
        &mut self,
        now: Now,
        from: NodeId,
        op: OpId,
        (refusal, promised): (Version, Version),
        out: &mut Out,
    ) {
        if !promised.is_credible() {
            self.counts.dropped += 1;
            return;
        }
        let Some((mut proposal, slot)) = self.proposal_answered(from, op) else { return };
        let (refused, heard) = match &mut proposal.step {
            Step::Ask { ballot, heard, refused, .. } if *ballot == refusal => (refused, heard),
            Step::Propose { entry, acked, refused, .. } if entry.version == refusal => {
                (refused, acked)
            }
            Step::Pause | Step::Ask { .. } | Step::Propose { .. } => {
                self.counts.late += 1;
                return self.cells.keep(proposal);
            }
        };
        heard.hear(slot);
        refused.add(slot);
        let refused = *refused;
        proposal.counter = proposal.counter.max(promised.counter());
        // A dead replica will not make up for it.
        let mut others = Tally::default();
        for (slot, &node) in self.placement.at(proposal.place).iter().enumerate() {
            if !refused.has(slot) && self.counts_on(node) {
                others.add(slot);
            }
        }
        if proposal.is_repair()
            || (proposal.request.is_some() && !self.are_enough(&proposal, others))
        {
            // Where another has its turn, a greater ballot is refused as well.
            return match promised > refusal {
                true => self.bid_again(now, proposal, out),
                false => self.pause(now, proposal),
            };
        }
        self.hear_out(now, proposal, out);
    }

    /// A majority tells what it holds, after this proposal was outbid. If it holds a greater ballot than any that this one
    /// has tried, no try can take effect any more: either it has, or it never will.
    fn settle_doubt(&mut self, now: Now, mut proposal: Box<Proposal>, out: &mut Out) {
        let Step::Ask { best, carriers, .. } = &proposal.step else { return };
        let is_settled = self.are_enough(&proposal, *carriers)
            && proposal.tried.iter().all(|&ballot| ballot < best.version);
        match proposal.fate(&Cell::of(best)) {
            Fate::Done(version) if is_settled => {
                let guarantee = Guarantee::Linearizable;
                let reply = Reply::Written { version, guarantee };
                self.answer_client(&mut proposal, Ok(reply), out);
                return self.give_turn(now, &mut proposal, out);
            }
            Fate::NotSeen if is_settled => proposal.tried.clear(),
            Fate::Done(_) | Fate::NotSeen | Fate::Unknown => {}
        }
        proposal.is_in_doubt = false;
        self.pause(now, proposal);
    }

    /// Begins anew with a greater ballot: at once, unless it was outbid before.
    pub(super) fn bid_again(&mut self, now: Now, mut proposal: Box<Proposal>, out: &mut Out) {
        proposal.is_in_doubt = !proposal.tried.is_empty();
        if proposal.is_in_doubt || proposal.rounds < 2 {
            return self.begin_round(now, proposal, out);
        }
        self.pause(now, proposal);
    }

    /// Leaves others the time to end. While it is in doubt that is short: too much must not happen to know what became of
    /// its try.
    pub(super) fn pause(&mut self, now: Now, mut proposal: Box<Proposal>) {
        let doubled = if proposal.tried.is_empty() { proposal.rounds.min(DOUBLED) } else { 0 };
        let took = now.monotonic.since(proposal.begun).max(PAUSE);
        let most = match self.is_far() {
            // A near replica has refused long before those far away can have answered another node.
            true => self.round_time(),
            // It may have taken long because a replica is silent.
            false => took.saturating_mul(1 << doubled).min(self.round_time() / 2),
        };
        let seed = u64::from(self.id.get()) << 32 ^ proposal.count;
        let pause = Rng::from_seed(seed).span(Duration::ZERO..=most);
        proposal.step = Step::Pause;
        proposal.wake = proposal.deadline.min(now.monotonic + pause);
        self.cells.keep(proposal);
    }

    /// Answers the client once enough replicas have accepted; ends when all have answered.
    fn hear_out(&mut self, now: Now, mut proposal: Box<Proposal>, out: &mut Out) {
        if let Step::Propose { acked, reply, refused, .. } = &proposal.step {
            let (acked, reply, refused) = (*acked, reply.clone(), *refused);
            if proposal.request.is_some() && self.are_enough(&proposal, acked) {
                self.answer_client(&mut proposal, Ok(reply), out);
                self.give_turn(now, &mut proposal, out);
            }
            let replicas = 0..self.placement.at(proposal.place).len();
            if proposal.request.is_none() && replicas.into_iter().all(|slot| acked.has(slot)) {
                if refused.count() > 0 {
                    self.look_again(now, proposal);
                }
                return;
            }
            // Slow or silent replicas could keep requests from being begun.
            if proposal.request.is_none() && self.cells.len() >= self.config.operations_max() / 2 {
                return self.hint_stragglers(&proposal, out);
            }
        }
        self.cells.keep(proposal);
    }

    /// A replica has refused what the others have accepted: it has promised more to a proposer, who will bring that, or
    /// is gone. Reads the cell a little later, which mends what is left of it.
    fn look_again(&mut self, now: Now, mut proposal: Box<Proposal>) {
        (proposal.change, proposal.rounds, proposal.step) = (Change::Read, 0, Step::Pause);
        proposal.tried.clear();
        proposal.wake = now.monotonic + self.round_time();
        proposal.deadline = proposal.wake + self.config.timeout();
        self.cells.keep(proposal);
    }

    pub(super) fn answer_client(
        &mut self,
        proposal: &mut Proposal,
        answer: Result<Reply, Error>,
        out: &mut Out,
    ) {
        if proposal.key.layout_number().is_some() {
            return self.on_decided(proposal, answer, out);
        }
        if let Some(request) = proposal.request.take() {
            // All answers that were counted came after a sync.
            out.respond_now(request, answer);
        }
    }

    /// The next change of the same key may begin.
    pub(super) fn give_turn(&mut self, now: Now, proposal: &mut Proposal, out: &mut Out) {
        if !std::mem::take(&mut proposal.has_turn) {
            return;
        }
        while let Some(waiting) = self.cells.waiting.get_mut(&proposal.key) {
            let Some(mut next) = waiting.pop_front() else {
                self.cells.waiting.remove(&proposal.key);
                return;
            };
            self.cells.queued -= 1;
            if now.monotonic < next.deadline {
                return self.begin_round(now, next, out);
            }
            self.overdue(&mut next, out);
        }
    }
}

/// What a reader is told of a cell whose replicas hold `entry`.
fn told(entry: &Entry, now: Now) -> Reply {
    let mut shown = super::shown(entry);
    let guarantee = expiry::seen(&mut shown, Guarantee::Linearizable, now);
    let Entry { version, value } = shown;
    Reply::Value { value, version, guarantee }
}
