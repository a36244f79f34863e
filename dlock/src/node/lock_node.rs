//! The node that serves only [`Locks`](crate::Locks).

use std::path::Path;
use std::time::Duration;

use cluster::store::Journal;
use cluster::{
    Access, Boot, CorruptRecords, EffectsOf, InputOf, InvalidConfig, Members, Node, NodeId, Now,
    Redirect, Standing, Timestamp,
};
use raft::Raft;
use raft::recovery::{RecoveryError, Survivor};

use super::{COUNTS, Core};
use crate::{Command, Config, Error, Event, LockTable, Request, Response};

/// A node of a lock service: a [`LockTable`] replicated by [`Raft`].
///
/// **The leader timestamps every write request with the log time, and every node applies it once it is committed. The
/// node that received the request replies when it applies the command.** If the attempt is queued, that node replies
/// when a later command ends the wait. If the node loses its leadership first, it replies with [`Error::Unknown`].
///
/// To serve `dlock://` URLs as well, run a [`ServiceNode`](crate::ServiceNode) instead.
#[derive(Clone)]
pub struct LockNode {
    pub(super) core: Core<LockTable>,
}

// Accessors.
impl LockNode {
    /// The name of the [gauge](Node::gauges) that is 1 while the node is a voter. It is 0 while the node waits for
    /// [`Request::Readmit`] or, in a new cluster, for the other nodes.
    pub const COUNTS: &str = COUNTS;

    /// Returns the lock table as of this node's applied index.
    pub fn table(&self) -> &LockTable {
        self.core.table()
    }

    /// Returns the underlying Raft node.
    pub fn raft(&self) -> &Raft<LockTable> {
        &self.core.raft
    }

    pub(crate) fn into_raft(self) -> Raft<LockTable> {
        self.core.raft
    }

    /// Returns the number of client requests on this node that are waiting for a lock.
    pub fn waiting_requests(&self) -> usize {
        self.core.waiting_requests()
    }
}

// Recovery from the permanent loss of a majority.
impl LockNode {
    /// Opens the write-ahead log of `node` in the directory `path`, for manual recovery from the surviving nodes. See
    /// [`raft::recovery`].
    ///
    /// `members` must be the cluster's member list. Add the lost nodes afterwards with [`Request::Readmit`].
    ///
    /// # Errors
    /// Fails in the same cases as [`Survivor::open`].
    pub fn survivor(
        path: impl AsRef<Path>,
        node: NodeId,
        members: Members,
    ) -> Result<Survivor<LockTable, Journal<<Self as Node>::Record>>, RecoveryError> {
        // The log's contents do not depend on the configuration.
        Survivor::open(path, node, members, &Config::default().raft())
    }
}

impl Node for LockNode {
    const PATTERN: &'static str = "dlock";
    const TRACKS_DISKS: bool = true;
    const CHANGES_MEMBERS: bool = true;

    type Config = Config;
    type Request = Request;
    type Response = Response;
    type Message = raft::Message<Command>;
    type Record = raft::Record<Command>;
    type Event = Event;

    fn validate(config: &Config, members: &Members) -> Result<(), InvalidConfig> {
        config.check()?;
        config.raft().validate(members)
    }

    fn validate_changed(config: &Config, members: &Members) -> Result<(), InvalidConfig> {
        config.check()?;
        Raft::validate_changed(&config.raft(), members)
    }

    fn joining(mut config: Config) -> Config {
        config.joins = true;
        config
    }

    fn settings(config: &Config, members: &Members) -> cluster::Settings {
        Raft::settings(&config.raft(), members)
    }

    fn message_max(config: &Config) -> usize {
        Raft::message_max(&config.raft())
    }

    fn boot(
        config: &Config,
        boot: Boot<Self::Record>,
        _out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords> {
        Ok(Self { core: Core::new(Raft::boot_core(&config.raft(), boot)?, config) })
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        if let Some((id, body)) = self.core.handle(now, input, out)
            && let Err(error) = self.core.request(now, id, body, out)
        {
            out.respond_now(id, Err(error));
        }
    }

    fn on_receiving(&mut self, now: Now, peer: NodeId, _: &mut EffectsOf<Self>) {
        self.core.raft.receiving(now, peer);
    }

    fn on_members_changed(&mut self, _now: Now, members: &Members, _out: &mut EffectsOf<Self>) {
        self.core.raft.set_members(members);
    }

    fn flush(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        for completed in self.core.begin_flush(now, out) {
            self.core.settle(now, completed, out);
        }
        self.core.end_flush(now, out);
    }

    fn deadline(&self) -> Option<Timestamp> {
        self.core.deadline()
    }

    fn standing(&self, now: Now) -> Standing {
        self.core.raft.standing(now)
    }

    fn gauges(&self) -> Vec<(&'static str, u64)> {
        self.core.gauges()
    }

    fn problem(&self) -> Option<String> {
        self.core.raft.problem()
    }

    fn message_size(message: &Self::Message) -> usize {
        Raft::<LockTable>::message_size(message)
    }

    fn handover_request() -> Option<(Self::Request, Duration)> {
        Some((Request::HandOver, Duration::from_secs(2)))
    }

    fn access(request: &Request) -> Access {
        match request {
            Request::IsLocked { .. } | Request::Info { .. } | Request::List => Access::Read,
            Request::TryAcquire { .. }
            | Request::Acquire { .. }
            | Request::Release { .. }
            | Request::Renew { .. }
            | Request::Cancel { .. } => Access::Write,
            Request::HandOver | Request::Readmit { .. } | Request::Remove { .. } => Access::Admin,
        }
    }

    fn redirect(response: &Response) -> Option<Redirect> {
        match response {
            Err(Error::NotLeader { leader }) => Some(Redirect { to: *leader }),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster::Cluster;
    use cluster::sim::{Options, Sim};

    use super::*;

    #[test]
    fn joining_node_does_not_found_a_cluster() {
        let leads = |config| {
            let members = Members::first(1).unwrap();
            let mut sim = Sim::<LockNode>::new(config, members, Options::seeded(1)).unwrap();
            sim.poll(Timestamp::from_millis(2_000));
            sim.peek(NodeId::new(1)).leads()
        };
        assert!(leads(Config::default()));
        assert!(!leads(LockNode::joining(Config::default())));
    }
}
