//! The clients and checks of `bully`.

use std::collections::BTreeMap;

use bully::{Answer, Monitor, Reconfigurable, ReconfigurableConfig, VoterReply, VoterRequest};
use cluster::sim::Sim;
use cluster::{Cluster, Epoch, Extended, Members, NodeId, Timestamp};

use super::fleet::{Call, Config, Fleet, Pattern, Request, Response};
use crate::drills::Setup;
use crate::drills::store::Outcome;

pub(super) struct Elections {
    config: bully::Config,
    monitor: Monitor,
    /// For each epoch, the time from the first lead that a client received to the end of the last lead.
    leads: BTreeMap<Epoch, (Timestamp, Timestamp)>,
}

impl Elections {
    pub(super) fn new(config: bully::Config) -> Self {
        Self { config, monitor: Monitor::new(), leads: BTreeMap::new() }
    }
}

/// Operators request random changes, and never wait for a change to complete.
pub(super) fn race(setup: &Setup, config: bully::Config) -> Outcome {
    let mut fleet = Fleet::found(setup, Elections::new(config))?;
    fleet.start_spares(3);
    for _ in 0..400 {
        let change =
            if fleet.rng.chance(500_000) { VoterRequest::Add } else { VoterRequest::Remove };
        let (leader, node) = (fleet.target(), fleet.any_listed());
        // The removal of a leader causes an election, which would leave little time for other changes.
        if node != leader || fleet.rng.chance(200_000) {
            fleet.sim.submit(leader, change(node).into_request());
        }
        fleet.disturb();
        fleet.tick()?;
    }
    fleet.finish()
}

impl Pattern for Elections {
    type Node = Reconfigurable;

    fn config(&self, founders: &Members) -> Config<Self> {
        ReconfigurableConfig::new(self.config.clone(), founders.clone())
    }

    fn change(node: NodeId, next: &Members) -> Request<Self> {
        let change = if next.contains(node) { VoterRequest::Add } else { VoterRequest::Remove };
        change(node).into_request()
    }

    fn is_changed(
        &mut self,
        sim: &Sim<Self::Node>,
        response: Response<Self>,
        next: &Members,
    ) -> Outcome<bool> {
        let Some(VoterReply::Voters { voters, .. }) = VoterReply::from_response(response) else {
            return Ok(false);
        };
        let may_have = |&id: &NodeId| sim.node(id).is_none_or(|node| node.voters() == Some(next));
        match next.iter().filter(may_have).count() >= next.majority() {
            true => Ok(true),
            false => {
                Err(format!("the voters are reported as {voters:?}, but no majority has {next:?}"))
            }
        }
    }

    fn request(_: u64) -> Request<Self> {
        bully::Request::Lead.into()
    }

    fn record(&mut self, call: Call, response: Option<Response<Self>>) -> Outcome<bool> {
        let Some(Extended::Released(Ok(Answer::Leading { epoch, valid_for }))) = response else {
            return Ok(false);
        };
        let (_, until) = self.leads.entry(epoch).or_insert((call.ended, call.began));
        *until = (*until).max(call.began + valid_for);
        Ok(true)
    }

    fn observe(&mut self, sim: &Sim<Self::Node>, _: NodeId) -> Outcome {
        let running = |&id: &NodeId| Some((id, sim.node(id)?.core(), sim.clock(id)));
        self.monitor.observe(sim.members().iter().filter_map(running)).map_err(|it| it.to_string())
    }

    fn finish(self) -> Outcome {
        let mut pairs = self.leads.iter().zip(self.leads.keys().skip(1));
        match pairs.find(|&((_, &(_, until)), later)| self.leads[later].0 < until) {
            Some(((epoch, _), later)) => {
                Err(format!("a client led in {epoch} after {later} began"))
            }
            None => Ok(()),
        }
    }
}
