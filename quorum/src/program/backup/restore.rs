//! The commands that read a backup: `verify` and `restore`.

use std::collections::BTreeSet;
use std::io::{self, BufReader, Seek as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::InvalidConfig;
use cluster::cli::{ClusterArgs, complain, say};
use platform::fs::{self, File, Mode};
use quorum::{Error, Key, Keyspace, Request, Store, StoreError};
use xxhash_rust::xxh3::xxh3_128;

use super::format::{Item, Lasting, Reader};
use super::{again, keys_in_flight};
use crate::program::client_commands::{Incomplete, store};
use crate::program::in_flight::InFlight;
use crate::program::keyspace::KeyspaceArg;
use crate::program::names::named;

/// The maximum number of value bytes that a restore has in flight, not counting the most recent value.
const BYTES_TOGETHER: usize = 8 << 20;
/// Progress is first reported after this many keys or [`BYTES_TOGETHER`] bytes, so a small restore prints no progress.
const REPORT_KEYS: u64 = 1000;
/// The interval between progress reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Check that a backup is complete and undamaged.
#[derive(clap::Args)]
pub(crate) struct Verify {
    /// The backup file, or - for standard input
    file: PathBuf,
}

impl Verify {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let Contents { keys, .. } = match open(&self.file)? {
            Some(file) => verify(file, &self.file, None)?,
            None => verify(io::stdin(), &self.file, None)?,
        };
        Ok(say!("{keys} keys")?)
    }
}

/// Restore a backup, overwriting the current values of the keys that it contains.
///
/// The whole backup is verified before the first write. Keys that have expired since the backup was taken are skipped.
/// It is safe to run the command again, until clients write to those keys.
#[derive(clap::Args)]
#[command(mut_arg("keyspace", |arg| arg.help("Restore all keys into this keyspace instead of their original keyspaces")))]
pub(crate) struct Restore {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    into: KeyspaceArg,
    /// Skip this many keys at the start of the backup, to resume an interrupted restore from its last reported progress
    #[arg(long, value_name = "KEYS", default_value_t = 0)]
    skip: u64,
    /// The backup file, or - for standard input. Input from a pipe is first copied to a temporary file in TMPDIR
    file: PathBuf,
}

impl Restore {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let (store, path) = (store(&self.cluster)?, &self.file);
        let (mut file, total) = self.verified().context("nothing was restored")?;
        file.rewind().with_context(|| format!("cannot read {}", path.display()))?;
        let mut progress = Progress { done: self.skip, total, bytes: 0, reported: None };
        let expired = self.write_keys(&store, Reader::new(BufReader::new(file)), &mut progress);
        let expired = expired.with_context(|| Incomplete(progress.to_string()))?;
        Ok(say!("{} keys, and {expired} that have expired", total - self.skip - expired)?)
    }

    /// Verifies the backup. Returns a seekable file with its contents, and the number of keys.
    fn verified(&self) -> anyhow::Result<(File, u64)> {
        let path = &self.file;
        let mut file = match open(path)? {
            Some(file) if fs::metadata(path)?.len.is_some() => file,
            Some(pipe) => spool(pipe, path)?,
            None => spool(io::stdin(), path)?,
        };
        let Contents { keys: total, has_several_keyspaces } =
            verify(&mut file, path, self.into.named())?;
        if has_several_keyspaces && self.into.named().is_some() {
            file.rewind()?;
            check_distinct_names(&mut file)?;
        }
        if self.skip > total {
            let expected = format!("at most {total}, the number of keys in the backup");
            return Err(InvalidConfig::new("skip", self.skip, expected).into());
        }
        Ok((file, total))
    }

    /// Writes the keys of `backup` to the store. Returns the number of keys that were skipped because they have
    /// expired.
    fn write_keys(
        &self,
        store: &Store,
        mut backup: Reader<BufReader<File>>,
        progress: &mut Progress,
    ) -> anyhow::Result<u64> {
        let wait = |request: &Request, key: &Key, call| {
            let written = again(call, || store.ask(request.clone()));
            let remedy = match written {
                Err(StoreError::Refused(Error::TooLarge { .. })) => {
                    " (raise --value-max on all nodes, or skip this key too)"
                }
                _ => "",
            };
            written.with_context(|| format!("cannot write {key}{remedy}"))
        };
        // Requests are awaited in file order, so all earlier keys have been restored too.
        let mut complete = |(request, key, call, position, bytes)| -> anyhow::Result<()> {
            wait(&request, &key, call)?;
            progress.advance(position, bytes);
            Ok(())
        };
        let bytes_max = platform::limit("restored bytes", BYTES_TOGETHER, 64..=8 << 10);
        let (mut asked, mut expired) = (InFlight::new(keys_in_flight(), bytes_max), 0);
        let changed = || format!("{} has changed since it was verified", self.file.display());
        while let Some(item) = backup.next().with_context(changed)? {
            if backup.keys <= self.skip {
                continue;
            }
            let (key, values) = target(item, self.into.named())?;
            let bytes: usize = values.iter().map(|(value, _)| value.as_bytes().len()).sum();
            let mut requests = writes(&key, values);
            let Some(last) = requests.pop() else {
                expired += 1;
                continue;
            };
            // The write of the first sibling replaces the existing values, so the later siblings must not overtake it.
            for request in requests {
                wait(&request, &key, store.ask(request.clone()))?;
            }
            asked.make_room(&mut complete)?;
            asked.push((last.clone(), key, store.ask(last), backup.keys, bytes), bytes);
        }
        asked.into_requests().try_for_each(complete)?;
        ensure!(backup.keys == progress.total, changed());
        Ok(expired)
    }
}

/// The progress of a restore.
struct Progress {
    /// The number of keys at the start of the backup that need no further write.
    done: u64,
    total: u64,
    /// The total size of the values written so far.
    bytes: usize,
    reported: Option<Instant>,
}

impl Progress {
    fn advance(&mut self, done: u64, bytes: usize) {
        self.done = done;
        self.bytes = self.bytes.saturating_add(bytes);
        let is_due = match self.reported {
            Some(reported) => platform::since(reported) >= REPORT_INTERVAL,
            None => {
                done >= platform::limit("restore report", REPORT_KEYS as usize, 1..=64) as u64
                    || self.bytes >= BYTES_TOGETHER
            }
        };
        if is_due && done < self.total {
            complain!("{self}");
            self.reported = Some(platform::now());
        }
    }
}

impl std::fmt::Display for Progress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { done, total, .. } = self;
        write!(f, "{done} of {total} keys are restored (resume with --skip {done})")
    }
}

/// Opens the file at `path`. Returns `None` if the path stands for standard input.
fn open(path: &Path) -> anyhow::Result<Option<File>> {
    if path == Path::new("-") {
        return Ok(None);
    }
    File::open(path, Mode::Read)
        .map(Some)
        .with_context(|| format!("cannot open {}", path.display()))
}

/// Copies `input` to an anonymous temporary file that only the current user can read.
fn spool(mut input: impl io::Read, path: &Path) -> anyhow::Result<File> {
    let copied = tempfile::tempfile().and_then(|mut file| {
        io::copy(&mut input, &mut file)?;
        file.rewind()?;
        Ok(file.into())
    });
    let directory = std::env::temp_dir();
    copied.with_context(|| format!("cannot copy {} to {}", path.display(), directory.display()))
}

/// The summary of a valid backup.
struct Contents {
    keys: u64,
    has_several_keyspaces: bool,
}

/// Reads the whole backup and checks that each key can be stored in its target keyspace.
fn verify(input: impl io::Read, path: &Path, into: Option<Keyspace>) -> anyhow::Result<Contents> {
    let (mut backup, path) = (Reader::new(BufReader::new(input)), path.display());
    let (mut first, mut has_several_keyspaces) = (None, false);
    while let Some(item) = backup.next().with_context(|| format!("{path} is not a valid backup"))? {
        has_several_keyspaces |= *first.get_or_insert(item.keyspace) != item.keyspace;
        target(item, into)?;
    }
    if !backup.has_checksum {
        complain!(
            "warning: {path} is from an earlier release and has no checksum; it is complete, but a changed key or \
             value cannot be detected"
        );
    }
    Ok(Contents { keys: backup.keys, has_several_keyspaces })
}

/// Checks that no key would overwrite another one in a common keyspace.
fn check_distinct_names(input: impl io::Read) -> anyhow::Result<()> {
    let (mut backup, mut seen) = (Reader::new(BufReader::new(input)), BTreeSet::new());
    while let Some(Item { name, .. }) = backup.next()? {
        ensure!(
            seen.insert(xxh3_128(&name)),
            "several keyspaces have the key {}: omit --keyspace, or back up a single keyspace",
            named(name)
        );
    }
    Ok(())
}

/// Returns the key that `item` is restored to, and its values.
fn target(item: Item, into: Option<Keyspace>) -> anyhow::Result<(Key, Vec<Lasting>)> {
    let Item { keyspace, name, values } = item;
    let key = into.unwrap_or(keyspace).key(named(name).as_str());
    ensure!(
        values.len() == 1 || key.has_siblings(),
        "{} has {} siblings, but a key in keyspace {} can have only one value",
        key.name(),
        values.len(),
        key.keyspace()
    );
    Ok((key, values))
}

/// Returns the requests that replace the contents of `key` with the unexpired `values`.
fn writes(key: &Key, values: Vec<Lasting>) -> Vec<Request> {
    let left = values.into_iter().filter_map(|(value, until)| match until {
        Some(until) => Some((value, Some(until.duration_since(platform::wall_clock()).ok()?))),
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

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn progress_is_reported_periodically_during_a_large_restore() {
        let now = Instant::now();
        for (reported, done, bytes, is_due) in [
            (None, 999, (8 << 20) - 1, false),
            (None, 1000, 0, true),
            (None, 1, 8 << 20, true),
            (None, 2000, 0, false),
            (Some(now - REPORT_INTERVAL), 1, 0, true),
            (Some(now + 3600 * REPORT_INTERVAL), 1500, 0, false),
        ] {
            let mut progress = Progress { done: 0, total: 2000, bytes: 0, reported };
            progress.advance(done, bytes);
            assert_eq!(progress.reported != reported, is_due, "{done} keys, {bytes} bytes");
        }
    }
}
