//! Exchanges the frequent digests and the occasional audits with the other replicas.

use std::collections::BTreeMap;

use cluster::{EffectsOf, NodeId, Timestamp};

use super::audits::Audits;
use super::digests::Digests;
use super::message::{Body, SUPPORTS_STAMPS};
use super::runner::Runner;
use super::stamped::Stamp;
use super::worker::Job;
use crate::{DiskId, Kind, LogIndex, Raft, Service, StateMachine};

/// The interval between two announcements of the current digest, in maximum election timeouts.
const ANNOUNCE_EVERY: u32 = 4;

type Out<S> = EffectsOf<Service<S>>;
/// A peer's digest or hash, with its disk and its index.
type Claim = (DiskId, LogIndex, Option<u64>);

/// The methods that return a `bool` return `true` if they reveal a new problem.
#[derive(Default)]
pub(super) struct Comparison {
    uses_stamps: bool,
    digests: Digests,
    pub(super) audits: Audits,
    announce_at: Timestamp,
}

impl Comparison {
    pub(super) fn new(uses_stamps: bool) -> Self {
        Self { uses_stamps, ..Self::default() }
    }

    /// Forgets all results, because a snapshot has replaced the state.
    pub(super) fn reset(&mut self) {
        (self.digests, self.audits) = Default::default();
    }

    /// Announces the digest at the current index, if that is due. Idle replicas are at the same index, so they can
    /// compare it.
    pub(super) fn tick<S: StateMachine>(
        &mut self,
        now: Timestamp,
        core: &Raft<S>,
        runner: &mut Runner<S>,
        out: &mut Out<S>,
    ) {
        if now < self.announce_at {
            return;
        }
        self.announce_at = now + *core.config.election_timeout.end() * ANNOUNCE_EVERY;
        for digests in [&mut self.digests, &mut self.audits.hashes] {
            digests.retain(|peer| core.configuration().contains(peer));
        }
        if self.uses_stamps {
            runner.submit(Job::Check);
        }
        match self.digests.latest() {
            Some((index, digest)) if index == core.replica.applied => {
                self.announce(index, digest, core, out);
            }
            _ => runner.submit(Job::Digest),
        }
        self.announce_audit(core, out);
        if core.replica.is_stamped && self.audits.is_due_while_idle(now, core.replica.applied) {
            self.audit(now, runner);
        }
    }

    /// Handles the first command of a period, before it is applied.
    pub(super) fn enter_period<S: StateMachine>(
        &mut self,
        now: Timestamp,
        stamp: Stamp,
        runner: &mut Runner<S>,
    ) {
        if self.audits.enter_period(stamp) {
            self.audit(now, runner);
        }
    }

    fn audit<S: StateMachine>(&mut self, now: Timestamp, runner: &mut Runner<S>) {
        self.audits.begin(now);
        runner.submit(Job::Audit(None));
    }

    pub(super) fn on_own_digest<S: StateMachine>(
        &mut self,
        index: LogIndex,
        digest: Option<u64>,
        core: &Raft<S>,
        out: &mut Out<S>,
    ) -> bool {
        self.announce(index, digest, core, out);
        self.digests.record_own(index, digest)
    }

    pub(super) fn on_own_audit<S: StateMachine>(
        &mut self,
        now: Timestamp,
        (index, hash): (LogIndex, Option<u64>),
        core: &Raft<S>,
        out: &mut Out<S>,
    ) -> bool {
        let differs = self.audits.end(now) && self.audits.hashes.record_own(index, hash);
        self.announce_audit(core, out);
        self.audits.judge(index, core) || differs
    }

    pub(super) fn on_digest(
        &mut self,
        from: NodeId,
        uses_stamps: bool,
        (disk, index, digest): Claim,
    ) -> bool {
        uses_stamps == self.uses_stamps && self.digests.record(from, disk, index, digest)
    }

    pub(super) fn on_audit<S: StateMachine>(
        &mut self,
        from: NodeId,
        (disk, index, hash): Claim,
        core: &Raft<S>,
    ) -> bool {
        let differs = self.audits.hashes.record(from, disk, index, hash);
        self.audits.judge(index, core) || differs
    }

    fn announce<S: StateMachine>(
        &self,
        index: LogIndex,
        digest: Option<u64>,
        core: &Raft<S>,
        out: &mut Out<S>,
    ) {
        let index = LogIndex::new(index.get() | if self.uses_stamps { SUPPORTS_STAMPS } else { 0 });
        broadcast(&Body::Digest { disk: core.identity().disk, index, digest }, core, out);
    }

    fn announce_audit<S: StateMachine>(&self, core: &Raft<S>, out: &mut Out<S>) {
        if let Some((index, hash)) = self.audits.hashes.latest() {
            broadcast(&Body::Audit { disk: core.identity().disk, index, hash }, core, out);
        }
    }

    pub(super) fn diverged_peers(&self) -> usize {
        BTreeMap::from_iter(self.digests.diverged().chain(self.audits.hashes.diverged())).len()
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.audits.problem().or_else(|| self.digests.problem())
    }
}

fn broadcast<S: StateMachine>(body: &Body, core: &Raft<S>, out: &mut Out<S>) {
    // A witness has no state to audit. It may also run 7e28fff, which cannot decode an audit.
    let is_exempt = |node| {
        matches!(body, Body::Audit { .. }) && core.configuration().kind(node) == Kind::Witness
    };
    let is_peer =
        |&node: &NodeId| node != core.id && core.configuration().contains(node) && !is_exempt(node);
    core.members.iter().filter(is_peer).for_each(|peer| out.send_now(peer, body.clone().wrap()));
}
