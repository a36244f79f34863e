//! Stores a node's [identity](super::marks) and [lineage](super::lineage) in its directory.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};

use super::boot::BootId;
use super::data_dir::{self, DataDirError, JOINING_FILE};
use super::lineage::Lineage;
use super::marks::{Identity, Mark, Verdict};
use super::origin::{Origin, OriginFile};
use super::skips::{Skips, Summary};
use crate::NodeId;
use crate::runtime::jitter;
use crate::runtime::lock;
use crate::runtime::store::{OpenError, restrict_to_owner};

const FILE: &str = "identity";
const ORIGIN_FILE: &str = "origin";
/// The empty file that exists once the node [has stored its voters](crate::Node::has_stored_voters).
const RECONFIGURED_FILE: &str = "reconfigured";
/// The file with the result of [`Disk::reused_at`] in decimal, unless that is 0.
const REUSED_FILE: &str = "reused";
/// An empty file that exists while the disk [is blank](Disk::is_blank).
const BLANK_FILE: &str = "blank";
/// The read limit for the identity file, in bytes. Sufficient for the longest history and the largest cluster.
const LENGTH_MAX: u64 = 1 << 20;
/// The advice in errors about an old copy.
const REMEDY: &str = "if the other nodes have its data and serve without it, empty it and follow \
    \"A lost machine\" in the manual; otherwise see \"An old copy of a directory\"";

/// The identity of a running node's disk.
///
/// The connection thread reads and updates the identity in memory. It waits for the disk only to store an origin or
/// [skipped entries](super::skips).
#[derive(Debug)]
pub(crate) struct Disk {
    directory: PathBuf,
    state: Mutex<State>,
    /// Held while the origin is replaced.
    deciding: Mutex<()>,
    skips: Mutex<Skips>,
    /// The number of records that the node has written since it started.
    written: AtomicU64,
    /// The number of those records that only record the start, once the node has booted.
    of_boot: OnceLock<u64>,
    has_stored_voters: AtomicBool,
    /// Whether an attempt to create [`RECONFIGURED_FILE`] or to remove [`BLANK_FILE`] has failed.
    has_outdated_markers: AtomicBool,
    reused_at: AtomicU64,
    is_blank: AtomicBool,
}

#[derive(Debug)]
struct State {
    identity: Identity,
    /// This node's latest durable mark. Later marks must not be sent to peers.
    durable: Mark,
    is_dirty: bool,
    /// The number of written records at the last tick.
    ticked_at: u64,
    /// Whether a peer may have stored a mark of this boot.
    has_met_peer: bool,
    /// The origin in the directory.
    origin: Origin,
}

impl Disk {
    /// Records `boot` durably in `directory`. If `is_empty` is `true`, the directory has no records and gets a new disk
    /// id.
    pub(crate) fn boot(
        directory: &Path,
        boot: BootId,
        is_empty: bool,
    ) -> Result<Self, DataDirError> {
        if is_empty {
            data_dir::remove(directory, RECONFIGURED_FILE)?;
            data_dir::create_marker(directory, BLANK_FILE)?;
        }
        let stored = if is_empty { None } else { read(directory)? };
        let mut identity = stored.unwrap_or_else(|| Identity::new(jitter().next(), is_empty));
        if let Some(reason) = identity.stale {
            let found = format!("an earlier time ({reason})");
            let expected = format!("the node's latest data: {REMEDY}");
            return Err(DataDirError::Foreign { path: directory.to_owned(), found, expected });
        }
        let undecided = Origin::Undecided { is_joining: data_dir::has(directory, JOINING_FILE)? };
        restrict_to_owner(&directory.join(ORIGIN_FILE));
        let origin = match stored_origin(directory)? {
            Some(origin) if origin.has_lineage() => origin,
            _ if is_empty => {
                data_dir::replace(directory, ORIGIN_FILE, &OriginFile(undecided).to_string())?;
                undecided
            }
            // An earlier release may have run the node since the file was written.
            Some(Origin::Undecided { .. }) if !identity.knows_peers() => undecided,
            _ => Origin::Unnamed,
        };
        if origin.is_undecided() {
            data_dir::remove(directory, REUSED_FILE)?;
        }
        let reused_at = data_dir::read(directory, REUSED_FILE, LENGTH_MAX)?;
        let durable = identity.begin(boot);
        data_dir::replace(directory, FILE, &identity.to_string())?;
        let state = Mutex::new(State {
            identity,
            durable,
            is_dirty: false,
            ticked_at: 0,
            has_met_peer: false,
            origin,
        });
        Ok(Self {
            directory: directory.to_owned(),
            state,
            deciding: Mutex::default(),
            skips: Mutex::new(Skips::read(directory)?),
            written: AtomicU64::new(0),
            of_boot: OnceLock::new(),
            has_stored_voters: data_dir::has(directory, RECONFIGURED_FILE)?.into(),
            has_outdated_markers: AtomicBool::new(false),
            reused_at: reused_at.and_then(|it| it.trim().parse().ok()).unwrap_or(0).into(),
            is_blank: data_dir::has(directory, BLANK_FILE)?.into(),
        })
    }

    /// Returns `true` if the node started empty, and is not known to have data. Its journal does not show that,
    /// because every start writes to it.
    pub(crate) fn is_blank(&self) -> bool {
        self.is_blank.load(Ordering::Relaxed)
    }

    /// Records that the node has data, or needs none.
    pub(crate) fn note_data(&self) -> Result<(), DataDirError> {
        self.is_blank.store(false, Ordering::Relaxed);
        self.update_markers()
    }

    /// Returns `true` if a peer has accepted this disk since the start.
    pub(crate) fn has_met_peer(&self) -> bool {
        lock(&self.state).has_met_peer
    }

    pub(crate) fn origin(&self) -> Origin {
        // A node that writes more than its own start without a peer is a cluster by itself.
        let has_data =
            self.of_boot.get().is_some_and(|&it| self.written.load(Ordering::Relaxed) > it);
        match lock(&self.state).origin {
            Origin::Undecided { is_joining: false } if has_data => Origin::Unnamed,
            origin => origin,
        }
    }

    /// Returns the version of the node's roster entry at the time when the empty disk entered its cluster, if a recovery
    /// had declared that id lost before. Otherwise, returns 0. The node may have stopped before it stored that roster.
    pub(crate) fn reused_at(&self) -> u64 {
        self.reused_at.load(Ordering::Relaxed)
    }

    /// Calls `decide` with the origin, and durably replaces the origin if it returns one.
    pub(crate) fn decide(
        &self,
        decide: impl FnOnce(Origin) -> Option<Origin>,
    ) -> Result<(), DataDirError> {
        self.decide_with(0, decide)
    }

    /// Like [`decide`](Self::decide), with the value of [`reused_at`](Self::reused_at) for a disk that is still empty.
    pub(crate) fn decide_with(
        &self,
        reused_at: u64,
        decide: impl FnOnce(Origin) -> Option<Origin>,
    ) -> Result<(), DataDirError> {
        let _deciding = lock(&self.deciding);
        let origin = self.origin();
        let Some(next) = decide(origin).filter(|it| *it != lock(&self.state).origin) else {
            return Ok(());
        };
        if origin.is_undecided() && reused_at != self.reused_at() {
            data_dir::replace(&self.directory, REUSED_FILE, &format!("{reused_at}\n"))?;
            self.reused_at.store(reused_at, Ordering::Relaxed);
        }
        match next {
            Origin::Restored(lineage) => lineage.write(&self.directory)?,
            _ => data_dir::replace(&self.directory, ORIGIN_FILE, &OriginFile(next).to_string())?,
        }
        lock(&self.state).origin = next;
        Ok(())
    }

    pub(crate) fn skipped(&self) -> Summary {
        lock(&self.skips).summary()
    }

    /// Returns `true` if this node may exchange entries with a peer that has skipped `theirs`. It has then durably
    /// skipped the same.
    pub(crate) fn agree_on_skipped(&self, theirs: Summary) -> Result<bool, DataDirError> {
        let mut skips = lock(&self.skips);
        let next = match self.origin() {
            Origin::Undecided { .. } => Some(Skips::inheriting(theirs)),
            _ => skips.meet(theirs),
        };
        let Some(next) = next else { return Ok(false) };
        if next != *skips {
            next.write(&self.directory)?;
            *skips = next;
        }
        Ok(true)
    }

    /// Returns the latest mark that peers may store.
    pub(crate) fn mark(&self) -> Mark {
        lock(&self.state).durable
    }

    /// Returns the stored marks of `peer`, with the mark of its current disk last.
    pub(crate) fn marks_of(&self, peer: NodeId) -> Vec<Mark> {
        lock(&self.state).identity.marks_of(peer).to_vec()
    }

    /// Stores a mark of `peer`. It becomes durable with the next [`save`](Self::save).
    pub(crate) fn observe(&self, peer: NodeId, mark: Mark) {
        let mut state = lock(&self.state);
        state.is_dirty |= state.identity.observe(peer, mark);
    }

    /// Returns `true` if `marks` show a later state of this disk.
    pub(crate) fn is_behind(&self, marks: &[Mark]) -> bool {
        lock(&self.state).identity.is_behind(marks)
    }

    /// Returns `true` if this disk replaces a lost disk, given the `marks` that `peer` has stored for this node.
    ///
    /// # Errors
    /// Fails if this or an earlier call has shown that the disk is an old copy.
    pub(crate) fn judge(
        &self,
        peer: NodeId,
        marks: &[Mark],
        may_return: bool,
    ) -> Result<bool, OpenError> {
        let mut state = lock(&self.state);
        let reason = match (state.identity.judge(marks, may_return), &state.identity.stale) {
            (_, Some(reason)) => reason.clone(),
            (Verdict::Stale(seen), None) => format!("{peer} has seen {seen}"),
            (verdict, None) => {
                state.has_met_peer = true;
                return Ok(verdict == Verdict::Replacement);
            }
        };
        drop(state);
        Err(self.condemn(&reason))
    }

    /// Records that the disk must not be used again, and returns the error for its node. The record becomes durable
    /// with the next [`save`](Self::save).
    pub(crate) fn condemn(&self, reason: &str) -> OpenError {
        let state = &mut *lock(&self.state);
        state.is_dirty |= state.identity.stale.is_none();
        let reason = state.identity.stale.get_or_insert_with(|| reason.to_owned());
        OpenError::Corrupt {
            place: self.directory.display().to_string(),
            problem: format!("this is an old copy of the node's directory ({reason}): {REMEDY}"),
        }
    }

    /// Notes that the node has booted. A protocol that wrote nothing may still record its start later.
    pub(crate) fn note_boot(&self) {
        self.of_boot.get_or_init(|| self.written.load(Ordering::Relaxed).max(1));
    }

    pub(crate) fn has_stored_voters(&self) -> bool {
        self.has_stored_voters.load(Ordering::Relaxed)
    }

    /// Records that the node's journal determines its voters.
    pub(crate) fn note_stored_voters(&self) -> Result<(), DataDirError> {
        if self.has_stored_voters.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        self.update_markers()
    }

    /// Repeats a failed [`note_stored_voters`](Self::note_stored_voters) or [`note_data`](Self::note_data). Otherwise,
    /// the next start could refuse the current list of nodes.
    pub(crate) fn retry_markers(&self) -> Result<(), DataDirError> {
        let is_outdated = self.has_outdated_markers.swap(false, Ordering::Relaxed);
        if is_outdated { self.update_markers() } else { Ok(()) }
    }

    fn update_markers(&self) -> Result<(), DataDirError> {
        let update = || {
            if self.has_stored_voters() {
                data_dir::create_marker(&self.directory, RECONFIGURED_FILE)?;
            }
            if self.is_blank() { Ok(()) } else { data_dir::remove(&self.directory, BLANK_FILE) }
        };
        update().inspect_err(|_| self.has_outdated_markers.store(true, Ordering::Relaxed))
    }

    /// Notes that the node has written a record, so that the next save advances the tick.
    pub(crate) fn note_write(&self) {
        self.written.fetch_add(1, Ordering::Relaxed);
    }

    /// Writes the file if anything has changed. Returns the new mark if the tick has advanced.
    pub(crate) fn save(&self) -> Result<Option<Mark>, DataDirError> {
        let (text, mark, written) = {
            let mut state = lock(&self.state);
            let written = self.written.load(Ordering::Relaxed);
            let has_written = state.ticked_at != written;
            let ticks = state.has_met_peer && (has_written || state.durable.is_first());
            if !std::mem::take(&mut state.is_dirty) && !has_written && !ticks {
                return Ok(None);
            }
            let mark = ticks.then(|| state.identity.tick()).flatten();
            (state.identity.to_string(), mark, written)
        };
        let saved =
            self.check_file().and_then(|()| data_dir::replace(&self.directory, FILE, &text));
        let mut state = lock(&self.state);
        state.is_dirty |= saved.is_err();
        saved?;
        state.ticked_at = written;
        state.durable = mark.unwrap_or(state.durable);
        Ok(mark)
    }

    /// Checks that the file still contains the latest durable mark. If the directory was replaced by an old copy,
    /// saving would make that copy look current.
    fn check_file(&self) -> Result<(), DataDirError> {
        let mark = self.mark();
        if read(&self.directory)?.is_some_and(|stored| stored.has_reached(&mark)) {
            return Ok(());
        }
        let source = io::Error::other("it was deleted or replaced while the node ran");
        Err(DataDirError::Failed { attempt: "update", path: self.directory.join(FILE), source })
    }
}

/// Reads the origin in `directory`, without claiming the directory.
pub(crate) fn stored_origin(directory: &Path) -> Result<Option<Origin>, DataDirError> {
    let stored = data_dir::parse(directory, ORIGIN_FILE, LENGTH_MAX)?.map(|OriginFile(it)| it);
    Ok(Lineage::read(directory)?.map(Origin::Restored).or(stored))
}

/// Returns `true` if the node in `directory` has run before but has met no peer, as after a start with wrong options.
pub(crate) fn is_undecided(directory: &Path) -> Result<bool, DataDirError> {
    let is_stored = matches!(stored_origin(directory)?, Some(Origin::Undecided { .. }));
    // An earlier release may have run the node since the origin was written.
    Ok(is_stored && read(directory)?.is_none_or(|it| !it.knows_peers()))
}

/// Returns those of `peers` that the node in `directory` has never met.
pub(crate) fn unmet(
    directory: &Path,
    mut peers: BTreeSet<NodeId>,
) -> Result<BTreeSet<NodeId>, DataDirError> {
    if let Some(identity) = read(directory)? {
        peers.retain(|&peer| identity.marks_of(peer).is_empty());
    }
    Ok(peers)
}

/// Allows a node to start in `directory` again after its peers have identified the directory as an old copy.
///
/// Call this while the node is stopped, when an operator restores a cluster from that copy. The node is refused again
/// if it connects to a peer that has seen later data.
///
/// # Errors
/// Fails if the identity file cannot be read or written.
pub fn accept_old_copy(directory: impl AsRef<Path>) -> Result<(), DataDirError> {
    let directory = directory.as_ref();
    let Some(mut identity) = read(directory)? else { return Ok(()) };
    match identity.stale.take() {
        Some(_) => data_dir::replace(directory, FILE, &identity.to_string()),
        None => Ok(()),
    }
}

fn read(directory: &Path) -> Result<Option<Identity>, DataDirError> {
    data_dir::parse(directory, FILE, LENGTH_MAX)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::runtime::net::Incarnation;

    #[test]
    fn a_running_node_does_not_update_an_old_copy_that_replaced_its_directory() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join(FILE);
        let boot = BootId { incarnation: Incarnation::new(1), nonce: 1 };
        let disk = Disk::boot(directory.path(), boot, true).expect("it boots");
        let old = fs::read(&file).expect("an identity");
        disk.note_write();
        assert_eq!(disk.save().expect("it is saved"), None, "no peer has seen this boot");
        disk.judge(NodeId::new(2), &[], false).expect("the peer knows no other disk");
        disk.note_write();
        assert_eq!(disk.save().expect("it is saved"), Some(disk.mark()));

        fs::write(&file, &old).expect("it is replaced");
        disk.note_write();
        assert!(disk.save().is_err());
        assert_eq!(fs::read(&file).expect("an identity"), old);
    }

    #[test]
    fn write_advances_the_mark_after_a_failed_save() {
        let directory = tempfile::tempdir().unwrap();
        let boot = BootId { incarnation: Incarnation::new(1), nonce: 1 };
        let disk = Disk::boot(directory.path(), boot, true).unwrap();
        disk.judge(NodeId::new(2), &[], false).unwrap();
        let before = disk.save().unwrap().expect("the first tick");

        let obstacle = directory.path().join("identity.new");
        fs::create_dir(&obstacle).unwrap();
        disk.note_write();
        assert!(disk.save().is_err());
        fs::remove_dir(obstacle).unwrap();
        assert!(disk.save().unwrap().is_some_and(|mark| mark != before && mark == disk.mark()));
    }

    #[test]
    fn marks_of_peers_are_saved_without_a_tick_and_after_a_failed_save() {
        let (directory, peer) = (tempfile::tempdir().unwrap(), NodeId::new(2));
        let boot = BootId { incarnation: Incarnation::new(1), nonce: 1 };
        let start = |is_empty| Disk::boot(directory.path(), boot, is_empty).unwrap();
        drop(start(true));
        let disk = start(false);
        assert_eq!(disk.origin(), Origin::Undecided { is_joining: false });

        let obstacle = directory.path().join("identity.new");
        fs::create_dir(&obstacle).unwrap();
        assert!(disk.save().is_ok(), "an idle node writes nothing");
        let marks = [7, 8].map(|id| Identity::new(id, true).begin(boot));
        [0, 1, 1].into_iter().for_each(|it| disk.observe(peer, marks[it]));
        assert!(disk.save().is_err());
        fs::remove_dir(obstacle).unwrap();
        assert_eq!(disk.save().unwrap(), None);
        let disk = start(false);
        assert_eq!((disk.marks_of(peer), disk.origin()), (marks.to_vec(), Origin::Unnamed));
    }
}
