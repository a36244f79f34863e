//! Decides whether a recovery has run on the right survivor. This module performs no I/O.
//!
//! A recovery is pending until its node has compared logs with all other survivors. A majority would not suffice,
//! because a single survivor may hold an acknowledged write.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::{LAST_INDEX, LAST_TERM, NodeId};

/// The name of the gauge with the term of a pending recovery.
const RECOVERY_TERM: &str = "recovery term";
/// The name of the gauge with the number of voters.
const VOTERS: &str = "voters";

/// The term and the index of the last entry of a log.
pub(crate) type LogEnd = (u64, u64);

/// A pending recovery. Its text consists of these numbers in order, separated by spaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Succession {
    /// The end of the log that the recovery has continued.
    pub(crate) base: LogEnd,
    /// The term of the recovery, which is higher for a later recovery.
    pub(crate) term: u64,
    pub(crate) survivors: Vec<NodeId>,
}

/// The log of another survivor.
#[derive(Clone, Copy)]
pub(crate) struct Log {
    /// The end of the log, without a pending recovery.
    end: LogEnd,
    /// The term of the pending recovery.
    recovery: Option<u64>,
    voters: Option<u64>,
}

/// The next step of a node with a pending recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// The node may take part in the protocol.
    Proceed,
    /// The node must wait for this survivor.
    Await(NodeId),
    /// The recovery must be repeated on this survivor.
    RepeatOn(NodeId),
}

impl Log {
    /// Returns `None` for the gauges of a node that is down or paused.
    pub(crate) fn from_gauges(gauges: &[(String, u64)]) -> Option<Self> {
        let gauge = |name| gauges.iter().find(|it| it.0 == name).map(|it| it.1);
        // Earlier releases report no term.
        let end = (gauge(LAST_TERM).unwrap_or(0), gauge(LAST_INDEX)?);
        Some(Self { end, recovery: gauge(RECOVERY_TERM), voters: gauge(VOTERS) })
    }

    fn last_term(self) -> u64 {
        self.recovery.unwrap_or(self.end.0)
    }
}

impl Succession {
    /// Returns the gauges from which the other survivors read this node's [`Log`].
    pub(crate) fn gauges(&self) -> Vec<(&'static str, u64)> {
        vec![(LAST_TERM, self.base.0), (LAST_INDEX, self.base.1), (RECOVERY_TERM, self.term)]
    }

    /// Compares the recovery on `here` with the logs of all `others`.
    pub(crate) fn decide(&self, here: NodeId, others: &BTreeMap<NodeId, Log>) -> Decision {
        let Some((&id, latest)) = others.iter().max_by_key(|it| (it.1.last_term(), it.1.recovery))
        else {
            return Decision::Proceed;
        };
        match latest.recovery {
            Some(term) if term > self.term => Decision::Await(id),
            None if latest.end.0 >= self.term => follow(here, others, latest),
            recovery => {
                let ends = others.iter().map(|(&id, log)| (log.end, id));
                let (end, best) = ends.fold((self.base, here), Ord::max);
                // Two recoveries within one second have written different entries with the same term.
                match end > self.base || recovery == Some(self.term) {
                    true => Decision::RepeatOn(best),
                    false => Decision::Proceed,
                }
            }
        }
    }
}

/// Lets `here` follow a later recovery, unless it would complete a majority of nodes whose logs are behind `latest`.
/// Such a majority could elect the superseded log. Superseded nodes proceed in the order of their ids.
fn follow(here: NodeId, others: &BTreeMap<NodeId, Log>, latest: &Log) -> Decision {
    let active = others.iter().filter(|&(&id, log)| log.recovery.is_none() || id < here);
    let behind =
        Vec::from_iter(active.filter(|it| it.1.last_term() < latest.end.0).map(|it| *it.0));
    // Any of those nodes may be a learner, and the later recovery would then need this node's vote.
    let survivors = others.len() as u64 + 1;
    let learners = survivors.saturating_sub(latest.voters.unwrap_or(survivors));
    match behind.first() {
        Some(&id) if 2 * (behind.len() as u64 + 1) > survivors + learners => Decision::Await(id),
        _ => Decision::Proceed,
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
    use super::Decision::{Await, Proceed, RepeatOn};
    use super::*;

    /// Returns the decision of n2. `others` has the term, the index and the pending recovery of n1, n3, and so on.
    fn decide(others: &[(u64, u64, Option<u64>)]) -> Decision {
        let logs = others.iter().map(|&(term, index, recovery)| Log {
            end: (term, index),
            recovery,
            voters: None,
        });
        let others = [1, 3, 4, 5].map(NodeId::new).into_iter().zip(logs).collect();
        "2 50 1000".parse::<Succession>().unwrap().decide(NodeId::new(2), &others)
    }

    #[test]
    fn recovery_proceeds_only_if_no_survivor_has_further_entries() {
        let n = NodeId::new;
        assert_eq!(decide(&[]), Proceed);
        assert_eq!(decide(&[(2, 50, None), (1, 90, None), (2, 50, Some(999))]), Proceed);
        assert_eq!(decide(&[(2, 50, None), (2, 51, None)]), RepeatOn(n(3)));
        assert_eq!(decide(&[(3, 10, None), (2, 51, None)]), RepeatOn(n(1)));
        assert_eq!(decide(&[(2, 60, Some(999))]), RepeatOn(n(1)));
        assert_eq!(decide(&[(2, 40, Some(1000))]), RepeatOn(n(2)));
    }

    #[test]
    fn superseded_recovery_waits_until_its_log_cannot_be_elected() {
        let n = NodeId::new;
        let (winner, behind, superseded) = ((1100, 61, None), (2, 50, None), (2, 50, Some(999)));
        assert_eq!(decide(&[(2, 60, Some(1100)), (2, 60, None)]), Await(n(1)));
        assert_eq!(decide(&[winner]), Proceed);
        assert_eq!(decide(&[winner, behind]), Await(n(3)));
        assert_eq!(decide(&[winner, winner]), Proceed);
        assert_eq!(decide(&[winner, winner, behind]), Proceed);
        assert_eq!(decide(&[winner, superseded]), Proceed);
        assert_eq!(decide(&[superseded, winner]), Await(n(1)));
    }
}
