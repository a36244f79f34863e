//! State machines that keep their state on disk.
//!
//! A [`Service`](crate::Service) runs a [`DurableMachine`] on a worker thread, so that slow commands do not delay
//! heartbeats. The log makes each command durable, and the machine commits only a few times per second.
//!
//! ```text
//!  log     ····│ i41 i42 i43 i44 i45 │ i46 i47 │ i48 i49 │ i50
//!     compacted│                     │         │         ╰ committed by a majority
//!              │                     │         ╰ applied by the machine; clients have their results
//!              │                     ╰ committed by the machine; a restart continues here
//!              ╰ the log's snapshot, which contains only the configuration
//! ```
//! Three rules keep the log and the machine consistent:
//!
//! 1. The machine stores the applied index and the client sessions in the same transaction as its state. After a crash,
//!    the node therefore applies exactly the commands that were lost.
//! 2. The log is compacted only up to an index that the machine has committed.
//! 3. A follower installs a downloaded snapshot in the machine first, and in the log second. If it crashes in between,
//!    the next boot completes the second step.

mod audits;
mod bookmark;
mod comparison;
mod digests;
mod download;
pub(crate) mod driver;
mod exports;
pub(crate) mod failure;
mod machine;
pub(crate) mod message;
mod pool;
mod restore;
mod runner;
#[doc(hidden)]
pub mod stamped;
mod stamping;
mod worker;

use std::sync::Arc;

use cluster::NodeId;

use crate::{Config, LogIndex, Part, Snapshot, StateMachine, Unreadable};

pub use failure::MachineError;
pub use machine::{AppliedState, DurableMachine};

/// The [kind](crate::backup::Manifest::kind) of a durable machine's backups.
pub const BACKUP_KIND: &str = "durable raft";

/// The durable machine for which `S` stands.
type Machine<S> = Box<
    dyn DurableMachine<
            Command = <S as StateMachine>::Command,
            Output = <S as StateMachine>::Output,
            Query = <S as StateMachine>::Query,
            Answer = <S as StateMachine>::Answer,
        >,
>;

/// The function that opens the durable machine for which `S` stands.
pub(crate) type Open<S> = dyn Fn(Opening) -> Result<Machine<S>, MachineError> + Send + Sync;

/// Describes the node for which a machine is opened.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Opening {
    /// The node's id.
    pub node: NodeId,
    /// Whether the node's log is empty. In that case, the node refuses a machine that has committed anything.
    pub is_new: bool,
}

/// Stands for the durable machine `M` in types that expect a [`StateMachine`], such as `Client<Durable<M>>`.
///
/// This type holds no state, and its `apply` and `query` methods panic. Only a [`Service`](crate::Service) accepts a
/// `Config<Durable<M>>`.
pub struct Durable<M: DurableMachine>(Arc<Open<Self>>);

impl<M: DurableMachine> Config<Durable<M>> {
    /// Returns the default settings for a durable machine. The node calls `open` at every boot.
    ///
    /// Compaction is cheap for such a machine, so these limits differ from those of [`Config::new`]:
    ///
    /// | setting | default |
    /// |---|---|
    /// | `snapshot_every` | 20 000 entries |
    /// | `snapshot_bytes`, `pending_bytes_max`, `inflight_bytes_max` | 16 MiB |
    /// | `kept_bytes_max` | 64 MiB |
    /// | `chunk_bytes` | 1 MiB |
    pub fn durable(
        open: impl Fn(Opening) -> Result<M, MachineError> + Send + Sync + 'static,
    ) -> Self {
        Self::new(Durable(Arc::new(move |opening| Ok(Box::new(open(opening)?)))))
            .with_snapshot_every(20_000)
            .with_snapshot_bytes(16 << 20)
            .with_pending_bytes_max(16 << 20)
            .with_inflight_bytes_max(16 << 20)
            .with_kept_bytes_max(64 << 20)
            .with_chunk_bytes(1 << 20)
    }

    /// Replaces each stamp with [`Stamp::fixed`](stamped::Stamp::fixed), so that `raft-test` can predict the outputs.
    #[doc(hidden)]
    #[must_use]
    pub fn with_fixed_stamps(self) -> Self {
        Self { fixes_stamps: true, ..self }
    }
}

impl<M: DurableMachine> Clone for Durable<M> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<M: DurableMachine> StateMachine for Durable<M> {
    type Command = M::Command;
    type Output = M::Output;
    type Query = M::Query;
    type Answer = M::Answer;
    type Snapshot = Marker;

    const IS_DURABLE: bool = true;

    fn apply(&mut self, _: LogIndex, _: &M::Command) -> M::Output {
        unreachable!("a `Service` applies commands on the machine's thread")
    }

    fn query(&self, _: &M::Query) -> M::Answer {
        unreachable!("a `Service` runs queries on the machine's thread")
    }

    fn size_of(command: &M::Command) -> usize {
        M::size_of(command)
    }

    fn durable_opener(&self) -> Option<&Open<Self>> {
        Some(&*self.0)
    }
}

/// The contents of the log's snapshot, which only record that the state is elsewhere.
#[derive(Clone)]
#[doc(hidden)]
pub struct Marker(Option<Vec<u8>>);

impl Marker {
    const BYTES: &[u8] = b"the state is in a durable machine";
}

impl<M: DurableMachine> Snapshot<Durable<M>> for Marker {
    fn take(_: &Durable<M>) -> Self {
        Self(Some(Self::BYTES.to_vec()))
    }

    fn read(&mut self, _: usize) -> Part {
        self.0.take().map_or(Part::End, Part::Bytes)
    }

    fn restore(_: &mut Durable<M>, bytes: &[u8]) -> Result<(), Unreadable> {
        let problem = "it belongs to a `StateMachine`, but this node runs a `DurableMachine`";
        if bytes == Self::BYTES { Ok(()) } else { Err(Unreadable(problem.to_owned())) }
    }
}
