//! Backups: files of Redis commands, one for each key.
//!
//! | command | what it stands for |
//! |---|---|
//! | `SELECT n` | the next keys are of keyspace number `n`: 0 (at first) `register`, 1 `latest`, 2 `siblings`, 3 `cell` |
//! | `SET key value [PXAT millis]` | a key, and when it expires |
//! | `ZADD key millis value …` | a key of siblings, each with when it expires: `+inf` for never |
//! | `ECHO "keys in this backup: n"` | the end, so that a file that was cut off is noticed |
//!
//! Any Redis takes them too (`redis-cli --pipe`).

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Read as _, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use cluster::cli::{ClusterArgs, say};
use quorum::{Call, Key, Keyspace, Read, Request, Store, StoreError, Value};

use crate::ask::{store, values};
use crate::in_flight::InFlight;
use crate::keyspace::KeyspaceArg;
use crate::names::{bytes_of, named};
use crate::window;

/// How many keys are asked for at the same time.
const TOGETHER: usize = 256;
/// How many bytes of values a restore has in flight, beside the last value.
const BYTES_TOGETHER: usize = 8 << 20;
/// How often the same is tried.
const TRIES: usize = 5;
/// What the last command says, before the count.
const END: &str = "keys in this backup: ";
/// When a value expires that does not.
const NEVER: &[u8] = b"+inf";
/// More bytes than a key or a value has.
const BYTES_MAX: usize = 1 << 30;

/// Write all that the store holds to a file, while it serves.
///
/// Each key is read at the store's R at some moment meanwhile. The file has Redis commands: `redis-cli --pipe` takes it too.
#[derive(clap::Args)]
#[command(mut_arg("keyspace", |arg| arg.help("Only this keyspace, not all")))]
pub(crate) struct Backup {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    only: KeyspaceArg,
    /// The file, which must not exist
    file: PathBuf,
}

impl Backup {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let (store, path) = (store(&self.cluster)?, &self.file);
        ensure!(!path.exists(), "{} exists, expected a new file", path.display());
        let mut draft = path.clone().into_os_string();
        draft.push(".part");
        let file =
            File::create(&draft).with_context(|| format!("cannot make {}", draft.display()))?;
        let mut file = BufWriter::new(file);
        let (mut count, window) = (0, window::of_store(&store).min(TOGETHER));
        for (number, &keyspace) in Keyspace::ALL.iter().enumerate() {
            if self.only.named().is_none_or(|only| only == keyspace) {
                write_command(&mut file, &[b"SELECT".to_vec(), number.to_string().into_bytes()])?;
                count += write_keyspace(&store, keyspace, window, &mut file)?;
            }
        }
        write_command(&mut file, &[b"ECHO".to_vec(), format!("{END}{count}").into_bytes()])?;
        file.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()?;
        fs::rename(&draft, path)?;
        Ok(say!("{count} keys")?)
    }
}

/// Reads `window` keys at a time. Returns how many keys it has written.
fn write_keyspace(
    store: &Store,
    keyspace: Keyspace,
    window: usize,
    file: &mut impl Write,
) -> anyhow::Result<usize> {
    let prefix = keyspace.key("");
    let (mut after, mut count) = (None, 0);
    // A value's size is known only once it is read, so the window alone bounds the bytes.
    let mut asked = InFlight::new(window, usize::MAX);
    let mut take = |(key, call): (Key, Call<Read>)| -> anyhow::Result<()> {
        let read = again(call, || store.get(key.clone()));
        let read = read.with_context(|| format!("cannot read {key}"))?;
        let values = values(&key, read.value)?;
        if !values.is_empty() {
            write_command(file, &command(&key, &values))?;
            count += 1;
        }
        Ok(())
    };
    loop {
        let page = again(store.keys(prefix.clone(), after.clone()), || {
            store.keys(prefix.clone(), after.clone())
        })?;
        for key in page.keys {
            asked.pop_if_full().map_or(Ok(()), &mut take)?;
            asked.push((key.clone(), store.get(key)), 0);
        }
        after = page.next;
        if after.is_none() {
            asked.into_requests().try_for_each(&mut take)?;
            return Ok(count);
        }
    }
}

/// Write what a backup has to the store, in place of what is there under its keys.
///
/// Keys that have expired since are left out. Others may be written twice, if it is run again.
#[derive(clap::Args)]
#[command(mut_arg("keyspace", |arg| arg.help("Write all keys to this keyspace, not each to its own")))]
pub(crate) struct Restore {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    into: KeyspaceArg,
    /// The file
    file: PathBuf,
}

impl Restore {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let (store, path) = (store(&self.cluster)?, &self.file);
        let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
        let mut commands = Commands { file: BufReader::new(file), at: 0 };
        let mut asked = InFlight::new(TOGETHER, BYTES_TOGETHER);
        let take = |(request, call): (Request, _)| -> anyhow::Result<()> {
            again(call, || store.ask(request.clone()))?;
            Ok(())
        };
        let (mut count, mut expired, mut keyspace) = (0, 0, Keyspace::Register);
        let told = loop {
            let (key, values) = match commands.next(path)? {
                Line::End(told) => break told,
                Line::Keyspace(next) => {
                    keyspace = next;
                    continue;
                }
                Line::Key(key, values) => (key, values),
            };
            count += 1;
            let key = self.into.named().unwrap_or(keyspace).key(named(key).as_str());
            ensure!(
                values.len() == 1 || key.has_siblings(),
                "{} has {} siblings, and a key in {} has room for one",
                key.name(),
                values.len(),
                key.keyspace()
            );
            let bytes: usize = values.iter().map(|(value, _)| value.as_bytes().len()).sum();
            let mut requests = writes(&key, values);
            let Some(last) = requests.pop() else {
                expired += 1;
                continue;
            };
            // The first sibling replaces what is there, so the next must not overtake it.
            for request in requests {
                take((request.clone(), store.ask(request)))?;
            }
            while let Some(oldest) = asked.pop_if_full() {
                take(oldest)?;
            }
            asked.push((last.clone(), store.ask(last)), bytes);
        };
        asked.into_requests().try_for_each(take)?;
        let expected = format!("{END}{count}");
        ensure!(told == expected, "{} ends with {told:?}, expected {expected:?}", path.display());
        Ok(say!("{} keys, and {expired} that have expired", count - expired)?)
    }
}

/// What comes of `call`, or of the same asked again.
fn again<T>(call: Call<T>, ask: impl Fn() -> Call<T>) -> Result<T, StoreError> {
    let mut outcome = call.wait();
    for _ in 1..TRIES {
        if outcome.is_ok() {
            break;
        }
        outcome = ask().wait();
    }
    outcome
}

/// The requests that have `key` hold those of `values` that have not expired, and nothing else.
fn writes(key: &Key, values: Vec<Lasting>) -> Vec<Request> {
    let left = values.into_iter().filter_map(|(value, until)| match until {
        Some(until) => Some((value, Some(until.duration_since(SystemTime::now()).ok()?))),
        None => Some((value, None)),
    });
    let write = |(nth, (value, span))| {
        let request = match nth == 0 && key.has_siblings() {
            true => Request::replace(key.name(), value, quorum::Context::all()),
            false => Request::put(key.clone(), value),
        };
        if let Some(span) = span { request.expiring(span) } else { request }
    };
    left.enumerate().map(write).collect()
}

/// The command that stands for `key` with these values.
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

fn write_command(file: &mut impl Write, words: &[Vec<u8>]) -> io::Result<()> {
    write!(file, "*{}\r\n", words.len())?;
    for word in words {
        write!(file, "${}\r\n", word.len())?;
        file.write_all(word)?;
        file.write_all(b"\r\n")?;
    }
    Ok(())
}

/// A value, and when it expires.
type Lasting = (Value, Option<SystemTime>);

/// What a command of a backup says.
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
            (b"SET", [key, value, _, until]) => {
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

/// The commands of a file, in their order.
struct Commands<F> {
    file: F,
    /// Where the next one begins, in bytes.
    at: usize,
}

impl<F: BufRead> Commands<F> {
    fn next(&mut self, path: &Path) -> anyhow::Result<Line> {
        let mut bytes = 0;
        let words = self.read(&mut bytes).with_context(|| self.wrong(path, "a Redis command"))?;
        let line = Line::of(&words);
        let line = line.with_context(|| {
            self.wrong(path, "SELECT, SET, ZADD or ECHO, as `backup` writes them")
        })?;
        self.at += bytes;
        Ok(line)
    }

    fn wrong(&self, path: &Path, expected: &str) -> String {
        format!("{} is no whole backup: at byte {}, expected {expected}", path.display(), self.at)
    }

    fn read(&mut self, bytes: &mut usize) -> io::Result<Vec<Vec<u8>>> {
        let words = self.number(b'*', bytes)?;
        let mut command = Vec::new();
        for _ in 0..words {
            let length = self.number(b'$', bytes)?;
            let mut word = Vec::new();
            (&mut self.file).take(length as u64 + 2).read_to_end(&mut word)?;
            *bytes += word.len();
            if word.len() != length + 2 || !word.ends_with(b"\r\n") {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            word.truncate(length);
            command.push(word);
        }
        Ok(command)
    }

    /// What stands behind `mark` on the next line.
    fn number(&mut self, mark: u8, bytes: &mut usize) -> io::Result<usize> {
        let mut line = Vec::new();
        *bytes += (&mut self.file).take(32).read_until(b'\n', &mut line)?;
        let number = line.strip_prefix(&[mark]).and_then(|it| it.strip_suffix(b"\r\n"));
        let number = number.and_then(|it| std::str::from_utf8(it).ok()?.parse().ok());
        number.filter(|&it| it < BYTES_MAX).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}
