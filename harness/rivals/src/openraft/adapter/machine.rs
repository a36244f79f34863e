//! The state machine of a node. It is volatile, and is rebuilt from the log at startup.

use std::io::Cursor;

use ::openraft::storage::RaftStateMachine;
use ::openraft::{
    AnyError, EmptyNode, Entry, EntryPayload, LogId, RaftSnapshotBuilder, Snapshot, SnapshotMeta,
    StorageIOError, StoredMembership,
};

use super::{StorageResult, TypeConfig};

type Membership = StoredMembership<u64, EmptyNode>;

/// The replicated state that commands modify.
pub trait Application<C: TypeConfig>: Clone + Send + Sync + 'static {
    /// Whether the application has no state. Snapshots carry no data, so any other application requires
    /// `SnapshotPolicy::Never`.
    const STATELESS: bool = false;

    /// Applies the entry `id`. Blank and membership entries have no command.
    fn apply(&mut self, id: LogId<u64>, command: Option<C::D>);
}

/// Discards every command.
impl<C: TypeConfig> Application<C> for () {
    const STATELESS: bool = true;

    fn apply(&mut self, _: LogId<u64>, _: Option<C::D>) {}
}

/// An [`Application`] with its position in the log.
#[derive(Clone, Debug)]
pub struct StateMachine<A> {
    application: A,
    last: Option<LogId<u64>>,
    membership: Membership,
}

impl<A> StateMachine<A> {
    /// Creates a state machine that has applied no entries.
    pub fn new(application: A) -> Self {
        Self { application, last: None, membership: Membership::default() }
    }
}

fn no_snapshots() -> StorageIOError<u64> {
    StorageIOError::write_snapshot(None, AnyError::error("snapshots are disabled"))
}

impl<C: TypeConfig, A: Application<C>> RaftSnapshotBuilder<C> for StateMachine<A> {
    async fn build_snapshot(&mut self) -> StorageResult<Snapshot<C>> {
        A::STATELESS.ok_or_else(no_snapshots)?;
        let (last_log_id, last_membership) = (self.last, self.membership.clone());
        let snapshot_id = format!("{last_log_id:?}");
        let meta = SnapshotMeta { last_log_id, last_membership, snapshot_id };
        Ok(Snapshot { meta, snapshot: Box::default() })
    }
}

impl<C: TypeConfig, A: Application<C>> RaftStateMachine<C> for StateMachine<A> {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> StorageResult<(Option<LogId<u64>>, Membership)> {
        Ok((self.last, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> StorageResult<Vec<()>>
    where
        I: IntoIterator<Item = Entry<C>, IntoIter: Send> + Send,
    {
        let mut replies = Vec::new();
        for Entry { log_id, payload } in entries {
            let command = match payload {
                EntryPayload::Normal(command) => Some(command),
                EntryPayload::Blank => None,
                EntryPayload::Membership(membership) => {
                    self.membership = Membership::new(Some(log_id), membership);
                    None
                }
            };
            self.application.apply(log_id, command);
            self.last = Some(log_id);
            replies.push(());
        }
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> StorageResult<Box<Cursor<Vec<u8>>>> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<u64, EmptyNode>,
        _: Box<Cursor<Vec<u8>>>,
    ) -> StorageResult<()> {
        A::STATELESS.ok_or_else(no_snapshots)?;
        (self.last, self.membership) = (meta.last_log_id, meta.last_membership.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> StorageResult<Option<Snapshot<C>>> {
        Ok(self.build_snapshot().await.ok())
    }
}
