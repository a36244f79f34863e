//! Terms, log indexes, read rounds and session ids.

use std::fmt;

use cluster::Epoch;
use serde::{Deserialize, Serialize};

use crate::DiskId;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident, $format:literal) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(u64);

        cluster::impl_number!($name(u64), $format);

        impl $name {
            /// The value zero, which precedes the first real value.
            pub const ZERO: Self = Self(0);

            /// Returns the next value, saturating at the maximum.
            pub const fn next(self) -> Self {
                Self(self.0.saturating_add(1))
            }
        }
    };
}

number! {
    /// A period with at most one leader (§5.1). Term zero precedes the first election.
    ///
    /// Prints as `t3`.
    Term, "t{}"
}

number! {
    /// The index of a log entry, starting at 1. Index zero precedes the first entry.
    ///
    /// Prints as `i7`.
    LogIndex, "i{}"
}

number! {
    /// A round of messages in which a leader confirms with its followers that it is still the leader (§8). The
    /// numbering restarts in each term.
    ///
    /// Prints as `c2`, for confirmation.
    Round, "c{}"
}

number! {
    /// The id of a client session. Zero means no session.
    ///
    /// The id is the index of the entry that opened the session, offset by the first term of that entry's
    /// [generation](Term::generation), and XORed with the leader's disk id.
    ///
    /// Prints as `s7`.
    SessionId, "s{}"
}

number! {
    /// The sequence number of a command within its session.
    ///
    /// Prints as `q1`.
    Sequence, "q{}"
}

impl Term {
    /// The lowest term that nodes reject. No cluster reaches this term by elections, and accepting arbitrarily high
    /// terms from a message could leave no term for the next election.
    pub const LIMIT: Self = Self(1 << 62);

    /// The number of terms per generation, which is more than elections can use up.
    const GENERATION: u64 = 1 << 40;

    /// Returns the number of times that the cluster was manually [recovered](crate::recovery) from a lost majority
    /// before this term.
    pub const fn generation(self) -> u64 {
        self.0 / Self::GENERATION
    }

    /// Returns the starting term of the next generation, for a recovery at the Unix time `seconds`. Returns `None` if
    /// no generation is left.
    ///
    /// Separate recoveries from two logs start different terms, and the later recovery has the higher term.
    pub(crate) fn next_generation(self, seconds: u64) -> Option<Self> {
        let first = (self.generation() + 1) * Self::GENERATION;
        // Leave at least half of the generation's terms for elections.
        let next = Self(first + seconds % (Self::GENERATION / 2));
        (first + Self::GENERATION <= Self::LIMIT.0).then_some(next)
    }
}

impl SessionId {
    /// Returns the id of the session opened by the entry at `opened`, which a leader with the disk id `disk` wrote.
    ///
    /// The index alone would not be unique. Indexes are reused after a manual [recovery](crate::recovery), or when
    /// nodes that lost their disks bootstrap a new cluster, and an old client would then be mistaken for a new client.
    pub(crate) const fn of(opened: Position, disk: DiskId) -> Self {
        Self(disk.get() ^ (opened.term.generation() * Term::GENERATION + opened.index.get()))
    }
}

impl From<Term> for Epoch {
    fn from(term: Term) -> Self {
        Self::new(term.get())
    }
}

impl LogIndex {
    /// Returns the previous index, saturating at zero.
    pub const fn prev(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    /// Returns this index plus `count`, saturating at the maximum.
    pub const fn plus(self, count: usize) -> Self {
        Self(self.0.saturating_add(count as u64))
    }

    /// Returns this index minus `earlier`, saturating at zero.
    pub const fn since(self, earlier: Self) -> usize {
        self.0.saturating_sub(earlier.0) as usize
    }
}

/// The term and index of a log entry.
///
/// Positions are ordered by term, then by index. Of two logs, the log with the greater last position is more up to date
/// (§5.4.1). Prints as `i7@t3`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Position {
    /// The term of the entry.
    pub term: Term,
    /// The index of the entry.
    pub index: LogIndex,
}

impl Position {
    /// The position before the first entry of every log.
    pub const ZERO: Self = Self { term: Term::ZERO, index: LogIndex::ZERO };
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}@{:?}", self.index, self.term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two recoveries must not start the same term, or differing logs would be treated as equal.
    #[test]
    fn later_manual_recovery_starts_a_higher_term() {
        let [first, second] = [5, 6].map(|seconds| Term::new(3).next_generation(seconds).unwrap());
        assert!(first < second && second.generation() == 1);
        // Terms remain for elections regardless of the clock's value.
        let last = Term::new(3).next_generation(u64::MAX).unwrap();
        assert_eq!(Term::new(last.get() + Term::GENERATION / 2).generation(), 1);
        assert_eq!(Term::new(Term::LIMIT.get() - 1).next_generation(0), None);
    }
}
