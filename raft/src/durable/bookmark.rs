//! The part of a node's state that a durable machine stores, and how a node resumes from it.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{AppliedState, Marker};
use crate::mutants::Bug;
use crate::replication::apply::Sessions;
use crate::replication::skipped::Skipped;
use crate::snapshot::contents::prefix;
use crate::snapshot::transfer::Incoming;
use crate::snapshot::{Chunk, Pieces, decode};
use crate::{DiskId, Kind, Position, Raft, StateMachine};

/// The first byte of an encoded bookmark. The fields follow in postcard format.
const VERSION: u8 = 1;
/// Replaces [`VERSION`] once the commands are stamped.
const STAMPED_VERSION: u8 = 2;

/// The contents of [`AppliedState::metadata`].
#[derive(Serialize, Deserialize)]
pub(super) struct Bookmark<O> {
    /// The last applied entry.
    pub(super) position: Position,
    /// The log that the machine belongs to.
    pub(super) disk: DiskId,
    /// The log's snapshot at `position`.
    snapshot: Chunk,
    sessions: Sessions<O>,
    skipped: Skipped,
    #[serde(skip)]
    pub(super) is_stamped: bool,
}

impl<O: Clone + Serialize + DeserializeOwned> Bookmark<O> {
    /// Returns the bookmark at the applied index of `core`.
    pub(super) fn of<S: StateMachine<Output = O>>(core: &Raft<S>) -> Self {
        let index = core.replica.applied;
        let term = core.log.term_at(index).expect("the log is not compacted beyond this index");
        let mut snapshot = prefix(core.log.history().at(index), Sessions::<()>::new());
        snapshot.extend(Marker::BYTES);
        let forgets = core.config.planted.has(Bug::CommitsWithoutOutputs);
        let mut sessions = core.replica.sessions.clone();
        if forgets {
            sessions.forget_all_outputs();
        }
        Self {
            position: Position { term, index },
            disk: core.identity().disk,
            snapshot: snapshot.into(),
            sessions,
            skipped: core.replica.skipped.clone(),
            is_stamped: core.replica.is_stamped,
        }
    }

    /// Encodes the bookmark. Fails if the result could not be decoded, because the node could then not restart.
    pub(super) fn encode(&self) -> Result<AppliedState, String> {
        let version = if self.is_stamped { STAMPED_VERSION } else { VERSION };
        let mut metadata = vec![version];
        cluster::encoding::encode(self, &mut metadata)
            .map_err(|error| format!("cannot encode an output: {error}"))?;
        Self::decode(&metadata)?;
        Ok(AppliedState::new(self.position.index, metadata))
    }

    pub(super) fn decode(metadata: &[u8]) -> Result<Self, String> {
        let output = std::any::type_name::<O>();
        match metadata {
            [version @ (VERSION | STAMPED_VERSION), fields @ ..] => match decode(fields) {
                Ok(fields) => Ok(Self { is_stamped: *version == STAMPED_VERSION, ..fields }),
                Err(error) => Err(format!(
                    "cannot decode the client sessions, which contain `{output}`: {}",
                    error.0
                )),
            },
            [version, ..] => {
                Err(format!("metadata of version {version}, expected at most {STAMPED_VERSION}"))
            }
            [] => Err("the machine's metadata is empty".to_owned()),
        }
    }

    /// Advances `core` to this bookmark. If the log contains the position, it keeps its earlier entries for followers
    /// and watchers.
    pub(super) fn resume<S: StateMachine<Output = O>>(
        self,
        core: &mut Raft<S>,
    ) -> Result<(), String> {
        let Position { term, index } = self.position;
        if core.log.term_at(index) == Some(term) {
            let applied = core.replica.applied;
            let passed = core.log.slice(applied.next(), index.since(applied));
            let commands = passed.filter_map(|entry| entry.payload.command());
            core.snapshots.grown += commands.map(S::size_of).sum::<usize>() as u64;
            (core.commit, core.replica.applied) = (core.commit.max(index), index);
        } else {
            // The node may have crashed before it stored the term. In that case, it has not voted in the term.
            if term > core.term {
                (core.term, core.vote, core.hard_state_unsaved) = (term, None, true);
            }
            core.save_hard_state();
            let mut pieces = Pieces::default();
            pieces.push(self.snapshot);
            core.snapshots.incoming = Some(Incoming { id: pieces.id(self.position), pieces, term });
            if !core.install(Kind::Full) {
                return Err(format!("the machine's metadata at {index} is damaged"));
            }
        }
        (core.snapshots.incoming, core.replica.is_stamped) = (None, self.is_stamped);
        (core.replica.sessions, core.replica.skipped) = (self.sessions, self.skipped);
        Ok(())
    }
}
