//! Decides when a leader begins to [stamp](crate::log::stamp) commands.
//!
//! The first stamped command changes the machine's rules on all nodes. Nodes of 7e28fff cannot decode it, so the leader
//! waits until none is left. All later commands are stamped too, whichever node leads.

use std::collections::BTreeMap;

use cluster::{NodeId, Now, Rng};

use super::stamped::Stamp;
use crate::{Error, Kind, LogIndex, Raft, Request, SessionId, StateMachine, Submission};

pub(super) struct Stamping<S: StateMachine> {
    needs_stamp: fn(&S::Command) -> bool,
    /// Whether each peer supports stamps, according to its latest digest.
    peers: BTreeMap<NodeId, bool>,
}

impl<S: StateMachine> Stamping<S> {
    pub(super) fn new(needs_stamp: fn(&S::Command) -> bool) -> Self {
        Self { needs_stamp, peers: BTreeMap::new() }
    }

    pub(super) fn note(&mut self, peer: NodeId, supports_stamps: bool) {
        self.peers.insert(peer, supports_stamps);
    }

    /// Returns `request` in the form in which the leader `core` proposes it.
    pub(super) fn stamp(
        &self,
        now: Now,
        request: Request<S>,
        core: &Raft<S>,
        rng: &mut Rng,
    ) -> Result<Request<S>, Error> {
        let submission = match request {
            Request::Submit(it) if it.session == SessionId::ZERO || it.millis().is_some() => {
                return Err(Error::SessionExpired);
            }
            Request::Write(ref command) | Request::Submit(Submission { ref command, .. })
                if !self.is_due(core) =>
            {
                // After this error, the client retries until its timeout.
                let must_wait = (self.needs_stamp)(command);
                return if must_wait { Err(Error::ChangeInProgress) } else { Ok(request) };
            }
            Request::Write(command) => Submission::sessionless(command, rng.next()),
            Request::Submit(submission) => submission,
            other => return Ok(other),
        };
        submission.stamped(now.wall).map(Request::Submit).ok_or(Error::SessionExpired)
    }

    fn is_due(&self, core: &Raft<S>) -> bool {
        if core.replica.is_stamped {
            return true;
        }
        let indexes = (0..=core.log.last_index().get()).rev().map(LogIndex::new);
        let last =
            indexes.map_while(|it| core.log.get(it)).find(|it| it.payload.command().is_some());
        // A new cluster does not wait for nodes that have not started yet.
        let is_new = last.is_none() && core.log.base().index == LogIndex::ZERO;
        let is_ready = |node: NodeId| {
            node == core.id
                || core.configuration().kind(node) == Kind::Witness
                || self.peers.get(&node).copied().unwrap_or(is_new)
        };
        last.and_then(Stamp::of).is_some() || core.configuration().nodes().into_iter().all(is_ready)
    }
}
