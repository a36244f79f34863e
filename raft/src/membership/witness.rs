//! Witnesses: voters that hold no commands (J.-F. Pâris, *Voting with Witnesses: A Consistency Scheme for Replicated
//! Files*, ICDCS 1986. Its witnesses hold a version number and no data; here the numbers are the indexes and terms of
//! the log).
//!
//! A vote needs to know how far a log goes, and not what is in it. So where two copies of the data are
//! enough, the third voter, which breaks the ties, may be small:
//!
//! ```text
//!  n1 leader   │t1⋅ │t1 x│t1 y│t3⋅ │t3 z│        n1 or n2 dies: the other goes on with n3
//!  n2          │t1⋅ │t1 x│t1 y│t3⋅ │t3 z│
//!  n3 witness  │t1⋅ │t1  │t1  │t3⋅ │t3  │        votes and acknowledges; never stands, so never leads
//! ```
//! It is a voter in all that is counted: for votes, commits, rounds of reads, leases, and the leader's
//! check of its quorum. What it is sent is withheld before it leaves the leader, but for what the protocol
//! itself reads: empty entries, and configurations. A snapshot for it says where its log begins and who
//! takes part, and holds no state. It applies nothing and answers no query.
//!
//! # Why that is safe
//! Nothing in the paper's arguments asks what is in an entry: a leader was elected by a majority with logs no longer
//! than its own, so it holds all that is committed; and since no witness stands, it holds it whole. What becomes of a
//! disk is a matter of the *bound*: at most half of a set of voters are witnesses, so every majority holds a full
//! replica, and what is committed is on the disk of one.
//!
//! A disk that has held withheld entries cannot make a full replica: no leader would know to send the missing data
//! again, since logs are compared by index and term. So such a disk is marked before the first of them, and the mark
//! never goes; a leader says with all that it sends what it takes the receiver for, and a receiver of another kind
//! refuses ([`Appended::Misfit`]).
//!
//! # What is lost
//! Without a witness an entry that is committed by two of three is in two whole copies. With one it may be in the
//! leader's alone: if that dies, the witness refuses all candidates with shorter logs, and service waits for the
//! leader's disk. A wrong answer is never given. To have that only where there is no choice, a leader sends a witness
//! nothing that no other full replica has acknowledged, as long as one answers and keeps state: so the crash of the
//! leader alone, or of any one node while the others are well, stops nothing. And it never sends one what is on no full
//! replica's disk yet, its own among them: else all of them could come back from a loss of power with less than the
//! witness holds, which then would refuse them for ever.

use cluster::NodeId;

use crate::log::entries::Entries;
use crate::message::{Appended, Message};
use crate::mutants::Mutant;
use crate::node::Raft;
use crate::{Entry, Error, LogIndex, Payload, Round, StateMachine, WitnessRefusal};

pub use crate::membership::kind::Kind;

impl<C> Payload<C> {
    /// What a witness is sent of it.
    fn withheld(&self) -> Self {
        match self {
            Self::Noop => Self::Noop,
            Self::Configuration(configuration) => Self::Configuration(configuration.clone()),
            Self::Command(_)
            | Self::Open { .. }
            | Self::OpenOn { .. }
            | Self::Submit(_)
            | Self::Close(_)
            | Self::Withheld => Self::Withheld,
        }
    }

    /// Whether it is more than a witness is sent.
    pub(crate) fn is_whole(&self) -> bool {
        match self {
            Self::Command(_)
            | Self::Open { .. }
            | Self::OpenOn { .. }
            | Self::Submit(_)
            | Self::Close(_) => true,
            Self::Noop | Self::Configuration(_) | Self::Withheld => false,
        }
    }
}

impl<C> Entries<C> {
    /// These, as a witness keeps them.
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

    /// Whether a payload is missing.
    pub(crate) fn lacks_payload(&self) -> bool {
        !self.all(|entry| !matches!(entry.payload, Payload::Withheld))
    }
}

impl<S: StateMachine> Raft<S> {
    /// The member at `place` says that its disk is not of the kind that it was taken for. If it is to
    /// vote, or to learn, it will not.
    pub(crate) fn on_wrong_kind(&mut self, place: usize) {
        let node = self.members.as_slice()[place];
        if !self.fail_joining(place, Error::Witness(WitnessRefusal::OtherKind { node })) {
            self.counts.dropped += 1;
        }
    }
}

// At a witness.
impl<S: StateMachine> Raft<S> {
    /// Whether this node is a witness: its disk is marked, or its latest configuration says so.
    pub fn is_witness(&self) -> bool {
        let marked =
            self.identities.metadata.witness && !self.config.planted.is(Mutant::PromotesInPlace);
        marked || self.configuration().kind(self.id) == Kind::Witness
    }

    /// Why this node answers no query, if it is a witness.
    pub(crate) fn serves_queries(&self) -> Result<(), Error> {
        match self.is_witness() {
            true => Err(Error::Witness(WitnessRefusal::NoReplica { node: self.id })),
            false => Ok(()),
        }
    }

    /// Whether what this node's disk holds, if anything, is of the kind that the leader takes it for. If
    /// not, the leader is told.
    pub(crate) fn holds_kind(&mut self, (leader, round): (NodeId, Round), kind: Kind) -> bool {
        let held = match self.identities.metadata.witness {
            true => Some(Kind::Witness),
            false => (self.log.last_index() > LogIndex::ZERO).then_some(Kind::Full),
        };
        if held.is_none_or(|held| held == kind) || self.config.planted.is(Mutant::PromotesInPlace) {
            return true;
        }
        self.counts.misfits += 1;
        let (term, outcome) = (self.term, Appended::Misfit);
        self.out.send(leader, Message::Appended { term, round, outcome, by: self.identity() });
        false
    }

    /// Only a witness's disk holds `entries` of which payloads are missing.
    pub(crate) fn refuse_withheld(&self, entries: &Entries<S::Command>) -> Result<(), String> {
        if !self.identities.metadata.witness && entries.lacks_payload() {
            return Err("withheld entries, expected them on the disk of a witness only".to_owned());
        }
        Ok(())
    }

    /// From now on the disk is a witness's: handed to it before anything that is withheld.
    pub(crate) fn become_witness(&mut self) {
        self.identities.unsaved |= !self.identities.metadata.witness;
        self.identities.metadata.witness = true;
        self.save_metadata();
    }
}
