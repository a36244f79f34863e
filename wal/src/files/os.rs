//! The implementation of `Files` for the real file system.

use std::cell::RefCell;
use std::fs::{self, File, Metadata, OpenOptions};
use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::io;
use std::path::{Path, PathBuf};
use std::thread;

use fs4::TryLockError;

use super::Files;
use super::direct::{AlignedBuffer, Direct};
#[cfg(target_family = "wasm")]
use super::no_locks as fs4;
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
        let missing: Vec<&Path> = path.ancestors().take_while(|it| !it.exists()).collect();
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let mut builder = fs::DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.recursive(true).create(&path)?;
        for made in missing {
            match made.parent() {
                Some(parent) if !parent.as_os_str().is_empty() => sync_dir(parent)?,
                _ => sync_dir(Path::new("."))?,
            }
        }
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
        let _ = fs4::FileExt::unlock(&self.0);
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
        self.file.metadata()
    }
}

impl Files for Os {
    type File = OsFile;
    type Lock = OsLock;

    fn list(&mut self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if !entry.file_type()?.is_dir() {
                names.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        Ok(names)
    }

    fn lock(&mut self, name: &str) -> io::Result<Option<OsLock>> {
        let path = self.path.join(name);
        let file = create_private().truncate(false).open(path)?;
        match fs4::FileExt::try_lock(&file) {
            Ok(()) => Ok(Some(OsLock(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(source)) => Err(source),
        }
    }

    fn create(&mut self, name: &str) -> io::Result<OsFile> {
        let path = self.path.join(name);
        create_private().truncate(true).read(true).open(path).map(OsFile::new)
    }

    fn open(&mut self, name: &str) -> io::Result<OsFile> {
        OpenOptions::new().read(true).write(true).open(self.path.join(name)).map(OsFile::new)
    }

    fn len(&mut self, file: &OsFile) -> io::Result<u64> {
        Ok(file.metadata()?.len())
    }

    fn read_at(&mut self, file: &OsFile, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        let mut done = 0;
        while done < bytes.len() {
            match read_some(&file.file, offset + done as u64, &mut bytes[done..]) {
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
        write_all(&file.file, offset, bytes)
    }

    fn sync(&mut self, file: &OsFile) -> io::Result<()> {
        file.file.sync_data()?;
        file.direct.borrow_mut().synced();
        Ok(())
    }

    fn append(&mut self, file: &OsFile, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if file.direct.borrow_mut().append(&file.file, offset, bytes, &mut self.buffer)? {
            return Ok(());
        }
        self.write_at(file, offset, bytes)?;
        self.sync(file)
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync_dir(&mut self) -> io::Result<()> {
        sync_dir(&self.path)
    }

    fn random(&mut self) -> u64 {
        // The standard library seeds `RandomState` from the OS's random number generator.
        RandomState::new().build_hasher().finish()
    }

    fn beside<T, W>(&mut self, work: W) -> io::Result<BackgroundJob<T>>
    where
        T: Send + 'static,
        W: FnOnce(&mut Self) -> T + Send + 'static,
    {
        let mut files = self.clone();
        let thread = thread::Builder::new().name("beside a log".to_owned());
        thread.spawn(move || work(&mut files)).map(BackgroundJob::running)
    }
}

/// Returns options that open a file for writing, and create the file with owner-only permissions.
fn create_private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.create(true).write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

#[cfg(unix)]
fn read_some(file: &File, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
    std::os::unix::fs::FileExt::read_at(file, bytes, offset)
}

#[cfg(unix)]
fn write_all(file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
    std::os::unix::fs::FileExt::write_all_at(file, bytes, offset)
}

#[cfg(unix)]
fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(not(unix))]
fn read_some(mut file: &File, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
    use std::io::{Read as _, Seek as _};
    file.seek(io::SeekFrom::Start(offset))?;
    file.read(bytes)
}

#[cfg(not(unix))]
fn write_all(mut file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
    use std::io::{Seek as _, Write as _};
    file.seek(io::SeekFrom::Start(offset))?;
    file.write_all(bytes)
}

/// Does nothing, because directories cannot be opened as files on this platform. The log relies on the file system's
/// journal to order directory changes.
#[cfg(not(unix))]
fn sync_dir(_path: &Path) -> io::Result<()> {
    Ok(())
}
