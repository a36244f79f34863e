//! Memory accounting for connection buffers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A limit on buffered bytes, shared by all connections of a server or client.
#[derive(Debug)]
pub(crate) struct Budget {
    taken: AtomicUsize,
    max: usize,
    /// The parent budget, if any, which is also charged for every allocation.
    whole: Option<Arc<Budget>>,
}

impl Budget {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { taken: AtomicUsize::new(0), max, whole: None })
    }

    /// Creates a child budget that is capped at `count` quarters of this budget. No memory is reserved for the child.
    pub(crate) fn quarters(self: &Arc<Self>, count: usize) -> Arc<Self> {
        let (taken, whole) = (AtomicUsize::new(0), Some(Arc::clone(self)));
        Arc::new(Self { taken, max: self.max / 4 * count, whole })
    }

    /// Returns the number of bytes in use.
    pub(crate) fn taken(&self) -> usize {
        self.taken.load(Ordering::Relaxed)
    }

    /// Returns the number of bytes that can still be taken.
    fn free(&self) -> usize {
        let own = self.max.saturating_sub(self.taken());
        self.whole.as_ref().map_or(own, |whole| own.min(whole.free()))
    }

    /// Returns an empty share.
    pub(crate) fn share(self: &Arc<Self>) -> Share {
        Share { budget: Arc::clone(self), bytes: 0 }
    }

    /// Returns a share of `bytes`, or `None` if the budget has too little left.
    pub(crate) fn take(self: &Arc<Self>, bytes: usize) -> Option<Share> {
        let mut share = self.share();
        share.resize(bytes).then_some(share)
    }

    /// Charges `bytes` to this budget and its parents. Returns `false`, and charges nothing, if any limit would be
    /// exceeded.
    fn add(&self, bytes: usize) -> bool {
        let fits = |taken: usize| taken.checked_add(bytes).filter(|sum| *sum <= self.max);
        if self.taken.try_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_err() {
            return false;
        }
        let added = self.whole.as_ref().is_none_or(|whole| whole.add(bytes));
        if !added {
            self.taken.fetch_sub(bytes, Ordering::Relaxed);
        }
        added
    }

    fn give_back(&self, bytes: usize) {
        self.taken.fetch_sub(bytes, Ordering::Relaxed);
        if let Some(whole) = &self.whole {
            whole.give_back(bytes);
        }
    }
}

/// A reservation in a budget, which is released on drop.
#[derive(Debug)]
pub(crate) struct Share {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Share {
    /// Returns `true` if the share exceeds half of what its budget has left. If such shares stop growing, each leaves
    /// most of the rest to others, apart from the frame with which it crossed that line.
    pub(crate) fn is_excessive(&self) -> bool {
        self.bytes > self.budget.free() / 2
    }

    /// Resizes the share to `bytes`. Returns `false` if the budget has too little left. Shrinking always succeeds.
    pub(crate) fn resize(&mut self, bytes: usize) -> bool {
        if bytes <= self.bytes {
            self.budget.give_back(self.bytes - bytes);
        } else if !self.budget.add(bytes - self.bytes) {
            return false;
        }
        self.bytes = bytes;
        true
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::Budget;

    #[test]
    fn budget_enforces_its_limit_and_reclaims_dropped_shares() {
        let budget = Budget::new(10);
        let mut first = budget.take(6).expect("there is enough");
        assert!(budget.take(5).is_none());
        assert_eq!(budget.taken(), 6, "a failure charges nothing");
        assert!(first.resize(10) && !first.resize(11));
        assert!(first.resize(3));
        let second = budget.take(7).expect("there is enough again");
        drop((first, second));
        assert_eq!(budget.taken(), 0);
    }

    #[test]
    fn child_budget_is_limited_by_its_cap_and_by_its_parent() {
        let whole = Budget::new(12);
        let half = whole.quarters(2);
        let first = half.take(6).expect("there is enough");
        assert!(half.take(1).is_none());
        let second = whole.take(6).expect("the other half is free");
        drop(first);
        assert_eq!((half.taken(), whole.taken()), (0, 6));
        let third = whole.take(3).expect("the first share was released");
        assert!(half.take(4).is_none(), "the parent has too little left");
        assert_eq!((half.taken(), whole.taken()), (0, 9), "a failure charges nothing");
        drop((second, third));
        assert_eq!(whole.taken(), 0);
    }

    #[test]
    fn share_is_excessive_beyond_half_of_the_rest() {
        let whole = Budget::new(12);
        let mut share = whole.quarters(4).take(4).expect("there is enough");
        assert!(!share.is_excessive());
        let _other = whole.take(1).expect("there is enough");
        assert!(share.is_excessive());
        assert!(share.resize(3) && !share.is_excessive());
    }
}
