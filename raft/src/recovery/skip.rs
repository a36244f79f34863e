//! Leaving out of a log an entry that cannot be read.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

use cluster::NodeId;
use cluster::store::{Journal, OpenError, Store, StoreError};
use serde::de::DeserializeOwned;

use crate::log::entries::Entries;
use crate::{
    Checkpoint, Entry, LogIndex, NodeMetadata, Payload, Position, Record, StateMachine, Term,
};

/// Why no entry was left out.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SkipError {
    /// There is no journal, or a node has it open, or something else in it cannot be read.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The log has no such entry. If it had one, a snapshot covers it by now.
    #[error("there is no entry {index} in the log")]
    NoEntry {
        /// The index that was given.
        index: LogIndex,
    },
    /// The new journal was not written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The new journal was not put in the place of the old one.
    #[error("{}: {error}", path.display())]
    Io {
        /// What was to be moved.
        path: PathBuf,
        /// What the system said.
        error: io::Error,
    },
}

/// What came of leaving out an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Skipped {
    /// Where the journal is kept as it was.
    pub backup: PathBuf,
    /// Whether a snapshot of this node covers the entry, and so has its effect.
    pub is_in_snapshot: bool,
}

/// Deletes the entry at `index` from the journal in `path`, and puts a no-op in its place.
///
/// **This destroys a write, even one that was acknowledged to a client**, and later commands apply without it. It is the
/// last resort for a command that no build can read. If the type of the commands has changed, start the build that wrote
/// the command instead, which loses nothing.
///
/// `path` is what [`Survivor::open`](super::Survivor::open) takes. The node must not run.
///
/// **All nodes must leave out the same entry, and none may have its effect in a snapshot**, or their machines differ
/// for ever. If one has ([`Skipped::is_in_snapshot`], [`SkipError::NoEntry`]) and another has not, let the one go on
/// alone ([`go_on_with`](super::Survivor::go_on_with)), and add the others in empty directories.
///
/// # Errors
/// [`SkipError`]. The journal is unchanged, or else kept beside `path` in the directory that the error names.
pub fn skip<S: StateMachine>(
    path: impl AsRef<Path>,
    index: LogIndex,
) -> Result<Skipped, SkipError> {
    let path = super::journal_in(path.as_ref());
    let mut found = false;
    let mend = |bytes: &[u8]| {
        let mended = without(bytes, index);
        found |= mended.is_some();
        mended
    };
    let (old, mut records) = Journal::<Record<S::Command>>::open_mending(&path, mend)?;
    for record in &mut records {
        if let Record::Entries(entries) | Record::Rest(entries) = record {
            found |= blank(entries, index);
        } else if let Record::Checkpoint(checkpoint) = record {
            found |= blank(&mut checkpoint.entries, index);
        }
    }
    if !found {
        return Err(SkipError::NoEntry { index });
    }
    let is_in_snapshot = covered(&records) >= index;
    let (new, backup) = (beside(&path, "new"), beside(&path, &format!("before-{index}")));
    let moving = |path: &Path| {
        let path = path.to_owned();
        |error| SkipError::Io { path, error }
    };
    match fs::remove_dir_all(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(moving(&new)(error)),
        _ => {}
    }
    let (mut journal, _) = Journal::open(&new)?;
    records.into_iter().try_for_each(|record| journal.append(record))?;
    Box::new(journal).close()?;
    drop(old);
    fs::rename(&path, &backup).map_err(moving(&path))?;
    if let Err(error) = fs::rename(&new, &path) {
        fs::rename(&backup, &path).map_err(moving(&backup))?;
        return Err(moving(&new)(error));
    }
    Ok(Skipped { backup, is_in_snapshot })
}

/// The last entry that a whole snapshot covers.
fn covered<C>(records: &[Record<C>]) -> LogIndex {
    let (mut begun, mut covered) = (LogIndex::ZERO, LogIndex::ZERO);
    for record in records {
        match record {
            Record::Checkpoint(checkpoint) => begun = checkpoint.position.index,
            Record::Piece { id: Some(_), .. } => covered = begun,
            _ => {}
        }
    }
    covered
}

/// A directory next to `path`.
fn beside(path: &Path, what: &str) -> PathBuf {
    let mut name = path.file_name().map_or_else(OsString::new, ToOwned::to_owned);
    name.push(format!(".{what}"));
    path.with_file_name(name)
}

/// Puts a no-op at `index`, if there is another entry.
fn blank<C: Clone>(entries: &mut Entries<C>, index: LogIndex) -> bool {
    let there = entries.iter().any(|entry| entry.index == index);
    if there {
        let blanked = entries.iter().map(|entry| match entry.index == index {
            true => Entry { payload: Payload::Noop, ..*entry },
            false => entry.clone(),
        });
        *entries = blanked.collect();
    }
    there
}

/// The record that `bytes` are, if the entry at `index` is what cannot be read in it.
fn without<C: DeserializeOwned>(bytes: &[u8], index: LogIndex) -> Option<Record<C>> {
    // By the order of the variants of `Record`.
    let (variant, rest) = take::<u32>(bytes)?;
    let all = |rest: &[u8]| rest.is_empty().then_some(());
    match variant {
        1 => entries_without(rest, index, all).map(|(entries, ())| Record::Entries(entries)),
        2 => {
            let ((position, term, vote), rest) = take::<(Position, Term, Option<NodeId>)>(rest)?;
            let metadata = |rest: &[u8]| match take::<NodeMetadata>(rest)? {
                (metadata, []) => Some(metadata),
                _ => None,
            };
            // Where disks are trusted it is all zeroes, which could be read from an earlier byte on, too.
            let blank = |rest: &[u8]| metadata(rest).filter(|it| *it == NodeMetadata::default());
            let (entries, metadata) = entries_without(rest, index, blank)
                .or_else(|| entries_without(rest, index, metadata))?;
            let checkpoint = Checkpoint { position, term, vote, entries, papers: metadata };
            Some(Record::Checkpoint(Box::new(checkpoint)))
        }
        5 => entries_without(rest, index, all).map(|(entries, ())| Record::Rest(entries)),
        _ => None,
    }
}

/// The entries that `bytes` begin with, and what `rest` reads after them. Nothing tells how long a command is that
/// cannot be read. So it ends at the first byte from which all that follows can be.
fn entries_without<C: DeserializeOwned, T>(
    bytes: &[u8],
    index: LogIndex,
    rest: impl Fn(&[u8]) -> Option<T>,
) -> Option<(Entries<C>, T)> {
    let (count, mut bytes) = take::<usize>(bytes)?;
    let mut entries: Vec<Entry<C>> = Vec::new();
    while entries.len() < count {
        let ((term, at), payload) = take::<(Term, LogIndex)>(bytes)?;
        if at != index {
            let (entry, after) = take(bytes)?;
            entries.push(entry);
            bytes = after;
            continue;
        }
        entries.push(Entry { term, index, payload: Payload::Noop });
        let (more, rest) = (0..=payload.len()).find_map(|skipped| {
            let (more, after) = read_entries(&payload[skipped..], index, count - entries.len())?;
            Some((more, rest(after)?))
        })?;
        entries.extend(more);
        return Some((entries.into(), rest));
    }
    None
}

/// The next `count` entries after `last`, and what is behind them.
fn read_entries<C: DeserializeOwned>(
    mut bytes: &[u8],
    last: LogIndex,
    count: usize,
) -> Option<(Vec<Entry<C>>, &[u8])> {
    let mut entries = Vec::new();
    for _ in 0..count {
        // Most often that is enough to see that none begins here.
        let ((_, index), _) = take::<(Term, LogIndex)>(bytes)?;
        if index != last.plus(entries.len()).next() {
            return None;
        }
        let (entry, after) = take(bytes)?;
        entries.push(entry);
        bytes = after;
    }
    Some((entries, bytes))
}

fn take<T: DeserializeOwned>(bytes: &[u8]) -> Option<(T, &[u8])> {
    postcard::take_from_bytes(bytes).ok()
}
