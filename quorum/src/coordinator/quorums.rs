//! What requests to one node need, and what they are promised for it.

use cluster::NodeId;

use crate::config::{Config, Guarantee};
use crate::coordinator::operation::Tally;
use crate::keyspace::Keyspace;
use crate::layout::Layout;
use crate::layout::ring::Place;
use crate::level::{Level, Needed, Spread};
use crate::mutants::Mutant;
use crate::node::Replica;

/// The levels of a store, as they are for requests to one of its nodes.
#[derive(Clone, Debug)]
pub(crate) struct Quorums {
    pub(crate) spread: Spread,
    datacentre: usize,
    /// What a read needs that chooses no level.
    pub(crate) read: Needed,
    /// What a write needs that chooses no level.
    pub(crate) write: Needed,
    guarantee: Guarantee,
    /// The [best one](Config::best_guarantee) of each keyspace.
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

    /// Which replicas must answer a read at `level`, the store's own if that is none.
    pub(crate) fn read(&self, level: Option<Level>, config: &Config) -> (Needed, Guarantee) {
        let at_own = config.planted.is(Mutant::ReadsAtStoreQuorum);
        self.at(level, (config.read_level(), self.read), at_own)
    }

    /// Which replicas must store a write at `level`, the store's own if that is none.
    pub(crate) fn write(&self, level: Option<Level>, config: &Config) -> (Needed, Guarantee) {
        let at_own = config.planted.is(Mutant::WritesAtStoreQuorum);
        self.at(level, (config.write_level(), self.write), at_own)
    }

    /// Which replicas a write that needs `write_quorum` first asks for the largest version: those of a read, but for one
    /// that is content with its own datacentre, and must be served without the others.
    pub(crate) fn query(&self, write_quorum: Needed) -> Needed {
        match write_quorum {
            Needed::Local { datacentre, .. } => self.spread.needed(Level::LocalQuorum, datacentre),
            Needed::Any(_) | Needed::Each => self.read,
        }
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

impl Replica {
    /// How many replicas of the keys at `place` count towards `needed`, and how many must.
    #[inline]
    pub(crate) fn progress(&self, place: Place, tally: Tally, needed: Needed) -> (usize, usize) {
        let spread = &self.quorums.spread;
        if self.config.planted.is(Mutant::CountsOldLayout) {
            return spread.progress(tally.of(0..spread.replicas()), needed);
        }
        self.placement.progress(spread, place, tally, needed)
    }

    /// Whether they are enough.
    #[inline]
    pub(crate) fn is_met(&self, place: Place, tally: Tally, needed: Needed) -> bool {
        let (counted, needed) = self.progress(place, tally, needed);
        counted >= needed
    }

    /// Returns the share of the ring, rounded down, for which this node has both a read and a write quorum.
    pub(crate) fn available_percent(&self) -> u64 {
        if self.may_be_new() {
            return 0;
        }
        let mut holders = self.layouts.current.nodes();
        holders.extend(self.layouts.next.iter().flat_map(Layout::nodes));
        if holders.iter().all(|&node| self.counts_on(node)) {
            return 100;
        }
        let (mut available, mut all) = (0, 0);
        for (place, replicas) in self.placement.places() {
            let mut tally = Tally::default();
            let counted = replicas.iter().enumerate().filter(|&(_, &node)| self.counts_on(node));
            counted.for_each(|(slot, _)| tally.add(slot));
            let is_met = |needed| self.is_met(place, tally, needed);
            available += u64::from(is_met(self.quorums.read) && is_met(self.quorums.write));
            all += 1;
        }
        100 * available / all
    }

    /// No answer yet from the replicas at `place`, but for those that are not asked where that is needed.
    pub(crate) fn unheard(&self, place: Place, needed: Needed) -> Tally {
        self.placement.unheard(&self.quorums.spread, place, needed)
    }
}
