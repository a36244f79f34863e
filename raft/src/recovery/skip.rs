//! Removes an unreadable entry from a log.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use cluster::NodeId;
use cluster::store::{Journal, OpenError, Store, StoreError};
use platform::fs;
use serde::de::DeserializeOwned;

use crate::log::entries::Entries;
use crate::{
    Checkpoint, Entry, LogIndex, NodeMetadata, Payload, Position, Record, StateMachine, Term,
};

/// The error returned when an entry cannot be skipped.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SkipError {
    /// The journal is missing, is in use by a node, or contains other unreadable data.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The log has no entry at this index. Either the node lags behind that index, or a snapshot has replaced the entry.
    #[error("there is no entry {index} in the log")]
    NoEntry {
        /// The index that was given.
        index: LogIndex,
    },
    /// The entry changes the members, and contains no command. Nothing was changed.
    #[error("the entry {index} is a configuration, expected a command: check the index")]
    Configuration {
        /// The index that was given.
        index: LogIndex,
    },
    /// The entry opens a client session. Without it, none of that client's commands would apply. Nothing was changed.
    #[error("the entry {index} opens a client session, expected a command: check the index")]
    Session {
        /// The index that was given.
        index: LogIndex,
    },
    /// The new journal could not be written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The original journal could not be renamed. It is unchanged.
    #[error(
        "cannot rename the journal to {}: {error}; move an earlier backup away, or replace a mount point with a symbolic link",
        backup.display()
    )]
    Unmovable {
        /// The new name.
        backup: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// The old journal could not be replaced with the new journal.
    #[error("{}: {error}", path.display())]
    Io {
        /// The directory that could not be moved or removed.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
}

/// The result of skipping an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Skipped {
    /// The path of the original journal, which is kept as a backup.
    pub backup: PathBuf,
    /// Whether a snapshot on this node covers the entry, and therefore includes its effect.
    pub is_in_snapshot: bool,
}

/// Replaces the entry at `index` in the journal at `path` with a no-op.
///
/// **This destroys a write, even if it was acknowledged to a client**, and later commands are applied without it. It is
/// the last resort for a command that no build can read. If the command type has changed, start the build that wrote
/// the command instead, which loses nothing.
///
/// `path` is the same as for [`Survivor::open`](super::Survivor::open). The node must be stopped. If the journal is a
/// symbolic link, the link becomes the backup, and the new journal is an ordinary directory.
///
/// **All nodes must skip the same entry, and no node may have the entry's effect in a snapshot.** Otherwise their state
/// machines diverge permanently. If only some nodes have such a snapshot, recover the cluster from the most up to date
/// of those nodes alone ([`go_on_with`](super::Survivor::go_on_with)), and add the other nodes with empty directories.
/// Writes after the end of that node's log are lost.
///
/// A node has such a snapshot if [`Skipped::is_in_snapshot`] is set, or if the result is [`SkipError::NoEntry`] although
/// its [last entry](super::Survey::last) is at or after `index`. A node whose log ends before `index` only lags. Start
/// that node unchanged, and **do not recover from it**, because it lacks acknowledged writes.
///
/// # Errors
/// After a [`SkipError`] or a crash, the original journal is either unchanged, or kept next to `path` with the suffix
/// `.before-INDEX`. Call this function again to complete the work.
pub fn skip<S: StateMachine>(
    path: impl AsRef<Path>,
    index: LogIndex,
) -> Result<Skipped, SkipError> {
    [path.as_ref(), &path.as_ref().join("journal")]
        .into_iter()
        .try_for_each(|it| resume(it, index))?;
    let path = super::journal_in(path.as_ref())?;
    let mut is_changed = false;
    let mend = |bytes: &[u8]| {
        let mended = without(bytes, index);
        is_changed |= mended.is_some();
        mended
    };
    let (old, mut records) = Journal::<Record<S::Command>>::open_mending(&path, mend)?;
    let (mut found, mut refusal) = (false, None);
    for record in &mut records {
        let entries = match record {
            Record::Entries(entries) | Record::Rest(entries) => entries,
            Record::Checkpoint(checkpoint) => &mut checkpoint.entries,
            _ => continue,
        };
        // A later record replaces the entry of an earlier one.
        if let Some(entry) = entries.iter().find(|it| it.index == index) {
            is_changed |= !matches!(entry.payload, Payload::Noop);
            refusal = match entry.payload {
                Payload::Configuration(_) => Some(SkipError::Configuration { index }),
                Payload::Open { .. } | Payload::OpenOn { .. } => Some(SkipError::Session { index }),
                _ => None,
            };
        }
        found |= blank(entries, index);
    }
    if !found {
        return Err(SkipError::NoEntry { index });
    }
    if let Some(refusal) = refusal {
        return Err(refusal);
    }
    let is_in_snapshot = covered(&records) >= index;
    let (new, backup) = siblings(&path, index);
    if !is_changed && exists(&backup)? {
        sync_parent(&path)?;
        return Ok(Skipped { backup, is_in_snapshot });
    }
    match fs::remove_dir_all(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(moving(&new)(error)),
        _ => {}
    }
    let (mut journal, _) = Journal::open(&new)?;
    records.into_iter().try_for_each(|record| journal.append(record))?;
    Box::new(journal).close()?;
    drop(old);
    if let Err(error) = fs::rename(&path, &backup)
        && exists(&path)?
    {
        let _ = fs::remove_dir_all(&new);
        return Err(SkipError::Unmovable { backup, error });
    }
    resume(&path, index)?;
    Ok(Skipped { backup, is_in_snapshot })
}

/// Moves the new journal to `path`, if the original journal has been moved away.
fn resume(path: &Path, index: LogIndex) -> Result<(), SkipError> {
    let (new, backup) = siblings(path, index);
    if !exists(path)? && exists(&backup)? && exists(&new)? {
        sync_parent(path)?;
        cluster::store::expect_new_journal(path).map_err(moving(path))?;
        fs::rename(&new, path).map_err(moving(&new))?;
        sync_parent(path)?;
    }
    Ok(())
}

/// Returns the paths of the new journal and of the backup.
fn siblings(path: &Path, index: LogIndex) -> (PathBuf, PathBuf) {
    (beside(path, "new"), beside(path, &format!("before-{index}")))
}

fn exists(path: &Path) -> Result<bool, SkipError> {
    fs::exists(path).map_err(moving(path))
}

fn sync_parent(path: &Path) -> Result<(), SkipError> {
    fs::sync_dir(fs::parent(path)).map_err(moving(path))
}

fn moving(path: &Path) -> impl FnOnce(io::Error) -> SkipError {
    |error| SkipError::Io { path: path.to_owned(), error }
}

/// Returns the last index that a complete snapshot covers.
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

/// Returns the sibling of `path` whose name has the given suffix.
fn beside(path: &Path, what: &str) -> PathBuf {
    let mut name = path.file_name().map_or_else(OsString::new, ToOwned::to_owned);
    name.push(format!(".{what}"));
    path.with_file_name(name)
}

/// Replaces the entry at `index` with a no-op. Returns `false` if `entries` has no such entry.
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

/// Decodes a record whose only unreadable part is the entry at `index`, and replaces that entry with a no-op.
fn without<C: DeserializeOwned>(bytes: &[u8], index: LogIndex) -> Option<Record<C>> {
    // The variant numbers follow the declaration order of `Record`.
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
            // Try default metadata first. With trusted disks it is all zeros, which could also decode at an earlier
            // offset.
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

/// Decodes the entries at the start of `bytes` with a no-op at `index`, and passes the remaining bytes to `rest`.
///
/// The length of an unreadable command is unknown. The command is assumed to end at the first offset from which all
/// following data can be decoded.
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

/// Decodes `count` entries that follow the index `last`, and returns them with the remaining bytes.
fn read_entries<C: DeserializeOwned>(
    mut bytes: &[u8],
    last: LogIndex,
    count: usize,
) -> Option<(Vec<Entry<C>>, &[u8])> {
    let mut entries = Vec::new();
    for _ in 0..count {
        // Checking the index is usually enough to rule out this offset.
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
