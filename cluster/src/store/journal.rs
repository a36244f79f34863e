//! The store that comes with this crate.

use std::marker::PhantomData;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use wal::{AppendError, Files, Options, Os, Replay, Sequence, Torn, Wal};

use crate::{NodeId, PersistCount, encoding};

use super::watch::Watch;
use super::{OpenError, Opened, Store, StoreError, restrict_to_owner};

/// The first byte of every record; the rest is in [postcard's format](https://postcard.jamesmunns.com).
const VERSION: u8 = 1;
/// The longest record of a [`Journal`], in bytes, and so the longest that one batch of a protocol may be written as.
pub const RECORD_MAX: usize = 256 << 20;
/// How long a server's files are, in bytes. The next one is filled with zeroes while this one is written to, and
/// whatever else wants the disk feels that: so it is not much at a time. Where many times as much is written, as
/// without a network, files that are changed so often cost more than that.
#[cfg(feature = "net")]
const SERVERS_SEGMENT: u64 = 8 << 20;

/// A store in a directory of its own: a write-ahead log, by the crate `wal`.
///
/// A [`sync`](Store::sync) is one write to the disk. Old records go in whole segments, after
/// the sync that follows [`forget`](Store::forget). Damage to what is proven to have been durable is
/// refused at opening, by file and byte; what is left of a write that was never finished is cut
/// off, and told (feature `tracing`). The crate `wal` says what proves it, and documents the files.
/// Until a journal is [closed](Store::close), or opened again, nothing proves the last batches that
/// share a page of 4 KiB.
///
/// A journal that is opened by path fails within about a second if its directory or one of its files is deleted, moved or
/// replaced. Opening it also removes all access by group and others from its files.
pub struct Journal<R, F: Files = Os> {
    wal: Wal<F>,
    /// The last record that was there at the opening: a node counts from there.
    base: Sequence,
    /// Records older than this one may go.
    needed: Option<Sequence>,
    /// The first failure.
    failure: Option<String>,
    /// `None` if the journal was not opened by path.
    watch: Option<Watch>,
    /// How many records were read back as they were written.
    checked: u32,
    records: PhantomData<fn(R) -> R>,
}

/// Opens for each node a [`Journal`] in a directory of its own in `path`, named after the node
/// (`n1`): what [`Threads::start_on`](crate::threads::Threads::start_on) asks for.
pub fn journals_in<R: Serialize + DeserializeOwned>(
    path: impl Into<PathBuf>,
) -> impl Fn(NodeId) -> Opened<Journal<R>, R> + Send + Sync + 'static {
    let path = path.into();
    move |node| Journal::open(path.join(node.to_string()))
}

/// Records are read back as they are written, to tell of types that cannot be: so many after each opening,
const CHECKED: u32 = 1_000;
/// and all that are no longer than this, in bytes. To read longer ones back, which hold what came while the disk was
/// busy, costs a tenth of what a node can do.
const CHECKED_LEN: usize = 4 << 10;

impl<R: Serialize + DeserializeOwned> Journal<R> {
    /// Opens the journal in the directory `path`, or begins one; missing directories are made.
    ///
    /// # Errors
    /// [`OpenError::Corrupt`] names the file and the byte; [`OpenError::Failed`] also when the
    /// journal is open already, here or in another process.
    pub fn open(path: impl AsRef<Path>) -> Opened<Self, R> {
        Self::open_at(path.as_ref(), Self::options(), &[], none)
    }

    /// Like [`Journal::open`], for a node that is a process. It uses shorter segments, and also watches the node's
    /// files in the data directory that contains `path`.
    #[cfg(feature = "net")]
    pub(crate) fn open_for_server(path: &Path) -> Opened<Self, R> {
        let node_files = [super::NODE_FILE, super::NODE_LOCK].map(|name| path.with_file_name(name));
        Self::open_at(path, Self::options().segment_bytes(SERVERS_SEGMENT), &node_files, none)
    }

    /// Like [`Journal::open`], where there must be a journal already.
    ///
    /// # Errors
    /// As [`Journal::open`]; [`OpenError::Failed`] also if there is none. Nothing is made then.
    pub fn open_existing(path: impl AsRef<Path>) -> Opened<Self, R> {
        Self::open_mending(path, none)
    }

    /// Like [`Journal::open_existing`], but what cannot be read is given to `mend`, which may know what it was.
    ///
    /// # Errors
    /// As [`Journal::open_existing`]; [`OpenError::Corrupt`] if `mend` does not know either.
    pub fn open_mending(
        path: impl AsRef<Path>,
        mend: impl FnMut(&[u8]) -> Option<R>,
    ) -> Opened<Self, R> {
        let path = path.as_ref();
        if !path.is_dir() {
            let because = format!("{} is no directory, expected a journal's", path.display());
            return Err(OpenError::Failed { because });
        }
        Self::open_at(path, Self::options().create(false), &[], mend)
    }

    fn open_at(
        path: &Path,
        options: Options,
        also_watched: &[PathBuf],
        mend: impl FnMut(&[u8]) -> Option<R>,
    ) -> Opened<Self, R> {
        let failed = |source| OpenError::Failed {
            because: format!("cannot make {}: {source}", path.display()),
        };
        let files = Os::open(path).map_err(failed)?;
        let opened = Self::recover(files, options, path, mend).map_err(|error| match error {
            OpenError::Corrupt { place, problem } => {
                OpenError::Corrupt { place: path.join(place).display().to_string(), problem }
            }
            OpenError::Failed { because } => {
                OpenError::Failed { because: format!("{}: {because}", path.display()) }
            }
        });
        let (mut journal, records) = opened?;
        // An earlier release created files that all users could read.
        restrict_to_owner(path);
        let watch = Watch::start(path, also_watched).and_then(|mut watch| {
            watch.set_segments(journal.wal.needed_segments())?;
            Ok(watch)
        });
        journal.watch =
            Some(watch.map_err(|error| OpenError::Failed { because: error.to_string() })?);
        Ok((journal, records))
    }

    /// How a journal is kept by default: as a log is, but for longer records.
    pub fn options() -> Options {
        Options::default().record_bytes_max(RECORD_MAX).batch_bytes_max(2 * RECORD_MAX)
    }
}

impl<R: Serialize + DeserializeOwned, F: Files> Journal<R, F> {
    /// Like [`Journal::open`], in any directory, kept in any way.
    ///
    /// # Errors
    /// As [`Journal::open`].
    pub fn open_in(files: F, options: Options) -> Opened<Self, R> {
        Self::recover(files, options, Path::new(""), none)
    }

    /// The same, in the directory `path`, as far as that is known.
    fn recover(
        files: F,
        options: Options,
        path: &Path,
        mut mend: impl FnMut(&[u8]) -> Option<R>,
    ) -> Opened<Self, R> {
        let mut records = Vec::new();
        let mut unreadable = None;
        let visit = |replay: Replay<'_>| match replay {
            Replay::Record { sequence, bytes } if unreadable.is_none() => match decode(bytes) {
                Ok(record) => records.push(record),
                // Without the version.
                Err(problem) => match bytes.get(1..).and_then(&mut mend) {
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
        if let Some(gap) = recovered.gaps.first() {
            return Err(OpenError::Corrupt {
                place: format!("records {} to {}", gap.start, gap.end),
                problem: "they were given up as corrupt, expected all records".to_owned(),
            });
        }
        if let Some(torn) = &recovered.torn {
            tell_torn(path, torn);
        }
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

    fn failed(&mut self, error: impl ToString) -> StoreError {
        let because = error.to_string();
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
        // What is in the log's buffer now is no record, and never leaves it.
        self.failure = encoded.err();
        Ok(())
    }

    fn sync_and_forget(&mut self) -> Result<(), Box<dyn std::error::Error>> {
        let Self { wal, needed, watch, .. } = self;
        wal.sync()?;
        match (needed.take(), watch) {
            (Some(needed), Some(watch)) => {
                watch.change_segments(|| (wal.compact(needed), wal.needed_segments()))??;
            }
            (Some(needed), None) => drop(wal.compact(needed)?),
            (None, Some(watch)) => watch.set_segments(wal.needed_segments())?,
            (None, None) => {}
        }
        Ok(())
    }
}

impl<R: Serialize + DeserializeOwned, F: Files> Store<R> for Journal<R, F> {
    fn append(&mut self, record: R) -> Result<(), StoreError> {
        self.sound()?;
        let mut appended = self.try_append(&record);
        if matches!(appended, Err(AppendError::BatchFull { .. })) {
            // To sync before one is asked to does no harm.
            self.sync()?;
            appended = self.try_append(&record);
        }
        match (appended, &self.failure) {
            (Err(error), _) => Err(self.failed(error)),
            (Ok(()), Some(because)) => Err(StoreError::Failed { because: because.clone() }),
            (Ok(()), None) => Ok(()),
        }
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        self.sound()?;
        self.sync_and_forget().map_err(|error| self.failed(error))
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
        self.wal.close().map_err(|error| StoreError::Failed { because: error.to_string() })
    }
}

/// An operator may know that nothing was being written.
#[cfg(feature = "tracing")]
fn tell_torn(path: &Path, torn: &Torn) {
    let (file, Torn { offset, bytes, .. }) = (path.join(&torn.file), torn);
    let file = file.display();
    let news = "cut off a write that was never finished";
    tracing::warn!(target: "cluster::store", %file, offset, bytes, "{news}");
}

#[cfg(not(feature = "tracing"))]
fn tell_torn(_: &Path, _: &Torn) {}

/// Mends no record.
fn none<R>(_: &[u8]) -> Option<R> {
    None
}

fn refusal(error: wal::OpenError) -> OpenError {
    match error {
        wal::OpenError::Corrupt(wal::Corrupt { file, offset, problem }) => {
            OpenError::Corrupt { place: format!("{file} at byte {offset}"), problem }
        }
        wal::OpenError::Version { ref file, .. } => {
            OpenError::Corrupt { place: file.clone(), problem: error.to_string() }
        }
        wal::OpenError::Options(_)
        | wal::OpenError::Locked { .. }
        | wal::OpenError::Missing
        | wal::OpenError::Foreign { .. }
        | wal::OpenError::Io { .. } => OpenError::Failed { because: error.to_string() },
    }
}

/// That these bytes can be read back. Types may be written and not read: those that
/// describe themselves, as what `serde` calls untagged, flattened or internally tagged, or `serde_json::Value`.
fn check<R: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<(), String> {
    let lost = |problem| format!("a record could not be read back: {problem}");
    let record: R = decode(bytes).map_err(lost)?;
    let mut again = Vec::with_capacity(bytes.len());
    encode(&record, &mut again).map_err(|error| lost(error.to_string()))?;
    // Not the same bytes: a `HashMap` has another order each time.
    match again.len() == bytes.len() {
        true => Ok(()),
        false => Err(lost("it would be another one".to_owned())),
    }
}

/// Adds `record` to `bytes`.
fn encode(record: &impl Serialize, bytes: &mut Vec<u8>) -> postcard::Result<()> {
    bytes.push(VERSION);
    encoding::append(record, bytes)
}

fn decode<R: DeserializeOwned>(bytes: &[u8]) -> Result<R, String> {
    match bytes.split_first() {
        Some((&VERSION, bytes)) => encoding::read(bytes),
        Some((other, _)) => Err(format!("it has version {other}, expected {VERSION}")),
        None => Err("it is empty, expected a version at least".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use wal::{Restart, SimDirectory};

    use super::{Journal, OpenError, Opened, Store, StoreError};

    type Log = Journal<String, SimDirectory>;

    fn open(directory: &SimDirectory) -> Opened<Log, String> {
        let options = Journal::<()>::options().segment_bytes(1 << 20).prepare_bytes(16 << 10);
        Log::open_in(directory.clone(), options)
    }

    /// A journal of three batches on one page, which the disk loses once `end` has ended its use.
    fn without_its_page(end: fn(Log)) -> Result<Vec<String>, OpenError> {
        let directory = SimDirectory::new(1);
        let (mut journal, _) = open(&directory).expect("new");
        for value in ["one", "two", "three"] {
            journal.append(value.to_owned()).expect("taken");
            journal.sync().expect("a sound disk");
        }
        end(journal);
        directory.restart(Restart::Power);
        let name = "segment-00000000000000000001";
        let mut bytes = directory.contents(name).expect("the first segment");
        // But for how the segment begins, which has a proof of its own.
        bytes[160..4096].fill(0);
        directory.put(name, &bytes);
        open(&directory).map(|(_, records)| records)
    }

    #[test]
    fn what_a_disk_loses_once_a_journal_was_closed_is_noticed() {
        let lost = without_its_page(|journal| {
            // As worlds keep it.
            let store: Box<dyn Store<String>> = Box::new(journal);
            Box::new(store).close().expect("a sound disk");
        });
        assert!(matches!(lost, Err(OpenError::Corrupt { .. })), "{lost:?}");
        // It died, and wrote nothing more: this is how that looks.
        assert_eq!(without_its_page(drop), Ok(Vec::new()));
    }

    /// What waits may be half a record.
    #[test]
    fn a_journal_that_failed_writes_nothing_when_it_is_closed() {
        let directory = SimDirectory::new(2);
        let (mut journal, _) = open(&directory).expect("new");
        journal.append("one".to_owned()).expect("taken");
        journal.failure = Some("a record was not encoded".to_owned());
        let operations = directory.operations();
        let closed = Box::new(journal).close();
        assert!(matches!(closed, Err(StoreError::Poisoned { .. })), "{closed:?}");
        assert_eq!(directory.operations(), operations);
    }
}
