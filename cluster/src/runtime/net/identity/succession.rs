//! Decides whether a recovery has run on the right survivor. This module performs no I/O.
//!
//! A recovery is pending until its node has compared logs with all other survivors. A majority would not suffice,
//! because a single survivor may hold an acknowledged write. The node repeats the check at each start until it passes.
//! A later recovery elsewhere fails the check too, because this node's own configuration may suffice to elect it.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::{COMMITTED, LAST_INDEX, LAST_TERM, NodeId};

/// The name of the gauge that only a node with a pending recovery reports.
const PENDING: &str = "recovery pending";

/// The term and the index of the last entry of a log.
pub(crate) type LogEnd = (u64, u64);

/// A pending recovery. Its text consists of these numbers in order, separated by spaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Succession {
    /// The end of the log that the recovery has continued.
    pub(crate) base: LogEnd,
    /// The term of the entry that the recovery appends.
    pub(crate) term: u64,
    pub(crate) survivors: Vec<NodeId>,
}

/// The log of another survivor.
#[derive(Clone, Copy)]
pub(crate) struct Log {
    /// The end of the log, without a pending recovery.
    end: LogEnd,
    /// A witness reports no term, but never gives up an entry that it knows to be committed.
    committed: u64,
    has_recovery: bool,
}

impl Log {
    /// Returns `None` for the gauges of a node that is down, is paused, or runs a release that reports no term.
    pub(crate) fn from_gauges(gauges: &[(String, u64)]) -> Option<Self> {
        let gauge = |name| gauges.iter().find(|it| it.0 == name).map(|it| it.1);
        let end = (gauge(LAST_TERM)?, gauge(LAST_INDEX)?);
        Some(Self {
            end,
            committed: gauge(COMMITTED).unwrap_or(0),
            has_recovery: gauge(PENDING).is_some(),
        })
    }
}

impl Succession {
    /// Returns the gauges from which the other survivors read this node's [`Log`].
    pub(crate) fn gauges(&self) -> Vec<(&'static str, u64)> {
        vec![(LAST_TERM, self.base.0), (LAST_INDEX, self.base.1), (PENDING, 1)]
    }

    /// Checks that none of the `others` has a later log than `here`, or a recovery of its own.
    ///
    /// # Errors
    /// Returns the survivor with the latest log.
    pub(crate) fn check(&self, here: NodeId, others: &BTreeMap<NodeId, Log>) -> Result<(), NodeId> {
        let is_covered = |log: &Log| log.end <= self.base && log.committed <= self.base.1;
        if others.values().all(|log| is_covered(log) && !log.has_recovery) {
            return Ok(());
        }
        Err(others.iter().map(|(&id, log)| (log.end, id)).fold((self.base, here), Ord::max).1)
    }
}

impl fmt::Display for Succession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.base.0, self.base.1, self.term)?;
        self.survivors.iter().try_for_each(|node| write!(f, " {}", node.get()))
    }
}

impl FromStr for Succession {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut words = text.split_whitespace();
        let [base_term, index, term] = [(); 3].map(|()| words.next().unwrap_or_default().parse());
        let survivors =
            words.map(|word| word.parse().map(NodeId::new)).collect::<Result<_, _>>()?;
        Ok(Self { base: (base_term?, index?), term: term?, survivors })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_without_a_term_cannot_be_compared() {
        let gauges = [(LAST_INDEX.to_owned(), 50), (LAST_TERM.to_owned(), 2)];
        assert_eq!(Log::from_gauges(&gauges).map(|it| it.end), Some((2, 50)));
        assert!(Log::from_gauges(&gauges[..1]).is_none());
    }

    #[test]
    fn witness_with_later_committed_entries_is_a_conflict_but_never_the_best_survivor() {
        let (recovery, [here, witness]) =
            ("2 50 1000 2 3".parse::<Succession>().unwrap(), [2, 3].map(NodeId::new));
        for (committed, expected) in [(50, Ok(())), (51, Err(here))] {
            let gauges = [(LAST_TERM, 0), (LAST_INDEX, 60), (COMMITTED, committed)];
            let log =
                Log::from_gauges(&gauges.map(|(name, value)| (name.to_owned(), value))).unwrap();
            assert_eq!(recovery.check(here, &[(witness, log)].into()), expected);
        }
    }

    #[test]
    fn only_a_single_recovery_on_a_latest_log_is_confirmed() {
        let recovery: Succession = "2 50 1000 1 2 3".parse().unwrap();
        for (others, expected) in [
            (&[][..], Ok(())),
            (&[((2, 50), false), ((1, 90), false)], Ok(())),
            (&[((2, 50), false), ((2, 51), false)], Err(3)),
            (&[((3, 10), false), ((2, 51), false)], Err(1)),
            (&[((1100, 51), false)], Err(1)),
            (&[((2, 60), true)], Err(1)),
            (&[((2, 40), true)], Err(2)),
        ] {
            let logs =
                others.iter().map(|&(end, has_recovery)| Log { end, committed: 0, has_recovery });
            let logs = [1, 3].map(NodeId::new).into_iter().zip(logs).collect();
            assert_eq!(
                recovery.check(NodeId::new(2), &logs).map_err(NodeId::get),
                expected,
                "{others:?}"
            );
        }
    }
}
