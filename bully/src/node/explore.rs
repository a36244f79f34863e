//! State fingerprints for the model checker.
//!
//! The following state can be omitted without merging states that behave differently:
//! - The configuration and the member list, which never change.
//! - `counters` and `incarnation`, which only metrics and monitors read.
//! - `abstains` and `term_until`, which only an `Elector` changes.
//! - `listed`, `is_voter` and `volunteers_until`, which only a `Reconfigurable` node changes.
//! - The random number generator, which is reseeded before every input.
//! - The age of a deadline that has passed. Once `at <= now`, the comparison stays true, and the maximum of `at` and a
//!   future time is always the future time. A lease's timestamps are kept exactly, because its span is added to them.
//! - All promises on disk except the last, which alone determines the state after a boot. An empty disk is still
//!   distinguished, because a node without records was never bound.
//!
//! Nodes are not symmetric, because the highest id wins.

use std::hash::{Hash, Hasher};

use cluster::Rng;
use cluster::explore::{Explorable, Fingerprint, Frame};

use crate::campaign::{Ballot, Campaign, Stage};
use crate::lease::Lease;
use crate::message::Record;
use crate::promise::Voter;

use super::Bully;
use super::recovery::Memory;

impl Explorable for Bully {
    /// The boot seed determines the first round number of an incarnation.
    const BOOT_SEED_MATTERS: bool = true;

    fn reseed(&mut self, seed: u64) {
        self.rng = Rng::from_seed(seed);
    }

    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        self.voter.fingerprint(frame, into);
        std::mem::discriminant(&self.memory).hash(into);
        if let Memory::Recovering { awaited, round, ask_at } = &self.memory {
            (awaited, round, frame.until(*ask_at)).hash(into);
        }
        self.seen.hash(into);
        self.last_round.hash(into);
        self.released.hash(into);
        into.write_u32(self.challenges_failed);
        into.write_u64(frame.behind(self.durable));
        into.write_u64(frame.until(self.stand_at));
        into.write_u64(frame.until(self.rest_until));
        into.write_u8(u8::from(self.leader.is_some()));
        if let Some(leader) = &self.leader {
            (leader.id, leader.epoch, leader.round).hash(into);
            into.write_u64(frame.until(leader.until));
            leader.challenge_at.map(|at| frame.until(at)).hash(into);
        }
        into.write_u8(u8::from(self.preferred.is_some()));
        if let Some(preferred) = &self.preferred {
            preferred.candidate.hash(into);
            into.write_u64(frame.until(preferred.until));
        }
        into.write_u8(u8::from(self.campaign.is_some()));
        if let Some(campaign) = &self.campaign {
            campaign.fingerprint(frame, into);
        }
        into.write_u8(u8::from(self.leadership.is_some()));
        if let Some(leadership) = &self.leadership {
            leadership.epoch.hash(into);
            into.write_u64(frame.until(leadership.heartbeat_at));
            into.write_u64(frame.until(leadership.granted_until));
            leadership.exit.hash(into);
            into.write_u8(u8::from(leadership.lease.is_some()));
            if let Some(lease) = &leadership.lease {
                lease.fingerprint(frame, into);
            }
        }
    }

    fn fingerprint_disk(records: &[Record], _frame: &Frame<'_>, into: &mut Fingerprint) {
        records.last().hash(into);
    }
}

impl Voter {
    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        (self.promised(), self.promised_to()).hash(into);
        // An expired bond is included because it can still be released.
        self.bond().map(|bond| (bond.to, frame.until(bond.until))).hash(into);
    }
}

impl Campaign {
    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        self.purpose.hash(into);
        self.round.hash(into);
        into.write_u64(frame.until(self.until));
        into.write_u64(frame.until(self.again_at));
        match &self.stage {
            Stage::Asking => into.write_u8(0),
            Stage::Deferring => into.write_u8(1),
            Stage::PreVoting(tally) => {
                into.write_u8(2);
                tally.hash(into);
            }
            Stage::Challenging => into.write_u8(3),
            Stage::Balloting(ballot) => {
                into.write_u8(4);
                ballot.fingerprint(frame, into);
            }
        }
    }
}

impl Ballot {
    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        (self.epoch, &self.lost, self.released).hash(into);
        into.write_u64(frame.behind(self.own_promise));
        self.lease.fingerprint(frame, into);
    }
}

impl Lease {
    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        into.write_usize(self.rounds().len());
        for &(round, at) in self.rounds() {
            round.hash(into);
            frame.span(at).hash(into);
        }
        for at in self.supports() {
            at.map(|at| frame.span(at)).hash(into);
        }
    }
}
