//! What a store may claim for its configuration.

use serde::{Deserialize, Serialize};

use super::{Config, Repair, Versioning};
use crate::keyspace::Keyspace;
use crate::level::Level;
use crate::mutants::Bug;

/// What a reply promises, weakest first. Each reply carries one.
///
/// It holds among all requests to the same key that carry the same or a stronger one; a write with
/// a weaker one is, to the stronger, a write that takes effect at some time or never.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Guarantee {
    /// Once faults have stopped, all replicas of the key come to hold the same version, with repair
    /// on: by hints, reads, or anti-entropy. Until then a read may return anything that was
    /// written, and an acknowledged write may lose to an earlier one.
    Convergent,
    /// And: a read returns the last write that was complete when it began, or a write that ran beside it or has an
    /// unknown end. Two reads may see such a write and then not.
    Regular,
    /// And: the key is one atomic register; every request takes effect at one moment between its
    /// start and its reply.
    Linearizable,
}

impl Config {
    /// What requests at the store's own quorums are promised.
    ///
    /// | R + W | versioning | repair | guarantee |
    /// |---|---|---|---|
    /// | ≤ N | any | any | [`Convergent`](Guarantee::Convergent) |
    /// | > N | wall clock | any | [`Convergent`](Guarantee::Convergent) |
    /// | > N | tagged | background, off | [`Regular`](Guarantee::Regular) |
    /// | > N | tagged | write-back | [`Linearizable`](Guarantee::Linearizable) |
    ///
    /// With levels, R + W > N stands for this: any replicas that are enough to read, at whichever node, and any that are
    /// enough to write have one in common.
    pub fn guarantee(&self) -> Guarantee {
        if !self.spread().meet_everywhere(self.read_level, self.write_level) {
            return Guarantee::Convergent;
        }
        match (self.versioning, self.repair) {
            (Versioning::WallClock, _) => Guarantee::Convergent,
            (Versioning::Tagged, Repair::Background | Repair::Off) => Guarantee::Regular,
            (Versioning::Tagged, Repair::WriteBack) => Guarantee::Linearizable,
        }
    }

    /// The most that requests in `keyspace` are promised, whatever their level.
    pub fn best_guarantee(&self, keyspace: Keyspace) -> Guarantee {
        let do_writes_overlap =
            || self.spread().meet_everywhere(self.write_level, self.write_level);
        match keyspace {
            // A write that is stamped twice shows twice.
            Keyspace::Latest if do_writes_overlap() => Guarantee::Regular,
            Keyspace::Latest => Guarantee::Convergent,
            Keyspace::Siblings if self.planted.has(Bug::SiblingReadsClaimLinearizable) => {
                Guarantee::Linearizable
            }
            // Concurrent writes are kept side by side, so there is no single register.
            Keyspace::Siblings => Guarantee::Regular,
            Keyspace::Register | Keyspace::Cell => Guarantee::Linearizable,
        }
    }

    /// What a read of `quorum` replies is promised: what the store is, unless it asks fewer
    /// replicas than the store's R.
    ///
    /// Fewer would do where R + W is more than N + 1, but only against writes of W. Two requests
    /// that each ask for less need not meet.
    pub fn read_guarantee(&self, quorum: usize) -> Guarantee {
        self.read_guarantee_at(Level::Replicas(quorum))
    }

    /// What a write to `quorum` replicas is promised: what the store is, unless it asks fewer
    /// replicas than the store's W.
    pub fn write_guarantee(&self, quorum: usize) -> Guarantee {
        self.write_guarantee_at(Level::Replicas(quorum))
    }

    /// What a read at `level` is promised: what the store is, if it has all answers that the store's own level needs.
    pub fn read_guarantee_at(&self, level: Level) -> Guarantee {
        self.guarantee_at(level, self.read_level)
    }

    /// What a write at `level` is promised: what the store is, if it has all answers that the store's own level needs.
    pub fn write_guarantee_at(&self, level: Level) -> Guarantee {
        self.guarantee_at(level, self.write_level)
    }

    fn guarantee_at(&self, level: Level, own: Level) -> Guarantee {
        match self.spread().implies_everywhere(level, own) {
            true => self.guarantee(),
            false => Guarantee::Convergent,
        }
    }
}
