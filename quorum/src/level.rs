//! Consistency levels: the number and location of the replicas that a request needs.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use cluster::NodeId;
use serde::{Deserialize, Serialize};

/// A consistency level: the replicas of a key that must reply to a read, or store a write durably.
///
/// A majority is more than half. A store without [datacentres](crate::Datacentre) behaves like a single datacentre.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// This many replicas, in any datacentres.
    Replicas(usize),
    /// One replica, in any datacentre.
    One,
    /// One replica in the coordinator's datacentre.
    LocalOne,
    /// A majority of the replicas in the coordinator's datacentre.
    LocalQuorum,
    /// A majority of all replicas.
    Quorum,
    /// A majority of the replicas in each datacentre.
    EachQuorum,
    /// All replicas.
    All,
}

impl Level {
    /// The named levels, with their names.
    const NAMED: [(&str, Self); 6] = [
        ("one", Self::One),
        ("local-one", Self::LocalOne),
        ("local-quorum", Self::LocalQuorum),
        ("quorum", Self::Quorum),
        ("each-quorum", Self::EachQuorum),
        ("all", Self::All),
    ];
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match Self::NAMED.iter().find(|(_, level)| level == self) {
            Some((name, _)) => f.pad(name),
            None => match self {
                Self::Replicas(count) => count.fmt(f),
                named => write!(f, "{named:?}"),
            },
        }
    }
}

/// The error returned when a string is not a valid [`Level`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "no such level: {0:?}, expected one, local-one, local-quorum, quorum, each-quorum, all, or a number of replicas"
)]
pub struct NoLevel(String);

/// Parses a number of replicas or the name of a level. Names are case-insensitive and may use `-` or `_`.
impl FromStr for Level {
    type Err = NoLevel;

    fn from_str(text: &str) -> Result<Self, NoLevel> {
        let name = text.trim().to_ascii_lowercase().replace(['_', ' '], "-");
        let named = Self::NAMED.iter().find(|(known, _)| *known == name).map(|&(_, level)| level);
        let count = || text.trim().parse().ok().map(Self::Replicas);
        named.or_else(count).ok_or_else(|| NoLevel(text.to_owned()))
    }
}

/// The range of slots that each datacentre occupies in a key's replica list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Spread(Vec<Range<usize>>);

/// A [`Level`] resolved for a particular coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub(crate) enum Needed {
    /// This many replicas, in any datacentres.
    Any(usize),
    /// `count` replicas in the datacentre with this index in the [`Spread`]. Reads do not query other datacentres.
    Local { datacentre: usize, count: usize },
    /// A majority in each datacentre.
    Each,
}

impl Spread {
    /// Creates a spread from the replication factor of each datacentre.
    pub(crate) fn new(replications: impl IntoIterator<Item = usize>) -> Self {
        let mut first = 0;
        let range = |count| {
            first += count;
            first - count..first
        };
        Self(replications.into_iter().map(range).collect())
    }

    pub(crate) fn datacentres(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn replicas(&self) -> usize {
        self.0.last().map_or(0, |range| range.end)
    }

    fn majority(&self, datacentre: usize) -> usize {
        self.0[datacentre].len() / 2 + 1
    }

    fn majorities(&self) -> usize {
        (0..self.0.len()).map(|datacentre| self.majority(datacentre)).sum()
    }

    /// Resolves `level` for a coordinator in `datacentre`.
    pub(crate) fn needed(&self, level: Level, datacentre: usize) -> Needed {
        match level {
            Level::Replicas(count) => Needed::Any(count),
            Level::One => Needed::Any(1),
            Level::Quorum => Needed::Any(self.replicas() / 2 + 1),
            Level::All => Needed::Any(self.replicas()),
            // With a single datacentre, the per-datacentre levels equal the global levels.
            Level::LocalOne if self.0.len() == 1 => Needed::Any(1),
            Level::LocalQuorum | Level::EachQuorum if self.0.len() == 1 => {
                Needed::Any(self.majority(0))
            }
            Level::LocalOne => Needed::Local { datacentre, count: 1 },
            Level::LocalQuorum => Needed::Local { datacentre, count: self.majority(datacentre) },
            Level::EachQuorum => Needed::Each,
        }
    }

    /// Resolves `level` for a coordinator in each datacentre.
    pub(crate) fn everywhere(&self, level: Level) -> impl Iterator<Item = Needed> + '_ {
        (0..self.0.len()).map(move |datacentre| self.needed(level, datacentre))
    }

    /// Returns the number of replicas in `tally` that count towards `needed`, and the number required.
    #[inline]
    pub(crate) fn progress(&self, tally: Tally, needed: Needed) -> (usize, usize) {
        match needed {
            Needed::Any(count) => (tally.count(), count),
            Needed::Local { datacentre, count } => {
                (tally.count_in(self.0[datacentre].clone()), count)
            }
            Needed::Each => {
                let in_one = |datacentre: usize| {
                    let counted = tally.count_in(self.0[datacentre].clone());
                    counted.min(self.majority(datacentre))
                };
                ((0..self.0.len()).map(in_one).sum(), self.majorities())
            }
        }
    }

    #[inline]
    pub(crate) fn is_met(&self, tally: Tally, needed: Needed) -> bool {
        let (counted, count) = self.progress(tally, needed);
        counted >= count
    }

    /// Returns the smallest number of replicas that can satisfy `needed`.
    pub(crate) fn least(&self, needed: Needed) -> usize {
        match needed {
            Needed::Any(count) | Needed::Local { count, .. } => count,
            Needed::Each => self.majorities(),
        }
    }

    /// Returns the initial tally for `needed`. For a local quorum, replicas in other datacentres are marked as having
    /// replied, so that they are not queried.
    pub(crate) fn unheard(&self, needed: Needed) -> Tally {
        let mut tally = Tally::default();
        if let Needed::Local { datacentre, .. } = needed {
            let own = &self.0[datacentre];
            (0..self.replicas())
                .filter(|slot| !own.contains(slot))
                .for_each(|slot| tally.hear(slot));
        }
        tally
    }

    /// Returns `true` if every quorum for `one` intersects every quorum for `other`.
    pub(crate) fn meet(&self, one: Needed, other: Needed) -> bool {
        use Needed::{Any, Each, Local};
        match (one, other) {
            (Any(_), _) | (_, Any(_)) => {
                self.least(one).saturating_add(self.least(other)) > self.replicas()
            }
            (Each, Each) => true,
            (Local { datacentre, count }, Each) | (Each, Local { datacentre, count }) => {
                count + self.majority(datacentre) > self.0[datacentre].len()
            }
            (
                Local { datacentre, count },
                Local { datacentre: other_datacentre, count: other_count },
            ) => datacentre == other_datacentre && count + other_count > self.0[datacentre].len(),
        }
    }

    /// Returns `true` if every quorum for `one` is also a quorum for `other`.
    pub(crate) fn implies(&self, one: Needed, other: Needed) -> bool {
        // The minimum number of replicas in `datacentre` among any `count` replicas.
        let inside = |count: usize, datacentre: usize| {
            count.saturating_add(self.0[datacentre].len()).saturating_sub(self.replicas())
        };
        let has_majorities = |count| {
            (0..self.0.len())
                .all(|datacentre| inside(count, datacentre) >= self.majority(datacentre))
        };
        match (one, other) {
            (_, Needed::Any(count)) => self.least(one) >= count,
            (Needed::Any(count), Needed::Local { datacentre, count: local }) => {
                inside(count, datacentre) >= local
            }
            (
                Needed::Local { datacentre, count },
                Needed::Local { datacentre: other_datacentre, count: other_count },
            ) => datacentre == other_datacentre && count >= other_count,
            (Needed::Each, Needed::Local { datacentre, count }) => {
                self.majority(datacentre) >= count
            }
            (Needed::Any(count), Needed::Each) => has_majorities(count),
            (Needed::Local { .. }, Needed::Each) => false,
            (Needed::Each, Needed::Each) => true,
        }
    }

    /// Returns `true` if, for every coordinator, a quorum at `level` is also a quorum at `other`.
    pub(crate) fn implies_everywhere(&self, level: Level, other: Level) -> bool {
        self.everywhere(level)
            .zip(self.everywhere(other))
            .all(|(one, other)| self.implies(one, other))
    }

    /// Returns `true` if every quorum at `read` intersects every quorum at `write`, for any two coordinators.
    pub(crate) fn meet_everywhere(&self, read: Level, write: Level) -> bool {
        self.everywhere(read).all(|read| self.everywhere(write).all(|write| self.meet(read, write)))
    }
}

/// The set of replicas of a key that have replied. Each replica is counted once.
///
/// A replica is identified by its slot, which is its index in the key's replica list. There are at most 65 slots:
/// [`REPLICATION_MAX`](crate::Config::REPLICATION_MAX), plus one that a planted bug adds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub(crate) struct Tally {
    seen: u128,
    counted: u128,
    count: usize,
}

/// Counts the replicas with the given slots.
impl FromIterator<usize> for Tally {
    fn from_iter<I: IntoIterator<Item = usize>>(slots: I) -> Self {
        let mut tally = Self::default();
        slots.into_iter().for_each(|slot| tally.add(slot));
        tally
    }
}

impl Tally {
    /// Returns the tally of the `replicas` that satisfy `is_counted`.
    pub(crate) fn matching(replicas: &[NodeId], is_counted: impl Fn(NodeId) -> bool) -> Self {
        (0..replicas.len()).filter(|&slot| is_counted(replicas[slot])).collect()
    }

    /// Counts replica number `slot`, unless that replica has already replied.
    pub(crate) fn add(&mut self, slot: usize) {
        if !self.has(slot) {
            self.add_again(slot);
        }
    }

    /// Counts replica number `slot` unconditionally. A planted bug uses this to count duplicate replies.
    pub(crate) fn add_again(&mut self, slot: usize) {
        self.seen |= 1 << slot;
        self.counted |= 1 << slot;
        self.count += 1;
    }

    /// Marks replica number `slot` as having replied, without counting it towards the quorum.
    pub(crate) fn hear(&mut self, slot: usize) {
        self.seen |= 1 << slot;
    }

    pub(crate) fn has(self, slot: usize) -> bool {
        self.seen & (1 << slot) != 0
    }

    pub(crate) fn is_counted(self, slot: usize) -> bool {
        self.counted & (1 << slot) != 0
    }

    pub(crate) fn count(self) -> usize {
        self.count
    }

    /// Returns the complement: the slots in `0..replicas` that are not counted.
    pub(crate) fn others(self, replicas: usize) -> Self {
        (0..replicas).filter(|&slot| !self.is_counted(slot)).collect()
    }

    /// Returns the tally restricted to `slots`, renumbered from zero in iteration order.
    pub(crate) fn of(self, slots: impl Iterator<Item = usize>) -> Self {
        let counted = slots.enumerate().filter(|&(_, slot)| self.is_counted(slot));
        counted.map(|(place, _)| place).collect()
    }

    /// Returns the number of counted replicas in `slots`.
    pub(crate) fn count_in(self, slots: Range<usize>) -> usize {
        slots.filter(|&slot| self.is_counted(slot)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally(slots: u32, replicas: usize) -> Tally {
        (0..replicas).filter(|slot| slots & (1 << slot) != 0).collect()
    }

    /// Compares `meet` and `implies` with a brute-force enumeration of all sets of replicas.
    #[test]
    fn quorum_intersection_and_implication_match_brute_force() {
        for replications in [vec![3], vec![2, 3], vec![1, 1, 2]] {
            let spread = Spread::new(replications);
            let replicas = spread.replicas();
            let levels = Level::NAMED.iter().map(|&(_, level)| level);
            let counts = (1..=replicas).map(Level::Replicas);
            let mut all: Vec<_> =
                levels.chain(counts).flat_map(|level| spread.everywhere(level)).collect();
            all.dedup();
            let sets: Vec<u32> = (0..1 << replicas).collect();
            let meeting = |needed| {
                let meets = |&&set: &&u32| spread.is_met(tally(set, replicas), needed);
                sets.iter().filter(meets).copied().collect::<Vec<_>>()
            };
            for &one in &all {
                for &other in &all {
                    let (ones, others) = (meeting(one), meeting(other));
                    let meet = ones.iter().all(|a| others.iter().all(|b| a & b != 0));
                    assert_eq!(spread.meet(one, other), meet, "{spread:?} {one:?} {other:?}");
                    let implies = ones.iter().all(|set| others.contains(set));
                    assert_eq!(spread.implies(one, other), implies, "{spread:?} {one:?} {other:?}");
                }
            }
        }
    }

    #[test]
    fn level_round_trips_through_display_and_parse() {
        for (name, level) in Level::NAMED {
            assert_eq!((name.parse(), level.to_string()), (Ok(level), name.to_owned()));
            assert_eq!(name.to_uppercase().replace('-', "_").parse(), Ok(level));
        }
        assert_eq!("2".parse(), Ok(Level::Replicas(2)));
        assert!(
            "most".parse::<Level>().unwrap_err().to_string().contains("\"most\", expected one")
        );
    }
}
