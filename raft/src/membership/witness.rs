//! Witnesses: voters that store no commands.
//!
//! The idea is from J.-F. Pâris, *Voting with Witnesses: A Consistency Scheme for Replicated Files*, ICDCS 1986. In
//! that paper, a witness stores a version number but no data. Here, it stores the indexes and terms of the log.
//!
//! A vote depends on where a log ends, but not on its contents. If two copies of the data are enough, the third voter
//! only breaks ties and can be a small machine:
//!
//! ```text
//!  n1 leader   │t1⋅ │t1 x│t1 y│t3⋅ │t3 z│        n1 or n2 dies: the other continues with n3
//!  n2          │t1⋅ │t1 x│t1 y│t3⋅ │t3 z│
//!  n3 witness  │t1⋅ │t1  │t1  │t3⋅ │t3  │        votes and acknowledges; never a candidate or leader
//! ```
//! A witness counts as a voter for elections, commits, read rounds, leases and check-quorum. The leader strips the
//! payloads before it sends entries to a witness, except for the no-ops and configurations that the protocol needs. A
//! witness's snapshot contains the log position and the configuration, but no state. A witness applies no commands and
//! answers no queries.
//!
//! # Safety
//! The paper's arguments do not depend on the contents of entries. A leader is elected by a majority whose logs are not
//! ahead of its own, so it has every committed entry. A witness is never a candidate, so the leader also has the
//! payloads. Durability follows from the *bound* on witnesses: at most half of a voter set are witnesses, so every
//! majority contains a full replica, and every committed entry is on a full replica's disk.
//!
//! A disk that has stored stripped entries cannot become a full replica. Logs are compared only by index and term, so
//! no leader would resend the missing payloads. Such a disk is therefore marked permanently before it stores the first
//! stripped entry. Every append and snapshot chunk states the kind that the leader expects, and a receiver of the other
//! kind rejects the message ([`Appended::Misfit`]).
//!
//! # Availability
//! Without a witness, an entry that is committed by two of three voters has two complete copies. With a witness, the
//! only complete copy may be the leader's. If that leader fails, the witness rejects all candidates with shorter logs,
//! and the cluster is unavailable until the leader's disk returns. The cluster never returns a wrong answer.
//!
//! To avoid this where possible, the leader sends a witness only entries that another full replica has acknowledged, as
//! long as such a replica responds and keeps up. The crash of any single node, including the leader, therefore does not
//! stop an otherwise healthy cluster. Such an entry must also be durable on the leader, so that it has two copies.
//!
//! The leader also never sends a witness an entry that is not yet durable on some full replica, which may be the leader
//! itself. Otherwise all full replicas could recover from a power failure with shorter logs than the witness, which
//! would then reject them forever.

use cluster::NodeId;

use crate::log::entries::Entries;
use crate::message::Appended;
use crate::mutants::Mutant;
use crate::node::Raft;
use crate::{Entry, Error, LogIndex, Payload, Round, StateMachine, WitnessRefusal};

pub use crate::membership::kind::Kind;

impl<C> Payload<C> {
    /// Returns the version of this payload that is sent to a witness.
    fn withheld(&self) -> Self {
        match self {
            Self::Noop => Self::Noop,
            Self::Configuration(configuration) => Self::Configuration(configuration.clone()),
            _ => Self::Withheld,
        }
    }

    /// Returns `true` if this payload contains data that is withheld from witnesses.
    pub(crate) fn is_whole(&self) -> bool {
        !matches!(self, Self::Noop | Self::Configuration(_) | Self::Withheld)
    }
}

impl<C> Entries<C> {
    /// Returns these entries with their payloads stripped for a witness.
    pub(crate) fn withheld(self) -> Self {
        if !self.iter().any(|entry| entry.payload.is_whole()) {
            return self;
        }
        let bare = |entry: &Entry<C>| {
            let Entry { term, index, ref payload } = *entry;
            Entry { term, index, payload: payload.withheld() }
        };
        self.iter().map(bare).collect()
    }

    /// Returns `true` if any entry's payload has been withheld.
    pub(crate) fn lacks_payload(&self) -> bool {
        !self.all(|entry| !matches!(entry.payload, Payload::Withheld))
    }
}

impl<S: StateMachine> Raft<S> {
    /// Handles a kind mismatch reported by the member at index `place`. A pending change that adds the member fails.
    pub(crate) fn on_wrong_kind(&mut self, place: usize) {
        let node = self.members.as_slice()[place];
        if !self.fail_joining(place, Error::Witness(WitnessRefusal::OtherKind { node })) {
            self.counts.dropped += 1;
        }
    }
}

// The witness's side.
impl<S: StateMachine> Raft<S> {
    /// Returns `true` if this node's disk or its latest configuration marks it as a witness.
    pub fn is_witness(&self) -> bool {
        let marked =
            self.identities.metadata.witness && !self.config.planted.is(Mutant::PromotesInPlace);
        marked || self.configuration().kind(self.id) == Kind::Witness
    }

    /// Returns `true` if this node's disk is marked as a witness's disk. The configuration does not decide what the node
    /// stores, because a former witness on a new disk first receives the configurations from before its removal.
    pub(crate) fn lacks_commands(&self) -> bool {
        self.identities.metadata.witness
    }

    /// Returns `true` if this node's disk is empty or has the `kind` that the leader expects. Otherwise reports the
    /// mismatch to the leader.
    pub(crate) fn holds_kind(&mut self, (leader, round): (NodeId, Round), kind: Kind) -> bool {
        let held = match self.identities.metadata.witness {
            true => Some(Kind::Witness),
            false => (self.log.last_index() > LogIndex::ZERO).then_some(Kind::Full),
        };
        if held.is_none_or(|held| held == kind) || self.config.planted.is(Mutant::PromotesInPlace) {
            return true;
        }
        self.counts.misfits += 1;
        self.reject(leader, round, Appended::Misfit);
        false
    }

    /// Fails if `entries` have withheld payloads and this disk is not marked as a witness's disk.
    pub(crate) fn refuse_withheld(&self, entries: &Entries<S::Command>) -> Result<(), String> {
        if !self.identities.metadata.witness && entries.lacks_payload() {
            return Err("withheld entries, expected them on the disk of a witness only".to_owned());
        }
        Ok(())
    }

    /// Marks the disk as a witness's disk. The mark must be written before any entry with a withheld payload.
    pub(crate) fn become_witness(&mut self) {
        self.identities.unsaved |= !self.identities.metadata.witness;
        self.identities.metadata.witness = true;
        self.save_metadata();
    }
}
