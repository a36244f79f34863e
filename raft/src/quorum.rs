//! Pure functions for majority calculations.
//!
//! The value that a majority has reached is the median of the nodes' values. In this example, three of five nodes have
//! all entries up to `i7`:
//!
//! ```text
//!     n1 ━━━━━━━━━━━━━━ i9
//!     n2 ━━━━━━━━━━━ i8
//!     n3 ━━━━━━━━━ i7   ◀── three of five have this much
//!     n4 ━━━━━━━ i5
//!     n5 i0
//! ```

/// Returns the greatest value that a majority of the nodes have reached, or `None` if `reached` is empty.
///
/// `reached` holds one value per node in any order, and is sorted in place. Use the minimum value for a node whose
/// progress is unknown.
///
/// ```
/// assert_eq!(raft::quorum::reached_by_majority(&mut [9, 5, 8, 0, 7]), Some(7));
/// assert_eq!(raft::quorum::reached_by_majority(&mut [12, 0]), Some(0));
/// ```
pub fn reached_by_majority<T: Ord + Copy>(reached: &mut [T]) -> Option<T> {
    reached.sort_unstable_by(|a, b| b.cmp(a));
    reached.get(reached.len() / 2).copied()
}

/// The state of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Tally {
    /// A majority has granted its vote.
    Won,
    /// Too many voters have refused for a majority to be possible.
    Lost,
    /// The result depends on the voters that have not responded.
    Pending,
}

/// Returns the state of an election. Each element of `votes` is a voter's decision, or `None` if that voter has not
/// responded. An election without voters is won.
///
/// ```
/// use raft::quorum::{Tally, tally};
/// assert_eq!(tally(&[Some(true), Some(true), None]), Tally::Won);
/// assert_eq!(tally(&[Some(true), Some(false), None]), Tally::Pending);
/// ```
pub fn tally(votes: &[Option<bool>]) -> Tally {
    let majority = if votes.is_empty() { 0 } else { votes.len() / 2 + 1 };
    let count = |what: Option<bool>| votes.iter().filter(|&&vote| vote == what).count();
    let (yes, no) = (count(Some(true)), count(Some(false)));
    if yes >= majority {
        Tally::Won
    } else if votes.len() - no < majority {
        Tally::Lost
    } else {
        Tally::Pending
    }
}

/// Returns the greatest value that a majority of both voter sets have reached, as a joint configuration requires (§6;
/// §4.3 of the thesis). An empty set is ignored. Returns `None` if both sets are empty.
///
/// ```
/// assert_eq!(raft::quorum::reached_by_joint(&mut [9, 5, 8], &mut [3, 4, 5]), Some(4));
/// assert_eq!(raft::quorum::reached_by_joint(&mut [9, 5, 8], &mut []), Some(8));
/// ```
pub fn reached_by_joint<T: Ord + Copy>(old: &mut [T], new: &mut [T]) -> Option<T> {
    match (reached_by_majority(old), reached_by_majority(new)) {
        (Some(old), Some(new)) => Some(old.min(new)),
        (reached, None) | (None, reached) => reached,
    }
}

/// Returns the state of an election that needs a majority of both voter sets. A node that is in both sets votes in
/// both. An empty set is ignored.
///
/// ```
/// use raft::quorum::{Tally, joint_tally};
/// let (old, new) = ([Some(true), Some(true), None], [Some(true), Some(false), None]);
/// assert_eq!(joint_tally(&old, &new), Tally::Pending);
/// ```
pub fn joint_tally(old: &[Option<bool>], new: &[Option<bool>]) -> Tally {
    match (tally(old), tally(new)) {
        (Tally::Won, Tally::Won) => Tally::Won,
        (Tally::Lost, _) | (_, Tally::Lost) => Tally::Lost,
        (Tally::Pending | Tally::Won, Tally::Pending | Tally::Won) => Tally::Pending,
    }
}
