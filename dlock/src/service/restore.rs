//! Restores and recoveries, after which the service must not repeat the fencing tokens of lost commands.

use std::io::Read;

use cluster::store::Store;
use cluster::{InvalidConfig, Members, Node, NodeId};
use raft::Configuration;
use raft::backup::{self, Reader, Restore};
use raft::recovery::{Prepared, RecoveryError, Survivor};

use super::node::{ServiceNode, log_config};
use super::state::ServiceState;
use crate::Config;

/// The error returned by [`ServiceNode::recover`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// The log cannot be recovered.
    #[error(transparent)]
    Log(#[from] RecoveryError),
    /// The wall clock is wrong. Nothing was changed.
    #[error("cannot choose the next fencing token")]
    Clock(#[from] InvalidConfig),
}

impl ServiceNode {
    /// Returns the records of the first node of a restored cluster, like [`Restore::first`]. The kind of the backup is
    /// `dlock`.
    ///
    /// Fencing tokens continue at the time of the restore, in microseconds since the Unix epoch. They exceed all earlier
    /// tokens if the clock is correct at every restore, and if no cluster issues more than a million tokens per second
    /// on average.
    ///
    /// The locks in the backup stay held for one TTL, and cannot be renewed. Later grants are unknown, so stop the old
    /// cluster and wait for the longest TTL before you start the new cluster.
    ///
    /// # Errors
    /// Fails like [`Restore::first`], and with [`backup::Error::Invalid`] if the time is evidently wrong.
    pub fn restore_first(
        restore: &Restore,
        config: &Config,
        members: &Members,
        node: NodeId,
        backup: Reader<impl Read>,
    ) -> Result<Vec<<Self as Node>::Record>, backup::Error> {
        restore.first_adjusted(&log_config(config), members, node, backup, |state| {
            state.table.skip_tokens(restore.time())?;
            state.revoke_leases();
            Ok(())
        })
    }

    /// Returns the records of another node of a restored cluster, like [`Restore::other`].
    pub fn restore_other(
        restore: &Restore,
        config: &Config,
        node: NodeId,
    ) -> Vec<<Self as Node>::Record> {
        restore.other(&log_config(config), node)
    }

    /// Makes the nodes in `keep` the only voters, based on the log of a [survivor](Self::survivor).
    ///
    /// Unlike [`Survivor::go_on_with`], this continues the fencing tokens at the current time, as
    /// [`restore_first`](Self::restore_first) does. The holders in the log keep their locks. The log of a
    /// [`LockNode`](crate::LockNode) stays readable by that type.
    ///
    /// # Errors
    /// Fails like [`Survivor::go_on_with`], or if the clock is evidently wrong.
    pub fn recover(
        survivor: Survivor<ServiceState, impl Store<<Self as Node>::Record>>,
        keep: &[NodeId],
    ) -> Result<Configuration, RecoverError> {
        Ok(Self::prepare_recovery(survivor, keep)?.commit()?)
    }

    /// Like [`recover`](Self::recover), but writes nothing until [`Prepared::commit`].
    ///
    /// # Errors
    /// Fails like `recover`, but always without effect.
    pub fn prepare_recovery<T: Store<<Self as Node>::Record>>(
        survivor: Survivor<ServiceState, T>,
        keep: &[NodeId],
    ) -> Result<Prepared<ServiceState, T>, RecoverError> {
        survivor
            .prepare_adjusted(keep, |state| Ok(state.table.skip_tokens(platform::wall_clock())?))
    }
}
