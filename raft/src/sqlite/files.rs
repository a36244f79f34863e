//! Copies a live database without a temporary copy, and replaces a database atomically.
//!
//! A snapshot consists of the length of the database file (eight bytes, little-endian), that file, and the part of
//! SQLite's write-ahead log that was committed when the snapshot began. A read transaction keeps SQLite from reusing
//! that part, and from moving later pages into the file. Pages that change in the file during the copy are therefore in
//! the copied log too, and the receiver's recovery overwrites them.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Cursor, Read};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rusqlite::Connection;

use super::connection::pragma;
use crate::durable::MachineError;

/// The suffix of a database that is being received.
const INCOMING: &str = ".incoming";
/// The suffix of a complete database that replaces the current one.
const READY: &str = ".ready";
/// The size of the length prefix.
const PREFIX: u64 = 8;
/// The sizes of the headers of SQLite's log and of each page in it, from <https://sqlite.org/fileformat2.html>.
const WAL_HEADER: u64 = 32;
const FRAME_HEADER: u64 = 24;
/// The number of received bytes between syncs. One sync of the whole file would stall the node's own log.
const SYNC_EVERY: u64 = 32 << 20;
/// The suffixes of a database's files, in the order in which they are deleted.
const PARTS: [&str; 3] = ["-wal", "-shm", ""];
/// The size of SQLite's log from which the node empties it.
const WAL_MAX: u64 = 64 << 20;
/// The time for which the node waits for running queries, for each multiple of [`WAL_MAX`] and at most.
const QUERY_TIMEOUT: Duration = Duration::from_millis(100);
const QUERY_TIMEOUT_MAX: Duration = Duration::from_secs(10);
/// The time for which a checkpoint waits for other readers.
const READER_TIMEOUT: Duration = Duration::from_millis(5);

/// The files of one database.
pub(super) struct Files {
    path: PathBuf,
    incoming: Option<Incoming>,
    /// The files of the open database, with their inodes.
    inodes: Vec<(PathBuf, u64)>,
    /// The size of SQLite's log when the node last waited for queries, or 0 if the log has been small since.
    waited_at: u64,
}

struct Incoming {
    length: [u8; PREFIX as usize],
    database: File,
    wal: File,
}

impl Files {
    pub(super) fn new(path: &Path) -> Self {
        // SQLite names its log after the target of a symbolic link.
        Self {
            path: path.canonicalize().unwrap_or_else(|_| path.to_owned()),
            incoming: None,
            inodes: Vec::new(),
            waited_at: 0,
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Opens or creates the database file. Completes a pending replacement first, and deletes a partial download.
    ///
    /// Closing the file releases all of this process's locks on it, so each connection keeps a reference.
    pub(super) fn open(&self) -> io::Result<Arc<File>> {
        let ready = suffixed(&self.path, READY);
        if ready.try_exists()? {
            let old = PARTS.map(|it| OpenOptions::new().write(true).open(suffixed(&self.path, it)));
            remove_database(&self.path)?;
            invalidate(old)?;
            // The old log must never reappear next to the new file.
            self.sync_directory()?;
            fs::rename(ready, &self.path)?;
        }
        remove_database(&suffixed(&self.path, INCOMING))?;
        let file = open_private(&self.path)?;
        self.sync_directory()?;
        Ok(Arc::new(file))
    }

    /// Records the files that SQLite has opened.
    pub(super) fn remember(&mut self) -> io::Result<()> {
        let paths = PARTS.iter().rev().map(|it| suffixed(&self.path, it));
        self.inodes = paths
            .map(|path| path.metadata().map(|it| (path, it.ino())))
            .collect::<io::Result<_>>()?;
        Ok(())
    }

    /// Fails if a file was deleted or replaced. SQLite would keep using it until the process exits.
    pub(super) fn check(&self) -> Result<(), MachineError> {
        for (path, inode) in &self.inodes {
            if path.metadata().map_or_else(
                |error| error.kind() == io::ErrorKind::NotFound,
                |it| it.ino() != *inode,
            ) {
                return Err(format!(
                    "{} was deleted or replaced while the node was running",
                    path.display()
                )
                .into());
            }
        }
        Ok(())
    }

    /// Returns the time for which the next [`shrink`](Self::shrink) should wait for running queries. Overlapping queries
    /// would make SQLite's log grow forever. Writes wait too, so each further attempt needs a log of twice the size.
    pub(super) fn query_timeout(&mut self) -> io::Result<Option<Duration>> {
        let size = self.wal_size()?;
        if size <= WAL_MAX {
            self.waited_at = 0;
        } else if size >= 2 * self.waited_at {
            self.waited_at = size;
            return Ok(Some((QUERY_TIMEOUT * (size / WAL_MAX) as u32).min(QUERY_TIMEOUT_MAX)));
        }
        Ok(None)
    }

    fn wal_size(&self) -> io::Result<u64> {
        Ok(suffixed(&self.path, "-wal").metadata()?.len())
    }

    /// Empties a large log unless it has readers, and shortens the file after a vacuum.
    pub(super) fn shrink(&self, db: &Connection) -> Result<(), MachineError> {
        let size = (pragma(db, "page_count")? * pragma(db, "page_size")?).cast_unsigned();
        if self.path.metadata()?.len() > size || self.wal_size()? > WAL_MAX {
            let usual = pragma(db, "busy_timeout")?;
            db.busy_timeout(READER_TIMEOUT)?;
            pragma(db, "main.wal_checkpoint(TRUNCATE)")?;
            db.busy_timeout(Duration::from_millis(usual.cast_unsigned()))?;
        }
        Ok(())
    }

    /// Returns a snapshot of the database that `db` and `file` have open. `db` must not be in a transaction.
    pub(super) fn snapshot(
        &self,
        db: &Connection,
        file: &Arc<File>,
    ) -> Result<Box<dyn Read + Send>, MachineError> {
        let pin = Connection::open(&self.path)?;
        pin.execute_batch("BEGIN")?;
        pin.query_row("SELECT count(*) FROM _raft", [], |_| Ok(()))?;
        let pragma = |name| pin.pragma_query_value(None, name, |row| row.get::<_, u32>(0));
        let (page_size, pages) = (u64::from(pragma("page_size")?), pragma("page_count")?);
        let wal_length = match checkpoint(db, "PASSIVE")? {
            Some(frames) => WAL_HEADER + frames * (FRAME_HEADER + page_size),
            None => 0,
        };
        let length = file.metadata()?.len().min(u64::from(pages) * page_size);
        let wal = File::open(suffixed(&self.path, "-wal"))?.take(wal_length);
        let database = Pinned { _pin: pin, file: Arc::clone(file), offset: 0 }.take(length);
        Ok(Box::new(Cursor::new(length.to_le_bytes()).chain(database).chain(wal)))
    }

    /// Writes a part of a snapshot to the incoming database or its log.
    pub(super) fn receive(&mut self, mut offset: u64, mut bytes: &[u8]) -> io::Result<()> {
        let path = suffixed(&self.path, INCOMING);
        if offset == 0 {
            self.incoming = None;
            remove_database(&path)?;
        }
        let incoming = match &mut self.incoming {
            Some(incoming) => incoming,
            None if bytes.is_empty() => return Ok(()),
            None => self.incoming.insert(Incoming {
                length: Default::default(),
                database: open_private(&path)?,
                wal: open_private(&suffixed(&path, "-wal"))?,
            }),
        };
        if offset < PREFIX {
            offset += bytes.read(&mut incoming.length[offset as usize..])? as u64;
        }
        let (offset, length) = (offset.saturating_sub(PREFIX), u64::from_le_bytes(incoming.length));
        let in_database = length.saturating_sub(offset).min(bytes.len() as u64);
        let (database, wal) = bytes.split_at(in_database as usize);
        incoming.database.write_all_at(database, offset)?;
        incoming.wal.write_all_at(wal, offset.saturating_sub(length))?;
        if offset % SYNC_EVERY + in_database >= SYNC_EVERY {
            incoming.database.sync_data()?;
        }
        Ok(())
    }

    /// Opens the database that was received.
    pub(super) fn open_received(&mut self) -> Result<Connection, MachineError> {
        let incoming = self.incoming.take().ok_or("no snapshot was received")?;
        if incoming.database.metadata()?.len() != u64::from_le_bytes(incoming.length) {
            return Err("the snapshot is not a complete SQLite database".into());
        }
        incoming.database.sync_all()?;
        drop(incoming);
        Ok(Connection::open(suffixed(&self.path, INCOMING))?)
    }

    /// Closes the received database. The next [`open`](Self::open) switches to it, even after a crash.
    pub(super) fn accept(&self, received: Connection) -> Result<(), MachineError> {
        checkpoint(&received, "TRUNCATE")?;
        received.close().map_err(|(_, error)| error)?;
        fs::rename(suffixed(&self.path, INCOMING), suffixed(&self.path, READY))?;
        Ok(self.sync_directory()?)
    }

    fn sync_directory(&self) -> io::Result<()> {
        let parent = self.path.parent().filter(|parent| !parent.is_empty());
        File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
    }
}

/// Moves pages from the log into the database file. If some remain, returns the total number of pages in the log.
fn checkpoint(db: &Connection, mode: &str) -> Result<Option<u64>, MachineError> {
    let sql = format!("PRAGMA main.wal_checkpoint({mode})");
    let (is_busy, frames, moved): (bool, i64, i64) =
        db.query_row(&sql, [], |row| row.try_into())?;
    if is_busy {
        return Err("another connection blocks a checkpoint of the database".into());
    }
    Ok((moved < frames).then_some(frames.cast_unsigned()))
}

/// Overwrites the headers of a deleted database, so that a program that still has it open gets an error instead of old
/// rows. The header of the shared memory comes last, because it makes readers discard their caches.
fn invalidate([wal, memory, database]: [io::Result<File>; 3]) -> io::Result<()> {
    for file in [database, wal, memory].into_iter().flatten() {
        if file.metadata()?.nlink() > 0 {
            break;
        }
        file.write_all_at(&[0; 96], 0)?;
    }
    Ok(())
}

/// Reads the database file while a read transaction is open.
struct Pinned {
    _pin: Connection,
    file: Arc<File>,
    offset: u64,
}

impl Read for Pinned {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

fn suffixed(path: &Path, suffix: &str) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

fn open_private(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
}

fn remove_database(path: &Path) -> io::Result<()> {
    PARTS.iter().try_for_each(|suffix| match fs::remove_file(suffixed(path, suffix)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    })
}
