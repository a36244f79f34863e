//! The clients and checks of `raft` and `dlock`.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::sim::Sim;
use cluster::{Members, NodeId};
use dlock::{AttemptId, FencingToken, LockNode, Owner, Resource};
use linearizability::RegisterOp;
use raft::{Change, Follower, Raft, Reply};

use super::fleet::{Call, Config, Pattern, Request, Response};
use super::registers::{History, is_write, key};
use crate::drills::store::Outcome;
use crate::implementations::raft::{Command, Query, Registers, Told};

pub(super) struct Log {
    config: raft::Config<Registers>,
    monitor: raft::invariants::Monitor<Registers>,
    history: History,
}

impl Log {
    pub(super) fn new(config: raft::Config<Registers>) -> Self {
        Self { config, monitor: raft::invariants::Monitor::new(), history: History::default() }
    }
}

impl Pattern for Log {
    type Node = Raft<Registers>;

    fn config(&self, _: &Members) -> Config<Self> {
        self.config.clone()
    }

    fn change(node: NodeId, next: &Members) -> Request<Self> {
        let change = if next.contains(node) { Change::AddVoter } else { Change::Remove };
        raft::Request::Change(change(node))
    }

    fn is_changed(
        &mut self,
        _: &Sim<Self::Node>,
        response: Response<Self>,
        next: &Members,
    ) -> Outcome<bool> {
        let Ok(Reply::Changed { configuration, .. }) = response else { return Ok(false) };
        Ok(configuration.voters().iter().eq(next.as_slice()))
    }

    fn request(number: u64) -> Request<Self> {
        match is_write(number) {
            true => raft::Request::Write(Command { key: key(number), value: number }),
            false => raft::Request::Read(Query::Value(key(number))),
        }
    }

    fn record(&mut self, call: Call, response: Option<Response<Self>>) -> Outcome<bool> {
        let result = match response {
            Some(Ok(Reply::Written { .. })) => Some(RegisterOp::Write(call.number)),
            Some(Ok(Reply::Answer(Told::Value(value)))) => Some(RegisterOp::Read(value)),
            Some(Err(raft::Error::NotLeader { .. })) => return Ok(false),
            _ => None,
        };
        Ok(self.history.record(call, result))
    }

    fn observe(&mut self, sim: &Sim<Self::Node>, id: NodeId) -> Outcome {
        let Some(node) = sim.node(id) else { return Ok(()) };
        self.monitor.observe_node(id, node).map_err(|it| it.to_string())?;
        for Follower { node: follower, matched, .. } in node.followers() {
            // Only a later term can remove acknowledged entries.
            let lacks = |it: &Self::Node| it.term() <= node.term() && it.last_index() < matched;
            if sim.node(follower).is_some_and(lacks) {
                return Err(format!("{id} counts {follower} as storing {matched}, which it lacks"));
            }
        }
        Ok(())
    }

    fn finish(self) -> Outcome {
        self.history.check()
    }
}

/// Clients that compete for one lock, and let it expire.
pub(super) struct Locks {
    config: dlock::Config,
    monitor: dlock::invariants::Monitor,
    grants: BTreeMap<FencingToken, Call>,
}

impl Locks {
    pub(super) fn new(config: dlock::Config) -> Self {
        Self { config, monitor: dlock::invariants::Monitor::new(), grants: BTreeMap::new() }
    }
}

impl Pattern for Locks {
    type Node = LockNode;

    fn config(&self, _: &Members) -> Config<Self> {
        self.config.clone()
    }

    fn change(node: NodeId, next: &Members) -> Request<Self> {
        match next.contains(node) {
            true => dlock::Request::Readmit { node },
            false => dlock::Request::Remove { node },
        }
    }

    fn is_changed(
        &mut self,
        _: &Sim<LockNode>,
        response: Response<Self>,
        _: &Members,
    ) -> Outcome<bool> {
        Ok(response.is_ok())
    }

    fn request(number: u64) -> Request<Self> {
        dlock::Request::TryAcquire {
            resource: Resource::new("lock"),
            owner: Owner::new(number.to_string()),
            attempt: AttemptId::new(number),
            ttl: Some(Duration::from_millis(100)),
        }
    }

    fn record(&mut self, call: Call, response: Option<Response<Self>>) -> Outcome<bool> {
        let Some(Ok(dlock::Reply::Acquired(grant))) = response else { return Ok(false) };
        let mut not_lower = self.grants.range(grant.token..);
        match not_lower.find(|&(&token, other)| token == grant.token || other.ended < call.began) {
            Some((token, _)) => Err(format!("{} was granted after {token}", grant.token)),
            None => Ok(self.grants.insert(grant.token, call).is_none()),
        }
    }

    fn observe(&mut self, sim: &Sim<LockNode>, id: NodeId) -> Outcome {
        self.monitor.observe(sim.node(id).map(|node| (id, node))).map_err(|it| it.to_string())
    }

    fn finish(self) -> Outcome {
        Ok(())
    }
}
