//! The quorums and guarantees of the requests that a node coordinates.

use cluster::NodeId;

use crate::config::{Config, Guarantee};
use crate::keyspace::Keyspace;
use crate::level::{Level, Needed, Spread};
use crate::mutants::Mutant;

/// The store's consistency levels, resolved for the datacentre of one coordinator.
#[derive(Clone, Debug)]
pub(crate) struct Quorums {
    pub(crate) spread: Spread,
    datacentre: usize,
    /// The default read quorum.
    pub(crate) read: Needed,
    /// The default write quorum.
    pub(crate) write: Needed,
    guarantee: Guarantee,
    /// The [strongest guarantee](Config::best_guarantee) of each keyspace.
    best: [Guarantee; Keyspace::ALL.len()],
}

impl Quorums {
    pub(crate) fn new(config: &Config, node: NodeId) -> Self {
        let spread = match config.planted.is(Mutant::LocalCountsAll) {
            true => Spread::new([config.replication()]),
            false => config.spread(),
        };
        let datacentre = config.datacentre_of(node).min(spread.datacentres() - 1);
        let read = spread.needed(config.read_level(), datacentre);
        let write = spread.needed(config.write_level(), datacentre);
        let best = std::array::from_fn(|nth| config.best_guarantee(Keyspace::ALL[nth]));
        Self { spread, datacentre, read, write, guarantee: config.guarantee(), best }
    }

    pub(crate) fn best_of(&self, keyspace: Keyspace) -> Guarantee {
        self.best[keyspace as usize]
    }

    /// Returns the quorum and guarantee of a read at `level`, or at the default level if `level` is `None`.
    pub(crate) fn read(&self, level: Option<Level>, config: &Config) -> (Needed, Guarantee) {
        let at_own = config.planted.is(Mutant::ReadsAtStoreQuorum);
        self.at(level, (config.read_level(), self.read), at_own)
    }

    /// Returns the quorum and guarantee of a write at `level`, or at the default level if `level` is `None`.
    pub(crate) fn write(&self, level: Option<Level>, config: &Config) -> (Needed, Guarantee) {
        let at_own = config.planted.is(Mutant::WritesAtStoreQuorum);
        self.at(level, (config.write_level(), self.write), at_own)
    }

    /// Returns the quorum for the version query of a write that needs `write_quorum` and promises `guarantee`.
    ///
    /// This is the default read quorum, which intersects all earlier writes. A convergent write at a local level uses a
    /// local quorum instead, because it must succeed without the other datacentres.
    pub(crate) fn query(&self, write_quorum: Needed, guarantee: Guarantee) -> Needed {
        match (write_quorum, guarantee) {
            (Needed::Local { .. }, Guarantee::Convergent) => self.local(),
            _ => self.read,
        }
    }

    /// Returns a majority of the coordinator's datacentre.
    pub(crate) fn local(&self) -> Needed {
        self.spread.needed(Level::LocalQuorum, self.datacentre)
    }

    fn at(
        &self,
        level: Option<Level>,
        (own_level, own): (Level, Needed),
        at_own: bool,
    ) -> (Needed, Guarantee) {
        let Some(level) = level else { return (own, self.guarantee) };
        if !self.spread.implies_everywhere(level, own_level) {
            return (self.spread.needed(level, self.datacentre), Guarantee::Convergent);
        }
        let needed = if at_own { own } else { self.spread.needed(level, self.datacentre) };
        (needed, self.guarantee)
    }
}
