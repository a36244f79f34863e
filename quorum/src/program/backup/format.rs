//! The backup file format: a sequence of Redis commands, one per key. See `docs/backups.md`.
//!
//! | command | meaning |
//! |---|---|
//! | `SELECT n` | the following keys are in keyspace `n`: 0 `register` (the default), 1 `latest`, 2 `siblings`, 3 `cell` |
//! | `SET key value [PXAT millis]` | a key with its value and optional expiry time |
//! | `ZADD key millis value …` | a key with siblings, each with its expiry time (`+inf` if there is none) |
//! | `ECHO "keys in this backup: n, xxh3-128: hex"` | the trailer, with the checksum of all bytes before this command |
//!
//! An earlier release wrote the trailer `ECHO "keys in this backup: n"`, without a checksum.

use std::io::{self, BufRead, Read as _, Write};
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail, ensure};
use quorum::{Key, Keyspace, Value};
use xxhash_rust::xxh3::Xxh3;

use crate::program::names::{bytes_of, named};

/// The text before the key count in the trailer.
const END: &str = "keys in this backup: ";
/// The text between the key count and the checksum in the trailer.
const CHECKSUM: &str = ", xxh3-128: ";
/// The expiry time of a value that never expires.
const NEVER: &[u8] = b"+inf";
/// An exclusive upper bound on the length of a key or value, in bytes.
const BYTES_MAX: usize = 1 << 30;

/// A value with its optional expiry time.
pub(super) type Lasting = (Value, Option<SystemTime>);

/// Writes a backup.
pub(super) struct Writer<W> {
    file: W,
    checksum: Xxh3,
    keys: u64,
}

impl<W: Write> Writer<W> {
    pub(super) fn new(file: W) -> Self {
        Self { file, checksum: Xxh3::new(), keys: 0 }
    }

    /// Starts the section for the keyspace with this index in [`Keyspace::ALL`].
    pub(super) fn select(&mut self, index: usize) -> io::Result<()> {
        self.command(&[b"SELECT".to_vec(), index.to_string().into_bytes()])
    }

    pub(super) fn key(&mut self, key: &Key, values: &[Value]) -> io::Result<()> {
        if key.keyspace().key(named(bytes_of(key)).as_str()) != *key {
            return Err(io::Error::other(format!(
                "the name of the key {:?} is reserved for binary Redis keys: move its value to another key",
                key.name()
            )));
        }
        self.keys += 1;
        self.command(&command(key, values))
    }

    /// Writes the trailer and flushes the file. Returns the number of keys.
    pub(super) fn finish(mut self) -> io::Result<u64> {
        let end = format!("{END}{}{CHECKSUM}{:032x}", self.keys, self.checksum.digest128());
        self.command(&[b"ECHO".to_vec(), end.into_bytes()])?;
        self.file.flush()?;
        Ok(self.keys)
    }

    fn command(&mut self, words: &[Vec<u8>]) -> io::Result<()> {
        self.write(format!("*{}\r\n", words.len()).as_bytes())?;
        for word in words {
            self.write(format!("${}\r\n", word.len()).as_bytes())?;
            self.write(word)?;
            self.write(b"\r\n")?;
        }
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum.update(bytes);
        self.file.write_all(bytes)
    }
}

/// Returns the Redis command that represents `key` with these values.
fn command(key: &Key, values: &[Value]) -> Vec<Vec<u8>> {
    let millis = |value: &Value| {
        let since = value.until()?.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Some(since.as_millis().to_string().into_bytes())
    };
    let name = if key.has_siblings() { "ZADD" } else { "SET" };
    let mut words = vec![name.into(), bytes_of(key)];
    for value in values {
        let bytes = value.as_bytes().to_vec();
        match millis(value) {
            until if key.has_siblings() => words.extend([until.unwrap_or(NEVER.into()), bytes]),
            Some(until) => words.extend([bytes, b"PXAT".to_vec(), until]),
            None => words.push(bytes),
        }
    }
    words
}

/// A parsed command from a backup file.
enum Line {
    Keyspace(Keyspace),
    Key(Vec<u8>, Vec<Lasting>),
    End(String),
}

impl Line {
    fn of(words: &[Vec<u8>]) -> Option<Self> {
        let number = |word: &[u8]| std::str::from_utf8(word).ok()?.parse::<u64>().ok();
        let lasting = |value: &[u8], until: &[u8]| {
            let time = || SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(number(until)?));
            Some((value.into(), if until == NEVER { None } else { Some(time()?) }))
        };
        let (name, words) = words.split_first()?;
        Some(match (&name[..], words) {
            (b"SELECT", [nth]) => Self::Keyspace(*Keyspace::ALL.get(number(nth)? as usize)?),
            (b"SET", [key, value]) => Self::Key(key.clone(), vec![lasting(value, NEVER)?]),
            (b"SET", [key, value, option, until]) if option == b"PXAT" => {
                Self::Key(key.clone(), vec![lasting(value, until)?])
            }
            (b"ZADD", [key, pairs @ ..]) if !pairs.is_empty() => {
                let values = pairs.chunks(2).map(|pair| lasting(pair.get(1)?, &pair[0]));
                Self::Key(key.clone(), values.collect::<Option<_>>()?)
            }
            (b"ECHO", [told]) => Self::End(String::from_utf8_lossy(told).into_owned()),
            _ => return None,
        })
    }
}

/// One key of a backup.
pub(super) struct Item {
    pub(super) keyspace: Keyspace,
    pub(super) name: Vec<u8>,
    pub(super) values: Vec<Lasting>,
}

/// Reads and verifies a backup.
pub(super) struct Reader<R> {
    file: R,
    /// The number of bytes read.
    offset: u64,
    checksum: Xxh3,
    keyspace: Keyspace,
    /// The number of keys read.
    pub(super) keys: u64,
    /// Whether the trailer has been read and contained a checksum.
    pub(super) has_checksum: bool,
}

impl<R: BufRead> Reader<R> {
    pub(super) fn new(file: R) -> Self {
        let (checksum, keyspace) = (Xxh3::new(), Keyspace::Register);
        Self { file, offset: 0, checksum, keyspace, keys: 0, has_checksum: false }
    }

    /// Returns the next key, or `None` at the end of an intact backup.
    ///
    /// The checksum is in the trailer, so the keys are unverified until this method returns `None`.
    pub(super) fn next(&mut self) -> anyhow::Result<Option<Item>> {
        loop {
            let (start, checksum) = (self.offset, self.checksum.digest128());
            let expected = |what| format!("at byte {start}, expected {what}");
            let words = self.words().with_context(|| expected("a Redis command"))?;
            let line = Line::of(&words)
                .with_context(|| expected("SELECT, SET, ZADD or ECHO, as `backup` writes them"))?;
            match line {
                Line::Keyspace(keyspace) => self.keyspace = keyspace,
                Line::Key(name, values) => {
                    self.keys += 1;
                    return Ok(Some(Item { keyspace: self.keyspace, name, values }));
                }
                Line::End(end) => return self.check_end(&end, checksum).map(|()| None),
            }
        }
    }

    fn check_end(&mut self, end: &str, checksum: u128) -> anyhow::Result<()> {
        let (count, stated) = end.split_once(CHECKSUM).map_or((end, None), |it| (it.0, Some(it.1)));
        let (expected, actual) = (format!("{END}{}", self.keys), format!("{checksum:032x}"));
        ensure!(count == expected, "the file ends with {count:.100?}, expected {expected:?}");
        if let Some(stated) = stated.filter(|stated| *stated != actual) {
            bail!("its contents have the checksum {actual}, expected {stated:.100}");
        }
        self.has_checksum = stated.is_some();
        // Allow trailing whitespace, which an editor may add. Reject other data, such as a second backup, because it
        // would not be restored.
        for byte in (&mut self.file).bytes() {
            let at = self.offset;
            ensure!(byte?.is_ascii_whitespace(), "at byte {at}, expected the end of the file");
        }
        Ok(())
    }

    fn words(&mut self) -> io::Result<Vec<Vec<u8>>> {
        let count = self.number(b'*')?;
        let mut words = Vec::new();
        for _ in 0..count {
            let length = self.number(b'$')?;
            let mut word = Vec::new();
            (&mut self.file).take(length as u64 + 2).read_to_end(&mut word)?;
            self.note_read(&word);
            if word.len() != length + 2 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if !word.ends_with(b"\r\n") {
                return Err(io::ErrorKind::InvalidData.into());
            }
            word.truncate(length);
            words.push(word);
        }
        Ok(words)
    }

    /// Reads a line that consists of `mark` and a number.
    fn number(&mut self, mark: u8) -> io::Result<usize> {
        let mut line = Vec::new();
        let len = (&mut self.file).take(32).read_until(b'\n', &mut line)?;
        if len < 32 && !line.ends_with(b"\n") {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.note_read(&line);
        let number = line.strip_circumfix(&[mark], b"\r\n");
        let number = number.and_then(|it| std::str::from_utf8(it).ok()?.parse().ok());
        number.filter(|&it| it < BYTES_MAX).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    fn note_read(&mut self, bytes: &[u8]) {
        self.offset += bytes.len() as u64;
        self.checksum.update(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backup() -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = Writer::new(&mut bytes);
        for (index, keyspace) in Keyspace::ALL.iter().enumerate() {
            writer.select(index).expect("write succeeds");
            writer.key(&keyspace.key("balance"), &["100.00".into()]).expect("write succeeds");
        }
        assert_eq!(writer.finish().expect("write succeeds"), 4);
        bytes
    }

    /// Returns the number of keys, and whether there was a checksum.
    fn verify(bytes: &[u8]) -> Option<(u64, bool)> {
        let mut reader = Reader::new(bytes);
        while reader.next().ok()?.is_some() {}
        Some((reader.keys, reader.has_checksum))
    }

    #[test]
    fn key_that_a_restore_would_rename_is_refused() {
        let write = |key: Key| Writer::new(Vec::new()).key(&key, &["v".into()]);
        for keyspace in Keyspace::ALL {
            write(keyspace.key(named(vec![0xff, b'k']).as_str())).unwrap();
            let error = write(keyspace.key("\u{10ffff}k")).unwrap_err();
            assert!(error.to_string().contains("reserved"), "{error}");
        }
    }

    #[test]
    fn backup_verification_detects_every_flipped_bit_and_truncation() {
        let whole = backup();
        assert_eq!(verify(&whole), Some((4, true)));
        for at in 0..whole.len() {
            assert_eq!(verify(&whole[..at]), None, "cut at byte {at}");
            for bit in 0..8 {
                let mut changed = whole.clone();
                changed[at] ^= 1 << bit;
                assert_eq!(verify(&changed), None, "bit {bit} of byte {at}");
            }
        }
    }

    #[test]
    fn backup_verification_rejects_trailing_data_other_than_whitespace() {
        assert_eq!(verify(&[&backup()[..], b"\n"].concat()), Some((4, true)));
        assert_eq!(verify(&backup().repeat(2)), None);
    }

    #[test]
    fn error_names_the_offset_and_tells_truncation_from_damage() {
        for (rest, expected) in [
            ("*1", "unexpected end of file"),
            ("*1\r\n$1073741823\r\n", "unexpected end of file"),
            ("*1\r\n$1073741824\r\n", "invalid data"),
            ("*x\r\n", "invalid data"),
            (&"*".repeat(32), "invalid data"),
            ("*2\r\n$4\r\nZADD\r\n$1\r\nk\r\n", "writes them"),
            ("*5\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n$2\r\nPX\r\n$1\r\n5\r\n", "writes them"),
        ] {
            let file = format!("*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n{rest}");
            let error = Reader::new(file.as_bytes()).next().map(drop).expect_err(rest);
            let error = format!("{error:#}");
            assert!(error.starts_with("at byte 23,") && error.ends_with(expected), "{error}");
        }
    }
}
