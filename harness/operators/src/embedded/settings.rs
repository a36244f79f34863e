//! The choices that are the same in each life of the application.

use cluster::{NodeId, Rng};
use raft::{Config, Durable};

use super::list::{AnyList, StoredList};
use super::serving::directory;
use crate::site::SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    GroupInMemory,
    Group,
    Groups,
    DurableMachine,
    Servers,
    ServersOfGroups,
    DurableServers,
    /// Durable servers that begin with a backup of another cluster.
    RestoredServers,
}

impl Kind {
    const ALL: [Self; 8] = [
        Self::GroupInMemory,
        Self::Group,
        Self::Groups,
        Self::DurableMachine,
        Self::Servers,
        Self::ServersOfGroups,
        Self::DurableServers,
        Self::RestoredServers,
    ];
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) kind: Kind,
    pub(super) nodes: usize,
    /// The limit for batches, bundles and spare records.
    pub(super) limit: usize,
    snapshot_every: u64,
    chunk_bytes: usize,
    pending_max: usize,
    sessions_max: u32,
    /// The size of a server's send buffer to each peer.
    pub(super) link_max: usize,
    /// Whether a durable machine behaves like the one on SQLite.
    pub(super) uses_stamps: bool,
}

impl Settings {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        Self {
            kind: Kind::ALL[rng.index(Kind::ALL.len())],
            nodes: [1, 2, 3, 3, 3, 5][rng.index(6)],
            limit: 1 << rng.below(8),
            snapshot_every: 4 << rng.below(5),
            chunk_bytes: 64 << rng.below(8),
            pending_max: 4 << rng.below(8),
            sessions_max: 1 << rng.below(6),
            uses_stamps: rng.below(3) > 0,
            link_max: 256 << rng.below(12),
        }
    }

    pub(super) fn with_kind(self, kind: Kind) -> Self {
        Self { kind, ..self }
    }

    pub(super) fn is_durable(self) -> bool {
        self.kind != Kind::GroupInMemory
    }

    pub(super) fn ids(self) -> impl Iterator<Item = NodeId> {
        (1..=self.nodes as u32).map(NodeId::new)
    }

    pub(super) fn configure<S: AnyList>(self, config: Config<S>) -> Config<S> {
        config
            .with_election_timeout(SECOND / 2..=SECOND)
            .with_heartbeat(SECOND / 10)
            .with_lease(1_000)
            .with_snapshot_every(self.snapshot_every)
            .with_lag_max(20)
            .with_chunk_bytes(self.chunk_bytes)
            .with_pending_max(self.pending_max)
            .with_sessions_max(self.sessions_max)
    }

    /// Returns the configuration of a node whose machine stores its own state.
    pub(super) fn durable(self) -> Config<Durable<StoredList>> {
        self.configure(Config::durable(move |it| {
            StoredList::open(directory(it.node).join("list"), self.uses_stamps)
        }))
    }
}
