//! The state machine that the tests replicate: an append-only list.
//!
//! A write returns the index of its value, so a history of writes and reads can be checked exactly. See
//! [`History::judge`].

use cluster::Timestamp;
use raft::{Image, LogIndex, StateMachine};
use serde::{Deserialize, Serialize};

/// Each value greater than or equal to this has a nominal size of 1 MiB.
pub(crate) const HEAVY: u64 = 1 << 40;

/// A state machine that stores every written value, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Journal {
    pub(crate) values: Vec<u64>,
    last: LogIndex,
}

impl StateMachine for Journal {
    type Command = u64;
    /// The zero-based index of the value.
    type Output = usize;
    type Query = ();
    type Answer = Vec<u64>;
    type Snapshot = Image<Self>;

    fn apply(&mut self, index: LogIndex, command: &u64) -> usize {
        self.last = index;
        self.values.push(*command);
        self.values.len() - 1
    }

    fn query(&self, (): &()) -> Vec<u64> {
        self.values.clone()
    }

    fn size_of(value: &u64) -> usize {
        if *value >= HEAVY { 1 << 20 } else { 8 }
    }
}

/// A completed write or read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Done {
    pub(crate) asked: Timestamp,
    pub(crate) answered: Timestamp,
    pub(crate) what: What,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum What {
    Wrote { value: u64, place: usize },
    Read { len: usize },
}

/// The history of the operations that clients completed.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) done: Vec<Done>,
}

impl History {
    pub(crate) fn push(&mut self, asked: Timestamp, answered: Timestamp, what: What) {
        self.done.push(Done { asked, answered, what });
    }

    pub(crate) fn writes(&self) -> impl Iterator<Item = (u64, usize)> + '_ {
        self.done.iter().filter_map(|done| match done.what {
            What::Wrote { value, place } => Some((value, place)),
            What::Read { .. } => None,
        })
    }

    /// Checks that the history is linearizable and consistent with the final contents `values`.
    ///
    /// Each response reveals the length of the list at the operation's linearization point. A write at index `p` found
    /// `p` values and left `p + 1`. A read that returned `n` found and left `n`. It is therefore enough to check that
    /// no operation found fewer values than an earlier operation left.
    pub(crate) fn judge(&self, values: &[u64]) -> Result<(), String> {
        for (value, place) in self.writes() {
            if values.get(place) != Some(&value) {
                let found = values.get(place);
                return Err(format!("{value} was written at index {place}, found {found:?}"));
            }
        }
        let mut by_end: Vec<&Done> = self.done.iter().collect();
        by_end.sort_by_key(|done| done.answered);
        let mut by_start: Vec<&Done> = self.done.iter().collect();
        by_start.sort_by_key(|done| done.asked);
        let mut left: Option<&Done> = None;
        let mut ended = by_end.into_iter().peekable();
        for later in by_start {
            while let Some(earlier) = ended.next_if(|earlier| earlier.answered < later.asked) {
                if left.is_none_or(|most| most.what.left() < earlier.what.left()) {
                    left = Some(earlier);
                }
            }
            if let Some(earlier) = left
                && later.what.found() < earlier.what.left()
            {
                return Err(format!("{later:?} did not observe {earlier:?}"));
            }
        }
        Ok(())
    }
}

impl What {
    fn found(self) -> usize {
        match self {
            Self::Wrote { place, .. } => place,
            Self::Read { len } => len,
        }
    }

    fn left(self) -> usize {
        match self {
            Self::Wrote { place, .. } => place + 1,
            Self::Read { len } => len,
        }
    }
}

mod tests {
    use super::*;

    #[track_caller]
    fn check(done: &[(u64, u64, What)], legal: bool) {
        let mut history = History::default();
        for &(asked, answered, what) in done {
            let at = Timestamp::from_millis;
            history.push(at(asked), at(answered), what);
        }
        assert_eq!(history.judge(&[10, 11, 12]).is_ok(), legal, "{done:?}");
    }

    /// Guards against a checker that accepts every history.
    #[test]
    fn checker_accepts_only_linearizable_histories() {
        let wrote = |value, place| What::Wrote { value, place };
        check(&[(0, 1, wrote(10, 0)), (2, 3, wrote(11, 1))], true);
        check(&[(0, 3, wrote(11, 1)), (1, 2, wrote(10, 0))], true);
        check(&[(0, 1, wrote(11, 1)), (2, 3, wrote(10, 0))], false);
        check(&[(0, 1, wrote(10, 1))], false);
        check(&[(0, 1, wrote(10, 0)), (2, 3, What::Read { len: 0 })], false);
        check(&[(0, 2, wrote(10, 0)), (1, 3, What::Read { len: 0 })], true);
        check(&[(0, 1, What::Read { len: 1 }), (2, 3, wrote(10, 0))], false);
    }
}
