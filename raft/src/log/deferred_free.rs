//! What is no part of a log any more, and is let go little by little: to free it at once would stop the node
//! for as long as a million clients' commands take to free.
//!
//! Each new entry frees a share of the dropped ones, so that all are gone after as many new entries as there were
//! before the last drop. So no turn takes long, and at most two generations of entries are held, whatever they are
//! like. A turn without a new entry frees one run: an idle node holds none for long.

use std::collections::VecDeque;

use crate::LogIndex;
use crate::log::entries::{RUN_MAX, Run};

/// Runs of entries that a log has dropped, oldest first.
#[derive(Debug, Clone)]
pub(crate) struct DeferredFree<C> {
    runs: VecDeque<Run<C>>,
    /// How many entries they hold.
    held: usize,
    /// Where the log ended when it last dropped some, and when it was last looked whether some may go.
    taken_at: LogIndex,
    seen_at: LogIndex,
    /// How many go with each entry that comes.
    state: usize,
    /// How many may go.
    owed: usize,
}

impl<C> DeferredFree<C> {
    /// Nothing.
    pub(crate) fn new() -> Self {
        let (taken_at, seen_at) = (LogIndex::ZERO, LogIndex::ZERO);
        Self { runs: VecDeque::new(), held: 0, taken_at, seen_at, state: 0, owed: 0 }
    }

    /// The log has dropped these, and ends at `last`.
    pub(crate) fn take(&mut self, runs: impl Iterator<Item = Run<C>>, last: LogIndex) {
        let held = &mut self.held;
        self.runs.extend(runs.inspect(|run| *held += run.len()));
        self.state = self.held.div_ceil(last.since(self.taken_at).max(1));
        self.taken_at = last;
    }

    /// Lets go of some, for a log that ends at `last` now: of all runs of which every entry may go.
    pub(crate) fn free_some(&mut self, last: LogIndex) {
        let came = last.since(self.seen_at);
        self.seen_at = last;
        let more = if came == 0 { RUN_MAX } else { came.saturating_mul(self.state) };
        self.owed = self.owed.saturating_add(more).min(self.held);
        while let Some(count) = self.runs.front().map(Run::len).filter(|&it| it <= self.owed) {
            self.runs.pop_front();
            self.owed -= count;
            self.held -= count;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Weak};

    use super::*;
    use crate::Term;
    use crate::log::entries::runs_of;
    use crate::log::entry::{Entry, Payload};

    /// Commands of which it can be seen whether they are still there.
    #[derive(Default)]
    struct Watched(Vec<Weak<u64>>);

    impl Watched {
        /// So many entries, in runs of `together`.
        fn runs(&mut self, count: usize, together: usize) -> Vec<Run<Arc<u64>>> {
            let entry = |index| {
                let (command, index) = (Arc::new(index), LogIndex::new(index));
                self.0.push(Arc::downgrade(&command));
                Entry { term: Term::new(1), index, payload: Payload::Command(command) }
            };
            let entries: Vec<_> = (1..=count as u64).map(entry).collect();
            entries
                .chunks(together)
                .flat_map(|some| runs_of(&mut some.to_vec()).collect::<Vec<_>>())
                .collect()
        }

        fn alive(&self) -> usize {
            self.0.iter().filter(|command| command.strong_count() > 0).count()
        }
    }

    #[test]
    fn runs_go_whole() {
        let (mut dropped, mut watched) = (DeferredFree::new(), Watched::default());
        dropped.take(watched.runs(1_000, 1_000).into_iter(), LogIndex::new(1_000));
        dropped.free_some(LogIndex::new(100));
        assert_eq!(watched.alive(), 1_000, "too few came for a run of 128");
        dropped.free_some(LogIndex::new(200));
        assert_eq!(watched.alive(), 1_000 - 128);
        dropped.free_some(LogIndex::new(u64::MAX / 2));
        assert_eq!((watched.alive(), dropped.held, dropped.owed), (0, 0, 0));
    }

    /// Whether entries come alone or together, as many go each time, or those of one run more.
    #[test]
    fn as_many_go_as_come() {
        for step in [1, 10, 128] {
            let (mut dropped, mut watched) = (DeferredFree::new(), Watched::default());
            let all = 12_800;
            dropped.free_some(LogIndex::ZERO.plus(all));
            dropped.take(watched.runs(all, step).into_iter(), LogIndex::ZERO.plus(all));
            for turn in 1..=all / step {
                dropped.free_some(LogIndex::ZERO.plus(all + turn * step));
                assert_eq!(watched.alive(), all - turn * step);
            }
        }
    }

    /// A log that is compacted by its size drops many small entries, and then few large ones each time: these
    /// do not wait until as many have come as there were small ones.
    #[test]
    fn what_is_held_is_two_lots_at_most() {
        let (mut dropped, mut watched) = (DeferredFree::new(), Watched::default());
        let mut last = LogIndex::new(100_000);
        dropped.free_some(last);
        dropped.take(watched.runs(100_000, 128).into_iter(), last);
        for _ in 0..3 {
            for _ in 0..64 {
                last = last.next();
                dropped.free_some(last);
            }
            dropped.take(watched.runs(64, 1).into_iter(), last);
        }
        assert!(watched.alive() <= 2 * 64 + 128, "{} are held", watched.alive());
    }
}
