//! Reference-counted sequences of entries, which the log, messages and disk records share without copying.
//!
//! Entries that were proposed together are grouped into *runs* of one allocation each. Passing on a run, or a part of a
//! run, only increments a reference count:
//!
//! ```text
//!              ┌ run ─────────┐┌ run ────────────────┐┌ run ─┐
//!   the log    │ i1  i2  i3   ││ i4  i5  i6  i7  i8  ││ i9   │
//!              └──────────────┘└─────────────────────┘└──────┘
//!   an append                        ╰── i6  i7  i8  ── i9 ╯
//! ```
//! A whole run stays allocated while any of its entries is in use, so runs are kept short.

use std::hash::{Hash, Hasher};
use std::iter::Flatten;
use std::ops::{Deref, Range};
use std::sync::Arc;
use std::{fmt, slice};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Entry, LogIndex, Position, Term};

/// The maximum number of entries in a run, which bounds the memory that a single live entry can retain.
pub(crate) const RUN_MAX: usize = 128;

/// A non-empty range of entries within one shared allocation.
pub(crate) struct Run<C> {
    /// The index of the first entry, cached because it is read often.
    first: LogIndex,
    chunk: Arc<[Entry<C>]>,
    start: u32,
    end: u32,
}

impl<C> Run<C> {
    /// Creates a run that covers all of `chunk`, which must not be empty.
    fn of(chunk: Arc<[Entry<C>]>) -> Self {
        Self { first: chunk[0].index, start: 0, end: chunk.len() as u32, chunk }
    }

    /// Returns the entries in the given range, which must not be empty.
    pub(crate) fn part(&self, places: Range<usize>) -> Self {
        let (start, end) = (self.start + places.start as u32, self.start + places.end as u32);
        debug_assert!(start < end && end <= self.end, "the range is non-empty and within the run");
        let first = self.chunk[start as usize].index;
        Self { first, chunk: Arc::clone(&self.chunk), start, end }
    }

    pub(crate) fn first_index(&self) -> LogIndex {
        self.first
    }

    /// Returns the index after the last entry, assuming that the entries are consecutive.
    pub(crate) fn end_index(&self) -> LogIndex {
        self.first.plus(self.len())
    }

    pub(crate) fn len(&self) -> usize {
        (self.end - self.start) as usize
    }
}

impl<C> Deref for Run<C> {
    type Target = [Entry<C>];

    fn deref(&self) -> &[Entry<C>] {
        &self.chunk[self.start as usize..self.end as usize]
    }
}

impl<C> Clone for Run<C> {
    fn clone(&self) -> Self {
        Self { first: self.first, chunk: Arc::clone(&self.chunk), start: self.start, end: self.end }
    }
}

impl<C: fmt::Debug> fmt::Debug for Run<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl<'a, C> IntoIterator for &'a Run<C> {
    type Item = &'a Entry<C>;
    type IntoIter = slice::Iter<'a, Entry<C>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<C> From<Entry<C>> for Run<C> {
    fn from(entry: Entry<C>) -> Self {
        Self { first: entry.index, start: 0, end: 1, chunk: std::iter::once(entry).collect() }
    }
}

/// Drains `entries` into runs. The vector keeps its capacity.
pub(crate) fn runs_of<C>(entries: &mut Vec<Entry<C>>) -> impl Iterator<Item = Run<C>> {
    let mut rest = entries.drain(..);
    std::iter::from_fn(move || {
        let chunk: Arc<[_]> =
            rest.by_ref().take(platform::limit("entries per run", RUN_MAX, 1..=8)).collect();
        (!chunk.is_empty()).then(|| Run::of(chunk))
    })
}

/// Returns the runs and ranges that cover `count` entries of `runs`, after skipping `skip` entries.
pub(crate) fn parts<C>(runs: &[Run<C>], skip: usize, count: usize) -> Parts<'_, C> {
    Parts { runs: runs.iter(), skip, left: count }
}

/// The iterator returned by [`parts`]. It is hand-written for speed, because reading a single run is a hot path.
pub(crate) struct Parts<'a, C> {
    runs: slice::Iter<'a, Run<C>>,
    skip: usize,
    left: usize,
}

impl<'a, C> Iterator for Parts<'a, C> {
    type Item = (&'a Run<C>, Range<usize>);

    fn next(&mut self) -> Option<Self::Item> {
        while self.left > 0 {
            let run = self.runs.next()?;
            let start = run.len().min(self.skip);
            let end = run.len().min(start.saturating_add(self.left));
            self.skip -= start;
            self.left -= end - start;
            if start < end {
                return Some((run, start..end));
            }
        }
        None
    }
}

impl<C> Clone for Parts<'_, C> {
    fn clone(&self) -> Self {
        Self { runs: self.runs.clone(), ..*self }
    }
}

/// A sequence of consecutive entries. Clones and subsequences are cheap, because they share the entries.
///
/// The value is serialized, hashed and printed as a plain list of entries.
pub struct Entries<C>(Runs<C>);

enum Runs<C> {
    None,
    /// The common case of a small batch, which needs no extra allocation.
    One(Run<C>),
    Many(Arc<[Run<C>]>),
}

impl<C> Entries<C> {
    /// Returns `true` if these entries may follow `prev` in the log of a node in `term`. The indexes must be
    /// consecutive, and the terms must neither decrease nor exceed `term`.
    pub(crate) fn follow(&self, prev: Position, term: Term) -> bool {
        let mut before = prev;
        self.all(|entry| {
            let follows = entry.index == before.index.next()
                && entry.index > before.index
                && entry.term >= before.term
                && entry.term > Term::ZERO;
            before = entry.position();
            follows
        }) && before.term <= term
    }

    /// Creates an empty sequence.
    pub fn new() -> Self {
        Self(Runs::None)
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.runs().iter().map(Run::len).sum()
    }

    /// Returns `true` if there are no entries.
    pub fn is_empty(&self) -> bool {
        self.runs().is_empty()
    }

    /// Returns the first entry, if any.
    pub fn first(&self) -> Option<&Entry<C>> {
        self.runs().first()?.first()
    }

    /// Returns the last entry, if any.
    pub fn last(&self) -> Option<&Entry<C>> {
        self.runs().last()?.last()
    }

    /// Returns an iterator over the entries, in order.
    pub fn iter(&self) -> EntriesIter<'_, C> {
        EntriesIter(self.runs().iter().flatten())
    }

    /// Returns `true` if `test` accepts every entry, stopping at the first rejection. Faster than `Iterator::all`,
    /// which must handle starting in the middle of a run.
    pub(crate) fn all(&self, mut test: impl FnMut(&Entry<C>) -> bool) -> bool {
        self.runs().iter().all(|run| run.iter().all(&mut test))
    }

    /// Returns all entries except the first `count`, without copying them.
    #[must_use]
    pub fn skip(self, count: usize) -> Self {
        if count == 0 { self } else { Self::of(parts(self.runs(), count, usize::MAX)) }
    }

    pub(crate) fn of<'a>(parts: impl Iterator<Item = (&'a Run<C>, Range<usize>)>) -> Self
    where
        C: 'a,
    {
        Self::of_runs(parts.map(|(run, places)| run.part(places)))
    }

    fn of_runs(mut runs: impl Iterator<Item = Run<C>>) -> Self {
        let Some(first) = runs.next() else { return Self::new() };
        match runs.next() {
            None => Self(Runs::One(first)),
            Some(second) => Self(Runs::Many([first, second].into_iter().chain(runs).collect())),
        }
    }

    fn runs(&self) -> &[Run<C>] {
        match &self.0 {
            Runs::None => &[],
            Runs::One(run) => slice::from_ref(run),
            Runs::Many(runs) => runs,
        }
    }

    pub(crate) fn append_to(self, runs: &mut Vec<Run<C>>) {
        match self.0 {
            Runs::None => {}
            Runs::One(run) => runs.push(run),
            Runs::Many(more) => runs.extend_from_slice(&more),
        }
    }
}

/// An iterator over the entries of an [`Entries`], in order.
#[derive(Clone)]
pub struct EntriesIter<'a, C>(Flatten<slice::Iter<'a, Run<C>>>);

impl<'a, C> Iterator for EntriesIter<'a, C> {
    type Item = &'a Entry<C>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next()
    }

    fn fold<B, F: FnMut(B, Self::Item) -> B>(self, init: B, f: F) -> B {
        self.0.fold(init, f)
    }
}

impl<'a, C> IntoIterator for &'a Entries<C> {
    type Item = &'a Entry<C>;
    type IntoIter = EntriesIter<'a, C>;

    fn into_iter(self) -> EntriesIter<'a, C> {
        self.iter()
    }
}

impl<C> From<Run<C>> for Entries<C> {
    fn from(run: Run<C>) -> Self {
        Self(Runs::One(run))
    }
}

impl<C> From<Vec<Entry<C>>> for Entries<C> {
    fn from(mut entries: Vec<Entry<C>>) -> Self {
        Self::of_runs(runs_of(&mut entries))
    }
}

impl<C> FromIterator<Entry<C>> for Entries<C> {
    fn from_iter<I: IntoIterator<Item = Entry<C>>>(entries: I) -> Self {
        entries.into_iter().collect::<Vec<_>>().into()
    }
}

impl<C> Default for Entries<C> {
    fn default() -> Self {
        Self::new()
    }
}

impl<C> Clone for Entries<C> {
    fn clone(&self) -> Self {
        Self(match &self.0 {
            Runs::None => Runs::None,
            Runs::One(run) => Runs::One(run.clone()),
            Runs::Many(runs) => Runs::Many(Arc::clone(runs)),
        })
    }
}

impl<C: fmt::Debug> fmt::Debug for Entries<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self).finish()
    }
}

impl<C: Hash> Hash for Entries<C> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.len());
        self.iter().for_each(|entry| entry.hash(state));
    }
}

impl<C: PartialEq> PartialEq for Entries<C> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other)
    }
}

impl<C: Eq> Eq for Entries<C> {}

impl<C: Serialize> Serialize for Entries<C> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeSeq;
        let mut list = serializer.serialize_seq(Some(self.len()))?;
        self.iter().try_for_each(|entry| list.serialize_element(entry))?;
        list.end()
    }
}

impl<'de, C: Deserialize<'de>> Deserialize<'de> for Entries<C> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Payload;

    #[test]
    fn entries_follow_only_with_consecutive_indexes_and_ordered_terms() {
        let entry = |(index, term)| Entry::<()> {
            index: LogIndex::new(index),
            term: Term::new(term),
            payload: Payload::Noop,
        };
        for (prev, next, follows) in [
            ((4, 2), (5, 2), true),
            ((4, 2), (5, 3), true),
            ((4, 2), (5, 4), false),
            ((4, 2), (5, 1), false),
            ((4, 2), (6, 2), false),
            ((0, 0), (1, 0), false),
            ((u64::MAX, 2), (u64::MAX, 2), false),
        ] {
            let found =
                Entries::from(vec![entry(next)]).follow(entry(prev).position(), Term::new(3));
            assert_eq!(found, follows, "{next:?} after {prev:?}");
        }
    }
}
