//! Checks of `StateMachine` implementations.

use std::cell::Cell;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::process::Command as Process;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::UNIX_EPOCH;

use proptest::prelude::*;
use raft::{Image, LogIndex, Part, Snapshot, StateMachine, Unreadable};
use raft_test::{Check, FailureKind as Kind};
use serde::{Deserialize, Serialize};

use crate::{assert_finds, for_each};

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Bug {
    StoresSeconds,
    Random,
    HashOrder,
    SharesCounter,
    CountsQueries,
    SkipsField,
    Panics,
    QueryPanics,
    /// Only a cluster leaves a gap of more than one index between two commands.
    PanicsAfterGap,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Map {
    bug: Option<Bug>,
    values: HashMap<u8, u64>,
    /// No output or answer reveals this field.
    hidden: u64,
    queries: Cell<u64>,
    #[serde(skip)]
    skipped: u64,
    #[serde(skip)]
    shared: Arc<AtomicU64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Command {
    Put(u8),
    Remove(u8),
    Lossy(#[serde(skip)] u8),
    Undecodable(Untagged),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Key(u8),
}

impl StateMachine for Map {
    type Command = Command;
    type Output = Option<u64>;
    type Query = ();
    type Answer = HashMap<u8, u64>;
    type Snapshot = Image<Self>;

    fn apply(&mut self, index: LogIndex, command: &Command) -> Option<u64> {
        let key = match *command {
            Command::Remove(key) => return self.values.remove(&key),
            Command::Put(key) | Command::Lossy(key) | Command::Undecodable(Untagged::Key(key)) => {
                key
            }
        };
        let previous = self.values.insert(key, index.get());
        self.skipped += 1;
        match self.bug {
            Some(Bug::StoresSeconds) => self.hidden = UNIX_EPOCH.elapsed().unwrap().as_secs(),
            Some(Bug::Random) => return Some(RandomState::new().hash_one(0)),
            Some(Bug::HashOrder) => return self.values.values().next().copied(),
            Some(Bug::SharesCounter) => return Some(self.shared.fetch_add(1, Relaxed)),
            Some(Bug::SkipsField) => return Some(self.skipped),
            Some(Bug::Panics) => assert!(key < 5, "key {key} is too large"),
            Some(Bug::PanicsAfterGap) => {
                let last = std::mem::replace(&mut self.hidden, index.get());
                assert!(index.get() <= last + 2, "a gap");
            }
            Some(Bug::CountsQueries | Bug::QueryPanics) | None => {}
        }
        previous
    }

    fn query(&self, (): &()) -> HashMap<u8, u64> {
        match self.bug {
            Some(Bug::CountsQueries) => self.queries.set(self.queries.get() + 1),
            Some(Bug::QueryPanics) => assert!(self.values.is_empty(), "the map is not empty"),
            _ => {}
        }
        self.values.clone()
    }
}

fn map(bug: Option<Bug>) -> Check<Map> {
    let commands =
        prop_oneof![(0..16_u8).prop_map(Command::Put), (0..16_u8).prop_map(Command::Remove)];
    Check::new(move || Map { bug, ..Map::default() }, commands).queries(Just(()))
}

#[test]
fn correct_machine_with_a_hash_map_passes() {
    let summary = map(None).run();
    assert_eq!((summary.calls, summary.faults), (24 * (100 + 3 * 4), 24 * 6));
    assert!(summary.installs >= 24 && summary.retries >= 24, "{summary:?}");
}

#[test]
fn planted_bugs_are_found() {
    let cases = [
        (Bug::StoresSeconds, Kind::Nondeterminism, 1, "The state that follows apply("),
        (Bug::Random, Kind::Nondeterminism, 1, "Put(0)) returns"),
        (Bug::HashOrder, Kind::Nondeterminism, 3, "on another machine"),
        (Bug::SharesCounter, Kind::SharedState, 1, "a clone applies"),
        (Bug::CountsQueries, Kind::ImpureQuery, 1, "each query runs twice"),
        (Bug::SkipsField, Kind::Snapshot, 4, "restored from a snapshot"),
        (Bug::Panics, Kind::Panic, 1, "key 5 is too large"),
        (Bug::QueryPanics, Kind::Panic, 2, "the map is not empty"),
    ];
    for_each(cases, |(bug, kind, steps, text)| {
        assert_finds(map(Some(bug)).seeds(0..2), kind, steps, text);
    });
}

#[test]
fn panic_in_the_cluster_is_explained_by_its_log() {
    let create = || Map { bug: Some(Bug::PanicsAfterGap), ..Map::default() };
    assert_finds(Check::new(create, Just(Command::Put(1))).seeds(0..1), Kind::Panic, 1, "Put(1))");
}

#[test]
fn commands_must_survive_encoding() {
    let cases = [
        (Command::Lossy(1), "encoded and decoded"),
        (Command::Undecodable(Untagged::Key(1)), "Undecodable(Key(1)): "),
    ];
    for_each(cases, |(command, text)| {
        assert_finds(Check::new(Map::default, Just(command)).seeds(0..2), Kind::Encoding, 1, text);
    });
}

#[test]
fn check_that_exercises_nothing_fails() {
    let cases: [(fn() -> _, _); 5] = [
        (|| map(None).seeds(0..0), "Nothing ran"),
        (|| map(None).seeds(0..1).steps(0), "Nothing ran"),
        (|| Check::new(Map::default, Just(Command::Put(1))).seeds(0..1).steps(1), "too little"),
        (|| Check::new(Map::default, Just(Command::Remove(1))).seeds(0..1), "no visible effect"),
        (|| map(None).queries(Just(()).prop_filter("never", |()| false)), "produced no value"),
    ];
    for_each(cases, |(check, text)| assert_finds(check(), Kind::Inconclusive, 0, text));
}

#[test]
fn printed_seed_replays_in_the_same_test() {
    let check = map(Some(Bug::Panics));
    if std::env::var_os("RAFT_TEST_SEED").is_some() {
        check.run();
        return;
    }
    let replay = |seed: &str| {
        let mut test = Process::new(std::env::current_exe().unwrap());
        test.args(["printed_seed_replays", "--nocapture"]).env("RAFT_TEST_SEED", seed);
        String::from_utf8(test.output().unwrap().stderr).unwrap()
    };
    let report = check.seeds(77..99).try_run().unwrap_err().to_string();
    let (_, seed) = report.split_once("RAFT_TEST_SEED=").unwrap();
    assert!(replay(seed).contains(&report));
    assert!(replay(&format!("\"{seed}\"\r")).contains(&report));
    assert!(replay("seven").contains("RAFT_TEST_SEED is \"seven\", expected a number"));
}

#[derive(Clone, Copy, PartialEq)]
enum SumBug {
    ReadsLiveState,
    Truncates,
    /// Only a cluster makes enough clones of one machine to reveal this bug.
    ThirdCloneDiffers,
}

/// A machine with its own snapshot type.
#[derive(Default)]
struct Sum {
    bug: Option<SumBug>,
    total: Arc<AtomicU64>,
    clones: Arc<AtomicU64>,
}

impl Clone for Sum {
    fn clone(&self) -> Self {
        let differs =
            self.bug == Some(SumBug::ThirdCloneDiffers) && self.clones.fetch_add(1, Relaxed) >= 2;
        let total = Arc::new((self.total.load(Relaxed) + u64::from(differs)).into());
        Self { bug: self.bug, total, clones: Arc::clone(&self.clones) }
    }
}

impl StateMachine for Sum {
    type Command = u64;
    type Output = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = Saved;

    fn apply(&mut self, _: LogIndex, add: &u64) -> u64 {
        self.total.fetch_add(*add, Relaxed)
    }

    fn query(&self, (): &()) -> u64 {
        self.total.load(Relaxed)
    }
}

/// A snapshot that is ready at random times, like one that another thread encodes.
#[derive(Clone)]
struct Saved(Option<Arc<AtomicU64>>, usize);

impl Snapshot<Sum> for Saved {
    fn take(sum: &Sum) -> Self {
        let total = match sum.bug {
            Some(SumBug::ReadsLiveState) => Arc::clone(&sum.total),
            _ => Arc::new(sum.total.load(Relaxed).into()),
        };
        Self(Some(total), if sum.bug == Some(SumBug::Truncates) { 7 } else { 8 })
    }

    fn read(&mut self, _: usize) -> Part {
        if RandomState::new().hash_one(0).is_multiple_of(2) {
            return Part::Later;
        }
        let bytes = self.0.take().map(|total| total.load(Relaxed).to_le_bytes());
        bytes.map_or(Part::End, |bytes| Part::Bytes(bytes[..self.1].to_vec()))
    }

    fn restore(sum: &mut Sum, bytes: &[u8]) -> Result<(), Unreadable> {
        let bytes = bytes.try_into().map_err(|_| Unreadable("too short".to_owned()))?;
        sum.total.store(u64::from_le_bytes(bytes), Relaxed);
        Ok(())
    }
}

fn sum(bug: Option<SumBug>) -> Check<Sum> {
    Check::new(move || Sum { bug, ..Sum::default() }, 0..9_u64).queries(Just(())).seeds(0..4)
}

#[test]
fn simulation_does_not_depend_on_when_a_snapshot_is_ready() {
    let other = std::thread::spawn(|| sum(None).run());
    assert_eq!(sum(None).run(), other.join().unwrap());
}

#[test]
fn bugs_in_custom_snapshots_and_clones_are_found() {
    let cases = [
        (SumBug::ReadsLiveState, Kind::Snapshot, 1, "read after the next commands"),
        (SumBug::Truncates, Kind::Snapshot, 0, "too short"),
        (SumBug::ThirdCloneDiffers, Kind::Linearizability, 3, "on a single machine"),
    ];
    for_each(cases, |(bug, kind, steps, text)| assert_finds(sum(Some(bug)), kind, steps, text));
}
