//! Tests that the store conformance suite accepts a correct store and detects each of a set of planted bugs.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use cluster::PersistCount;
use cluster::store::conformance::{self, Broken, Checked, Promise, Subject};
use cluster::store::{OpenError, Opened, Store, StoreError};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Bug {
    None,
    /// A sync takes effect only at the next sync.
    AcksBeforeSync,
    LosesAll,
    LosesLastOfABatch,
    LosesLargeRecords,
    /// A crash loses the first unsynced record but keeps the later records.
    TearsHoles,
    Duplicates,
    ReversesBatches,
    Garbles,
    /// Opening returns a record that was never appended.
    Invents,
    ForgetsOneTooMany,
    ForgetsAll,
    /// `forget` counts the records that existed at opening twice.
    CountsTwice,
    ForgetsUnasked,
    RetriesAfterFailure,
    AppendsAfterFailure,
    RefusesLargeRecords,
    OpensOnce,
}

type Record = Vec<u8>;

/// The contents of an in-memory disk.
#[derive(Default)]
struct Platter {
    records: Vec<Record>,
    /// The number of old records that were discarded.
    dropped: usize,
    /// Records that the store has reported as durable but has not written yet.
    late: Vec<Record>,
    fails: bool,
    /// The total number of records each time the store was opened.
    openings: Vec<usize>,
}

struct Shelf {
    bug: Bug,
    platter: Arc<Mutex<Platter>>,
    waiting: Vec<Record>,
    poisoned: bool,
}

fn failed() -> StoreError {
    StoreError::Failed { because: "injected failure".to_owned() }
}

impl Shelf {
    fn platter(&self) -> MutexGuard<'_, Platter> {
        self.platter.lock().expect("the lock is not poisoned")
    }

    fn sound(&self) -> Result<(), StoreError> {
        if self.poisoned { Err(failed()) } else { Ok(()) }
    }
}

impl Store<Record> for Shelf {
    fn append(&mut self, mut record: Record) -> Result<(), StoreError> {
        if self.bug != Bug::AppendsAfterFailure {
            self.sound()?;
        }
        match self.bug {
            Bug::RefusesLargeRecords if record.len() > 1 << 20 => return Err(failed()),
            Bug::LosesLargeRecords if record.len() > 1 << 20 => return Ok(()),
            Bug::Garbles if record.len() > 1_000 => record[999] ^= 1,
            _ => {}
        }
        self.waiting.push(record);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        self.sound()?;
        let mut batch = std::mem::take(&mut self.waiting);
        let mut platter = self.platter();
        if platter.fails && !batch.is_empty() {
            platter.fails = false;
            drop(platter);
            self.poisoned = self.bug != Bug::RetriesAfterFailure;
            return Err(failed());
        }
        match self.bug {
            Bug::AcksBeforeSync => batch = std::mem::replace(&mut platter.late, batch),
            Bug::LosesAll => batch.clear(),
            Bug::LosesLastOfABatch if batch.len() > 1 => drop(batch.pop()),
            Bug::Duplicates if batch.len() > 1 => batch.push(batch[0].clone()),
            Bug::ReversesBatches => batch.reverse(),
            Bug::ForgetsUnasked if platter.records.len() > 100 => {
                platter.records.remove(0);
                platter.dropped += 1;
            }
            _ => {}
        }
        platter.records.extend(batch);
        Ok(())
    }

    fn forget(&mut self, before: PersistCount) -> Result<(), StoreError> {
        self.sound()?;
        let mut platter = self.platter();
        let older = usize::try_from(before.0).expect("a count").saturating_sub(1);
        let mut openings = platter.openings.iter().rev();
        let upto = match self.bug {
            Bug::ForgetsOneTooMany => openings.next().map(|base| base + older + 1),
            Bug::ForgetsAll => Some(usize::MAX),
            Bug::CountsTwice => openings.next().map(|base| 2 * base + older),
            _ => openings.next().map(|base| base + older),
        };
        let gone = upto.unwrap_or(0).saturating_sub(platter.dropped).min(platter.records.len());
        platter.records.drain(..gone);
        platter.dropped += gone;
        Ok(())
    }
}

impl Drop for Shelf {
    fn drop(&mut self) {
        if self.bug == Bug::TearsHoles && self.waiting.len() > 1 {
            let rest = self.waiting.drain(1..).collect::<Vec<_>>();
            self.platter().records.extend(rest);
        }
    }
}

/// A conformance subject whose stores all have the same bug.
struct Shelves {
    bug: Bug,
    platters: HashMap<u32, Arc<Mutex<Platter>>>,
    /// Whether sync failures can be injected.
    fail: bool,
}

impl Subject for Shelves {
    type Record = Record;
    type Store = Shelf;

    fn open(&mut self, place: u32) -> Opened<Shelf, Record> {
        let shared = Arc::clone(self.platters.entry(place).or_default());
        let mut platter = shared.lock().expect("the lock is not poisoned");
        if self.bug == Bug::OpensOnce && !platter.openings.is_empty() {
            return Err(OpenError::Failed { because: "it was open before".to_owned() });
        }
        platter.late.clear();
        if self.bug == Bug::Invents && platter.records.len() == 10 {
            platter.records.push(vec![0; 8]);
        }
        let count = platter.dropped + platter.records.len();
        platter.openings.push(count);
        let records = platter.records.clone();
        let platter = Arc::clone(&shared);
        Ok((Shelf { bug: self.bug, platter, waiting: Vec::new(), poisoned: false }, records))
    }

    fn record(&self, number: u64, bytes: usize) -> Record {
        conformance::bytes(number, bytes)
    }

    fn fail_next_sync(&mut self, place: u32) -> bool {
        if let Some(platter) = self.platters.get(&place) {
            platter.lock().expect("the lock is not poisoned").fails = self.fail;
        }
        self.fail
    }
}

fn run(bug: Bug, fail: bool) -> Result<Checked, Broken> {
    conformance::check(&mut Shelves { bug, platters: HashMap::new(), fail })
}

#[test]
fn correct_store_passes_the_conformance_suite() {
    let checked = run(Bug::None, true).expect("it is sound");
    assert!(checked.records > 1_000 && checked.openings > 100, "{checked:?}");
    assert_eq!(checked.failures, 4);
    // Without failure injection, the poison guarantee is not tested, and `failures` is zero.
    let checked = run(Bug::RetriesAfterFailure, false).expect("the bug is not exercised");
    assert_eq!(checked.failures, 0);
}

#[track_caller]
fn check(bug: Bug, promise: Promise) {
    let broken = run(bug, true).expect_err("it is broken");
    assert_eq!(broken.promise, promise, "{bug:?}: {broken}");
}

#[test]
fn conformance_suite_names_the_guarantee_that_each_planted_store_bug_violates() {
    check(Bug::AcksBeforeSync, Promise::Durability);
    check(Bug::LosesAll, Promise::Durability);
    check(Bug::LosesLastOfABatch, Promise::Durability);
    check(Bug::LosesLargeRecords, Promise::NoGap);
    check(Bug::TearsHoles, Promise::NoGap);
    check(Bug::Duplicates, Promise::Order);
    check(Bug::ReversesBatches, Promise::Order);
    check(Bug::Garbles, Promise::NothingInvented);
    check(Bug::Invents, Promise::NothingInvented);
    check(Bug::ForgetsOneTooMany, Promise::ForgettingKeeps);
    check(Bug::ForgetsAll, Promise::ForgettingKeeps);
    check(Bug::CountsTwice, Promise::ForgettingKeeps);
    check(Bug::ForgetsUnasked, Promise::Durability);
    check(Bug::RetriesAfterFailure, Promise::Poison);
    check(Bug::AppendsAfterFailure, Promise::Poison);
    check(Bug::RefusesLargeRecords, Promise::Service);
    check(Bug::OpensOnce, Promise::Service);
}

#[cfg(unix)]
mod files {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    use cluster::PersistCount;
    use cluster::store::{Journal, Store};

    const SEGMENT: &str = "segment-00000000000000000001";

    fn open(path: &Path) -> Journal<Vec<u8>> {
        Journal::open(path).expect("it opens").0
    }

    /// Waits until `journal` has failed, and returns the error message of a sync.
    fn failure(mut journal: Journal<Vec<u8>>) -> String {
        testkit::eventually("the change was not detected", || journal.check().err());
        journal.sync().expect_err("it has failed").to_string()
    }

    #[test]
    fn a_journal_fails_when_a_file_is_deleted_moved_replaced_or_truncated() {
        type Change = fn(&Path) -> std::io::Result<()>;
        let replace: Change = |path| {
            fs::copy(path.join(SEGMENT), path.join("copy"))?;
            fs::rename(path.join("copy"), path.join(SEGMENT))
        };
        let changes: [(Change, &str); 5] = [
            (|path| fs::remove_file(path.join(SEGMENT)), "1 was deleted or moved"),
            (|path| fs::remove_file(path.join("lock")), "lock was deleted or moved"),
            (|path| fs::rename(path, path.with_extension("moved")), "was deleted or moved"),
            (replace, "1 was replaced"),
            (|path| fs::write(path.join(SEGMENT), ""), "1 was truncated"),
        ];
        let changed = changes.map(|(change, expected)| {
            let directory = tempfile::tempdir().expect("a directory");
            let journal = open(&directory.path().join("journal"));
            change(&directory.path().join("journal")).expect("it is changed");
            (journal, expected, directory)
        });
        for (journal, expected, _directory) in changed {
            let failure = failure(journal);
            assert!(failure.contains(expected), "{failure}");
        }
    }

    #[test]
    fn journal_watches_new_segments_and_ignores_compacted_segments() {
        let directory = tempfile::tempdir().expect("a directory");
        let (mut journal, mut count) = (open(directory.path()), 0);
        while directory.path().join(SEGMENT).exists() {
            count += 1;
            journal.append(vec![1; 256 << 10]).expect("it is taken");
            journal.sync().expect("it is synced");
            journal.forget(PersistCount(count)).expect("it is taken");
        }
        let second = "segment-00000000000000000002";
        fs::remove_file(directory.path().join(second)).expect("it is there");
        let failure = failure(journal);
        assert!(failure.contains(second), "{failure}");
    }

    #[test]
    fn new_and_existing_journals_get_owner_only_permissions() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("journal");
        for _ in 0..2 {
            drop(open(&path));
            for path in [path.join(SEGMENT), path.join("lock"), path.clone()] {
                let mode = path.metadata().expect("it is there").permissions().mode();
                assert_eq!(mode & 0o077, 0, "{}", path.display());
                fs::set_permissions(path, fs::Permissions::from_mode(mode | 0o044)).expect("set");
            }
        }
    }
}
