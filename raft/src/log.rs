//! The in-memory log, which also tracks durability and the configurations in its entries.

pub(crate) mod deferred_free;
pub(crate) mod entries;
pub(crate) mod entry;
pub(crate) mod size;
pub(crate) mod stamp;

use std::collections::VecDeque;
use std::sync::Arc;

use cluster::{Members, PersistCount};

use crate::log::deferred_free::DeferredFree;
use crate::log::entries::{Entries, Parts, Run, parts, runs_of};
use crate::membership::configuration::Configuration;
use crate::membership::history::{ConfigurationHistory, EffectiveConfiguration};
use crate::{Entry, LogIndex, Position, Term};

/// The log entries of a node. Entries up to the base have been compacted into a snapshot (§7).
///
/// Invariants:
/// 1. The entries follow the base without gaps.
/// 2. Terms never decrease from one entry to the next.
/// 3. `base <= durable <= saved <= last`.
/// 4. All saved entries are in `runs`.
/// 5. The latest configuration is that of the last configuration entry, or that of the base if there is no such entry.
/// 6. `last` is the position of the last entry, or the base if there are no entries.
#[derive(Debug, Clone)]
pub(crate) struct Log<C> {
    /// The position of the last compacted entry, or zero if nothing is compacted. The base is always committed.
    base: Position,
    /// The position of the last entry, cached because it is read constantly.
    last: Position,
    /// The entries between the base and the tail.
    runs: Vec<Run<C>>,
    /// The newest entries, which have been proposed but not yet grouped into runs.
    tail: Vec<Entry<C>>,
    /// Compacted entries that have not been freed yet.
    dropped: DeferredFree<C>,
    /// The last index that has been handed to the disk, which may not have synced it yet.
    saved: LogIndex,
    /// The last index that will survive any crash.
    durable: LogIndex,
    /// The writes that are not known to be durable, in ascending order of record count. Once that number of records is
    /// durable, the log is durable up to the paired index.
    unsynced: VecDeque<(PersistCount, LogIndex)>,
    /// The number of times that a suffix was truncated.
    truncations: u64,
    history: ConfigurationHistory,
}

/// See [`Log::slices`].
pub(crate) struct Slices<'a, C> {
    in_runs: Parts<'a, C>,
    tail: &'a [Entry<C>],
}

impl<'a, C> Iterator for Slices<'a, C> {
    type Item = &'a [Entry<C>];

    fn next(&mut self) -> Option<Self::Item> {
        if let Some((run, places)) = self.in_runs.next() {
            return Some(&run[places]);
        }
        let tail = std::mem::take(&mut self.tail);
        (!tail.is_empty()).then_some(tail)
    }
}

impl<C> Clone for Slices<'_, C> {
    fn clone(&self) -> Self {
        Self { in_runs: self.in_runs.clone(), tail: self.tail }
    }
}

impl<C> Log<C> {
    pub(crate) fn new(history: ConfigurationHistory) -> Self {
        Self {
            base: Position::ZERO,
            last: Position::ZERO,
            runs: Vec::new(),
            tail: Vec::new(),
            dropped: DeferredFree::new(),
            saved: LogIndex::ZERO,
            durable: LogIndex::ZERO,
            unsynced: VecDeque::new(),
            truncations: 0,
            history,
        }
    }

    /// Returns the current configuration and its predecessors.
    pub(crate) fn history(&self) -> &ConfigurationHistory {
        &self.history
    }

    /// Returns the current configuration.
    pub(crate) fn effective(&self) -> &EffectiveConfiguration {
        self.history.latest()
    }

    /// Replaces the initial configuration with `first`, which includes the voters' disk ids.
    pub(crate) fn found(&mut self, first: Configuration) {
        self.history.found(first);
    }

    /// Resolves the configurations against a new member list.
    pub(crate) fn set_members(&mut self, members: &Members) {
        self.history.set_members(members);
    }

    /// Returns the position of the last compacted entry.
    pub(crate) fn base(&self) -> Position {
        self.base
    }

    pub(crate) fn last_index(&self) -> LogIndex {
        self.last.index
    }

    fn last_in_runs(&self) -> LogIndex {
        LogIndex::new(self.last.index.get() - self.tail.len() as u64)
    }

    pub(crate) fn last(&self) -> Position {
        self.last
    }

    /// Returns the number of entries after the base.
    pub(crate) fn len(&self) -> usize {
        self.last_index().since(self.base.index)
    }

    pub(crate) fn durable(&self) -> LogIndex {
        self.durable
    }

    /// Returns the last index that has been handed to the disk.
    pub(crate) fn saved_index(&self) -> LogIndex {
        self.saved
    }

    /// Returns the writes that are not known to be durable.
    pub(crate) fn unsynced(&self) -> &VecDeque<(PersistCount, LogIndex)> {
        &self.unsynced
    }

    pub(crate) fn truncations(&self) -> u64 {
        self.truncations
    }

    pub(crate) fn get(&self, index: LogIndex) -> Option<&Entry<C>> {
        let in_runs = self.last_in_runs();
        if index > in_runs {
            return self.tail.get(index.prev().since(in_runs));
        }
        if index <= self.base.index {
            return None;
        }
        let run = &self.runs[self.run_at(index)];
        run.get(index.since(run.first_index()))
    }

    /// Returns the offset in `runs` of the run that contains `index`, assuming that such a run exists.
    fn run_at(&self, index: LogIndex) -> usize {
        let count = self.runs.len();
        // Search from the end, because the entry is almost always in one of the last runs.
        if self.runs.last().is_none_or(|run| run.first_index() <= index) {
            return count.saturating_sub(1);
        }
        let mut near = 2;
        while near < count && self.runs[count - near].first_index() > index {
            near *= 2;
        }
        let start = count.saturating_sub(near);
        let found = self.runs[start..].partition_point(|run| run.first_index() <= index);
        start + found.saturating_sub(1)
    }

    /// Returns the term at `index`, which may be the base. Returns `None` before the base or after the last entry.
    pub(crate) fn term_at(&self, index: LogIndex) -> Option<Term> {
        for known in [self.last, self.base] {
            if index == known.index {
                return Some(known.term);
            }
        }
        self.get(index).map(|entry| entry.term)
    }

    /// Returns at most `max` entries, starting at `from` or at the first uncompacted entry, whichever is later.
    pub(crate) fn slice(
        &self,
        from: LogIndex,
        max: usize,
    ) -> impl Iterator<Item = &Entry<C>> + Clone {
        self.slices(from, max).flatten()
    }

    /// Like `slice`, but yields contiguous slices of entries.
    pub(crate) fn slices(&self, from: LogIndex, max: usize) -> Slices<'_, C> {
        let from = from.max(self.base.index.next());
        if self.tail.is_empty() {
            return Slices { in_runs: self.parts(from, max), tail: &[] };
        }
        let first_in_tail = self.last_in_runs().next();
        let left = max.saturating_sub(first_in_tail.since(from));
        let start = from.since(first_in_tail).min(self.tail.len());
        let end = start.saturating_add(left).min(self.tail.len());
        Slices { in_runs: self.parts(from, max), tail: &self.tail[start..end] }
    }

    /// Like [`slice`](Self::slice), but returns shared entries and excludes the tail.
    pub(crate) fn share(&self, from: LogIndex, max: usize) -> Entries<C> {
        match self.runs.last() {
            // Fast path: the entries since the last flush form a single run, unless there are many.
            Some(run) if run.first_index() == from && run.len() <= max => run.clone().into(),
            _ => Entries::of(self.parts(from, max)),
        }
    }

    fn parts(&self, from: LogIndex, max: usize) -> Parts<'_, C> {
        let runs = &self.runs[self.run_at(from)..];
        let skip = runs.first().map_or(0, |run| from.since(run.first_index()));
        parts(runs, skip, max)
    }

    /// Returns the number of `entries` that are already in this log. By log matching, they form a prefix (§5.3).
    pub(crate) fn held_of(&self, entries: &Entries<C>) -> usize {
        entries.iter().take_while(|entry| self.term_at(entry.index) == Some(entry.term)).count()
    }

    /// Returns the last position at or before `index` whose term is at most `term`.
    ///
    /// Another log that has `term` at `index` cannot match this log at any later position up to `index` (§5.3, "by
    /// term"). Returns the base if no entry qualifies. If `index` is before the base, returns `index` with term zero.
    pub(crate) fn agree_at_most(&self, index: LogIndex, term: Term) -> Position {
        if index < self.base.index {
            return Position { term: Term::ZERO, index };
        }
        let (mut least, mut most) = (self.base.index, index.min(self.last_index()));
        while least < most {
            let middle = least.plus(most.since(least).div_ceil(2));
            if self.term_at(middle).is_some_and(|at| at <= term) {
                least = middle;
            } else {
                most = middle.prev();
            }
        }
        self.get(least).map_or(self.base, Entry::position)
    }

    /// Appends an entry that has not been saved yet.
    pub(crate) fn push(&mut self, entry: Entry<C>) {
        debug_assert_eq!(entry.index, self.last_index().next(), "no gaps");
        debug_assert!(entry.term >= self.last().term, "terms never decrease");
        self.history.appended(&entry);
        self.last = entry.position();
        self.tail.push(entry);
    }

    /// Appends entries that have not been saved yet.
    pub(crate) fn extend(&mut self, entries: Entries<C>) {
        entries.iter().for_each(|entry| self.history.appended(entry));
        self.seal_tail();
        self.last = entries.last().map_or(self.last, Entry::position);
        entries.append_to(&mut self.runs);
    }

    /// Moves the entries of the tail into runs.
    #[inline]
    fn seal_tail(&mut self) {
        match self.tail.len() {
            0 => {}
            // Fast path for a single command, whose client is waiting for it.
            1 => self.runs.extend(self.tail.pop().map(Run::from)),
            _ => self.runs.extend(runs_of(&mut self.tail)),
        }
    }

    /// Removes all entries after `index`, which must not be before the base.
    pub(crate) fn truncate_after(&mut self, index: LogIndex) {
        debug_assert!(index >= self.base.index, "entries up to the base are committed");
        if index >= self.last_index() {
            return;
        }
        self.seal_tail();
        self.runs.truncate(self.runs.partition_point(|run| run.first_index() <= index));
        if let Some(run) = self.runs.last_mut() {
            let kept = index.next().since(run.first_index()).min(run.len());
            *run = run.part(0..kept);
        }
        self.last = self.runs.last().and_then(|run| run.last()).map_or(self.base, Entry::position);
        self.history.truncated(index);
        self.truncations += 1;
        self.saved = self.saved.min(index);
        self.durable = self.durable.min(index);
        for (_, upto) in &mut self.unsynced {
            *upto = (*upto).min(index);
        }
    }

    /// Removes the entries up to `index`, which must be saved, and makes `index` the base (§7).
    pub(crate) fn compact(&mut self, index: LogIndex) {
        let Some(term) = self.term_at(index) else { return };
        debug_assert!(index <= self.saved, "only saved entries are compacted");
        let whole = self.runs.partition_point(|run| run.end_index() <= index.next());
        self.dropped.take(self.runs.drain(..whole), self.last.index);
        if let Some(run) = self.runs.first_mut() {
            *run = run.part(index.next().since(run.first_index())..run.len());
        }
        self.base = Position { term, index };
        self.history.compacted(index);
        self.durable = self.durable.max(index);
    }

    /// Frees some of the compacted entries (see [`dropped`](crate::log::deferred_free)).
    pub(crate) fn free_some(&mut self) {
        self.dropped.free_some(self.last.index);
    }

    /// Resets the log to start after `base`, the last position of a snapshot.
    ///
    /// If the log has a matching entry at `base`, the later entries are kept. Otherwise the whole log is discarded (§7,
    /// figure 13, steps 6 and 7). `configuration` is the snapshot's configuration, which took effect at the index
    /// `since`. `keeps_conflict` enables a planted bug.
    pub(crate) fn restart(
        &mut self,
        base: Position,
        (since, configuration): (LogIndex, Arc<Configuration>),
        keeps_conflict: bool,
    ) {
        let held = self.term_at(base.index);
        if held == Some(base.term) || (held.is_some() && keeps_conflict) {
            self.saved = self.saved.max(base.index);
            return self.compact(base.index);
        }
        self.truncations += u64::from(self.last_index() > self.base.index);
        self.runs.clear();
        self.tail.clear();
        self.history.restarted(since, configuration);
        (self.base, self.last) = (base, base);
        self.saved = base.index;
        self.durable = base.index;
        for (_, upto) in &mut self.unsynced {
            *upto = base.index;
        }
    }

    /// Returns the entries that have not been handed to the disk, or `None` if there are none.
    pub(crate) fn unsaved(&mut self) -> Option<Entries<C>> {
        self.seal_tail();
        (self.saved < self.last.index).then(|| self.share(self.saved.next(), usize::MAX))
    }

    /// Records that all entries have been handed to the disk, and are durable once `count` records are.
    pub(crate) fn saved(&mut self, count: PersistCount) {
        self.saved = self.last_index();
        self.unsynced.push_back((count, self.saved));
    }

    /// Records that the first `count` records are durable.
    pub(crate) fn synced(&mut self, count: PersistCount) {
        while let Some((_, upto)) = self.unsynced.pop_front_if(|(needed, _)| *needed <= count) {
            self.durable = self.durable.max(upto);
        }
    }

    /// Marks all entries as saved and durable, after they were read from the disk.
    pub(crate) fn recovered(&mut self) {
        self.saved = self.last_index();
        self.durable = self.saved;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use cluster::Members;

    use super::*;
    use crate::log::entry::Payload;
    use crate::mutants::Planted;

    fn voters() -> Configuration {
        Configuration::of(Members::first(3).expect("three members are valid").iter())
    }

    fn empty<C>() -> Log<C> {
        let members = Members::first(3).expect("three members are valid");
        Log::new(ConfigurationHistory::new(members, voters(), Planted::default()))
    }

    /// An operation on a log. Indexes are reduced modulo the valid range.
    #[derive(Clone, Debug)]
    enum Step {
        /// Pushes the given number of entries individually, after increasing the term by the second value.
        Push(usize, u64),
        /// Appends the given number of entries at once, after increasing the term by the second value.
        Extend(usize, u64),
        Save,
        Truncate(usize),
        Compact(usize),
        Restart(usize),
    }

    fn step() -> impl Strategy<Value = Step> {
        let many = prop_oneof![4 => 0..6_usize, 1 => 100..300_usize];
        prop_oneof![
            (many.clone(), 0..2_u64).prop_map(|(count, later)| Step::Push(count, later)),
            (many, 0..2_u64).prop_map(|(count, later)| Step::Extend(count, later)),
            Just(Step::Save),
            any::<usize>().prop_map(Step::Truncate),
            any::<usize>().prop_map(Step::Compact),
            any::<usize>().prop_map(Step::Restart),
        ]
    }

    /// A log, and the plain list that serves as its model.
    struct Pair {
        log: Log<u64>,
        /// All entries, including those before the base.
        plain: Vec<Entry<u64>>,
        value: u64,
        records: u64,
    }

    impl Pair {
        fn more(&mut self, count: usize, later: u64) -> Vec<Entry<u64>> {
            let term = Term::new(self.log.last().term.get().max(1) + later);
            let fresh = (0..count).map(|place| {
                self.value += 1;
                let index = self.log.last_index().plus(place).next();
                Entry { term, index, payload: Payload::Command(self.value) }
            });
            let fresh: Vec<_> = fresh.collect();
            self.plain.extend(fresh.iter().cloned());
            fresh
        }

        fn save(&mut self) {
            let unsaved = self.log.unsaved();
            let saved = self.log.saved_index().since(LogIndex::ZERO);
            assert!(unsaved.iter().flatten().eq(&self.plain[saved..]));
            assert_eq!(unsaved.is_some(), saved < self.plain.len());
            self.records += 1;
            self.log.saved(PersistCount(self.records));
        }

        fn take(&mut self, step: Step) {
            let base = self.log.base().index.since(LogIndex::ZERO);
            match step {
                Step::Push(count, later) => {
                    self.more(count, later).into_iter().for_each(|entry| self.log.push(entry));
                }
                Step::Extend(count, later) => {
                    let entries = self.more(count, later).into();
                    self.log.extend(entries);
                    self.save();
                }
                Step::Save => self.save(),
                Step::Truncate(place) => {
                    let keep = base + place % (self.plain.len() - base + 1);
                    self.plain.truncate(keep);
                    self.log.truncate_after(LogIndex::ZERO.plus(keep));
                }
                Step::Compact(place) => {
                    let saved = self.log.saved_index().since(LogIndex::ZERO);
                    let upto = base + place % (saved - base + 1);
                    self.log.compact(LogIndex::ZERO.plus(upto));
                    self.log.free_some();
                }
                Step::Restart(ahead) => {
                    let last = self.log.last();
                    let index = last.index.plus(1 + ahead % 3);
                    let base = Position { term: last.term.next(), index };
                    let since = (LogIndex::ZERO, Arc::new(voters()));
                    self.log.restart(base, since, false);
                    let base = Entry { term: last.term.next(), index, payload: Payload::Noop };
                    // Placeholders for the snapshot's entries, which this node has never seen.
                    self.plain.resize(index.since(LogIndex::ZERO), base);
                }
            }
        }

        fn compare(&self) {
            let Self { log, plain, .. } = self;
            let base = log.base().index.since(LogIndex::ZERO);
            assert_eq!(log.last_index().since(LogIndex::ZERO), plain.len());
            assert_eq!(log.last(), plain.last().map_or(Position::ZERO, Entry::position));
            assert_eq!(log.len(), plain.len() - base);
            assert!(log.runs.iter().all(|run| !run.is_empty()));
            for from in (0..plain.len() + 2).step_by(7).chain([base, plain.len()]) {
                let first = LogIndex::ZERO.plus(from).next();
                let held = |from: usize| plain.get(from).filter(|_| from >= base);
                assert_eq!(log.get(first), held(from), "{first}");
                for max in [0, 1, 5, 130, usize::MAX] {
                    let start = from.clamp(base, plain.len());
                    let expected = &plain[start..plain.len().min(start.saturating_add(max))];
                    assert!(log.slice(first, max).eq(expected), "{max} from {first} on");
                    let in_runs = expected.len() - log.tail.len().min(expected.len());
                    let shared = log.share(first, max);
                    assert!(shared.iter().eq(&expected[..shared.len()]));
                    assert!(shared.len() >= in_runs, "{max} from {first} on");
                }
            }
        }
    }

    proptest! {
        /// The log matches the model however it is split into runs, after any truncations, compactions and restarts.
        #[test]
        fn log_matches_a_plain_list_of_entries(steps in prop::collection::vec(step(), 1..40)) {
            let log = empty();
            let mut pair = Pair { log, plain: Vec::new(), value: 0, records: 0 };
            for step in steps {
                pair.take(step);
                pair.compare();
            }
        }
    }

    /// Compacted entries are freed as new entries arrive. A remaining entry retains only its own run.
    #[test]
    fn compacted_entries_are_freed_incrementally() {
        let mut log = empty();
        let more = |log: &mut Log<Arc<()>>, command: &Arc<()>| {
            for _ in 0..1_000 {
                let (term, index) = (Term::new(1), log.last_index().next());
                log.push(Entry { term, index, payload: Payload::Command(Arc::clone(command)) });
            }
            log.unsaved();
            log.saved(PersistCount(1));
            log.free_some();
        };
        let (early, late) = (Arc::new(()), Arc::new(()));
        more(&mut log, &early);
        log.compact(LogIndex::new(999));
        assert_eq!(Arc::strong_count(&early), 1 + 1_000, "compaction defers freeing");
        more(&mut log, &late);
        assert_eq!(Arc::strong_count(&early), 1 + 1_000 % 128);
    }
}
