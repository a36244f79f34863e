//! A conformance test suite for custom [`Store`] implementations.
//!
//! Implement [`Subject`] to open the store, and call [`check`] in a test. Each check uses a separate store, and
//! compares the records returned on reopening with the records that were appended, synced and forgotten. The suite
//! covers more if the subject can inject faults ([`Subject::cut_power`], [`Subject::fail_next_sync`]). [`Checked`]
//! reports the coverage.
#![cfg_attr(feature = "journal", doc = "```no_run")]
#![cfg_attr(not(feature = "journal"), doc = "```ignore")]
//! use cluster::store::conformance::{self, Subject};
//! use cluster::store::{Journal, Opened};
//!
//! /// Journals in a directory that goes away.
//! struct Journals(tempfile::TempDir);
//!
//! impl Subject for Journals {
//!     type Record = Vec<u8>;
//!     type Store = Journal<Vec<u8>>;
//!
//!     fn open(&mut self, place: u32) -> Opened<Self::Store, Vec<u8>> {
//!         Journal::open(self.0.path().join(place.to_string()))
//!     }
//!
//!     fn record(&self, number: u64, bytes: usize) -> Vec<u8> {
//!         conformance::bytes(number, bytes)
//!     }
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let checked = conformance::check(&mut Journals(tempfile::TempDir::new()?))?;
//! assert!(checked.openings > 50);
//! # Ok(())
//! # }
//! ```

use std::fmt::Debug;

use crate::runtime::store::{OpenError, Opened, Store, StoreError};
use crate::{PersistCount, Rng};

/// A factory for the stores under test.
pub trait Subject {
    /// The record type.
    type Record: Clone + PartialEq + Debug;
    /// The store type.
    type Store: Store<Self::Record>;

    /// Opens the store identified by `place`, and creates it on first use.
    ///
    /// The suite never opens a store that is already open.
    fn open(&mut self, place: u32) -> Opened<Self::Store, Self::Record>;

    /// Returns a record of about `bytes` bytes, if the record type allows that size.
    ///
    /// Records with different `number`s must not be equal.
    fn record(&self, number: u64, bytes: usize) -> Self::Record;

    /// Simulates a power loss, in which the store at `place` loses some or all unsynced data.
    ///
    /// This method is called while the store is not open. The default implementation does nothing, which models a
    /// process crash.
    fn cut_power(&mut self, _place: u32) {}

    /// Makes the next sync of the store at `place` fail, provided that there is data to sync.
    ///
    /// Returns `false` if this is not supported, which is the default. Guarantee 6 is then not tested.
    fn fail_next_sync(&mut self, _place: u32) -> bool {
        false
    }
}

/// A guarantee of a [`Store`], numbered as in the documentation of that trait.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Promise {
    /// Guarantee 1: records that were synced, or returned when the store was opened, are never lost.
    Durability,
    /// Guarantee 2: records are returned in order, without duplicates.
    Order,
    /// Guarantee 3: no record is missing between two returned records.
    NoGap,
    /// Guarantee 4: only appended records are returned.
    NothingInvented,
    /// Guarantee 5: forgetting keeps the records that are still needed.
    ForgettingKeeps,
    /// Guarantee 6: after a failure, the store accepts no more writes.
    Poison,
    /// Basic operation, in addition to the six guarantees: a call that should succeed does not fail.
    Service,
}

/// A violation of a store guarantee.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{promise:?}, in {check}: {what}")]
pub struct Broken {
    /// The violated guarantee.
    pub promise: Promise,
    /// The name of the check that found the violation.
    pub check: &'static str,
    /// The observed and the expected behaviour.
    pub what: String,
}

/// Statistics of a successful run of the suite.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Checked {
    /// The number of records appended.
    pub records: u64,
    /// The number of times that a store was opened.
    pub openings: u64,
    /// The number of injected sync failures. Zero if the subject cannot inject them.
    pub failures: u64,
}

/// Returns `bytes` bytes (at least eight) that are unique to `number`, for subjects that store raw bytes.
pub fn bytes(number: u64, bytes: usize) -> Vec<u8> {
    number.to_le_bytes().into_iter().cycle().take(bytes.max(8)).collect()
}

/// A check of the suite. Each check runs on a separate store.
type Check<S> = fn(&mut Bench<'_, S>) -> Result<(), Failure>;

/// Runs all checks.
///
/// # Errors
/// Returns [`Broken`] for the first violated guarantee.
pub fn check<S: Subject>(subject: &mut S) -> Result<Checked, Broken> {
    let fixed: [(&'static str, Check<S>); 6] = [
        ("an empty store", empty),
        ("batches of many sizes", batches),
        ("a crash between syncs", deaths),
        ("forgetting", forgetting),
        ("large records", large),
        ("a failed sync", failure),
    ];
    let random = (0..RANDOM_RUNS).map(|_| ("a random run", random as Check<S>));
    let mut checked = Checked::default();
    for (place, (check, run)) in (0..).zip(fixed.into_iter().chain(random)) {
        let mut bench = Bench {
            subject,
            place,
            store: None,
            appended: Vec::new(),
            durable: 0,
            needed: None,
            base: 0,
            next: u64::from(place) << 32,
            checked: &mut checked,
        };
        run(&mut bench).map_err(|Failure { promise, what }| Broken { promise, check, what })?;
    }
    Ok(checked)
}

const RANDOM_RUNS: u32 = 12;
const RANDOM_STEPS: u32 = 80;

fn empty<S: Subject>(bench: &mut Bench<'_, S>) -> Result<(), Failure> {
    bench.open()?;
    bench.sync()?;
    bench.reopen(Death::Power)?;
    bench.reopen(Death::Process)
}

/// Syncs batches of zero, one and many records, and reopens the store after each batch.
fn batches<S: Subject>(bench: &mut Bench<'_, S>) -> Result<(), Failure> {
    bench.open()?;
    for count in [1, 0, 2, 7, 100] {
        bench.append(count, 40)?;
        bench.sync()?;
        bench.sync()?;
        bench.reopen(Death::Power)?;
    }
    bench.reopen(Death::Process)
}

/// Checks that a crash loses at most a suffix of the unsynced records.
fn deaths<S: Subject>(bench: &mut Bench<'_, S>) -> Result<(), Failure> {
    bench.open()?;
    for death in [Death::Process, Death::Power, Death::Power, Death::Process] {
        bench.append(5, 300)?;
        bench.sync()?;
        bench.append(5, 3_000)?;
        bench.reopen(death)?;
    }
    Ok(())
}

/// Checks that record numbers restart when the store is reopened, and that `forget` keeps the given record.
fn forgetting<S: Subject>(bench: &mut Bench<'_, S>) -> Result<(), Failure> {
    bench.open()?;
    for before in [1, 2, 6, 10, 10] {
        bench.append(10, 700)?;
        bench.sync()?;
        bench.forget(before)?;
        bench.append(3, 700)?;
        bench.sync()?;
        bench.reopen(Death::Power)?;
    }
    bench.append(2, 10)?;
    bench.sync()?;
    // Forget with a decreasing number. Record 1 may already be gone, but record 2 must remain.
    bench.forget(2)?;
    bench.forget(1)?;
    bench.reopen(Death::Process)
}

fn large<S: Subject>(bench: &mut Bench<'_, S>) -> Result<(), Failure> {
    bench.open()?;
    for bytes in [64 << 10, (1 << 20) - 1, 5 << 20] {
        bench.append(1, 9)?;
        bench.append(2, bytes)?;
        bench.append(1, 9)?;
        bench.sync()?;
        bench.reopen(Death::Power)?;
    }
    Ok(())
}

/// Checks that all operations fail after a failed sync, and succeed again once the store is reopened.
fn failure<S: Subject>(bench: &mut Bench<'_, S>) -> Result<(), Failure> {
    bench.open()?;
    for round in 0..4 {
        bench.append(4, 100)?;
        bench.sync()?;
        bench.append(4, 100)?;
        if !bench.subject.fail_next_sync(bench.place) {
            return Ok(());
        }
        bench.checked.failures += 1;
        bench.refuses("the sync that fails", |store, _| store.sync())?;
        if round % 2 == 0 {
            bench.refuses("a sync after a failed sync", |store, _| store.sync())?;
        }
        bench.refuses("an append after a failed sync", |store, record| store.append(record))?;
        bench.refuses("a sync after a rejected append", |store, _| store.sync())?;
        bench.reopen(if round < 2 { Death::Power } else { Death::Process })?;
    }
    Ok(())
}

fn random<S: Subject>(bench: &mut Bench<'_, S>) -> Result<(), Failure> {
    let mut rng = Rng::from_seed(u64::from(bench.place));
    bench.open()?;
    for _ in 0..RANDOM_STEPS {
        match rng.below(10) {
            0..4 => {
                let bytes = if rng.below(8) == 0 { 9_000 } else { 60 };
                bench.append(1 + rng.below(6), bytes)?;
            }
            4..7 => bench.sync()?,
            7 => bench.reopen(Death::Power)?,
            8 => bench.reopen(Death::Process)?,
            _ => {
                let durable = (bench.durable - bench.base) as u64;
                if durable > 0 {
                    bench.forget(1 + rng.below(durable))?;
                }
            }
        }
    }
    bench.reopen(Death::Power)
}

/// The kind of crash that precedes reopening a store.
#[derive(Clone, Copy, Debug)]
enum Death {
    Process,
    Power,
}

struct Failure {
    promise: Promise,
    what: String,
}

fn broken<T>(promise: Promise, what: String) -> Result<T, Failure> {
    Err(Failure { promise, what })
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Self {
        Self { promise: Promise::Service, what: format!("opening failed: {error}") }
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self { promise: Promise::Service, what: error.to_string() }
    }
}

/// A store under test, together with a model of its expected contents.
struct Bench<'a, S: Subject> {
    subject: &'a mut S,
    place: u32,
    store: Option<S::Store>,
    /// All appended records in order, except those lost in a crash.
    appended: Vec<S::Record>,
    /// The number of durable records in `appended`.
    durable: usize,
    /// The index in `appended` of the first record that must be kept, if `forget` has been called.
    needed: Option<usize>,
    /// The length of `appended` when the store was last opened.
    base: usize,
    next: u64,
    checked: &'a mut Checked,
}

impl<S: Subject> Bench<'_, S> {
    fn store(&mut self) -> &mut S::Store {
        self.store.as_mut().expect("every check opens its store first")
    }

    fn make(&mut self, bytes: usize) -> S::Record {
        self.next += 1;
        self.subject.record(self.next, bytes)
    }

    fn append(&mut self, count: u64, bytes: usize) -> Result<(), Failure> {
        for _ in 0..count {
            let record = self.make(bytes);
            self.appended.push(record.clone());
            self.checked.records += 1;
            self.store().append(record)?;
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Failure> {
        self.store().sync()?;
        self.durable = self.appended.len();
        Ok(())
    }

    fn forget(&mut self, before: u64) -> Result<(), Failure> {
        self.store().forget(PersistCount(before))?;
        self.needed = self.needed.max(Some(self.base + before as usize - 1));
        Ok(())
    }

    /// Checks that `act` fails.
    fn refuses(
        &mut self,
        what: &str,
        act: impl FnOnce(&mut S::Store, S::Record) -> Result<(), StoreError>,
    ) -> Result<(), Failure> {
        // The store should reject the record. If the store accepts it, the record must not be reported as invented.
        let record = self.make(50);
        self.appended.push(record.clone());
        match act(self.store(), record) {
            Err(_) => {
                self.appended.pop();
                Ok(())
            }
            Ok(()) => broken(Promise::Poison, format!("{what} succeeds, expected an error")),
        }
    }

    fn reopen(&mut self, death: Death) -> Result<(), Failure> {
        self.store = None;
        if let Death::Power = death {
            self.subject.cut_power(self.place);
        }
        self.open()
    }

    fn open(&mut self) -> Result<(), Failure> {
        self.checked.openings += 1;
        let (store, records) = self.subject.open(self.place)?;
        self.store = Some(store);
        let end = self.compare(&records)?;
        self.appended.truncate(end);
        self.durable = end;
        self.base = end;
        Ok(())
    }

    /// Compares the records returned by `open` with the model. Returns the index in `appended` after the last returned
    /// record.
    fn compare(&self, records: &[S::Record]) -> Result<usize, Failure> {
        let mut places = Vec::with_capacity(records.len());
        for (nth, record) in records.iter().enumerate() {
            let Some(place) = self.appended.iter().position(|it| it == record) else {
                let what = format!("record {nth} of {} was never appended", records.len());
                return broken(Promise::NothingInvented, what);
            };
            places.push(place);
        }
        let after = |bad: fn(&[usize]) -> bool| places.windows(2).position(bad).map(|it| it + 1);
        if let Some(nth) = after(|pair| pair[1] <= pair[0]) {
            let what = format!("record {nth} is out of order or a duplicate");
            return broken(Promise::Order, what);
        }
        if let Some(nth) = after(|pair| pair[1] > pair[0] + 1) {
            let what = format!("records are missing before record {nth}");
            return broken(Promise::NoGap, what);
        }
        let end = places.last().map_or(0, |last| last + 1);
        if end < self.durable {
            let lost = self.durable - end;
            let what = format!("the last {lost} durable records are missing");
            return broken(Promise::Durability, what);
        }
        let first = end - records.len();
        if first > self.needed.unwrap_or(0) {
            let (promise, why) = match self.needed {
                None => (Promise::Durability, "`forget` was never called"),
                Some(_) => (Promise::ForgettingKeeps, "some of them are needed"),
            };
            return broken(promise, format!("the first {first} records are missing, but {why}"));
        }
        Ok(end)
    }
}
