//! The consistency guarantees that follow from a configuration.

use crate::config::{Config, Guarantee, Repair, Versioning};
use crate::keyspace::Keyspace;
use crate::level::Level;
use crate::mutants::Bug;

impl Config {
    /// Returns the guarantee of requests at the store's default levels.
    ///
    /// | R + W | versioning | repair | guarantee |
    /// |---|---|---|---|
    /// | ≤ N | any | any | [`Convergent`](Guarantee::Convergent) |
    /// | > N | wall clock | any | [`Convergent`](Guarantee::Convergent) |
    /// | > N | tagged | background, off | [`Regular`](Guarantee::Regular) |
    /// | > N | tagged | write-back | [`Linearizable`](Guarantee::Linearizable) |
    ///
    /// With named levels, R + W > N means that every read quorum intersects every write quorum, regardless of which
    /// nodes coordinate the requests.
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

    /// Returns `true` if the guarantee needs a quorum of each write in every datacentre, or in the coordinator's.
    pub(crate) fn relies_on_datacentres(&self) -> bool {
        let is_local = |level| matches!(level, Level::LocalOne | Level::LocalQuorum);
        self.spread().meet_everywhere(self.read_level, self.write_level)
            && (is_local(self.read_level) || is_local(self.write_level))
    }

    /// Returns the strongest guarantee that a request in `keyspace` can get at any level.
    pub fn best_guarantee(&self, keyspace: Keyspace) -> Guarantee {
        let do_writes_overlap =
            || self.spread().meet_everywhere(self.write_level, self.write_level);
        match keyspace {
            // A restamped write can appear to take effect twice, so the key is not linearizable.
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

    /// Returns the guarantee of a read from `quorum` replicas. This is the store's guarantee if `quorum` is at least
    /// the store's R, and `Convergent` otherwise.
    ///
    /// If R + W > N + 1, a smaller read quorum would still intersect writes at W. It would not necessarily intersect a
    /// write that also uses a smaller quorum.
    pub fn read_guarantee(&self, quorum: usize) -> Guarantee {
        self.read_guarantee_at(Level::Replicas(quorum))
    }

    /// Returns the guarantee of a write to `quorum` replicas. This is the store's guarantee if `quorum` is at least the
    /// store's W, and `Convergent` otherwise.
    pub fn write_guarantee(&self, quorum: usize) -> Guarantee {
        self.write_guarantee_at(Level::Replicas(quorum))
    }

    /// Returns the guarantee of a read at `level`. This is the store's guarantee if every quorum at `level` also
    /// satisfies the default read level, and `Convergent` otherwise.
    pub fn read_guarantee_at(&self, level: Level) -> Guarantee {
        self.guarantee_at(level, self.read_level)
    }

    /// Returns the guarantee of a write at `level`. This is the store's guarantee if every quorum at `level` also
    /// satisfies the default write level, and `Convergent` otherwise.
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
