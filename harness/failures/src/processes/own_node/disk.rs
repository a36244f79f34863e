//! A disk that loses unsynced writes, and that can be slow, stall or tear writes.
//!
//! Writes are buffered in this process until the file is synced. Only then are they written to the real file, which is
//! synced too. Killing the process therefore loses the unsynced writes, as a power loss would, while the process itself
//! always reads its own writes.
//!
//! A torn disk writes the first half of each write through immediately. If the process dies before the sync, only that
//! half remains.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use cluster::DiskFault;
use wal::{BackgroundJob, Os, OsFile};

/// The disk of one process.
pub(super) struct Disk {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    fault: DiskFault,
    /// Whether syncs are acknowledged without being performed.
    lying: bool,
    /// The unsynced writes of each file in order, keyed by inode number.
    unsynced: BTreeMap<u64, Vec<Piece>>,
}

/// A buffered write.
struct Piece {
    offset: u64,
    bytes: Vec<u8>,
}

impl Disk {
    pub(super) fn new(fault: DiskFault) -> Arc<Self> {
        let state = State { fault, lying: false, unsynced: BTreeMap::new() };
        Arc::new(Self { state: Mutex::new(state), changed: Condvar::new() })
    }

    /// Replaces the active disk fault.
    pub(super) fn misbehave(&self, fault: DiskFault) {
        self.lock().fault = fault;
        self.changed.notify_all();
    }

    /// Makes all later syncs succeed without writing anything. This is the planted bug of this runtime.
    pub(super) fn lie(&self) {
        self.lock().lying = true;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Blocks for the duration of a sync under the active fault.
    fn wait(&self) {
        let slow = self.lock().fault.slow;
        // The delay runs to its end even if the fault changes in the meantime.
        std::thread::sleep(slow);
        let stalled = |state: &mut State| state.fault.stalled;
        drop(self.changed.wait_while(self.lock(), stalled));
    }
}

/// A directory on a `Disk`.
#[derive(Clone)]
pub(super) struct Files {
    os: Os,
    disk: Arc<Disk>,
}

impl Files {
    pub(super) fn new(os: Os, disk: &Arc<Disk>) -> Self {
        Self { os, disk: Arc::clone(disk) }
    }

    /// Discards the unsynced writes of the file `name`, which is about to be removed or replaced.
    fn forget(&self, name: &str) {
        if let Ok(metadata) = std::fs::metadata(self.os.path().join(name)) {
            self.disk.lock().unsynced.remove(&metadata.ino());
        }
    }
}

fn inode(file: &OsFile) -> io::Result<u64> {
    file.metadata().map(|it| it.ino())
}

impl wal::Files for Files {
    type File = OsFile;
    type Lock = wal::OsLock;

    fn list(&mut self) -> io::Result<Vec<String>> {
        self.os.list()
    }

    fn lock(&mut self, name: &str) -> io::Result<Option<wal::OsLock>> {
        self.os.lock(name)
    }

    fn create(&mut self, name: &str) -> io::Result<OsFile> {
        self.forget(name);
        self.os.create(name)
    }

    fn open(&mut self, name: &str) -> io::Result<OsFile> {
        self.os.open(name)
    }

    fn len(&mut self, file: &OsFile) -> io::Result<u64> {
        let synced = self.os.len(file)?;
        let state = self.disk.lock();
        let pieces = state.unsynced.get(&inode(file)?).into_iter().flatten();
        let ends = pieces.map(|piece| piece.offset + piece.bytes.len() as u64);
        Ok(ends.fold(synced, u64::max))
    }

    fn read_at(&mut self, file: &OsFile, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        let len = self.len(file)?;
        let there = usize::try_from(len.saturating_sub(offset)).unwrap_or(usize::MAX);
        let count = there.min(bytes.len());
        let bytes = &mut bytes[..count];
        bytes.fill(0);
        self.os.read_at(file, offset, bytes)?;
        let state = self.disk.lock();
        for piece in state.unsynced.get(&inode(file)?).into_iter().flatten() {
            piece.overlay(offset, bytes);
        }
        Ok(count)
    }

    fn write_at(&mut self, file: &OsFile, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let torn = {
            let mut state = self.disk.lock();
            let piece = Piece { offset, bytes: bytes.to_vec() };
            state.unsynced.entry(inode(file)?).or_default().push(piece);
            state.fault.torn
        };
        if torn { self.os.write_at(file, offset, &bytes[..bytes.len() / 2]) } else { Ok(()) }
    }

    fn sync(&mut self, file: &OsFile) -> io::Result<()> {
        self.disk.wait();
        let pieces = {
            let mut state = self.disk.lock();
            if state.lying {
                return Ok(());
            }
            state.unsynced.remove(&inode(file)?).unwrap_or_default()
        };
        for Piece { offset, bytes } in pieces {
            self.os.write_at(file, offset, &bytes)?;
        }
        self.os.sync(file)
    }

    /// Appends directly to the real file, unless the disk is torn or lying or the file has unsynced writes.
    fn append(&mut self, file: &OsFile, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let plain = {
            let state = self.disk.lock();
            !state.fault.torn && !state.lying && !state.unsynced.contains_key(&inode(file)?)
        };
        if plain {
            self.disk.wait();
            return self.os.append(file, offset, bytes);
        }
        self.write_at(file, offset, bytes)?;
        self.sync(file)
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.forget(to);
        self.os.rename(from, to)
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.forget(name);
        self.os.remove(name)
    }

    fn sync_dir(&mut self) -> io::Result<()> {
        self.os.sync_dir()
    }

    fn random(&mut self) -> u64 {
        self.os.random()
    }

    fn beside<T, W>(&mut self, work: W) -> io::Result<BackgroundJob<T>>
    where
        T: Send + 'static,
        W: FnOnce(&mut Self) -> T + Send + 'static,
    {
        let mut files = self.clone();
        let thread = std::thread::Builder::new().name("beside a journal".to_owned());
        thread.spawn(move || work(&mut files)).map(BackgroundJob::running)
    }
}

impl Piece {
    /// Copies the overlapping part of this write into `bytes`, which holds the file's contents from `offset`.
    fn overlay(&self, offset: u64, bytes: &mut [u8]) {
        let end = offset + bytes.len() as u64;
        let (from, to) =
            (self.offset.max(offset), (self.offset + self.bytes.len() as u64).min(end));
        if from < to {
            let place = |at: u64, start: u64| {
                usize::try_from(at - start).expect("the offset is within the buffer")
            };
            let source = &self.bytes[place(from, self.offset)..place(to, self.offset)];
            bytes[place(from, offset)..place(to, offset)].copy_from_slice(source);
        }
    }
}

#[cfg(test)]
mod tests {
    use wal::Files as _;

    use super::*;

    /// Creates the file `f` on a new disk with `fault`.
    fn create(fault: DiskFault) -> (tempfile::TempDir, Files, OsFile) {
        let dir = tempfile::tempdir().expect("a directory");
        let mut files = Files::new(Os::open(dir.path()).expect("a directory"), &Disk::new(fault));
        let file = files.create("f").expect("the file is created");
        (dir, files, file)
    }

    /// Returns the file's contents as another process would see them.
    fn on_disk(path: &std::path::Path) -> Vec<u8> {
        std::fs::read(path.join("f")).expect("it is there")
    }

    #[test]
    fn writes_are_readable_at_once_but_reach_the_disk_on_sync() {
        let (dir, mut files, file) = create(DiskFault::default());
        files.write_at(&file, 2, b"abcd").expect("it is written");
        files.write_at(&file, 4, b"XY").expect("it is written");
        assert_eq!(on_disk(dir.path()), b"");
        let again = files.open("f").expect("it is there");
        let mut read = [9; 8];
        assert_eq!(files.read_at(&again, 1, &mut read).expect("it is read"), 5);
        assert_eq!(&read[..5], b"\0abXY");
        files.sync(&file).expect("it is synced");
        assert_eq!(on_disk(dir.path()), b"\0\0abXY");
    }

    #[test]
    fn torn_disk_keeps_half_of_an_unsynced_write() {
        let (dir, mut files, file) = create(DiskFault { torn: true, ..DiskFault::default() });
        files.write_at(&file, 0, b"abcd").expect("it is written");
        assert_eq!(on_disk(dir.path()), b"ab");
        files.sync(&file).expect("it is synced");
        assert_eq!(on_disk(dir.path()), b"abcd");
    }

    #[test]
    fn lying_disk_reports_a_successful_sync_but_persists_nothing() {
        let (dir, mut files, file) = create(DiskFault::default());
        files.disk.lie();
        files.write_at(&file, 0, b"abcd").expect("it is written");
        files.sync(&file).expect("the sync reports success");
        assert_eq!(on_disk(dir.path()), b"");
        assert_eq!(files.len(&file).expect("the file has a length"), 4);
    }

    #[test]
    fn stalled_sync_completes_after_the_fault_is_cleared() {
        let (dir, mut files, file) = create(DiskFault { stalled: true, ..DiskFault::default() });
        files.write_at(&file, 0, b"abcd").expect("it is written");
        let disk = Arc::clone(&files.disk);
        let syncing = std::thread::spawn(move || files.sync(&file));
        assert_eq!(on_disk(dir.path()), b"");
        assert!(!syncing.is_finished());
        disk.misbehave(DiskFault::default());
        syncing.join().expect("it ends").expect("it is synced");
        assert_eq!(on_disk(dir.path()), b"abcd");
    }
}
