//! Node identities, which tie votes and acknowledgements to the disk that stores them.
//!
//! A vote or an acknowledgement is valid only as long as the disk that recorded it survives. A member of a
//! configuration is therefore a node *and its disk*. A node that returns under its old id with an empty disk, or with
//! another node's disk, counts as a different member, and the old member is permanently down. A wiped disk needs no
//! other handling, because the paper's arguments apply unchanged to such pairs.
//!
//! ```text
//!  first boot      later boots        wiped            renewed, by a joint change
//!  (B, d1) b1 ──▶  (B, d1) b2 b3 …    (B, d2) b1       {A (B,d1) C} ─▶ {A (B,d2) C}&&{A (B,d1) C} ─▶ {A (B,d2) C}
//!  picks d1        reads d1          gets the log,    without its help: A and C are a majority
//!                                     counts nowhere   of both
//! ```
//! Every message that counts towards a quorum (votes, pre-votes and acknowledgements) carries the sender's
//! [`Identity`]. The receiver counts the message only in the voter sets that name that disk. A leader resets its
//! progress for a peer when the peer's disk changes.
//!
//! # Copied disks
//! A copy of a disk has the same id as the original. The two are distinguished by a boot count and a random nonce,
//! which each boot persists before the node promises anything. A node drops and counts a message if it has already seen
//! a later boot of the sender's disk, or a different boot with the same count.
//!
//! This detects an old copy that replaces a disk that has booted since the copy was made. It also detects the second of
//! two concurrently running copies, on every peer that has seen the first. The following cases cannot be detected:
//!
//! - A copy from the latest boot is restored after the original is gone.
//! - A copy contacts a peer that has not seen the original since the peer's own boot. Peers do not persist the boot ids
//!   that they see.
//! - A copy has been booted more often than the original.
//!
//! An operator should therefore wipe an old copy instead of restoring it. A node with an empty disk can be
//! [renewed](crate::Change::Renew) safely.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use cluster::{NodeId, Rng};
use serde::{Deserialize, Serialize};

use crate::membership::configuration::Configuration;

/// The id of a disk, which is chosen at random on the first boot and read on later boots. Prints as `d7f…`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DiskId(u64);

cluster::impl_number!(DiskId(u64), "d{:x}");

impl DiskId {
    /// The id of an unknown disk. Also the id of every disk if disks are [trusted](crate::Config::trusting_disks).
    pub const UNNAMED: Self = Self(0);
}

/// The id of one incarnation of a node on a disk. Prints as `b3`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct BootId {
    /// The number of boots from this disk, including this boot.
    pub boot: u32,
    /// A random number chosen at boot. It distinguishes copies of a disk that have the same boot count.
    pub nonce: u32,
}

impl BootId {
    /// Returns `true` if this is the same incarnation as `known`, or a later incarnation.
    pub(crate) fn may_follow(self, known: Self) -> bool {
        self == known || self.boot > known.boot
    }
}

impl fmt::Debug for BootId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b{}", self.boot)
    }
}

/// The disk and incarnation of a node. Every message that counts towards a majority carries the sender's identity.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
pub struct Identity {
    /// The disk that stores the node's votes and entries.
    pub disk: DiskId,
    /// The incarnation of the node.
    pub life: BootId,
}

/// The persistent identity and bootstrap state of a node.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
#[serde(from = "Written", into = "Written")]
pub struct NodeMetadata {
    /// The node's identity as of its last boot.
    pub own: Identity,
    /// The first disk id seen for each other initial voter. A recorded id never changes.
    pub founders: BTreeMap<NodeId, DiskId>,
    /// Whether all other initial voters have confirmed this node's disk id.
    pub founded: bool,
    /// Whether this disk holds a witness's log, which has no commands. The flag is never cleared.
    pub witness: bool,
}

/// The serialized form of the node metadata. For a full replica, it is byte-compatible with the older format, which had
/// a `bool` in place of the [`FounderState`].
#[derive(Serialize, Deserialize)]
struct Written {
    own: Identity,
    founders: BTreeMap<NodeId, DiskId>,
    standing: FounderState,
}

#[derive(Serialize, Deserialize)]
enum FounderState {
    Awaited,
    Founded,
    Witness { founded: bool },
}

impl From<NodeMetadata> for Written {
    fn from(NodeMetadata { own, founders, founded, witness }: NodeMetadata) -> Self {
        let standing = match (witness, founded) {
            (true, founded) => FounderState::Witness { founded },
            (false, true) => FounderState::Founded,
            (false, false) => FounderState::Awaited,
        };
        Self { own, founders, standing }
    }
}

impl From<Written> for NodeMetadata {
    fn from(Written { own, founders, standing }: Written) -> Self {
        let (founded, witness) = match standing {
            FounderState::Awaited => (false, false),
            FounderState::Founded => (true, false),
            FounderState::Witness { founded } => (founded, true),
        };
        Self { own, founders, founded, witness }
    }
}

impl NodeMetadata {
    /// Updates the metadata for a new boot. The first boot also chooses the disk id.
    pub(crate) fn renewed(&mut self, rng: &mut Rng) {
        if self.own.disk == DiskId::UNNAMED {
            self.own.disk = DiskId(rng.next().max(1));
        }
        let BootId { boot, .. } = self.own.life;
        self.own.life = BootId { boot: boot.saturating_add(1), nonce: rng.next() as u32 };
    }

    /// Returns `true` if `later` is a valid successor of this metadata on the same disk.
    pub(crate) fn may_become(&self, later: &Self) -> bool {
        let same = self.own.disk == later.own.disk || *self == Self::default();
        let kept = later.witness || !self.witness;
        same && kept && later.own.life.may_follow(self.own.life)
    }
}

/// The identities of this node and its peers.
#[derive(Clone, Default)]
pub(crate) struct Identities {
    /// This node's persistent metadata.
    pub(crate) metadata: NodeMetadata,
    /// Whether `metadata` has changes that have not been handed to the disk.
    pub(crate) unsaved: bool,
    pub(crate) bootstrap: Bootstrap,
    /// The initial configuration, without disk ids. Invariant: it does not change after the boot.
    pub(crate) first: Arc<Configuration>,
    /// The last identity seen from each member, by index; this node included.
    pub(crate) peers: Vec<Identity>,
}

impl Identities {
    /// Creates the state for a cluster of `members` nodes whose identities are all unknown.
    pub(crate) fn unknown(members: usize, first: Configuration) -> Self {
        Self {
            peers: vec![Identity::default(); members],
            first: Arc::new(first),
            ..Self::default()
        }
    }
}

/// The volatile bootstrap state of an initial voter.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Bootstrap {
    /// Whether each member, by index, has confirmed this node's disk id.
    pub(crate) confirmed: Vec<bool>,
    /// Whether any member has recorded a different disk id for this node.
    pub(crate) refuted: bool,
    /// Whether any member has a log in which this node is not a voter. The flag stays set even if that member loses its
    /// disk, because the log may have reached a member that had already confirmed this node.
    pub(crate) late: bool,
    /// Whether this node has sent Hello since it booted.
    pub(crate) greeted: bool,
}
