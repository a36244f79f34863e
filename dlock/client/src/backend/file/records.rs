//! The file `records`: a log that all processes append to, and that each process replays into its own map.
//!
//! The file contains [`MAGIC`] and then frames. A frame has three little-endian `u64`s and a body: the body's length,
//! the XXH3 hash of that length, the XXH3 hash of the body, and the `postcard` encoding of a [`Batch`]. The first frame
//! holds all records that existed when the file was created.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write as _};
use std::ops::Bound;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_64;

use super::os;
use crate::backend::contract::{Stored, Write};

/// The maximum number of writes in an appended frame.
pub(super) const BATCH_MAX: usize = 256;
const MAGIC: &[u8] = b"dlock records 1\n";
/// The file is compacted when it exceeds twice the size of its first frame by this many bytes. Each new process
/// reads the whole file while it locks the directory.
const SLACK: usize = 256 << 10;
/// The number of bytes by which a user who may not replace the file can let it grow.
const OVERDUE_MAX: usize = 64 << 20;

/// The latest version, and the changed records.
type Batch<'a> = (u64, Vec<Change<'a>>);
/// A record's name, version and contents.
type Change<'a> = (&'a str, u64, &'a [u8]);

#[derive(Default)]
pub(super) struct Records {
    directory: PathBuf,
    /// The log, positioned at the end of the replayed frames. `None` makes the next batch replay it from the start.
    file: Option<File>,
    length: usize,
    compact_at: usize,
    /// Whether another process wrote the last frame.
    has_foreign_tail: bool,
    version: u64,
    records: BTreeMap<String, Stored>,
    uncommitted: Vec<(String, u64, Vec<u8>)>,
    /// The length at which to retry a compaction that was not permitted.
    retry_at: usize,
}

impl Records {
    pub(super) fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), ..Self::default() }
    }

    pub(super) fn get(&self, name: &str) -> Stored {
        self.records.get(name).cloned().unwrap_or_default()
    }

    pub(super) fn names(&self, after: String) -> impl Iterator<Item = &String> {
        self.records.range((Bound::Excluded(after), Bound::Unbounded)).map(|(name, _)| name)
    }

    pub(super) fn write(&mut self, writes: Vec<Write>) -> Option<u64> {
        let version_of = |name| self.records.get(name).map_or(0, |record| record.version);
        if writes.iter().any(|write| version_of(&write.name) != write.expected) {
            return None;
        }
        self.version += 1;
        for Write { name, bytes, .. } in writes {
            self.apply((&name, self.version, &bytes));
            self.uncommitted.push((name, self.version, bytes));
        }
        Some(self.version)
    }

    fn apply(&mut self, (name, version, bytes): Change<'_>) {
        if bytes.is_empty() {
            self.records.remove(name);
        } else {
            self.records.insert(name.to_owned(), Stored::new(version, bytes.to_vec()));
        }
    }

    /// Makes the writes since the last commit durable.
    pub(super) fn commit(&mut self) -> io::Result<()> {
        let changes = std::mem::take(&mut self.uncommitted);
        if changes.is_empty() {
            return Ok(());
        }
        let Some(mut file) = self.file.take() else { return self.rewrite() };
        if self.length >= self.compact_at.max(self.retry_at) {
            match self.rewrite() {
                // In a sticky directory, the log grows until its owner takes a lock.
                Err(error)
                    if error.kind() == io::ErrorKind::PermissionDenied
                        && self.length < self.compact_at + OVERDUE_MAX =>
                {
                    self.retry_at = self.length + SLACK;
                }
                rewritten => return rewritten,
            }
        }
        let changes = changes.iter().map(|(name, version, bytes)| (&**name, *version, &**bytes));
        let frame = encode(&(self.version, changes.collect()));
        // Only the last frame may be torn by a power loss, and its writer may have died before it synced the frame.
        if std::mem::take(&mut self.has_foreign_tail) {
            file.sync_data()?;
        }
        if let Err(error) = file.write_all(&frame).and_then(|()| file.sync_data()) {
            return file.set_len(self.length as u64).and(Err(error));
        }
        self.length += frame.len();
        self.file = Some(file);
        Ok(())
    }

    /// Replays the frames that other processes have appended.
    pub(super) fn catch_up(&mut self) -> io::Result<()> {
        let path = self.directory.join("records");
        let length = match fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.version == 0 => {
                return self.rewrite();
            }
            metadata => metadata?.len(),
        };
        let mut file = match self.file.take() {
            Some(file) if os::is_same(&file, &path)? => file,
            _ => {
                (self.length, self.retry_at) = (0, 0);
                self.records.clear();
                let file = File::options().read(true).append(true).open(&path)?;
                // The process that created the file may have died before it synced the directory.
                os::sync_directory(&self.directory)?;
                file
            }
        };
        let mut bytes = Vec::new();
        if length != self.length as u64 {
            file.read_to_end(&mut bytes)?;
        }
        self.has_foreign_tail |= !bytes.is_empty();
        if self.replay(&bytes)? {
            self.file = Some(file);
            return Ok(());
        }
        // The last frame is normally an unacknowledged write. If it was damaged later, its tokens must not be reissued.
        self.version += BATCH_MAX as u64;
        self.rewrite()
    }

    /// Returns `false` if the last appended frame is damaged. Any other damage is an error.
    fn replay(&mut self, bytes: &[u8]) -> io::Result<bool> {
        let end = self.length + bytes.len();
        let corrupt = |rest: &[u8]| {
            io::Error::other(format!("the file `records` is corrupt at byte {}", end - rest.len()))
        };
        let mut rest = bytes;
        if self.length == 0 {
            rest = bytes.strip_prefix(MAGIC).ok_or_else(|| corrupt(bytes))?;
            rest = self.replay_frame(rest).ok_or_else(|| corrupt(rest))?;
            self.compact_at = 2 * (end - rest.len()) + SLACK;
        }
        while let Some(next) = self.replay_frame(rest) {
            rest = next;
        }
        if (1..rest.len()).any(|start| decode(&rest[start..]).is_some()) {
            return Err(corrupt(rest));
        }
        self.length = end;
        Ok(rest.is_empty())
    }

    fn replay_frame<'a>(&mut self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let ((version, changes), rest) = decode(bytes)?;
        self.version = self.version.max(version);
        changes.into_iter().for_each(|change| self.apply(change));
        Some(rest)
    }

    /// Atomically replaces the log with a single frame.
    fn rewrite(&mut self) -> io::Result<()> {
        let all = self.records.iter().map(|(name, it)| (&**name, it.version, &*it.bytes));
        let bytes = [MAGIC, &encode(&(self.version, all.collect()))].concat();
        let temporary = self.directory.join("records.new");
        if temporary.exists() {
            fs::remove_file(&temporary)?;
        }
        let mut file = os::create(&self.directory, "records.new")?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        fs::rename(&temporary, self.directory.join("records"))
            .inspect_err(|_| drop(fs::remove_file(&temporary)))?;
        os::sync_directory(&self.directory)?;
        self.retry_at = 0;
        (self.file, self.length, self.compact_at) =
            (Some(file), bytes.len(), 2 * bytes.len() + SLACK);
        Ok(())
    }
}

fn encode(batch: &Batch<'_>) -> Vec<u8> {
    let body = postcard::to_vec(batch).expect("a batch can be encoded in memory");
    let length = (body.len() as u64).to_le_bytes();
    [&length[..], &checksum(&length), &checksum(&body), &body].concat()
}

/// Returns the frame at the start of `bytes` and the bytes after it, if the frame is intact.
fn decode(bytes: &[u8]) -> Option<(Batch<'_>, &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (expected, rest) = rest.strip_prefix(&checksum(length))?.split_first_chunk()?;
    let (body, rest) = rest.split_at_checked(u64::from_le_bytes(*length).try_into().ok()?)?;
    let body = (checksum(body) == *expected).then_some(body)?;
    Some((postcard::from_bytes(body).ok()?, rest))
}

fn checksum(bytes: &[u8]) -> [u8; 8] {
    xxh3_64(bytes).to_le_bytes()
}
