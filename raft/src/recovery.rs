//! Manual, offline recovery of a cluster that has permanently lost its majority.
//!
//! No protocol can do this automatically, because the surviving nodes cannot distinguish lost nodes from partitioned
//! nodes. An operator must make that decision, as with etcd's `--force-new-cluster`, Consul's `peers.json` and TiKV's
//! `unsafe-recover`. The steps are:
//!
//! 1. Stop every surviving node, and make sure that the lost nodes are not running. A majority of the old configuration
//!    that is running *and has no contact with the survivors* continues to serve, and the writes that it acknowledges
//!    are lost later.
//! 2. [`open`](Survivor::open) the store of each survivor and read its [`Survey`]. Choose the node with the greatest
//!    [`last`](Survey::last) position, by term and then by index, as an election would (§5.4.1). A
//!    [witness](crate::Kind::Witness) cannot be chosen. If a witness's log is ahead of the chosen log, some data is
//!    lost, and the witness should be wiped and renewed. A node that does not [vote with its current
//!    disk](Survey::votes_here) lost its disk earlier and has not been renewed, so its log is a copy of the leader's.
//!    Choose such a node only if no other log is as up to date. Otherwise leave it out, and add it once the cluster is
//!    available.
//! 3. On the chosen node only, call [`go_on_with`](Survivor::go_on_with) with all nodes that should remain, including
//!    the chosen node. Then start those nodes normally. If you chose the wrong node and have not started any node yet,
//!    repeat the call on the right node, and treat the wrongly chosen node as lost. The later call has the higher term,
//!    according to the machines' clocks, but the configuration of the earlier call may still elect its node.
//! 4. If the lost nodes reappear, wipe them and [add](crate::Change::AddVoter) them as new voters. **If none of the
//!    initial voters has kept its disk, start each node only after the previous node has been added**, because several
//!    empty nodes would bootstrap a separate cluster. Nodes that keep their old disks are harmless once a survivor
//!    contacts them (see below).
//!
//! A node that runs in a `cluster::net::Server` must also forget the lost nodes. In step 3, [`prepare`](Survivor::prepare)
//! the recovery, and commit it through `cluster::net::forget_lost`, as the programs do.
//!
//! # Effects on data
//! Every entry in the chosen log is kept and becomes committed, including entries that never reached a majority and
//! were never acknowledged to a client. Entries that are in no survivor's log are lost, even if they were acknowledged.
//! For example, if three of five nodes are lost, so is every entry that only those three had. A lost entry may even be
//! in the log of a survivor that was not chosen, if the chosen node was once a leader that reached no other node. The
//! less the survivors lagged, the less is lost, but the exact loss cannot be determined.
//!
//! A lost session stays lost. Its client gets a [`SessionExpired`](crate::Error::SessionExpired) error, and is never
//! confused with a later client.
//!
//! # Unreadable commands
//! If a command in the log cannot be decoded, no node starts, and each node reports the command's index. [`skip`]
//! removes that entry.
//!
//! # Fencing the old nodes
//! Recovery appends a single entry with the configuration of the survivors and their disks, in a term of a new
//! [generation](crate::Term::generation). The terms of a generation are higher than all terms of earlier generations,
//! and a node starts no election in a generation from which it has no entry. A leader of the old configuration is
//! therefore deposed by the first message from a survivor, and is never elected again. The votes of the old nodes are
//! not needed, because the new configuration does not include them.

pub(crate) mod rewrite;
mod skip;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster::store::{Journal, OpenError, Store, StoreError};
use cluster::{Boot, CorruptRecords, Members, NodeId, Now, Timestamp, WallTime};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::rewrite::{Rewrite, encode_state};
use crate::log::entry::{Entry, Payload};
use crate::record::Record;
use crate::{Config, Configuration, DiskId, LogIndex, Position, Raft, StateMachine, Term};

pub use skip::{SkipError, Skipped, skip};

/// A summary of the log in one node's store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// The node that owns the store.
    pub node: NodeId,
    /// The node's disk id, or [`DiskId::UNNAMED`] if disks are trusted.
    pub disk: DiskId,
    /// The node's last known term.
    pub term: Term,
    /// The position of the last log entry. Recover from the survivor with the greatest position.
    pub last: Position,
    /// The last index of the snapshot, which is known to be committed. Later entries may be committed too, but the
    /// commit index is not persisted.
    pub committed: LogIndex,
    /// The latest configuration in the log.
    pub configuration: Configuration,
    /// The log index of `configuration`.
    pub configured_at: LogIndex,
}

impl Survey {
    /// Returns `true` if the node is a voter with its current disk. Otherwise the node should not be among the
    /// [remaining nodes](Survivor::go_on_with), unless its log is the most up to date.
    pub fn votes_here(&self) -> bool {
        self.configuration.votes_on(self.node, self.disk)
    }
}

/// The error returned when a store cannot be read or recovered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    /// The store is missing, open elsewhere, or damaged. Nothing was changed.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The store's records are inconsistent. Nothing was changed.
    #[error(transparent)]
    Corrupt(#[from] CorruptRecords),
    /// The log is empty, so there is nothing to recover from. Nothing was changed.
    #[error("the log of {node} is empty, expected at least one entry")]
    Empty {
        /// The node.
        node: NodeId,
    },
    /// The store's own node is not among the remaining nodes. Nothing was changed.
    #[error("{node} is not among the nodes to keep, but the recovery runs on its log")]
    NotKept {
        /// The node that owns the store.
        node: NodeId,
    },
    /// Another remaining node is neither a voter nor a learner in the latest configuration. Add that node
    /// once the cluster is available. Nothing was changed.
    #[error(
        "{node} has no vote in {configuration}, expected only members among the nodes to keep: omit it, and add it later"
    )]
    NoVoter {
        /// The node that is not a voter.
        node: NodeId,
        /// The latest configuration.
        configuration: Box<Configuration>,
    },
    /// The store belongs to a witness, so it lacks the commands. Nothing was changed.
    #[error("{node} is a witness, expected a full replica to recover from")]
    Witness {
        /// The node.
        node: NodeId,
    },
    /// More than half of the remaining nodes are witnesses. Nothing was changed.
    #[error("{witnesses} of the {voters} nodes to keep are witnesses, expected at most half")]
    TooManyWitnesses {
        /// The number of witnesses among the remaining nodes.
        witnesses: usize,
        /// The number of remaining nodes.
        voters: usize,
    },
    /// All generations are used up, which does not happen in practice. Nothing was changed.
    #[error("term {term} is in the last generation, so no further recovery is possible")]
    LastGeneration {
        /// The node's last known term.
        term: Term,
    },
    /// Writing or syncing the recovery records failed. Reopen the store to see the result: the recovery has either
    /// taken full effect or had no relevant effect.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The open store of a surviving node. No node can start on the store while it is open.
pub struct Survivor<S: StateMachine, T> {
    node: Raft<S>,
    store: T,
}

impl<S> Survivor<S, Journal<Record<S::Command>>>
where
    S: StateMachine,
    S::Command: Serialize + DeserializeOwned,
{
    /// Opens the journal of `node`. `config` and `members` must be the same as in the cluster.
    ///
    /// `path` is the node's own directory. For a [`Group`](crate::Group), that is a subdirectory such as `n1`. For a
    /// `Server`, it is the directory that the server was started with.
    ///
    /// # Errors
    /// Fails with [`RecoveryError::Open`] if the journal is missing, damaged or in use, and with
    /// [`RecoveryError::Corrupt`] if its records are inconsistent. The journal is unchanged, except that opening it
    /// always truncates an unfinished final write.
    pub fn open(
        path: impl AsRef<Path>,
        node: NodeId,
        members: Members,
        config: &Config<S>,
    ) -> Result<Self, RecoveryError> {
        let (store, records) = Journal::open_existing(journal_in(path.as_ref())?)?;
        Self::on(store, records, node, members, config)
    }
}

/// Returns the journal directory under `path`. A server keeps its journal in a subdirectory, next to other files.
fn journal_in(path: &Path) -> Result<PathBuf, OpenError> {
    let journal = path.join("journal");
    match platform::fs::is_dir(&journal) {
        Ok(is_server) => Ok(if is_server { journal } else { path.to_owned() }),
        Err(error) => Err(OpenError::Failed { because: format!("{}: {error}", journal.display()) }),
    }
}

impl<S: StateMachine, T: Store<Record<S::Command>>> Survivor<S, T> {
    /// Like [`open`](Survivor::open), but takes any open `store` and its `records`.
    ///
    /// # Errors
    /// Fails with [`RecoveryError::Corrupt`] if the records are inconsistent.
    pub fn on(
        store: T,
        records: Vec<Record<S::Command>>,
        node: NodeId,
        members: Members,
        config: &Config<S>,
    ) -> Result<Self, RecoveryError> {
        // The node is only inspected, so it needs no real clock, peers or randomness.
        let now = Now { monotonic: Timestamp::ZERO, wall: WallTime::from_nanos(0) };
        let boot = Boot { id: node, members, now, seed: 0, records };
        let node = Raft::boot_core(&config.clone().trusting_disks(), boot)?;
        Ok(Self { node, store })
    }

    /// Returns a summary of the store's contents.
    pub fn survey(&self) -> Survey {
        Survey {
            node: self.node.id(),
            disk: self.node.identity().disk,
            term: self.node.term(),
            last: self.node.last(),
            committed: self.node.commit_index(),
            configuration: self.node.configuration().clone(),
            configured_at: self.node.configured_at(),
        }
    }

    /// Makes the nodes in `keep` the only members, based on this store's log, and closes the store. A learner stays a
    /// learner, unless it is this node. Returns the new configuration.
    ///
    /// # Errors
    /// Fails with [`RecoveryError::Empty`], [`RecoveryError::NotKept`], [`RecoveryError::NoVoter`],
    /// [`RecoveryError::Witness`], [`RecoveryError::TooManyWitnesses`], [`RecoveryError::LastGeneration`] or
    /// [`RecoveryError::Store`].
    pub fn go_on_with(self, keep: &[NodeId]) -> Result<Configuration, RecoveryError> {
        self.prepare(keep)?.commit()
    }

    /// Like [`go_on_with`](Survivor::go_on_with), but writes nothing until [`Prepared::commit`].
    ///
    /// # Errors
    /// Fails like `go_on_with`, but always without effect.
    pub fn prepare(self, keep: &[NodeId]) -> Result<Prepared<S, T>, RecoveryError> {
        let (term, configuration) = self.plan(keep)?;
        let payload = Payload::Configuration(Arc::new(configuration.clone()));
        let entry = Entry { term, index: self.node.last_index().next(), payload };
        let records =
            vec![Record::Ballot { term, vote: None }, Record::Entries(vec![entry].into())];
        Ok(Prepared { store: self.store, records, term, configuration })
    }

    /// Like [`go_on_with`](Survivor::go_on_with), but applies the whole log and then lets `adjust` change the state, for
    /// example to skip the ids that lost entries may have issued.
    ///
    /// The result is stored as a snapshot, which the other survivors receive. The log continues at an index above 2^40.
    ///
    /// # Errors
    /// Fails like `go_on_with`, or without effect with the error of `adjust` or for a durable machine.
    pub fn go_on_adjusted<E: From<RecoveryError>>(
        self,
        keep: &[NodeId],
        adjust: impl FnOnce(&mut S) -> Result<(), E>,
    ) -> Result<Configuration, E> {
        Ok(self.prepare_adjusted(keep, adjust)?.commit()?)
    }

    /// Like [`go_on_adjusted`](Survivor::go_on_adjusted), but writes nothing until [`Prepared::commit`].
    ///
    /// # Errors
    /// Fails like `go_on_adjusted`, but always without effect.
    pub fn prepare_adjusted<E: From<RecoveryError>>(
        mut self,
        keep: &[NodeId],
        adjust: impl FnOnce(&mut S) -> Result<(), E>,
    ) -> Result<Prepared<S, T>, E> {
        let (term, configuration) = self.plan(keep)?;
        if self.node.machine().durable_opener().is_some() {
            let because = "a durable machine cannot be adjusted; use `go_on_with`".to_owned();
            return Err(RecoveryError::from(StoreError::Failed { because }).into());
        }
        self.node.commit = self.node.last_index();
        self.node.apply();
        adjust(&mut self.node.replica.machine)?;
        let records = self.snapshot(term, configuration.clone())?;
        Ok(Prepared { store: self.store, records, term, configuration })
    }

    /// Returns the records of a snapshot of the current state.
    fn snapshot(
        &self,
        term: Term,
        configuration: Configuration,
    ) -> Result<Vec<Record<S::Command>>, RecoveryError> {
        let node = &self.node;
        let state = encode_state(node.machine())
            .map_err(|error| StoreError::Failed { because: error.to_string() })?;
        // A node ignores a snapshot below its commit index. The term increases with the clock, so a later recovery on
        // another survivor has a higher index, and replaces this snapshot.
        let index = node.last_index().next().max(LogIndex::new(term.get()));
        let rewrite = Rewrite {
            position: Position { term, index },
            configuration,
            metadata: node.identities.metadata.clone(),
            sessions: &node.replica.sessions,
            state: &state,
        };
        Ok(rewrite.records(&node.config, &node.members))
    }

    /// Returns the term and the configuration of a recovery that keeps the nodes in `keep`.
    fn plan(&self, keep: &[NodeId]) -> Result<(Term, Configuration), RecoveryError> {
        let Survey { node, disk, term, last, configuration, .. } = self.survey();
        if last.index == LogIndex::ZERO {
            return Err(RecoveryError::Empty { node });
        }
        if !keep.contains(&node) {
            return Err(RecoveryError::NotKept { node });
        }
        let (voters, learners): (Vec<_>, Vec<_>) =
            keep.iter().partition(|&&it| it == node || configuration.votes(it));
        if let Some(&node) = learners.iter().find(|&&it| !configuration.contains(it)) {
            let configuration = Box::new(configuration);
            return Err(RecoveryError::NoVoter { node, configuration });
        }
        if self.node.is_witness() {
            return Err(RecoveryError::Witness { node });
        }
        let since = platform::unix_time();
        let Some(term) = term.next_generation(since.as_secs()) else {
            return Err(RecoveryError::LastGeneration { term });
        };
        let known = |other: NodeId| match configuration.voters().contains(&other) {
            _ if other == node => disk,
            true => configuration.disk(other),
            false => configuration.outgoing_disk(other),
        };
        let next = Configuration::of(voters).named(known).with_learners(learners);
        let next = next.witnessed(configuration.witnesses());
        if let Some((witnesses, voters)) = next.too_many_witnesses() {
            return Err(RecoveryError::TooManyWitnesses { witnesses, voters });
        }
        Ok((term, next))
    }
}

/// A recovery that has passed all checks, and has not been written. Dropping it leaves the store unchanged.
#[must_use = "the recovery has no effect without `commit`"]
pub struct Prepared<S: StateMachine, T> {
    store: T,
    records: Vec<Record<S::Command>>,
    term: Term,
    configuration: Configuration,
}

impl<S: StateMachine, T: Store<Record<S::Command>>> Prepared<S, T> {
    /// Returns the term in which the log will continue.
    pub fn term(&self) -> Term {
        self.term
    }

    /// Writes the recovery, and closes the store. Returns the new configuration.
    ///
    /// # Errors
    /// Fails with [`RecoveryError::Store`], in which case the recovery may have taken effect.
    pub fn commit(self) -> Result<Configuration, RecoveryError> {
        let Self { mut store, records, configuration, .. } = self;
        records.into_iter().try_for_each(|record| store.append(record))?;
        Box::new(store).close()?;
        Ok(configuration)
    }
}
