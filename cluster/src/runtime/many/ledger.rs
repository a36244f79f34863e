//! Tracks the owner of each record in the shared log, and the records that are still live.

use std::collections::{BTreeSet, VecDeque};

use super::mutants::{Mutant, Planted};
use super::{GroupId, Record, Tagged};
use crate::PersistCount;

/// The position of a record in the shared log, starting at 1 for the first record found at boot.
type Position = u64;

/// The bookkeeping for a log that many groups share.
///
/// Each group counts only its own records since boot, whereas the runtime counts the records of all groups. A group's
/// live records are always a suffix of its writes, so its `k`-th record is located by counting back from the end.
pub(super) struct Ledger<R> {
    /// The records of each group, by group index.
    accounts: Vec<GroupRecords<R>>,
    /// The number of records on the disk at boot.
    before_boot: u64,
    /// The position of the last written record.
    written: Position,
    /// The position of the last durable record.
    durable: Position,
    /// The group index of each record after `durable`, in order. `None` marks a copy.
    unsynced: VecDeque<Option<usize>>,
    /// The oldest position that each group retains. Invariant: contains exactly the `pin` of each group.
    pins: BTreeSet<(Position, usize)>,
    /// The groups whose copies are not yet durable, each with the position of its last copy.
    copying: VecDeque<(Position, usize)>,
    /// The total number of live records across all groups.
    needed: u64,
    copied: u64,
    /// The position before which the disk has already been allowed to drop records.
    released: Position,
    planted: Planted,
}

struct GroupRecords<R> {
    group: GroupId,
    /// The records that the group needs to boot, with their positions, in ascending order. Invariant: contains every
    /// record that the group has written and not discarded.
    needed: VecDeque<(Position, R)>,
    /// The number of records that the group has written since boot.
    persisted: u64,
    /// The number of records written since boot that are durable.
    durable: u64,
    /// The position of the first original record, while the copies are not yet all durable.
    originals: Option<Position>,
}

impl<R> GroupRecords<R> {
    /// Returns the position of the oldest record that must be retained for this group.
    fn pin(&self) -> Option<Position> {
        self.originals.or_else(|| self.needed.front().map(|&(position, _)| position))
    }
}

// Recovery.
impl<R: Clone> Ledger<R> {
    /// Rebuilds the ledger from the `records` on disk. `groups` must be in ascending order.
    ///
    /// # Errors
    /// Returns the index of the invalid record and a description of the problem.
    pub(super) fn recover(
        groups: impl Iterator<Item = GroupId>,
        records: Vec<Record<R>>,
        planted: Planted,
    ) -> Result<Self, (usize, String)> {
        let before_boot = records.len() as u64;
        let mut drafts: Vec<Draft<R>> = groups.map(Draft::new).collect();
        for (place, record) in records.into_iter().enumerate() {
            let group = match &record {
                Record::Own(record) | Record::Copy { record, .. } => record.group,
            };
            let Ok(draft) = drafts.binary_search_by_key(&group, |draft| draft.group) else {
                return Err((place, format!("a record of {group}, expected a configured group")));
            };
            let taken = drafts[draft].take(place as u64 + 1, record);
            taken.map_err(|problem| (place, format!("{group}: {problem}")))?;
        }
        let mut ledger = Self {
            accounts: Vec::with_capacity(drafts.len()),
            before_boot,
            written: before_boot,
            durable: before_boot,
            unsynced: VecDeque::new(),
            pins: BTreeSet::new(),
            copying: VecDeque::new(),
            needed: 0,
            copied: 0,
            // At least 1, because there is nothing to release before the first record.
            released: before_boot.max(1),
            planted,
        };
        for draft in drafts {
            let (place, account) = (ledger.accounts.len(), draft.finish()?);
            ledger.needed += account.needed.len() as u64;
            ledger.pins.extend(account.pin().map(|position| (position, place)));
            ledger.accounts.push(account);
        }
        Ok(ledger)
    }

    /// Returns the live records of the group at index `place`, oldest first.
    pub(super) fn needed_by(&self, place: usize) -> impl Iterator<Item = &R> {
        self.accounts[place].needed.iter().map(|(_, record)| record)
    }

    /// Converts `index` among a group's live records into a zero-based index in the shared log.
    pub(super) fn position(&self, place: usize, index: usize) -> usize {
        let found = self.accounts[place].needed.get(index);
        found.map_or(index, |&(position, _)| position as usize - 1)
    }
}

/// A group's records during recovery.
struct Draft<R> {
    group: GroupId,
    needed: VecDeque<(Position, R)>,
    /// The copies read so far. They are ignored unless the set is complete.
    copies: VecDeque<(Position, R)>,
    /// The `(part, of)` of the next copy, unless that copy starts a new set.
    next: (u32, u32),
}

impl<R> Draft<R> {
    fn new(group: GroupId) -> Self {
        Self { group, needed: VecDeque::new(), copies: VecDeque::new(), next: (1, 1) }
    }

    fn take(&mut self, position: Position, record: Record<R>) -> Result<(), String> {
        match record {
            Record::Own(Tagged { body, .. }) => {
                // Any pending copies are from a set that a crash interrupted.
                self.copies.clear();
                self.needed.push_back((position, body));
            }
            Record::Copy { record, part, of } => {
                if part == 1 {
                    self.copies.clear();
                }
                // The log may start in the middle of a set of copies if the preceding records were dropped.
                let begins = part == 1 || (self.copies.is_empty() && self.needed.is_empty());
                if part == 0 || part > of || !(begins || self.next == (part, of)) {
                    return Err(format!("copy {part} of {of}, expected {:?}", self.next));
                }
                self.copies.push_back((position, record.body));
                self.next = (part + 1, of);
                if part == of {
                    self.needed = std::mem::take(&mut self.copies);
                }
            }
        }
        Ok(())
    }

    fn finish(self) -> Result<GroupRecords<R>, (usize, String)> {
        let Self { group, needed, copies, .. } = self;
        if let (true, Some(&(position, _))) = (needed.is_empty(), copies.front()) {
            let problem = format!("{group}: some copies, expected all of them or the originals");
            return Err((position as usize - 1, problem));
        }
        Ok(GroupRecords { group, needed, persisted: 0, durable: 0, originals: None })
    }
}

// Normal operation.
impl<R: Clone> Ledger<R> {
    /// Records that the group at index `place` has appended `record` to the log.
    pub(super) fn wrote(&mut self, place: usize, record: R) {
        self.written += 1;
        self.needed += 1;
        self.unsynced.push_back(Some(place));
        let position = self.written;
        self.change(place, |account| {
            account.persisted += 1;
            account.needed.push_back((position, record));
        });
    }

    /// Marks the first `upto` records written since boot as durable. Returns the indexes of the groups whose durable
    /// count has increased, in ascending order.
    pub(super) fn synced(&mut self, upto: PersistCount) -> Vec<usize> {
        let durable = (self.before_boot + upto.0).clamp(self.durable, self.written);
        let fresh = (durable - self.durable) as usize;
        self.durable = durable;
        let mut owners = Vec::new();
        for place in self.unsynced.drain(..fresh).flatten() {
            self.accounts[place].durable += 1;
            if owners.last() != Some(&place) {
                owners.push(place);
            }
        }
        owners.sort_unstable();
        owners.dedup();
        while let Some((_, place)) = self.copying.pop_front_if(|(last, _)| *last <= durable) {
            self.change(place, |account| account.originals = None);
        }
        owners
    }

    /// Returns the number of durable records that the group at index `place` has written since boot.
    pub(super) fn durable(&self, place: usize) -> PersistCount {
        PersistCount(self.accounts[place].durable)
    }

    /// Returns `true` if all records of the group at index `place` are durable.
    pub(super) fn is_settled(&self, place: usize) -> bool {
        let account = &self.accounts[place];
        account.durable == account.persisted
    }

    /// Discards the records of the group at index `place` that are older than its record `before`, counted since boot.
    /// Records that are not yet durable are always kept.
    pub(super) fn forget(&mut self, place: usize, before: PersistCount) {
        if before.0 == 0 {
            return;
        }
        let dropped = self.change(place, |account| {
            let unsynced = account.persisted - account.durable;
            let kept = (account.persisted + 1).saturating_sub(before.0).max(unsynced);
            let dropped = account.needed.len().saturating_sub(kept as usize);
            account.needed.drain(..dropped);
            dropped
        });
        self.needed -= dropped as u64;
    }

    /// Copies the live records of each group that retains too much of the log, by calling `write`. See the [module
    /// documentation](super) for the threshold.
    pub(super) fn copy_stragglers(&mut self, spare: u64, mut write: impl FnMut(Record<R>)) {
        let most = (2 * self.needed).saturating_add(spare);
        let first = (self.written + 1).saturating_sub(most);
        let far = self.pins.range(..(first, 0)).map(|&(_, place)| place);
        let idle = |&place: &usize| self.accounts[place].originals.is_none();
        for place in far.filter(idle).collect::<Vec<_>>() {
            self.copy(place, &mut write);
        }
    }

    fn copy(&mut self, place: usize, write: &mut impl FnMut(Record<R>)) {
        let keeps = !self.planted.is(Mutant::LetsGoBeforeCopied);
        let mut written = self.written;
        let of = self.change(place, |account| {
            account.originals = account.pin().filter(|_| keeps);
            let of = account.needed.len() as u32;
            for (part, (position, record)) in (1..).zip(&mut account.needed) {
                written += 1;
                *position = written;
                let record = Tagged { group: account.group, body: record.clone() };
                write(Record::Copy { record, part, of });
            }
            of
        });
        self.copied += u64::from(of);
        self.unsynced.extend((0..of).map(|_| None));
        self.written = written;
        self.copying.push_back((written, place));
    }

    /// Returns the oldest record that the disk must keep, if that record has advanced since the last call.
    pub(super) fn release(&mut self) -> Option<PersistCount> {
        let for_all = self.planted.is(Mutant::ForgetsForAll);
        let oldest = if for_all { self.pins.last() } else { self.pins.first() };
        let &(oldest, _) = oldest?;
        let is_safe = oldest <= self.durable || self.planted.is(Mutant::LetsGoBeforeCopied);
        let is_news = oldest > self.released && is_safe;
        is_news.then(|| {
            self.released = oldest;
            PersistCount(oldest - self.before_boot)
        })
    }

    /// Returns the total number of live records.
    pub(super) fn needed(&self) -> u64 {
        self.needed
    }

    /// Returns the number of copies written since boot.
    pub(super) fn copied(&self) -> u64 {
        self.copied
    }

    /// Applies `change` to the group at index `place` and updates `pins`.
    fn change<T>(&mut self, place: usize, change: impl FnOnce(&mut GroupRecords<R>) -> T) -> T {
        let account = &mut self.accounts[place];
        let before = account.pin();
        let result = change(account);
        let after = account.pin();
        if before != after {
            if let Some(position) = before {
                self.pins.remove(&(position, place));
            }
            self.pins.extend(after.map(|position| (position, place)));
        }
        result
    }
}
