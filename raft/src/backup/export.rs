//! The node's side of a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::{Digest, Now, RequestId, Timestamp};

use super::mutants::{Bug, Planted};
use super::protocol::{Manifest, Reply, Request};
use crate::{Completed, Error, Part, Position, Raft, Snapshot, StateMachine};

/// The maximum number of backups per node. Each export may hold a copy of the state.
pub(crate) const EXPORTS_MAX: usize = 4;
/// The time without progress after which an export is discarded.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(60);

/// Returns the reply to a backup beyond [`EXPORTS_MAX`].
pub(crate) fn too_many() -> Reply {
    Reply::Refused(format!(
        "{EXPORTS_MAX} backups are in progress; an abandoned backup ends after {IDLE_MAX:?}"
    ))
}

/// Serves backups from a node that embeds a [`Raft`]. Performs no I/O.
///
/// **Pass each backup request to [`request`](Self::request) and each completion to [`complete`](Self::complete), and call
/// [`expire`](Self::expire) in every flush.**
///
/// An export holds a [`Snapshot`] and its latest part. It stays readable if the node loses its leadership.
#[derive(Clone)]
pub struct Exports<S: StateMachine> {
    kind: &'static str,
    /// The `Begin` requests that are waiting for their read index to be confirmed.
    waiting: BTreeSet<RequestId>,
    open: BTreeMap<u64, Export<S>>,
    planted: Planted,
}

#[derive(Clone)]
struct Export<S: StateMachine> {
    /// The source of the remaining bytes, or `None` once it is exhausted.
    snapshot: Option<S::Snapshot>,
    /// The latest part, which is kept because a reply may be lost.
    part: Vec<u8>,
    part_offset: u64,
    used_at: Timestamp,
}

impl<S: StateMachine> Exports<S> {
    /// Creates the exports of a node. `kind` names the service in each [`Manifest`].
    pub fn new(kind: &'static str) -> Self {
        Self { kind, waiting: BTreeSet::new(), open: BTreeMap::new(), planted: Planted::default() }
    }

    /// Plants `bug`, for tests of the failure suite.
    #[cfg(feature = "mutants")]
    pub fn plant_bug(&mut self, bug: Bug) {
        self.planted = Planted::of(bug);
    }

    /// Returns the reply to `request`, or `None` if a completion of `raft` will answer the request.
    ///
    /// # Errors
    /// [`Request::Begin`] fails like [`Raft::read_index`].
    pub fn request(
        &mut self,
        now: Now,
        id: RequestId,
        request: Request,
        raft: &mut Raft<S>,
    ) -> Result<Option<Reply>, Error> {
        Ok(Some(match request {
            Request::Begin if self.planted.is(Bug::SkipsReadBarrier) && raft.is_leader() => {
                self.begin(now, id, raft)
            }
            Request::Begin => {
                raft.read_index(now, id)?;
                self.waiting.insert(id);
                return Ok(None);
            }
            Request::Read { export, mut offset } => match self.open.get_mut(&export) {
                Some(export) => {
                    if self.planted.is(Bug::ResentReadAdvances) {
                        offset = export.part_end();
                    }
                    export.read(now, offset, raft.config.chunk_bytes)
                }
                None => Reply::Gone,
            },
            Request::Close { export } => {
                self.open.remove(&export);
                Reply::Closed
            }
        }))
    }

    /// Returns the reply to the backup request that `completed` confirms, if any. The caller must respond to
    /// [`Completed::Failed`], as for its other requests.
    pub fn complete(
        &mut self,
        now: Now,
        completed: &Completed<S>,
        raft: &Raft<S>,
    ) -> Option<(RequestId, Reply)> {
        match completed {
            Completed::Readable { request } => {
                self.waiting.take(request).map(|id| (id, self.begin(now, id, raft)))
            }
            Completed::Failed { request, .. } => {
                self.waiting.remove(request);
                None
            }
            _ => None,
        }
    }

    /// Discards the exports that have made no progress for a minute.
    pub fn expire(&mut self, now: Now) {
        self.open.retain(|_, export| now.monotonic.since(export.used_at) < IDLE_MAX);
    }

    fn begin(&mut self, now: Now, id: RequestId, raft: &Raft<S>) -> Reply {
        if self.open.len() >= EXPORTS_MAX {
            return too_many();
        }
        if let Err(unreadable) = S::Snapshot::check(raft.machine()) {
            return Reply::Refused(unreadable.to_string());
        }
        let index = raft.applied_index();
        let position = Position { term: raft.log.term_at(index).unwrap_or(raft.term()), index };
        // The id must not match an export of another node or boot, or a client could combine two states.
        let export = Digest::of(&(raft.id(), raft.identity(), raft.term(), id));
        let (snapshot, used_at) = (Some(S::Snapshot::take(raft.machine())), now.monotonic);
        self.open.insert(export, Export { snapshot, part: Vec::new(), part_offset: 0, used_at });
        Reply::Begun { export, manifest: Manifest::new(self.kind, position, now) }
    }
}

impl<S: StateMachine> Export<S> {
    fn part_end(&self) -> u64 {
        self.part_offset + self.part.len() as u64
    }

    /// Returns at most `max` bytes from `offset`.
    fn read(&mut self, now: Now, offset: u64, max: usize) -> Reply {
        let (start, end) = (self.part_offset, self.part_end());
        if !(start..=end).contains(&offset) {
            return Reply::Refused(format!("a read at byte {offset}, expected {start} to {end}"));
        }
        if offset == end {
            match self.snapshot.as_mut().map_or(Part::End, |snapshot| snapshot.read(max)) {
                Part::Bytes(part) if !part.is_empty() => {
                    (self.part, self.part_offset) = (part, end);
                }
                Part::Bytes(_) | Part::Later => return Reply::Later,
                Part::End => {
                    self.snapshot = None;
                    return Reply::End;
                }
            }
        }
        self.used_at = now.monotonic;
        let rest = &self.part[(offset - self.part_offset) as usize..];
        Reply::Data(rest[..rest.len().min(max)].into())
    }
}
