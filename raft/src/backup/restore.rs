//! The initial records of a restored cluster.

use std::io::Read;
use std::time::SystemTime;

use cluster::{Digest, InvalidConfig, Members, NodeId};

use super::error::Error;
use super::file::Reader;
use super::mutants::{Bug, Planted};
use crate::recovery::rewrite::{Rewrite, encode_state};
use crate::replication::apply::Sessions;
use crate::{
    Config, DiskId, Identity, Kind, NodeMetadata, Position, Record, Snapshot, StateMachine, Term,
};

/// Creates the initial records for the voters of a restored cluster.
///
/// **Call [`first`](Self::first) for exactly one voter and [`other`](Self::other) for each remaining voter, all with the
/// same new lineage.** Write each node's records to an empty store. For a server, use
/// `cluster::net::lineage::Lineage::create_directory`, which also makes the server refuse the nodes of the old cluster.
///
/// The first node has the state, and sends it to the other nodes as a snapshot. Only a node that has the state can
/// become the leader, and that node needs a majority of the voters. Calling `first` with a separate lineage for each
/// voter therefore creates no leader.
///
/// The sessions of the old cluster are closed. Session ids depend on disk ids, which depend on the lineage, so an old
/// session is not mistaken for a new session. With [trusted disks](Config::trusting_disks), two restores of one backup
/// issue the same session ids, so stop the clients of the earlier restore.
#[derive(Clone, Copy, Debug)]
pub struct Restore {
    lineage: u64,
    time: SystemTime,
    planted: Planted,
}

impl Restore {
    /// Begins a restore at the current `time`. `lineage` is a random number that no earlier restore has used.
    pub fn new(lineage: u64, time: SystemTime) -> Self {
        Self { lineage, time, planted: Planted::default() }
    }

    /// Plants `bug`, for tests of the failure suite.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn plant_bug(self, bug: Bug) -> Self {
        Self { planted: Planted::of(bug), ..self }
    }

    /// Returns the time of the restore.
    pub fn time(&self) -> SystemTime {
        self.time
    }

    /// Returns the records of `node`, which starts with the state in `backup`. `config` and `members` determine the
    /// voters and witnesses, as for a new cluster.
    ///
    /// # Errors
    /// Fails if the backup is not an intact backup of `S`, or if `node` is not a voter that stores data.
    pub fn first<S: StateMachine>(
        &self,
        config: &Config<S>,
        members: &Members,
        node: NodeId,
        backup: Reader<impl Read>,
    ) -> Result<Vec<Record<S::Command>>, Error> {
        self.first_adjusted(config, members, node, backup, |_| Ok(()))
    }

    /// Like [`first`](Self::first), but lets `adjust` change the state, for example to skip the ids that the old cluster
    /// may have issued after the backup.
    ///
    /// # Errors
    /// Fails like [`first`](Self::first), or with the error of `adjust`.
    pub fn first_adjusted<S: StateMachine>(
        &self,
        config: &Config<S>,
        members: &Members,
        node: NodeId,
        mut backup: Reader<impl Read>,
        adjust: impl FnOnce(&mut S) -> Result<(), InvalidConfig>,
    ) -> Result<Vec<Record<S::Command>>, Error> {
        let (mut machine, mut state) = (config.machine.clone(), Vec::new());
        backup.read_to_end(&mut state)?;
        S::Snapshot::restore(&mut machine, &state)?;
        drop(state);
        if !self.planted.is(Bug::SkipsAdjustment) {
            adjust(&mut machine)?;
        }
        let state = encode_state(&machine)?;
        drop(machine);
        self.first_from_bytes(config, members, node, backup.manifest().position, &state)
    }

    /// Like [`first`](Self::first), but takes the snapshot bytes of the state at `position`.
    pub(crate) fn first_from_bytes<S: StateMachine>(
        &self,
        config: &Config<S>,
        members: &Members,
        node: NodeId,
        position: Position,
        state: &[u8],
    ) -> Result<Vec<Record<S::Command>>, Error> {
        config.validate(members)?;
        let voters = config.first_configuration(members);
        if !voters.votes(node) || voters.kind(node) == Kind::Witness {
            let expected = format!("a voter that stores data in {voters}");
            return Err(InvalidConfig::new("id", node, expected).into());
        }
        let since = self.time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let term = position.term.next_generation(since.as_secs()).ok_or_else(|| {
            InvalidConfig::new("term", position.term, "a term before the last generation")
        })?;
        let rewrite = Rewrite {
            position: Position { term, ..position },
            configuration: voters.named(|voter| self.disk(config, voter)),
            metadata: self.metadata(config, node),
            sessions: &Sessions::new(),
            state,
        };
        Ok(rewrite.records(config, members))
    }

    /// Returns the records of `node`, which starts without the state.
    ///
    /// **Never use this to replace a lost disk.** The node would keep its vote but forget its promises.
    pub fn other<S: StateMachine>(
        &self,
        config: &Config<S>,
        node: NodeId,
    ) -> Vec<Record<S::Command>> {
        let mut metadata = self.metadata(config, node);
        // A node starts no election in a generation from which it has no entry.
        let mut term = Term::ZERO.next_generation(0).expect("a second generation exists");
        if self.planted.is(Bug::EmptyNodesElect) {
            term = Term::ZERO;
            metadata.founders =
                (1..10).map(NodeId::new).map(|id| (id, self.disk(config, id))).collect();
        }
        vec![Record::Ballot { term, vote: None }, Record::Papers(metadata)]
    }

    fn metadata<S>(&self, config: &Config<S>, node: NodeId) -> NodeMetadata {
        let own = Identity { disk: self.disk(config, node), ..Identity::default() };
        NodeMetadata { own, founded: true, ..NodeMetadata::default() }
    }

    fn disk<S>(&self, config: &Config<S>, node: NodeId) -> DiskId {
        let lineage = if self.planted.is(Bug::ReusesDiskIds) { 0 } else { self.lineage };
        match config.trusts_disks {
            true => DiskId::UNNAMED,
            false => DiskId::new(Digest::of(&(lineage, node)).max(1)),
        }
    }
}
