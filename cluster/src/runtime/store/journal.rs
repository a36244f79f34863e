//! The built-in store, a write-ahead log.

use std::marker::PhantomData;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use wal::{AppendError, Files, Options, Os, Replay, Sequence, Torn, Wal};

use crate::runtime::encoding;
use crate::{NodeId, PersistCount};

use super::watch::Watch;
use super::{OpenError, Opened, Store, StoreError, high_water, remedy, restrict_to_owner};

/// The first byte of every record; the rest is in [postcard's format](https://postcard.jamesmunns.com).
const VERSION: u8 = 1;
/// The maximum size of a [`Journal`] record, in bytes. This also limits a batch that a protocol writes as a single
/// record.
pub const RECORD_MAX: usize = 256 << 20;
/// The segment size for servers, in bytes.
///
/// The next segment is zero-filled while the current segment is written, which delays other disk I/O. Small segments
/// keep that delay short. At much higher write rates, such as without a network, frequent segment rotation costs more
/// than it saves.
#[cfg(feature = "net")]
const SERVERS_SEGMENT: usize = 8 << 20;
/// The number of obsolete segments that a server keeps for reuse. They cover the 64 MiB between two snapshots of a small
/// state, and the records' overhead, so that a busy node stops zero-filling after its first snapshot.
#[cfg(feature = "net")]
const SERVERS_SPARES: usize = 10;

/// A store that keeps a write-ahead log in its own directory, based on the `wal` crate.
///
/// A [`sync`](Store::sync) performs a single disk write. Old records are deleted in whole segments, after the sync that
/// follows [`forget`](Store::forget).
///
/// Opening fails, with the file and byte offset, if data that is known to have been durable is damaged. The remains of
/// an incomplete write are truncated and logged (feature `tracing`). The `wal` crate documents the file format and how
/// the two cases are distinguished. For the last batches that share a 4 KiB page, damage cannot be distinguished from
/// an incomplete write until the journal has been [closed](Store::close) or reopened.
///
/// A journal that is opened by path fails within about a second if its directory or any of its files is deleted, moved
/// or replaced. Opening by path also removes all group and other permissions from the files.
pub struct Journal<R, F: Files = Os> {
    wal: Wal<F>,
    /// The sequence number of the last record at the time of opening. A node's `PersistCount` is relative to this.
    base: Sequence,
    /// The oldest record that must be kept. Older records may be deleted.
    needed: Option<Sequence>,
    /// The first failure.
    failure: Option<String>,
    /// The file watcher, or `None` if the journal was not opened by path.
    watch: Option<Watch>,
    /// The number of records that have been verified by decoding, counted towards `CHECKED`.
    checked: u32,
    records: PhantomData<fn(R) -> R>,
}

/// Returns a function that opens a [`Journal`] for each node, for use with
/// [`Threads::start_on`](crate::threads::Threads::start_on).
///
/// Each journal is in a subdirectory of `path` that is named after the node, such as `n1`.
pub fn journals_in<R: Serialize + DeserializeOwned>(
    path: impl Into<PathBuf>,
) -> impl Fn(NodeId) -> Opened<Journal<R>, R> + Send + Sync + 'static {
    let path = path.into();
    move |node| Journal::open(path.join(node.to_string()))
}

/// The number of records after opening that are decoded again when written, to detect types that cannot be read back.
const CHECKED: u32 = 1_000;
/// Records up to this size in bytes are always verified. Larger records occur when input accumulates while the disk is
/// busy, and verifying them would cost a tenth of a node's throughput.
const CHECKED_LEN: usize = 4 << 10;

impl<R: Serialize + DeserializeOwned> Journal<R> {
    /// Opens or creates the journal in the directory `path`. Missing directories are created.
    ///
    /// # Errors
    /// Returns [`OpenError::Corrupt`], with the file and byte offset, if the journal is damaged. It also returns that error
    /// if a server has used a later state of the journal, or another journal, at this path. Returns
    /// [`OpenError::Failed`] on an I/O error, or if the journal is already open in this or another process.
    pub fn open(path: impl AsRef<Path>) -> Opened<Self, R> {
        Self::open_at(path.as_ref(), Self::options(), &[], &mut none)
    }

    /// Like [`Journal::open`], but for a server. Uses smaller segments, [notes the end of the log](high_water),
    /// and also watches the node metadata files in the data directory that contains `path`.
    #[cfg(feature = "net")]
    pub(crate) fn open_for_server(path: &Path) -> Opened<Self, R> {
        let node_files = [super::NODE_FILE, super::NODE_LOCK].map(|name| path.with_file_name(name));
        let segment = platform::limit("journal segment", SERVERS_SEGMENT, 16 << 10..=128 << 10);
        let spares = platform::limit("journal spares", SERVERS_SPARES, 0..=3);
        let options = Self::options().segment_bytes(segment as u64).spares_max(spares);
        if !Wal::exists(path).map_err(remedy::cannot("read", path))? {
            // The server treats a directory without a journal as a new disk.
            super::expect_new_journal(path).map_err(remedy::cannot("create", path))?;
        }
        let (journal, records) = Self::open_at(path, options, &node_files, &mut none)?;
        let note = high_water::HighWater::open(path, journal.wal.id(), journal.base)?;
        if let Some(watch) = &journal.watch {
            watch.high_water().get_or_init(|| note);
        }
        Ok((journal, records))
    }

    /// Like [`Journal::open`], but requires that the journal already exists.
    ///
    /// # Errors
    /// Fails like [`Journal::open`]. Also returns [`OpenError::Failed`], without creating anything, if the journal does
    /// not exist.
    pub fn open_existing(path: impl AsRef<Path>) -> Opened<Self, R> {
        Self::open_mending(path, none)
    }

    /// Like [`Journal::open_existing`], but passes records that cannot be decoded to `mend`, which may reconstruct
    /// them.
    ///
    /// # Errors
    /// Fails like [`Journal::open_existing`]. Returns [`OpenError::Corrupt`] if `mend` returns `None`.
    pub fn open_mending(
        path: impl AsRef<Path>,
        mut mend: impl FnMut(&[u8]) -> Option<R>,
    ) -> Opened<Self, R> {
        let path = path.as_ref();
        if !platform::fs::is_dir(path).map_err(remedy::cannot("check", path))? {
            let because = format!("{} is not a directory, expected a journal", path.display());
            return Err(OpenError::Failed { because });
        }
        Self::open_at(path, Self::options().create(false), &[], &mut mend)
    }

    fn open_at(
        path: &Path,
        options: Options,
        also_watched: &[PathBuf],
        mend: &mut dyn FnMut(&[u8]) -> Option<R>,
    ) -> Opened<Self, R> {
        let files = Os::open(path).map_err(remedy::cannot("create", path))?;
        let (mut journal, records) =
            Self::recover(files, options, path, mend).map_err(|error| at_path(path, error))?;
        high_water::check(path, journal.wal.id(), journal.base)?;
        // An earlier release created files that all users could read.
        restrict_to_owner(path);
        let watch = Watch::start(path, also_watched).and_then(|mut watch| {
            watch.follow(&mut journal.wal)?;
            Ok(watch)
        });
        journal.watch =
            Some(watch.map_err(|error| OpenError::Failed { because: error.to_string() })?);
        Ok((journal, records))
    }

    /// Returns the default options, which are the defaults of the `wal` crate with larger record and batch limits.
    pub fn options() -> Options {
        Options::default().record_bytes_max(RECORD_MAX).batch_bytes_max(2 * RECORD_MAX)
    }
}

impl<R: Serialize + DeserializeOwned, F: Files> Journal<R, F> {
    /// Like [`Journal::open`], but with a custom `Files` implementation and custom options.
    ///
    /// # Errors
    /// Fails like [`Journal::open`].
    pub fn open_in(files: F, options: Options) -> Opened<Self, R> {
        Self::recover(files, options, Path::new(""), &mut none)
    }

    /// Opens the log and decodes its records. `path` is used only in log messages, and is empty if unknown.
    fn recover(
        files: F,
        options: Options,
        path: &Path,
        mend: &mut dyn FnMut(&[u8]) -> Option<R>,
    ) -> Opened<Self, R> {
        let mut records = Vec::new();
        let mut unreadable = None;
        let visit = |replay: Replay<'_>| match replay {
            Replay::Record { sequence, bytes } if unreadable.is_none() => match decode(bytes) {
                Ok(record) => records.push(record),
                // `mend` receives the record without the version byte.
                Err(problem) => match bytes.get(1..).and_then(&mut *mend) {
                    Some(record) => records.push(record),
                    None => unreadable = Some((sequence, problem)),
                },
            },
            Replay::Record { .. } | Replay::Head(_) => {}
        };
        let (wal, recovered) = Wal::open_in(files, options, visit).map_err(refusal)?;
        if let Some((sequence, problem)) = unreadable {
            return Err(OpenError::Corrupt { place: format!("record {sequence}"), problem });
        }
        check_recovered(path, &recovered)?;
        let base = wal.last();
        let (needed, failure, checked) = (None, None, 0);
        let journal =
            Self { wal, base, needed, failure, watch: None, checked, records: PhantomData };
        Ok((journal, records))
    }

    fn sound(&self) -> Result<(), StoreError> {
        match &self.failure {
            Some(because) => Err(StoreError::Poisoned { because: because.clone() }),
            None => match self.watch.as_ref().and_then(Watch::failure) {
                Some(because) => Err(StoreError::Failed { because: because.clone() }),
                None => Ok(()),
            },
        }
    }

    fn failed(&mut self, error: &dyn std::error::Error) -> StoreError {
        // A deleted directory explains more than the operation that it has made fail.
        let deletion = self.watch.as_ref().and_then(|it| it.check_now().err());
        let because = deletion.map_or_else(|| remedy::advised(error), |it| it.to_string());
        self.failure = Some(because.clone());
        StoreError::Failed { because }
    }

    fn try_append(&mut self, record: &R) -> Result<(), AppendError> {
        let checks = cfg!(debug_assertions) || self.checked < CHECKED;
        let mut encoded = Ok(());
        self.wal.append_with(|bytes| {
            let start = bytes.len();
            encoded = encode(record, bytes).map_err(|error| error.to_string());
            if encoded.is_ok() && (checks || bytes.len() - start <= CHECKED_LEN) {
                encoded = check::<R>(&bytes[start..]);
            }
        })?;
        self.checked += u32::from(checks);
        // On failure the log's buffer holds an invalid record. Poison the journal so that it is never written.
        self.failure = encoded.err();
        Ok(())
    }

    fn sync_and_forget(&mut self) -> Result<(), Box<dyn std::error::Error>> {
        let Self { wal, needed, watch, .. } = self;
        let durable = wal.sync()?;
        if let Some(watch) = watch {
            watch.high_water().get().inspect(|it| it.raise(durable));
            watch.follow(wal)?;
        }
        match (needed.take(), watch) {
            (Some(needed), Some(watch)) => drop(watch.change(wal, |it| it.compact(needed))??),
            (Some(needed), None) => drop(wal.compact(needed)?),
            (None, _) => {}
        }
        Ok(())
    }
}

impl<R: Serialize + DeserializeOwned, F: Files> Store<R> for Journal<R, F> {
    fn append(&mut self, record: R) -> Result<(), StoreError> {
        self.sound()?;
        let mut appended = self.try_append(&record);
        if matches!(appended, Err(AppendError::BatchFull { .. })) {
            // Syncing early is harmless.
            self.sync()?;
            appended = self.try_append(&record);
        }
        match (appended, &self.failure) {
            (Err(error), _) => Err(self.failed(&error)),
            (Ok(()), Some(because)) => Err(StoreError::Failed { because: because.clone() }),
            (Ok(()), None) => Ok(()),
        }
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        self.sound()?;
        self.sync_and_forget().map_err(|error| self.failed(&*error))
    }

    fn forget(&mut self, before: PersistCount) -> Result<(), StoreError> {
        self.sound()?;
        let needed = Sequence::new(self.base.get().saturating_add(before.0));
        self.needed = self.needed.max(Some(needed));
        Ok(())
    }

    fn check(&self) -> Result<(), StoreError> {
        self.sound()
    }

    fn close(self: Box<Self>) -> Result<(), StoreError> {
        self.sound()?;
        let Self { wal, watch, .. } = *self;
        let last = wal.last();
        wal.close().map_err(|error| StoreError::Failed { because: remedy::advised(&error) })?;
        watch.iter().filter_map(|it| it.high_water().get()).for_each(|it| it.note_now(last));
        Ok(())
    }
}

/// Logs the truncation of a torn write. An operator who knows that no write was in progress can then suspect damage.
#[cfg(feature = "tracing")]
fn tell_torn(path: &Path, torn: &Torn) {
    let (file, Torn { offset, bytes, .. }) = (path.join(&torn.file), torn);
    let file = file.display();
    let news = "cut off a write that was never finished";
    tracing::warn!(target: "cluster::store", %file, offset, bytes, "{news}");
}

#[cfg(not(feature = "tracing"))]
fn tell_torn(_: &Path, _: &Torn) {}

/// A `mend` function that repairs nothing.
fn none<R>(_: &[u8]) -> Option<R> {
    None
}

fn refusal(error: wal::OpenError) -> OpenError {
    match error {
        wal::OpenError::Corrupt(wal::Corrupt { file, offset, problem }) => OpenError::Corrupt {
            place: format!("{file} at byte {offset}"),
            problem: problem + remedy::REPLACE,
        },
        wal::OpenError::Version { ref file, .. } => {
            OpenError::Corrupt { place: file.clone(), problem: error.to_string() }
        }
        _ => OpenError::Failed { because: remedy::advised(&error) },
    }
}

/// Checks that an encoded record can be decoded.
///
/// Types that need a self-describing format can be encoded but not decoded. Examples are `serde`'s untagged, flattened
/// and internally tagged representations, and `serde_json::Value`.
fn check<R: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<(), String> {
    let lost = |problem| format!("a record could not be read back: {problem}");
    let record: R = decode(bytes).map_err(lost)?;
    let mut again = Vec::with_capacity(bytes.len());
    encode(&record, &mut again).map_err(|error| lost(error.to_string()))?;
    // Compare only the lengths, because the iteration order of a `HashMap` varies.
    match again.len() == bytes.len() {
        true => Ok(()),
        false => Err(lost("the decoded record differs from the original".to_owned())),
    }
}

/// Appends the version byte and the encoded `record` to `bytes`.
fn encode(record: &impl Serialize, bytes: &mut Vec<u8>) -> Result<(), encoding::EncodeError> {
    bytes.push(VERSION);
    encoding::encode(record, bytes)
}

fn decode<R: DeserializeOwned>(bytes: &[u8]) -> Result<R, String> {
    match bytes.split_first() {
        Some((&VERSION, bytes)) => encoding::read(bytes),
        Some((other, _)) => Err(format!("it has version {other}, expected {VERSION}")),
        None => Err("it is empty, expected at least a version byte".to_owned()),
    }
}

/// Rejects a log that has gaps, and logs a torn write.
fn check_recovered(path: &Path, recovered: &wal::Recovered) -> Result<(), OpenError> {
    if let Some(gap) = recovered.gaps.first() {
        return Err(OpenError::Corrupt {
            place: format!("records {} to {}", gap.start, gap.end),
            problem: "these records were discarded as corrupt, expected a complete log".to_owned(),
        });
    }
    if let Some(torn) = &recovered.torn {
        tell_torn(path, torn);
    }
    Ok(())
}

/// Adds the path of the journal to `error`.
fn at_path(path: &Path, error: OpenError) -> OpenError {
    match error {
        OpenError::Corrupt { place, problem } => {
            OpenError::Corrupt { place: path.join(place).display().to_string(), problem }
        }
        OpenError::Failed { because } => {
            OpenError::Failed { because: format!("{}: {because}", path.display()) }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use wal::{Restart, SimDirectory};

    use super::{Journal, OpenError, Opened, Store, StoreError};

    type Log = Journal<String, SimDirectory>;

    fn open(directory: &SimDirectory) -> Opened<Log, String> {
        let options = Journal::<()>::options().segment_bytes(1 << 20).prepare_bytes(16 << 10);
        Log::open_in(directory.clone(), options)
    }

    #[cfg(feature = "net")]
    #[test]
    fn server_refuses_an_old_or_a_foreign_journal() {
        let directory = tempfile::tempdir().expect("a directory");
        for name in [super::super::NODE_FILE, super::super::NODE_LOCK] {
            std::fs::write(directory.path().join(name), "").expect("a file");
        }
        let path = directory.path().join("journal");
        let (open, segment) =
            (|| Journal::<String>::open_for_server(&path), path.join(wal::segment_name(1)));
        let write = || {
            let (mut journal, _) = open().expect("the journal opens");
            journal.append("one".to_owned()).expect("append succeeds");
            Box::new(journal).close().expect("the disk has no faults");
            std::fs::read(&segment).expect("the segment exists")
        };
        let foreign = [write(), write(), write()];
        std::fs::remove_dir_all(&path).expect("the journal exists");
        let [old, current] = [write(), write()];
        // An earlier release has left no note.
        std::fs::remove_file(directory.path().join("high-water")).expect("the note exists");
        drop(open().expect("the journal is intact"));
        for (bytes, expected) in [(&old, "expected at least r2"), (&foreign[2], "another journal")]
        {
            std::fs::write(&segment, bytes).expect("it is written");
            let error = open().err().expect("a refusal").to_string();
            assert!(error.contains(expected), "{error}");
            assert!(
                Journal::<String>::open_existing(&path).is_err(),
                "a recovery must refuse it too"
            );
        }
        super::high_water::check_not_emptied(&path).expect("there is a log");
        std::fs::remove_file(&segment).expect("the segment exists");
        assert!(super::high_water::check_not_emptied(&path).is_err());
        std::fs::write(&segment, current).expect("it is written");
        assert_eq!(open().expect("the right journal is back").1.len(), 2);
    }

    /// Writes three batches to a single page, ends the journal with `end`, erases the page and reopens the journal.
    fn without_its_page(end: fn(Log)) -> Result<Vec<String>, OpenError> {
        let directory = SimDirectory::new(1);
        let (mut journal, _) = open(&directory).expect("a new journal opens");
        for value in ["one", "two", "three"] {
            journal.append(value.to_owned()).expect("append succeeds");
            journal.sync().expect("the disk has no faults");
        }
        end(journal);
        directory.restart(Restart::Power);
        let name = "segment-00000000000000000001";
        let mut bytes = directory.contents(name).expect("the first segment");
        // Keep the start of the segment, whose loss is detected separately.
        bytes[160..4096].fill(0);
        directory.put(name, &bytes);
        open(&directory).map(|(_, records)| records)
    }

    #[test]
    fn data_loss_after_a_clean_close_is_detected() {
        let lost = without_its_page(|journal| {
            // Runtimes hold the store as a trait object.
            let store: Box<dyn Store<String>> = Box::new(journal);
            Box::new(store).close().expect("the disk has no faults");
        });
        assert_matches!(lost, Err(OpenError::Corrupt { .. }));
        // Without a clean close, the loss looks like a crash before the writes.
        assert_eq!(without_its_page(drop), Ok(Vec::new()));
    }

    /// The buffer may contain a partly encoded record.
    #[test]
    fn failed_journal_writes_nothing_on_close() {
        let directory = SimDirectory::new(2);
        let (mut journal, _) = open(&directory).expect("a new journal opens");
        journal.append("one".to_owned()).expect("append succeeds");
        journal.failure = Some("a record was not encoded".to_owned());
        let operations = directory.operations();
        let closed = Box::new(journal).close();
        assert_matches!(closed, Err(StoreError::Poisoned { .. }));
        assert_eq!(directory.operations(), operations);
    }
}
