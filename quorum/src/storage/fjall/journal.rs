//! Repairs the journals of `fjall` before it replays them.
//!
//! After a power loss, any subset of a journal's unsynced pages may be on disk. Depending on the subset, `fjall` either
//! truncates the file silently or refuses to open. This module truncates each journal after its last intact batch. The
//! [checkpoint](crate::storage::checkpoint) later shows whether the truncation removed synced data.
//!
//! A batch consists of a start entry, items, and an end entry with the checksum of the items. Numbers are
//! little-endian.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::Xxh3;

/// The tag of a start entry. Followed by the number of items (4 bytes) and a sequence number (8 bytes).
const START: u8 = 1;
/// The tag of an item. Followed by the value's type (1 byte), its compression (1), the keyspace (8), the length of the
/// key (2), the length of the value before and after compression (4 each), the key and the value.
const ITEM: u8 = 2;
/// The tag of an end entry. Followed by the checksum (8 bytes) and [`MAGIC`].
const END: u8 = 3;
/// The tag of an item that clears a keyspace. Followed by the keyspace (8 bytes).
const CLEAR: u8 = 4;
const MAGIC: [u8; 4] = *b"FJL\x03";

const BUFFER: usize = 64 << 10;

/// Returns the journals in `directory`, oldest first.
pub(super) fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut journals = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let number = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".jnl"));
        journals.extend(number.and_then(|it| it.parse::<u64>().ok()).map(|it| (it, path.clone())));
    }
    journals.sort_unstable();
    Ok(journals.into_iter().map(|(_, path)| path).collect())
}

/// Truncates the journal at `path` after its last intact batch.
///
/// The removed bytes are saved in a file with the extension `tail`, unless they are all zero. If the journal was damaged
/// rather than torn, they may be the only copy of some data.
pub(super) fn cut_torn_tail(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let (mut reader, mut end) = (BufReader::with_capacity(BUFFER, &file), 0);
    loop {
        match read_batch(&mut reader) {
            Ok(true) => end = reader.stream_position()?,
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error),
            Ok(false) | Err(_) => break,
        }
    }
    reader.seek(SeekFrom::Start(end))?;
    let tail_len = len_without_zeroes(&mut reader)?;
    if tail_len == 0 {
        return Ok(());
    }
    let saved = path.with_extension("tail");
    let mut tail = File::create(&saved)?;
    reader.seek(SeekFrom::Start(end))?;
    io::copy(&mut reader.take(tail_len), &mut tail)?;
    tail.sync_all()?;
    file.set_len(end)?;
    #[cfg(feature = "tracing")]
    tracing::warn!(
        file = %path.display(), offset = end, saved = %saved.display(),
        "truncated the table's journal at an incomplete or damaged batch"
    );
    file.sync_all()
}

/// Returns a saved tail in `directory` that contains the end of a batch. A killed process cannot leave such a tail.
pub(super) fn find_tail_with_batch(directory: &Path) -> io::Result<Option<PathBuf>> {
    for tail in list(directory)?.iter().map(|journal| journal.with_extension("tail")) {
        if tail.try_exists()? && fs::read(&tail)?.windows(MAGIC.len()).any(|it| it == MAGIC) {
            return Ok(Some(tail));
        }
    }
    Ok(None)
}

/// Reads one batch, and returns whether it is intact.
fn read_batch(reader: &mut impl BufRead) -> io::Result<bool> {
    if read(reader)? != [START] {
        return Ok(false);
    }
    let items = u32::from_le_bytes(read(reader)?);
    let _sequence: [u8; 8] = read(reader)?;
    let mut checksum = Xxh3::new();
    for _ in 0..items {
        let [tag] = read(reader)?;
        checksum.update(&[tag]);
        let mut left = match tag {
            CLEAR => 8,
            ITEM => {
                let header: [u8; 20] = read(reader)?;
                checksum.update(&header);
                let [.., k0, k1, _, _, _, _, v0, v1, v2, v3] = header;
                u64::from(u16::from_le_bytes([k0, k1]))
                    + u64::from(u32::from_le_bytes([v0, v1, v2, v3]))
            }
            _ => return Ok(false),
        };
        while left > 0 {
            let buffer = reader.fill_buf()?;
            let len = left.min(buffer.len() as u64) as usize;
            if len == 0 {
                return Ok(false);
            }
            checksum.update(&buffer[..len]);
            reader.consume(len);
            left -= len as u64;
        }
    }
    Ok(read(reader)? == [END]
        && u64::from_le_bytes(read(reader)?) == checksum.digest()
        && read(reader)? == MAGIC)
}

fn read<const N: usize>(reader: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    reader.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Returns the number of remaining bytes, excluding the trailing blocks of zeroes that `fjall` preallocates.
fn len_without_zeroes(reader: &mut impl BufRead) -> io::Result<u64> {
    let (zeroes, mut position, mut end) = (vec![0; BUFFER], 0, 0);
    loop {
        let buffer = reader.fill_buf()?;
        let len = buffer.len();
        if len == 0 {
            return Ok(end);
        }
        position += len as u64;
        if !zeroes.starts_with(buffer) {
            end = position;
        }
        reader.consume(len);
    }
}
