//! Files and directories.

use std::fs;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

use crate::kernel::{self, Handle};
pub use crate::kernel::{DirEntry, Metadata, Mode};

/// An open file.
#[derive(Debug)]
pub struct File(Open);

#[derive(Debug)]
enum Open {
    Real(fs::File),
    Simulated { file: Handle, position: u64 },
}

impl File {
    /// Opens the file at `path`.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn open(path: &Path, mode: Mode) -> io::Result<Self> {
        if let Some(file) = Handle::open(|kernel| kernel.open(path, mode)) {
            return Ok(Self(Open::Simulated { file: file?, position: 0 }));
        }
        let mut options = fs::OpenOptions::new();
        options.read(true).write(mode != Mode::Read).create_new(mode == Mode::CreateNew);
        options
            .create(matches!(mode, Mode::Create | Mode::Truncate))
            .truncate(mode == Mode::Truncate);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        options.open(path).map(Self::from)
    }

    /// Returns the operating system's file, or the handle of a simulated file.
    ///
    /// # Errors
    /// Returns the handle if the file is simulated.
    pub fn real(&self) -> Result<&fs::File, &Handle> {
        match &self.0 {
            Open::Real(file) => Ok(file),
            Open::Simulated { file, .. } => Err(file),
        }
    }

    /// Returns facts about the open file, which may no longer be at its path.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn metadata(&self) -> io::Result<Metadata> {
        match self.real() {
            Ok(file) => file.metadata().map(describe),
            Err(file) => file.kernel().file_metadata(file.fd()),
        }
    }

    /// Returns the length in bytes.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len.unwrap_or(0))
    }

    /// Reads from `offset`, and returns the number of bytes read. The position for [`Read`] is unspecified afterwards.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn read_at(&self, offset: u64, bytes: &mut [u8]) -> io::Result<usize> {
        match self.real() {
            #[cfg(unix)]
            Ok(file) => std::os::unix::fs::FileExt::read_at(file, bytes, offset),
            #[cfg(not(unix))]
            Ok(mut file) => file.seek(SeekFrom::Start(offset)).and_then(|_| file.read(bytes)),
            Err(file) => file.kernel().read_at(file.fd(), offset, bytes),
        }
    }

    /// Writes all of `bytes` at `offset`. The position for [`Write`] is unspecified afterwards.
    ///
    /// # Errors
    /// Returns any I/O error. A part of the data may have been written.
    pub fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        match self.real() {
            #[cfg(unix)]
            Ok(file) => std::os::unix::fs::FileExt::write_all_at(file, bytes, offset),
            #[cfg(not(unix))]
            Ok(mut file) => file.seek(SeekFrom::Start(offset)).and_then(|_| file.write_all(bytes)),
            Err(file) => file.kernel().write_at(file.fd(), offset, bytes),
        }
    }

    /// Makes the contents and the length durable.
    ///
    /// # Errors
    /// Returns any I/O error.
    pub fn sync(&self) -> io::Result<()> {
        match self.real() {
            Ok(file) => file.sync_data(),
            Err(file) => file.kernel().sync(file.fd()),
        }
    }
}

impl From<fs::File> for File {
    fn from(file: fs::File) -> Self {
        Self(Open::Real(file))
    }
}

impl Read for File {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        match &mut self.0 {
            Open::Real(file) => file.read(bytes),
            Open::Simulated { file, position } => {
                let count = file.kernel().read_at(file.fd(), *position, bytes)?;
                *position += count as u64;
                Ok(count)
            }
        }
    }
}

impl Write for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.0 {
            Open::Real(file) => file.write(bytes),
            Open::Simulated { file, position } => {
                file.kernel().write_at(file.fd(), *position, bytes)?;
                *position += bytes.len() as u64;
                Ok(bytes.len())
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        match &mut self.0 {
            Open::Real(file) => file.seek(to),
            Open::Simulated { file, position } => {
                let (base, offset) = match to {
                    SeekFrom::Start(base) => (base, 0),
                    SeekFrom::Current(offset) => (*position, offset),
                    SeekFrom::End(offset) => {
                        (file.kernel().file_metadata(file.fd())?.len.unwrap_or(0), offset)
                    }
                };
                *position = base.checked_add_signed(offset).ok_or(io::ErrorKind::InvalidInput)?;
                Ok(*position)
            }
        }
    }
}

/// Returns facts about `path`, following symbolic links.
///
/// # Errors
/// Returns any I/O error.
pub fn metadata(path: &Path) -> io::Result<Metadata> {
    kernel::with(|kernel| kernel.metadata(path)).unwrap_or_else(|| fs::metadata(path).map(describe))
}

fn describe(real: fs::Metadata) -> Metadata {
    #[cfg(unix)]
    let inode = {
        use std::os::unix::fs::MetadataExt as _;
        (real.dev(), real.ino())
    };
    #[cfg(not(unix))]
    let inode = (0, 0);
    let len = real.is_file().then_some(real.len());
    Metadata { inode, created: real.created().ok(), len, is_dir: real.is_dir() }
}

/// Returns `None` if `result` shows that its path does not exist.
///
/// # Errors
/// Returns any other error. A file that cannot be read must never count as missing.
pub fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    use io::ErrorKind::{NotADirectory, NotFound};
    match result {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(None),
        result => result.map(Some),
    }
}

/// Returns `true` if anything is at `path`, even a broken symbolic link.
///
/// # Errors
/// Fails if an I/O error hides the answer.
pub fn exists(path: &Path) -> io::Result<bool> {
    let found = kernel::with(|kernel| kernel.metadata(path).map(drop));
    Ok(if_present(found.unwrap_or_else(|| path.symlink_metadata().map(drop)))?.is_some())
}

/// Returns `true` if `path` leads to a directory.
///
/// # Errors
/// Fails if an I/O error hides the answer.
pub fn is_dir(path: &Path) -> io::Result<bool> {
    Ok(if_present(metadata(path))?.is_some_and(|metadata| metadata.is_dir))
}

/// Returns `true` for the names of entries that file systems and file managers create, such as `.DS_Store`.
pub fn is_clutter(name: &std::ffi::OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b".")
        || ["lost+found", "Thumbs.db", "desktop.ini"].iter().any(|it| name == *it)
}

/// Returns the entries of `directory`, in any order.
///
/// # Errors
/// Returns any I/O error.
pub fn list(directory: &Path) -> io::Result<Vec<DirEntry>> {
    kernel::with(|kernel| kernel.list(directory)).unwrap_or_else(|| {
        let describe = |entry: fs::DirEntry| Ok((entry.file_name(), entry.file_type()?.is_dir()));
        fs::read_dir(directory)?.map(|entry| describe(entry?)).collect()
    })
}

/// Reads a text file of at most `max` bytes.
///
/// # Errors
/// Returns any I/O error, and `InvalidData` if the file is longer or is not UTF-8.
pub fn read_to_string(path: &Path, max: u64) -> io::Result<String> {
    let text = io::read_to_string(File::open(path, Mode::Read)?.take(max + 1))?;
    if text.len() as u64 > max {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("it exceeds {max} bytes")));
    }
    Ok(text)
}

/// Creates the directory `path` and its missing parents durably. Only its owner can read a new `path`.
///
/// # Errors
/// Returns any I/O error. Some of the directories may have been created.
pub fn create_dir_all(path: &Path) -> io::Result<()> {
    let mut missing = Vec::new();
    for directory in path.ancestors() {
        if directory.is_empty() || is_dir(directory)? {
            break;
        }
        missing.push(directory);
    }
    // A killed process may have created the last existing directory without syncing its name. Errors are ignored,
    // because the parent of a directory from elsewhere can be unreadable.
    let _ = sync_dir(parent(missing.last().map_or(path, |it| parent(it))));
    for directory in missing.into_iter().rev() {
        let created = kernel::with(|kernel| kernel.create_dir(directory)).unwrap_or_else(|| {
            let builder = &mut fs::DirBuilder::new();
            #[cfg(unix)]
            std::os::unix::fs::DirBuilderExt::mode(
                builder,
                if directory == path { 0o700 } else { 0o777 },
            );
            builder.create(directory)
        });
        // Another thread may have created the directory.
        created.or_else(|error| if is_dir(directory)? { Ok(()) } else { Err(error) })?;
        sync_dir(parent(directory))?;
    }
    Ok(())
}

/// Makes the names in the directory `path` durable. Systems other than Unix cannot open a directory, and order such
/// changes by themselves.
///
/// # Errors
/// Returns any I/O error.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    kernel::with(|kernel| kernel.sync_dir(path))
        .unwrap_or_else(|| if cfg!(unix) { fs::File::open(path)?.sync_all() } else { Ok(()) })
}

/// Renames a file or directory, and replaces a file at `to`.
///
/// # Errors
/// Returns any I/O error.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    kernel::with(|kernel| kernel.rename(from, to)).unwrap_or_else(|| fs::rename(from, to))
}

/// Removes a file.
///
/// # Errors
/// Returns any I/O error.
pub fn remove_file(path: &Path) -> io::Result<()> {
    kernel::with(|kernel| kernel.remove(path)).unwrap_or_else(|| fs::remove_file(path))
}

/// Removes a directory with its contents.
///
/// # Errors
/// Returns any I/O error. Some of the contents may have been removed.
pub fn remove_dir_all(path: &Path) -> io::Result<()> {
    kernel::with(|kernel| kernel.remove(path)).unwrap_or_else(|| fs::remove_dir_all(path))
}

/// Creates the file `path` from the output of `write`, atomically and durably. Only the owner can read the file.
///
/// The file is first written under the name `PREFIX-….part` in the same directory.
///
/// # Errors
/// Fails if `path` exists, if `write` fails, or on an I/O error. No file remains, unless its removal fails too.
pub fn create_atomically<T, E: From<io::Error>>(
    path: &Path,
    prefix: &str,
    write: impl FnOnce(&mut File) -> Result<T, E>,
) -> Result<T, E> {
    let check_absent = || match exists(path)? {
        true => Err(io::Error::new(io::ErrorKind::AlreadyExists, "it exists, expected a new file")),
        false => Ok(()),
    };
    check_absent()?;
    let draft = parent(path).join(format!("{prefix}-{:016x}.part", crate::random()));
    let mut file = File::open(&draft, Mode::CreateNew)?;
    let saved = write(&mut file).and_then(|output| {
        file.sync()?;
        // A link cannot replace a file that was created in the meantime, but some file systems have no links.
        let linked = kernel::with(|kernel| kernel.link(&draft, path));
        if linked.unwrap_or_else(|| fs::hard_link(&draft, path)).is_err() {
            check_absent()?;
            rename(&draft, path)?;
        }
        Ok(output)
    });
    let _ = remove_file(&draft);
    let output = saved?;
    sync_dir(parent(path)).inspect_err(|_| drop(remove_file(path)))?;
    Ok(output)
}

/// Removes all access by group and others from `path` and its contents. Ignores errors and symbolic links.
pub fn restrict_to_owner(path: &Path) {
    if crate::is_simulated() {
        return;
    }
    #[cfg(unix)]
    if let Ok(metadata) = fs::metadata(path) {
        use std::os::unix::fs::PermissionsExt as _;
        let mode = metadata.permissions().mode();
        if mode & 0o077 != 0 {
            let _ = fs::set_permissions(path, fs::Permissions::from_mode(mode & !0o077));
        }
    }
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| !kind.is_symlink()) {
            restrict_to_owner(&entry.path());
        }
    }
}

/// Returns the directory that contains `path`, which is `.` for a bare name.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_atomic_write_leaves_no_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("file");
        let failed = create_atomically(&path, "test", |file| {
            file.write_all(b"half")?;
            Err::<(), _>(io::Error::other("failed"))
        });
        assert!(failed.is_err());
        assert_eq!(list(directory.path()).expect("readable"), []);
    }

    #[test]
    fn atomic_write_keeps_a_file_that_appeared_in_the_meantime() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("file");
        let failed = create_atomically(&path, "test", |_| fs::write(&path, "other"));
        assert_eq!(failed.map_err(|error| error.kind()), Err(io::ErrorKind::AlreadyExists));
        assert_eq!(read_to_string(&path, 5).expect("readable"), "other");
        assert!(read_to_string(&path, 4).is_err());
    }
}
