//! Tests `Journal` as a store, on a real disk and on a simulated faulty disk.

use std::assert_matches;
use std::collections::HashMap;

use cluster::store::conformance::{self, Checked, Subject};
use cluster::store::{Journal, OpenError, Opened, Store as _, StoreError};
use tempfile::TempDir;
use wal::{Files, Options, Restart, SimDirectory, Trouble};

/// Journals in simulated directories that can lose sectors and directory entries, and can fail syncs.
struct Simulated {
    seed: u64,
    directories: HashMap<u32, SimDirectory>,
    failures: u64,
}

/// Returns options with tiny segments, so that segment rotation and compaction happen often.
fn small() -> Options {
    Journal::<Vec<u8>>::options().segment_bytes(4096).prepare_bytes(1024)
}

impl Subject for Simulated {
    type Record = Vec<u8>;
    type Store = Journal<Vec<u8>, SimDirectory>;

    fn open(&mut self, place: u32) -> Opened<Self::Store, Vec<u8>> {
        let seed = self.seed << 32 | u64::from(place);
        let directory = self.directories.entry(place).or_insert_with(|| SimDirectory::new(seed));
        Journal::open_in(directory.clone(), small())
    }

    fn record(&self, number: u64, bytes: usize) -> Vec<u8> {
        conformance::bytes(number, bytes)
    }

    fn cut_power(&mut self, place: u32) {
        if let Some(directory) = self.directories.get(&place) {
            directory.restart(Restart::Power);
        }
    }

    fn fail_next_sync(&mut self, place: u32) -> bool {
        let directory = &self.directories[&place];
        // Alternate between failing the write and failing the following sync.
        self.failures += 1;
        directory.trouble_at(directory.operations() + 1 + self.failures % 2, Trouble::Error);
        true
    }
}

#[test]
fn journal_conforms_on_a_faulty_simulated_disk() {
    for seed in 0..6 {
        let directories = HashMap::new();
        let mut subject = Simulated { seed, directories, failures: seed };
        let checked = conformance::check(&mut subject).expect("the journal conforms");
        assert_eq!(checked.failures, 4);
    }
}

/// Journals on the real disk.
struct Real(TempDir);

impl Subject for Real {
    type Record = Vec<u8>;
    type Store = Journal<Vec<u8>>;

    fn open(&mut self, place: u32) -> Opened<Self::Store, Vec<u8>> {
        Journal::open(self.0.path().join(place.to_string()))
    }

    fn record(&self, number: u64, bytes: usize) -> Vec<u8> {
        conformance::bytes(number, bytes)
    }
}

#[test]
fn journal_conforms_on_a_real_disk() {
    let subject = &mut Real(TempDir::new().expect("a directory"));
    let Checked { openings, .. } = conformance::check(subject).expect("the journal conforms");
    assert!(openings > 100);
}

/// Writes `values` to a new journal, syncing after each value, and drops the journal.
fn written(directory: &SimDirectory, values: &[&str]) {
    let (mut journal, _) = Journal::<String, _>::open_in(directory.clone(), small()).expect("new");
    for &value in values {
        journal.append(value.to_owned()).expect("append succeeds");
        journal.sync().expect("the disk has no faults");
    }
}

#[track_caller]
fn refused<T: serde::Serialize + serde::de::DeserializeOwned>(
    directory: &SimDirectory,
) -> (String, String) {
    match Journal::<T, _>::open_in(directory.clone(), small()) {
        Err(OpenError::Corrupt { place, problem }) => (place, problem),
        Err(other) => panic!("{other}"),
        Ok((_, records)) => panic!("{} records", records.len()),
    }
}

#[test]
fn mid_log_corruption_is_reported_with_file_and_offset() {
    let directory = SimDirectory::new(1);
    written(&directory, &["one", "two", "three"]);
    let name = "segment-00000000000000000001";
    let mut bytes = directory.contents(name).expect("the first segment");
    let at = bytes.windows(3).position(|it| it == b"two").expect("it is there");
    bytes[at] ^= 4;
    directory.put(name, &bytes);
    let (place, problem) = refused::<String>(&directory);
    assert!(place.starts_with(&format!("{name} at byte ")), "{place}");
    let byte: usize = place.rsplit(' ').next().and_then(|it| it.parse().ok()).expect("a number");
    assert!((at - 200..at).contains(&byte), "{place}, the damage is at {at}");
    assert!(problem.contains("expected"), "{problem}");
}

/// Records from a later release or another program are rejected instead of being misinterpreted.
#[test]
fn undecodable_record_is_reported_with_its_number() {
    let directory = SimDirectory::new(2);
    written(&directory, &["one", "two"]);
    let (place, problem) = refused::<u8>(&directory);
    assert_eq!((&*place, &*problem), ("record r1", "3 bytes after its end, expected none"));
    let directory = SimDirectory::new(3);
    let mut files = directory.clone();
    assert!(Files::list(&mut files).expect("it lists").is_empty());
    let (mut log, _) = wal::Wal::open_in(files, small(), |_| {}).expect("new");
    log.append(&[9, 1]).expect("append succeeds");
    log.sync().expect("the disk has no faults");
    drop(log);
    let (place, problem) = refused::<u8>(&directory);
    assert_eq!((&*place, &*problem), ("record r1", "it has version 9, expected 1"));
}

#[test]
fn open_journal_cannot_be_opened_again() {
    let directory = TempDir::new().expect("a directory");
    let open = || Journal::<u8>::open(directory.path().join("log"));
    let (first, _) = open().expect("new");
    let second = open().err().expect("it is locked");
    assert_matches!(&second, OpenError::Failed { because } if because.contains("locked"));
    drop(first);
    open().expect("it is free");
}

/// If a record does not fit into the current batch, the journal syncs implicitly and then appends the record.
#[test]
fn journal_syncs_implicitly_when_a_record_does_not_fit_the_current_batch() {
    let directory = SimDirectory::new(4);
    let options = small().record_bytes_max(40 << 10).batch_bytes_max(64 << 10);
    let open = || Journal::<Vec<u8>, _>::open_in(directory.clone(), options.clone());
    let (mut journal, _) = open().expect("new");
    for number in 0..5 {
        journal.append(vec![number; 30 << 10]).expect("there is room");
    }
    journal.sync().expect("the disk has no faults");
    let too_long = journal.append(vec![9; 50 << 10]).expect_err("too long");
    assert_matches!(&too_long, StoreError::Failed { because } if because.contains("expected"));
    let after = journal.append(vec![9]).expect_err("it failed");
    assert_matches!(after, StoreError::Poisoned { .. });
    drop(journal);
    assert_eq!(open().expect("intact").1.len(), 5);
}

/// If encoding fails, no part of the record may reach the disk.
#[test]
fn unencodable_record_poisons_the_journal() {
    #[derive(serde::Deserialize)]
    struct Stubborn;
    impl serde::Serialize for Stubborn {
        fn serialize<T: serde::Serializer>(&self, _: T) -> Result<T::Ok, T::Error> {
            Err(serde::ser::Error::custom("never"))
        }
    }
    let directory = SimDirectory::new(5);
    let open = || Journal::<Stubborn, _>::open_in(directory.clone(), small());
    let (mut journal, _) = open().expect("new");
    assert_matches!(journal.append(Stubborn), Err(StoreError::Failed { .. }));
    assert_matches!(journal.sync(), Err(StoreError::Poisoned { .. }));
    drop(journal);
    assert!(open().expect("intact").1.is_empty());
}

/// Types that need a self-describing format can be written but not read. This must be detected before any
/// acknowledgement.
#[test]
fn undecodable_record_poisons_the_journal() {
    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(untagged)]
    enum Vague {
        Number(u64),
    }
    let directory = SimDirectory::new(6);
    let open = || Journal::<Vague, _>::open_in(directory.clone(), small());
    let (mut journal, _) = open().expect("new");
    let refusal = journal.append(Vague::Number(7)).expect_err("it could not be read back");
    assert!(refusal.to_string().contains("read back"), "{refusal}");
    assert_matches!(journal.sync(), Err(StoreError::Poisoned { .. }));
    drop(journal);
    assert!(open().expect("intact").1.is_empty());
}

/// A `HashMap` re-encodes in a different order, which must not count as a failed round trip.
#[test]
fn record_with_a_hash_map_is_accepted() {
    let directory = SimDirectory::new(7);
    let open = || Journal::<HashMap<u64, u64>, _>::open_in(directory.clone(), small());
    let map: HashMap<_, _> = (0..100).map(|key| (key, key)).collect();
    let (mut journal, _) = open().expect("new");
    journal.append(map.clone()).expect("it can be read back");
    journal.sync().expect("the disk has no faults");
    drop(journal);
    assert_eq!(open().expect("intact").1, [map]);
}

#[test]
fn watched_file_may_only_grow() {
    let directory = tempfile::tempdir().unwrap();
    let [path, moved] = ["file", "moved"].map(|name| directory.path().join(name));
    let write = |text| std::fs::write(&path, text).unwrap();
    write("ab");
    let file = cluster::store::WatchedFile::new(&path).unwrap();
    let reports = |part| file.check().is_err_and(|it| it.to_string().contains(part));
    write("abc");
    assert!(file.check().is_ok() && file.path() == path);
    write("a");
    assert!(reports("was truncated"));
    std::fs::rename(&path, moved).unwrap();
    assert!(reports("was deleted or moved"));
    write("ab");
    assert!(reports("was replaced"));
}
