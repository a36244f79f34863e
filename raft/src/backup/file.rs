//! The file format, which `docs/backups.md` specifies.

use std::fmt;
use std::fs::File;
use std::hash::Hasher;
use std::io::{self, Cursor, Read, Write};
use std::path::Path;

use cluster::Digest;
use platform::fs::Mode;

use super::error::Error;
use super::protocol::Manifest;
use crate::snapshot::{decode, encode};

const MAGIC: &[u8] = b"RAFTBKUP";
const VERSION: u32 = 1;
/// The maximum size of the data in a block, in bytes.
const BLOCK_MAX: usize = 1 << 20;

/// The properties of a complete backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The description of the backup.
    pub manifest: Manifest,
    /// The size of the state, in bytes.
    pub bytes: u64,
    /// The last checksum in the file, which covers all preceding bytes.
    pub checksum: u64,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { manifest: Manifest { position, taken_at, .. }, bytes, checksum } = self;
        let index = position.index.get();
        write!(
            f,
            "{bytes} bytes up to index {index}, taken at Unix time {taken_at}, checksum {checksum:016x}"
        )
    }
}

pub(super) struct Writer<W> {
    to: W,
    digest: Digest,
}

impl<W: Write> Writer<W> {
    pub(super) fn new(to: W, manifest: &Manifest) -> io::Result<Self> {
        let mut writer = Self { to, digest: Digest::new() };
        writer.put(MAGIC)?;
        writer.put(&VERSION.to_le_bytes())?;
        writer.block(&encode(manifest))?;
        Ok(writer)
    }

    pub(super) fn write(&mut self, state: &[u8]) -> io::Result<()> {
        let size = platform::limit("backup block", BLOCK_MAX, 64..=4096);
        state.chunks(size).try_for_each(|data| self.block(data).map(drop))
    }

    /// Writes the final block, and returns its checksum.
    pub(super) fn finish(mut self) -> io::Result<u64> {
        let checksum = self.block(&[])?;
        self.to.flush()?;
        Ok(checksum)
    }

    fn block(&mut self, data: &[u8]) -> io::Result<u64> {
        self.put(&(data.len() as u32).to_le_bytes())?;
        self.put(data)?;
        let checksum = self.digest.finish();
        self.put(&checksum.to_le_bytes())?;
        Ok(checksum)
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.digest.write(bytes);
        self.to.write_all(bytes)
    }
}

/// Reads the state machine's bytes from a backup, in bounded memory.
///
/// The reader returns only verified bytes, and reports the end only if the file is complete. Convert its errors with
/// `Error::from`.
pub struct Reader<R> {
    blocks: Blocks<R>,
    /// The size and the checksum cover the blocks that have been read.
    summary: Summary,
    block: Cursor<Vec<u8>>,
    is_complete: bool,
}

impl Reader<Box<dyn Read>> {
    /// Opens the backup at `path`. The path `-` means standard input.
    ///
    /// # Errors
    /// Fails like [`Reader::new`].
    pub fn open(path: impl AsRef<Path>, kind: &str) -> Result<Self, Error> {
        Self::open_as(path.as_ref(), &[kind])
    }

    /// Like [`open`](Self::open), but accepts each of `kinds`.
    pub(crate) fn open_as(path: &Path, kinds: &[&str]) -> Result<Self, Error> {
        match path == Path::new("-") {
            true => Self::new_as(Box::new(io::stdin()), kinds),
            false => Self::new_as(Box::new(platform::fs::File::open(path, Mode::Read)?), kinds),
        }
    }
}

impl<R: Read> Reader<R> {
    /// Reads the manifest of a backup.
    ///
    /// # Errors
    /// Fails if the input does not start with an intact manifest of the given [kind](Manifest::kind).
    pub fn new(from: R, kind: &str) -> Result<Self, Error> {
        Self::new_as(from, &[kind])
    }

    fn new_as(from: R, kinds: &[&str]) -> Result<Self, Error> {
        let mut blocks = Blocks { from, digest: Digest::new(), offset: 0 };
        match blocks.array::<{ MAGIC.len() }>() {
            Ok(magic) if magic == MAGIC => {}
            Ok(_) | Err(Error::Truncated) => return Err(Error::NotABackup),
            Err(error) => return Err(error),
        }
        let version = u32::from_le_bytes(blocks.array()?);
        if version != VERSION {
            return Err(Error::Version(version));
        }
        let invalid = Error::Damaged { offset: blocks.offset, problem: "the manifest is invalid" };
        let (manifest, checksum) = blocks.next()?;
        let manifest: Manifest = decode(&manifest).map_err(|_| invalid)?;
        if !kinds.contains(&&*manifest.kind) {
            return Err(Error::Kind { found: manifest.kind, expected: kinds[0].to_owned() });
        }
        let summary = Summary { manifest, bytes: 0, checksum };
        Ok(Self { blocks, summary, block: Cursor::default(), is_complete: false })
    }

    /// Returns the description of the backup.
    pub fn manifest(&self) -> &Manifest {
        &self.summary.manifest
    }

    /// Verifies the rest of the backup.
    ///
    /// # Errors
    /// Fails with [`Error::Truncated`], [`Error::Damaged`] or [`Error::Io`].
    pub fn verify(mut self) -> Result<Summary, Error> {
        while !self.is_complete {
            self.advance()?;
        }
        Ok(self.summary)
    }

    fn advance(&mut self) -> Result<(), Error> {
        let (data, checksum) = self.blocks.next()?;
        if data.is_empty() {
            self.blocks.check_end()?;
            self.is_complete = true;
        }
        self.summary.bytes += data.len() as u64;
        self.summary.checksum = checksum;
        self.block = Cursor::new(data);
        Ok(())
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.is_complete && self.block.position() == self.block.get_ref().len() as u64 {
            self.advance().map_err(io::Error::other)?;
        }
        self.block.read(buffer)
    }
}

/// An input with the digest and the number of the bytes that have been read.
struct Blocks<R> {
    from: R,
    digest: Digest,
    offset: u64,
}

impl<R: Read> Blocks<R> {
    /// Returns the data and the checksum of the next block.
    fn next(&mut self) -> Result<(Vec<u8>, u64), Error> {
        let offset = self.offset;
        let length = u32::from_le_bytes(self.array()?) as usize;
        if length > BLOCK_MAX {
            return Err(Error::Damaged { offset, problem: "the block is too long" });
        }
        let mut data = vec![0; length];
        self.fill(&mut data)?;
        let checksum = self.digest.finish();
        if u64::from_le_bytes(self.array()?) != checksum {
            return Err(Error::Damaged { offset, problem: "the block has a wrong checksum" });
        }
        Ok((data, checksum))
    }

    fn check_end(&mut self) -> Result<(), Error> {
        let offset = self.offset;
        match self.array::<1>() {
            Ok(_) => Err(Error::Damaged { offset, problem: "data follows the last block" }),
            Err(Error::Truncated) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), Error> {
        self.from.read_exact(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => Error::Truncated,
            _ => Error::Io(error),
        })?;
        self.digest.write(bytes);
        self.offset += bytes.len() as u64;
        Ok(())
    }
}

/// Creates the file `path` from the output of `write`, atomically and durably. Only the owner can read the file.
///
/// # Errors
/// Fails if `path` exists, if `write` fails, or on an I/O error. No incomplete file remains.
pub fn save<T>(
    path: impl AsRef<Path>,
    write: impl FnOnce(&mut File) -> Result<T, Error>,
) -> Result<T, Error> {
    platform::fs::create_atomically(path.as_ref(), "backup", |file| {
        let file = file.real().map_err(|_| io::Error::from(io::ErrorKind::Unsupported))?;
        write(&mut file.try_clone()?)
    })
}
