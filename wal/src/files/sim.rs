//! An in-memory directory that simulates disk faults, deterministically for a given seed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng};

use super::{EIO, Files, PAGE};

/// The sector size in bytes. A disk writes each sector atomically.
const SECTOR: usize = 512;

/// An in-memory directory with fault injection. Clones share the same directory, so a test can keep a clone while the
/// log owns another.
///
/// - A power loss drops any subset of the unsynced sectors. If a file had grown, the new region may contain garbage.
/// - After a failed sync, the written data stays in the page cache but is marked clean, so no later sync writes it to
///   the disk (Rebello et al., USENIX ATC 2020).
/// - A power loss drops any subset of the unsynced directory changes. A rename stays atomic.
/// - An unreadable page ([`SimDirectory::spoil`]) cannot be partially written either.
///
/// Latency is not simulated. The log blocks on I/O, so a slow sync behaves like any other sync.
///
/// Mutating operations are numbered. [`SimDirectory::trouble_at`] injects a fault into a given operation.
#[derive(Clone, Debug)]
pub struct SimDirectory(Arc<Mutex<State>>);

/// A fault to inject into an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trouble {
    /// The machine crashes. A write applies a random prefix of its data, and any other operation has no effect. All
    /// later operations fail until [`SimDirectory::restart`].
    Crash,
    /// The disk becomes full and stays full. Creating or growing a file fails. A write first applies the prefix that
    /// fits.
    Full,
    /// The operation fails with an I/O error. See `SimDirectory` for the effect of a failed sync.
    Error,
    /// A write goes to the wrong offset in the same file, but reports success.
    Misdirected,
    /// A write and the following sync report success, but the data never reaches the disk.
    Lost,
}

/// The kind of crash, which determines the data that is lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Restart {
    /// Only the process crashed. Unsynced writes are still in the page cache, but not on the disk.
    Process,
    /// The power failed. A random subset of the unsynced changes is lost.
    Power,
}

/// An open file or a lock guard. A lock is released when the guard is dropped.
#[derive(Debug)]
pub struct SimFile {
    inode: usize,
    /// For a lock guard, the locked directory and the incarnation of the machine in which the lock was acquired.
    held: Option<(SimDirectory, u64)>,
}

#[derive(Debug)]
struct State {
    rng: Xoshiro256PlusPlus,
    inodes: Vec<Inode>,
    names: BTreeMap<String, usize>,
    safe_names: BTreeMap<String, usize>,
    unsafe_changes: Vec<Change>,
    locked: bool,
    life: u64,
    down: bool,
    /// The free disk space, in bytes.
    room: usize,
    operations: u64,
    read: u64,
    trouble: Option<(u64, Trouble)>,
}

#[derive(Clone, Debug, Default)]
struct Inode {
    /// The contents of the page cache, which reads return.
    cache: Vec<u8>,
    /// The contents of the disk.
    platter: Vec<u8>,
    /// The sectors that the next sync writes out.
    dirty: BTreeSet<usize>,
    /// The pages that are unreadable until they are completely rewritten.
    unreadable: BTreeSet<usize>,
}

#[derive(Clone, Debug)]
enum Change {
    Made(String, usize),
    Renamed(String, String),
    Removed(String),
}

impl SimDirectory {
    /// Creates an empty directory. `seed` determines the random effects of faults.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            inodes: Vec::new(),
            names: BTreeMap::new(),
            safe_names: BTreeMap::new(),
            unsafe_changes: Vec::new(),
            locked: false,
            life: 0,
            down: false,
            room: usize::MAX,
            operations: 0,
            read: 0,
            trouble: None,
        })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of mutating operations so far.
    pub fn operations(&self) -> u64 {
        self.state().operations
    }

    /// Returns the number of bytes read so far.
    pub fn bytes_read(&self) -> u64 {
        self.state().read
    }

    /// Injects `trouble` into the operation that raises [`operations`](Self::operations) to `number`, or into the first
    /// later operation to which the fault applies. Replaces any fault that is still scheduled.
    pub fn trouble_at(&self, number: u64, trouble: Trouble) {
        self.state().trouble = Some((number, trouble));
    }

    /// Sets the free disk space to `bytes`. Once that space is used, the disk is full until [`restart`](Self::restart).
    pub fn leave_room(&self, bytes: usize) {
        self.state().room = bytes;
    }

    /// Simulates a crash, unless the machine is already down, and a restart. Releases locks, removes the space limit,
    /// cancels any scheduled fault, and drops data as specified by `restart`.
    pub fn restart(&self, restart: Restart) {
        let mut state = self.state();
        state.life += 1;
        state.locked = false;
        state.down = false;
        state.room = usize::MAX;
        state.trouble = None;
        if restart == Restart::Power {
            state.lose_power();
        }
    }

    /// Returns the contents of file `name` as a read would see them, or `None` if the file does not exist.
    pub fn contents(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.state();
        Some(state.inodes[*state.names.get(name)?].cache.clone())
    }

    /// Returns the names of all files.
    pub fn names(&self) -> Vec<String> {
        self.state().names.keys().cloned().collect()
    }

    /// Durably creates or replaces file `name` with `contents`. This does not count as an operation.
    pub fn put(&self, name: &str, contents: &[u8]) {
        let mut state = self.state();
        let (cache, platter) = (contents.to_vec(), contents.to_vec());
        state.inodes.push(Inode { cache, platter, ..Inode::default() });
        let inode = state.inodes.len() - 1;
        state.names.insert(name.to_owned(), inode);
        state.safe_names.insert(name.to_owned(), inode);
    }

    /// Makes the 4 KiB page that contains byte `offset` of file `name` unreadable. Reads and partial writes of the page
    /// fail until the whole page is rewritten and synced.
    pub fn spoil(&self, name: &str, offset: usize) {
        let mut state = self.state();
        if let Some(&inode) = state.names.get(name) {
            state.inodes[inode].unreadable.insert(offset / PAGE as usize);
        }
    }

    /// Durably removes file `name`. This does not count as an operation.
    pub fn take(&self, name: &str) {
        let mut state = self.state();
        state.names.remove(name);
        state.safe_names.remove(name);
    }
}

impl State {
    fn below(&mut self, bound: usize) -> usize {
        ((u128::from(self.rng.next_u64()) * bound as u128) >> 64) as usize
    }

    fn coin(&mut self) -> bool {
        self.rng.next_u64() >> 63 == 0
    }

    fn lose_power(&mut self) {
        for at in 0..self.inodes.len() {
            let mut inode = std::mem::take(&mut self.inodes[at]);
            if self.coin() {
                let (old, new) = (inode.platter.len(), inode.cache.len());
                inode.platter.resize(new, 0);
                for byte in inode.platter.get_mut(old..).unwrap_or_default() {
                    *byte = self.rng.next_u64() as u8;
                }
            }
            for sector in std::mem::take(&mut inode.dirty) {
                if self.coin() {
                    inode.write_out(sector);
                }
            }
            inode.cache = inode.platter.clone();
            self.inodes[at] = inode;
        }
        for change in std::mem::take(&mut self.unsafe_changes) {
            if self.coin() {
                change.apply(&mut self.safe_names);
            }
        }
        self.names = self.safe_names.clone();
    }

    /// Counts an operation, and returns the fault to inject into it, if any.
    fn begin(&mut self, can: fn(Trouble) -> bool) -> io::Result<Option<Trouble>> {
        self.up()?;
        self.operations += 1;
        match self.trouble {
            Some((number, trouble)) if self.operations >= number && can(trouble) => {
                self.trouble = None;
                self.down |= trouble == Trouble::Crash;
                self.room = if trouble == Trouble::Full { 0 } else { self.room };
                Ok(Some(trouble))
            }
            _ => Ok(None),
        }
    }

    fn up(&self) -> io::Result<()> {
        if self.down { Err(io::Error::other("the machine is down")) } else { Ok(()) }
    }

    /// Applies a directory change and counts it as an operation. Fails if a fault is injected.
    fn change(&mut self, change: Change) -> io::Result<()> {
        let plain = |trouble| matches!(trouble, Trouble::Crash | Trouble::Error);
        if self.begin(plain)?.is_some() {
            return Err(failed());
        }
        change.apply(&mut self.names);
        self.unsafe_changes.push(change);
        Ok(())
    }

    fn find(&self, name: &str) -> io::Result<usize> {
        self.names.get(name).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

fn failed() -> io::Error {
    io::Error::other("the disk failed")
}

impl Change {
    fn apply(&self, names: &mut BTreeMap<String, usize>) {
        match self {
            Self::Made(name, inode) => {
                names.insert(name.clone(), *inode);
            }
            Self::Renamed(from, to) => {
                if let Some(inode) = names.remove(from) {
                    names.insert(to.clone(), inode);
                }
            }
            Self::Removed(name) => {
                names.remove(name);
            }
        }
    }
}

impl Inode {
    /// Returns `true` if all sectors of `page` are dirty.
    fn is_anew(&self, page: usize) -> bool {
        let sectors = PAGE as usize / SECTOR;
        (page * sectors..(page + 1) * sectors).all(|sector| self.dirty.contains(&sector))
    }

    /// Fails if the access requires reading an unreadable page. This includes a partial write of such a page.
    fn reach(&self, offset: usize, len: usize, writes: bool) -> io::Result<()> {
        let fails = |&page: &usize| {
            let (start, end) = (page * PAGE as usize, (page + 1) * PAGE as usize);
            let whole = writes && offset <= start && end <= offset + len;
            start < offset + len && offset < end && !whole && !self.is_anew(page)
        };
        match self.unreadable.iter().any(fails) {
            true => Err(io::Error::from_raw_os_error(EIO)),
            false => Ok(()),
        }
    }

    fn write(&mut self, offset: usize, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        let (old, end) = (self.cache.len(), offset + bytes.len());
        self.cache.resize(old.max(end), 0);
        self.cache[offset..end].copy_from_slice(bytes);
        self.dirty.extend(offset.min(old) / SECTOR..=(end - 1) / SECTOR);
    }

    fn write_out(&mut self, sector: usize) {
        let start = sector * SECTOR;
        let end = (start + SECTOR).min(self.cache.len());
        if self.platter.len() < end {
            self.platter.resize(end, 0);
        }
        self.platter[start..end].copy_from_slice(&self.cache[start..end]);
    }
}

impl Files for SimDirectory {
    type File = SimFile;
    type Lock = SimFile;

    fn list(&mut self) -> io::Result<Vec<String>> {
        self.state().up()?;
        Ok(self.names())
    }

    fn lock(&mut self, _name: &str) -> io::Result<Option<SimFile>> {
        let mut state = self.state();
        state.up()?;
        if std::mem::replace(&mut state.locked, true) {
            return Ok(None);
        }
        Ok(Some(SimFile { inode: usize::MAX, held: Some((self.clone(), state.life)) }))
    }

    fn create(&mut self, name: &str) -> io::Result<SimFile> {
        let mut state = self.state();
        let plain = |it| matches!(it, Trouble::Crash | Trouble::Error | Trouble::Full);
        if state.begin(plain)?.is_some() || state.room == 0 {
            return Err(failed());
        }
        state.inodes.push(Inode::default());
        let inode = state.inodes.len() - 1;
        let change = Change::Made(name.to_owned(), inode);
        change.apply(&mut state.names);
        state.unsafe_changes.push(change);
        Ok(SimFile { inode, held: None })
    }

    fn open(&mut self, name: &str) -> io::Result<SimFile> {
        let state = self.state();
        state.up()?;
        Ok(SimFile { inode: state.find(name)?, held: None })
    }

    fn len(&mut self, file: &SimFile) -> io::Result<u64> {
        let state = self.state();
        state.up()?;
        Ok(state.inodes[file.inode].cache.len() as u64)
    }

    fn read_at(&mut self, file: &SimFile, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        let mut state = self.state();
        state.up()?;
        let cache = &state.inodes[file.inode].cache;
        let rest = &cache[(offset as usize).min(cache.len())..];
        let count = rest.len().min(bytes.len());
        state.inodes[file.inode].reach(offset as usize, count, false)?;
        bytes[..count].copy_from_slice(&rest[..count]);
        state.read += count as u64;
        Ok(count)
    }

    fn write_at(&mut self, file: &SimFile, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.state();
        let trouble = state.begin(|_| true)?;
        let part = state.below(bytes.len() + 1);
        let inode = &mut state.inodes[file.inode];
        let (offset, len) = (offset as usize, inode.cache.len());
        match trouble {
            Some(Trouble::Crash | Trouble::Error) => inode.write(offset, &bytes[..part]),
            Some(Trouble::Misdirected) => {
                inode.write((offset + SECTOR) % len.max(1) / SECTOR * SECTOR, bytes);
                return Ok(());
            }
            Some(Trouble::Lost) => return Ok(()),
            Some(Trouble::Full) | None => {
                inode.reach(offset, bytes.len(), true)?;
                let fits = len.saturating_add(state.room).saturating_sub(offset).min(bytes.len());
                state.inodes[file.inode].write(offset, &bytes[..fits]);
                state.room -= state.inodes[file.inode].cache.len() - len;
                if fits == bytes.len() {
                    return Ok(());
                }
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        Err(failed())
    }

    fn sync(&mut self, file: &SimFile) -> io::Result<()> {
        let mut state = self.state();
        let trouble = state.begin(|it| matches!(it, Trouble::Crash | Trouble::Error))?;
        if trouble == Some(Trouble::Error) {
            state.inodes[file.inode].dirty.clear();
        }
        if trouble.is_some() {
            return Err(failed());
        }
        let inode = &mut state.inodes[file.inode];
        let unreadable = std::mem::take(&mut inode.unreadable);
        inode.unreadable = unreadable.into_iter().filter(|&page| !inode.is_anew(page)).collect();
        for sector in std::mem::take(&mut inode.dirty) {
            inode.write_out(sector);
        }
        Ok(())
    }

    /// Pads every other append with zeroes, as direct I/O does.
    fn append(&mut self, file: &SimFile, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let (end, len) = (offset + bytes.len() as u64, self.len(file)?);
        let zeroes = end.next_multiple_of(PAGE).min(len).saturating_sub(end);
        let after = if (self.operations() / 2).is_multiple_of(2) { 0 } else { zeroes as usize };
        self.write_at(file, offset, &[bytes, &vec![0; after]].concat())?;
        self.sync(file)
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state();
        state.find(from)?;
        state.change(Change::Renamed(from.to_owned(), to.to_owned()))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        let mut state = self.state();
        state.find(name)?;
        state.change(Change::Removed(name.to_owned()))
    }

    fn sync_dir(&mut self) -> io::Result<()> {
        let mut state = self.state();
        if state.begin(|it| matches!(it, Trouble::Crash | Trouble::Error))?.is_some() {
            return Err(failed());
        }
        state.safe_names = state.names.clone();
        state.unsafe_changes.clear();
        Ok(())
    }

    fn random(&mut self) -> u64 {
        self.state().rng.next_u64()
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        if let Some((directory, life)) = self.held.take() {
            let mut state = directory.state();
            state.locked &= state.life != life;
        }
    }
}
