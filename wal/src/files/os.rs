//! The implementation of `Files` for the real file system.

use std::cell::RefCell;
use std::fs::{Metadata, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use platform::fs::{self, File, Mode};

use super::Files;
use super::direct::{AlignedBuffer, Direct};
use crate::BackgroundJob;

/// A directory in the real file system. Missing parent directories are created.
///
/// On Unix, a new directory has mode 0700 and new files have mode 0600.
///
/// Locks are exclusive both between processes and within a process.
#[derive(Clone, Debug)]
pub struct Os {
    path: PathBuf,
    buffer: AlignedBuffer,
}

impl Os {
    /// Opens the directory at `path`. If the directory does not exist, it is created and synced.
    ///
    /// # Errors
    /// Returns any I/O error. Some of the missing directories may have been created.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = path.as_ref().to_owned();
        fs::create_dir_all(&path)?;
        Ok(Self { path, buffer: AlignedBuffer::default() })
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

/// A file lock in the real file system, which is released when dropped.
#[derive(Debug)]
pub struct OsLock(File);

impl Drop for OsLock {
    fn drop(&mut self) {
        // Closing the file is not enough. A child process spawned by another thread briefly inherits all open files,
        // and would keep the lock.
        let _ = self.0.real().map(std::fs::File::unlock);
    }
}

/// An open file in the real file system.
#[derive(Debug)]
pub struct OsFile {
    file: File,
    direct: RefCell<Direct>,
}

impl OsFile {
    fn new(file: File) -> Self {
        Self { file, direct: RefCell::default() }
    }

    /// Returns the file's metadata.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn metadata(&self) -> io::Result<Metadata> {
        self.file.real().map_err(|_| io::ErrorKind::Unsupported)?.metadata()
    }
}

impl Files for Os {
    type File = OsFile;
    type Lock = OsLock;

    fn list(&mut self) -> io::Result<Vec<String>> {
        let files = fs::list(&self.path)?
            .into_iter()
            .filter(|(name, is_dir)| !is_dir && !fs::is_clutter(name));
        Ok(files.map(|(name, _)| name.to_string_lossy().into_owned()).collect())
    }

    fn lock(&mut self, name: &str) -> io::Result<Option<OsLock>> {
        let file = File::open(&self.path.join(name), Mode::Create)?;
        let is_locked = match file.real().map(std::fs::File::try_lock) {
            Ok(Ok(())) => true,
            Ok(Err(TryLockError::WouldBlock)) => false,
            Ok(Err(TryLockError::Error(source))) => return Err(source),
            Err(simulated) => simulated.kernel().try_lock(simulated.fd())?,
        };
        Ok(is_locked.then(|| OsLock(file)))
    }

    fn create(&mut self, name: &str) -> io::Result<OsFile> {
        File::open(&self.path.join(name), Mode::Truncate).map(OsFile::new)
    }

    fn open(&mut self, name: &str) -> io::Result<OsFile> {
        File::open(&self.path.join(name), Mode::Update).map(OsFile::new)
    }

    fn len(&mut self, file: &OsFile) -> io::Result<u64> {
        file.file.size()
    }

    fn is_replaced(&mut self, name: &str, file: &OsFile) -> io::Result<bool> {
        Ok(fs::metadata(&self.path.join(name))?.inode != file.file.metadata()?.inode)
    }

    fn read_at(&mut self, file: &OsFile, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        let mut done = 0;
        while done < bytes.len() {
            match file.file.read_at(offset + done as u64, &mut bytes[done..]) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn write_at(&mut self, file: &OsFile, offset: u64, bytes: &[u8]) -> io::Result<()> {
        file.direct.borrow_mut().written();
        file.file.write_at(offset, bytes)
    }

    fn sync(&mut self, file: &OsFile) -> io::Result<()> {
        file.file.sync()?;
        file.direct.borrow_mut().synced();
        Ok(())
    }

    fn append(&mut self, file: &OsFile, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if let Ok(real) = file.file.real()
            && file.direct.borrow_mut().append(real, offset, bytes, &mut self.buffer)?
        {
            return Ok(());
        }
        self.write_at(file, offset, bytes)?;
        self.sync(file)
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(&self.path.join(from), &self.path.join(to))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        fs::remove_file(&self.path.join(name))
    }

    fn sync_dir(&mut self) -> io::Result<()> {
        fs::sync_dir(&self.path)
    }

    fn random(&mut self) -> u64 {
        platform::random()
    }

    fn beside<T, W>(&mut self, work: W) -> io::Result<BackgroundJob<T>>
    where
        T: Send + 'static,
        W: FnOnce(&mut Self) -> T + Send + 'static,
    {
        let mut files = self.clone();
        platform::thread::spawn("beside a log", Box::new(move || work(&mut files)))
            .map(BackgroundJob::on)
    }
}
