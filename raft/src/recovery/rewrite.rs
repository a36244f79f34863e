//! Creates, offline, a snapshot that replaces all earlier records of a node.

use std::sync::Arc;
use std::time::Duration;

use cluster::Members;

use crate::membership::history::EffectiveConfiguration;
use crate::replication::apply::Sessions;
use crate::snapshot::Pieces;
use crate::snapshot::contents::prefix;
use crate::{
    Checkpoint, Config, Configuration, Entries, NodeMetadata, Part, Position, Record, Snapshot,
    StateMachine, Unreadable,
};

/// The size of the parts in which a state machine is encoded, in bytes.
const PART: usize = 1 << 20;

/// The complete state of a node whose log ends with a snapshot.
pub(crate) struct Rewrite<'a, S: StateMachine> {
    pub(crate) position: Position,
    pub(crate) configuration: Configuration,
    pub(crate) metadata: NodeMetadata,
    pub(crate) sessions: &'a Sessions<S::Output>,
    pub(crate) state: &'a [u8],
}

impl<S: StateMachine> Rewrite<'_, S> {
    /// Returns the records of the snapshot. They have no effect unless the last record is stored.
    pub(crate) fn records(self, config: &Config<S>, members: &Members) -> Vec<Record<S::Command>> {
        let Self { position, configuration, metadata: papers, sessions, state } = self;
        let configuration = Arc::new(configuration);
        let effective =
            EffectiveConfiguration::new(position.index, configuration, members, config.planted);
        let mut pieces = Pieces::default();
        for bytes in [&prefix(&effective, sessions)[..], state] {
            bytes.chunks(config.chunk_bytes).for_each(|chunk| pieces.push(chunk.into()));
        }
        let (term, entries, id) = (position.term, Entries::default(), pieces.id(position));
        let checkpoint = Checkpoint { position, term, vote: None, entries, papers };
        let pieces = pieces.iter().cloned().map(|(offset, chunk)| {
            let is_last = offset + chunk.len() as u64 == id.bytes;
            Record::Piece { offset, chunk, id: is_last.then_some(id) }
        });
        [Record::Checkpoint(Box::new(checkpoint))].into_iter().chain(pieces).collect()
    }
}

/// Returns the snapshot bytes of `machine`. Blocks while the snapshot has no bytes ready.
pub(crate) fn encode_state<S: StateMachine>(machine: &S) -> Result<Vec<u8>, Unreadable> {
    S::Snapshot::check(machine)?;
    let (mut snapshot, mut state) = (S::Snapshot::take(machine), Vec::new());
    loop {
        match snapshot.read(platform::limit("recovered part", PART, 16..=1024)) {
            Part::Bytes(bytes) => state.extend(bytes),
            Part::Later => platform::thread::sleep(Duration::from_millis(1)),
            Part::End => return Ok(state),
        }
    }
}
