//! Decides whether a recovery has run on the right survivor. This module performs no I/O.
//!
//! The recovered node stores a [`Succession`], and declares it to the other survivors. A survivor that would lose
//! entries to that node refuses it.

use std::fmt;
use std::str::FromStr;

use crate::NodeId;

/// The term and the index of the last entry of a log.
pub(crate) type LogEnd = (u64, u64);

/// A recovery. Its text consists of these numbers in order, separated by spaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Succession {
    /// The end of the log that the recovery has continued.
    pub(crate) base: LogEnd,
    /// The term of the recovery, which is higher for a later recovery.
    pub(crate) term: u64,
    pub(crate) survivors: Vec<NodeId>,
}

impl Succession {
    /// Returns `true` if following this recovery would damage a log that ends at `end`. `own` is the last recovery of
    /// that log.
    pub(crate) fn overrides(&self, end: LogEnd, own: Option<&Self>) -> bool {
        match own.filter(|own| own.term == end.0) {
            // Two recoveries within one second have written different entries with the same term.
            Some(own) if own.term == self.term => own.base >= self.base,
            own => end.0 < self.term && own.map_or(end, |it| it.base) > self.base,
        }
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
    fn only_a_log_with_further_entries_objects() {
        let recovery: Succession = "2 50 1000 1 2".parse().expect("a recovery");
        for (end, own, objects) in [
            ((2, 50), "", false),
            ((1, 90), "", false),
            ((2, 51), "", true),
            ((3, 10), "", true),
            ((1000, 51), "", false),
            ((999, 51), "2 50 999", false),
            ((999, 61), "2 60 999", true),
            ((1000, 51), "2 50 1000", true),
            ((1001, 61), "2 60 1001", false),
        ] {
            assert_eq!(
                recovery.overrides(end, own.parse().ok().as_ref()),
                objects,
                "{end:?} {own}"
            );
        }
    }
}
