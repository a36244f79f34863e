//! How many replicas a request needs, and where.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::coordinator::operation::Tally;

/// How many replicas of a key must answer a read, or have a write on their disks.
///
/// A majority is more than half. In a store without [datacentres](crate::Datacentre) all nodes are in one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// So many, wherever they are.
    Replicas(usize),
    /// One, wherever it is.
    One,
    /// One in the datacentre of the node that is asked.
    LocalOne,
    /// A majority of those in the datacentre of the node that is asked.
    LocalQuorum,
    /// A majority of all.
    Quorum,
    /// A majority in each datacentre.
    EachQuorum,
    /// All.
    All,
}

impl Level {
    /// Those that have names, with them.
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

/// What is no [`Level`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "no such level: {0:?}, expected one, local-one, local-quorum, quorum, each-quorum, all, or how many replicas"
)]
pub struct NoLevel(String);

/// A number; or a name, in any case, with `-` or `_`.
impl FromStr for Level {
    type Err = NoLevel;

    fn from_str(text: &str) -> Result<Self, NoLevel> {
        let name = text.trim().to_ascii_lowercase().replace(['_', ' '], "-");
        let named = Self::NAMED.iter().find(|(known, _)| *known == name).map(|&(_, level)| level);
        let count = || text.trim().parse().ok().map(Self::Replicas);
        named.or_else(count).ok_or_else(|| NoLevel(text.to_owned()))
    }
}

/// Where the replicas of a key are in its list: those of each datacentre beside each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Spread(Vec<Range<usize>>);

/// A [`Level`], for requests to one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub(crate) enum Needed {
    /// So many replicas, wherever they are.
    Any(usize),
    /// So many in this datacentre, by its place in the [`Spread`]. No others are asked to read.
    Local { datacentre: usize, count: usize },
    /// A majority in each datacentre.
    Each,
}

impl Spread {
    /// So many replicas in each datacentre.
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

    /// What `level` comes to for requests to a node in `datacentre`.
    pub(crate) fn needed(&self, level: Level, datacentre: usize) -> Needed {
        match level {
            Level::Replicas(count) => Needed::Any(count),
            Level::One => Needed::Any(1),
            Level::Quorum => Needed::Any(self.replicas() / 2 + 1),
            Level::All => Needed::Any(self.replicas()),
            // Without other datacentres they are the same as the rest.
            Level::LocalOne if self.0.len() == 1 => Needed::Any(1),
            Level::LocalQuorum | Level::EachQuorum if self.0.len() == 1 => {
                Needed::Any(self.majority(0))
            }
            Level::LocalOne => Needed::Local { datacentre, count: 1 },
            Level::LocalQuorum => Needed::Local { datacentre, count: self.majority(datacentre) },
            Level::EachQuorum => Needed::Each,
        }
    }

    /// What `level` comes to in each datacentre.
    pub(crate) fn everywhere(&self, level: Level) -> impl Iterator<Item = Needed> + '_ {
        (0..self.0.len()).map(move |datacentre| self.needed(level, datacentre))
    }

    /// How many replicas count towards `needed`, and how many must.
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

    /// The least number of replicas that meets `needed`.
    pub(crate) fn least(&self, needed: Needed) -> usize {
        match needed {
            Needed::Any(count) | Needed::Local { count, .. } => count,
            Needed::Each => self.majorities(),
        }
    }

    /// No answer yet, where `needed` are: other datacentres count as heard, so they are not asked.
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

    /// Whether any replicas that meet `one`, and any that meet `other`, have one in common.
    pub(crate) fn meet(&self, one: Needed, other: Needed) -> bool {
        use Needed::{Any, Each, Local};
        match (one, other) {
            (Any(_), _) | (_, Any(_)) => self.least(one) + self.least(other) > self.replicas(),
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

    /// Whether any replicas that meet `one` meet `other` as well.
    pub(crate) fn implies(&self, one: Needed, other: Needed) -> bool {
        // Of so many of all, how many are in this datacentre at least.
        let inside = |count: usize, datacentre: usize| {
            (count + self.0[datacentre].len()).saturating_sub(self.replicas())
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
}

impl Spread {
    /// Whether any node that has the answers for `level` has those for `other`.
    pub(crate) fn implies_everywhere(&self, level: Level, other: Level) -> bool {
        self.everywhere(level)
            .zip(self.everywhere(other))
            .all(|(one, other)| self.implies(one, other))
    }

    /// Whether any answers for `read`, at whichever node, and any for `write` have a replica in common.
    pub(crate) fn meet_everywhere(&self, read: Level, write: Level) -> bool {
        self.everywhere(read).all(|read| self.everywhere(write).all(|write| self.meet(read, write)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally(slots: u32, replicas: usize) -> Tally {
        let mut tally = Tally::default();
        (0..replicas).filter(|slot| slots & (1 << slot) != 0).for_each(|slot| tally.add(slot));
        tally
    }

    /// What is said of two levels, against every two sets of replicas.
    #[test]
    fn levels_meet_and_imply_as_every_choice_of_replicas_shows() {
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
    fn a_level_is_read_as_it_is_written() {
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
