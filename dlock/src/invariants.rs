//! Cluster-wide invariants that must hold after every step.

use std::collections::BTreeMap;

use cluster::{Digest, NodeId};
use raft::LogIndex;

use crate::machine::Machine as _;
use crate::service::state::ServiceState;
use crate::{FencingToken, LockNode, LockTable, Owner, Resource, ServiceNode};

pub use raft::invariants::Violation;

/// Checks the invariants over a single run of a cluster.
///
/// In addition to the checks of [`raft::invariants::Monitor`], it verifies that:
/// 1. each lock table satisfies its own invariants ([`LockTable::check`]), including one holder per lock;
/// 2. two tables that have applied the same commands are equal;
/// 3. the log time and the last issued token never decrease along the log;
/// 4. a token always identifies the same resource and owner, on every node;
/// 5. the token of a resource never decreases along the log.
///
/// A table is skipped if its node has applied no command since the last check.
#[derive(Default)]
pub struct Monitor {
    raft: raft::invariants::Monitor<LockTable>,
    tables: Tables,
}

/// The checks of the lock tables.
#[derive(Default)]
struct Tables {
    /// The applied index of each node at its last check.
    looked: BTreeMap<NodeId, LogIndex>,
    /// A summary of the table at each applied index that has been observed.
    seen: BTreeMap<LogIndex, Seen>,
    /// The resource and owner of each observed token.
    grants: BTreeMap<FencingToken, (Resource, Owner)>,
    /// For each resource, its tokens by the index at which they were first observed.
    tokens: BTreeMap<Resource, BTreeMap<LogIndex, FencingToken>>,
}

#[derive(Clone, Debug)]
struct Seen {
    by: NodeId,
    digest: u64,
    last_token: FencingToken,
}

/// Checks that `recovered`, a node booted from all records that `node` has written, has lost no state.
///
/// # Errors
/// Returns the first difference found.
pub fn recovers(node: &LockNode, recovered: LockNode) -> Result<(), Violation> {
    raft::invariants::recovers(node.raft(), recovered.into_raft(), LockTable::is_same)
}

/// Like [`recovers`], for a [`ServiceNode`].
///
/// # Errors
/// Returns the first difference found.
pub fn service_recovers(node: &ServiceNode, recovered: ServiceNode) -> Result<(), Violation> {
    raft::invariants::recovers(node.raft(), recovered.into_raft(), |a, b| {
        a.table().is_same(b.table()) && a.has_same_records(b)
    })
}

impl Monitor {
    /// Creates a monitor for a new run.
    pub fn new() -> Self {
        Self::default()
    }

    /// Checks the invariants on all running nodes. Call this after every step.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn observe<'a>(
        &mut self,
        nodes: impl IntoIterator<Item = (NodeId, &'a LockNode)>,
    ) -> Result<(), Violation> {
        nodes.into_iter().try_for_each(|(id, node)| self.observe_node(id, node))
    }

    /// Checks the invariants on a single node, which suffices after a step that changed only that node.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn observe_node(&mut self, id: NodeId, node: &LockNode) -> Result<(), Violation> {
        self.raft.observe_node(id, node.raft())?;
        self.tables.observe(id, node.raft().applied_index(), node.table()).map(drop)
    }
}

/// Like [`Monitor`], for a cluster of [`ServiceNode`]s. It also verifies that the records and sessions of all nodes are
/// equal, and that the table grants no lock whose record has a holder.
#[derive(Default)]
pub struct ServiceMonitor {
    raft: raft::invariants::Monitor<ServiceState>,
    tables: Tables,
    /// The first state that was observed at each applied index, once records are enabled.
    states: BTreeMap<LogIndex, ServiceState>,
}

impl ServiceMonitor {
    /// Checks the invariants on the node that has taken a step.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn observe_node(&mut self, id: NodeId, node: &ServiceNode) -> Result<(), Violation> {
        self.raft.observe_node(id, node.raft())?;
        let (index, state) = (node.raft().applied_index(), node.raft().machine());
        if !self.tables.observe(id, index, node.table())? || !state.has_records() {
            return Ok(());
        }
        if let Some(name) = state.misplaced_lock() {
            let what = format!("on {id} at {index:?}, the lock {name} disagrees with its record");
            return Err(Violation { guarantee: "fencing", what });
        }
        if !self.states.entry(index).or_insert_with(|| state.clone()).has_same_records(state) {
            let what = format!("the records or sessions of {id} differ at {index:?}");
            return Err(Violation { guarantee: "state-machine safety", what });
        }
        Ok(())
    }
}

impl Tables {
    /// Checks the table of the node `id`. Returns `false` if the node has applied nothing since the last check.
    fn observe(
        &mut self,
        id: NodeId,
        index: LogIndex,
        table: &LockTable,
    ) -> Result<bool, Violation> {
        let is_new = self.looked.insert(id, index) != Some(index);
        if is_new {
            self.look(id, index, table)?;
        }
        Ok(is_new)
    }

    fn look(&mut self, id: NodeId, index: LogIndex, table: &LockTable) -> Result<(), Violation> {
        let broken = |guarantee, what| Err(Violation { guarantee, what });
        if let Err(problem) = table.check() {
            return broken("lock table", format!("{id} at {index:?}: {problem}"));
        }
        let now = Seen { by: id, digest: Digest::of(table), last_token: table.last_token() };
        if let Some(seen) = self.seen.get(&index) {
            if seen.digest == now.digest {
                return Ok(());
            }
            let what = format!("the tables of {} and {id} differ at {index:?}", seen.by);
            return broken("state-machine safety", what);
        }
        let before = self.seen.range(..index).next_back();
        if let Some((at, seen)) = before.filter(|(_, seen)| seen.last_token > now.last_token) {
            let (then, now) = (seen.last_token, now.last_token);
            return broken("fencing", format!("{then} was issued by {at:?}, {now} by {index:?}"));
        }
        let after = self.seen.range(index..).next();
        if let Some((at, seen)) = after.filter(|(_, seen)| seen.last_token < now.last_token) {
            let (now, then) = (now.last_token, seen.last_token);
            return broken("fencing", format!("{now} was issued by {index:?}, {then} by {at:?}"));
        }
        self.seen.insert(index, now);
        for (resource, lock) in table.locks() {
            self.look_at_grant(index, resource, &lock.owner, lock.token)?;
        }
        Ok(())
    }

    fn look_at_grant(
        &mut self,
        index: LogIndex,
        resource: &Resource,
        owner: &Owner,
        token: FencingToken,
    ) -> Result<(), Violation> {
        match self.grants.get(&token) {
            None => {
                self.grants.insert(token, (resource.clone(), owner.clone()));
                self.tokens.entry(resource.clone()).or_default();
            }
            Some(known) if (&known.0, &known.1) == (resource, owner) => {}
            Some(known) => {
                let grant = (resource, owner);
                let what = format!("{token} was granted to {known:?}, and to {grant:?}");
                return Err(Violation { guarantee: "fencing", what });
            }
        }
        let Some(tokens) = self.tokens.get_mut(resource) else { return Ok(()) };
        let earlier = tokens.range(..=index).next_back().filter(|(_, known)| **known > token);
        let later = tokens.range(index..).next().filter(|(_, known)| **known < token);
        if let Some((at, known)) = earlier.or(later) {
            let what = format!("{resource} has {known} at {at:?}, and {token} at {index:?}");
            return Err(Violation { guarantee: "fencing", what });
        }
        if tokens.range(..=index).next_back().is_none_or(|(_, known)| *known < token) {
            tokens.insert(index, token);
        }
        Ok(())
    }
}
