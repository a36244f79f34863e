//! The clients and checks of `quorum`, and its drills with a fixed sequence of steps.

use std::time::Duration;

use cluster::sim::Sim;
use cluster::{Members, Node, NodeId};
use linearizability::RegisterOp;
use quorum::invariants::Monitor;
use quorum::{Datacentre, LayoutStatus, Level, Repair, Replica, Reply, Value};

use super::fleet::{Call, Config, Pattern, Request, Response};
use super::registers::{History, is_write, key};
use crate::drills::Setup;
use crate::drills::store::{Outcome, Store};

pub(super) struct Layouts {
    config: quorum::Config,
    monitor: Monitor,
    history: History,
    /// The number of the last completed layout. A stale node may report an earlier layout with the requested nodes.
    number: u64,
}

impl Layouts {
    pub(super) fn new(config: quorum::Config) -> Self {
        // Small rings are faster to build.
        let config = config.with_virtual_nodes(8);
        Self { config, monitor: Monitor::new(), history: History::default(), number: 1 }
    }
}

impl Pattern for Layouts {
    type Node = Replica;
    const MEMBERS_MIN: usize = 3;

    fn config(&self, _: &Members) -> Config<Self> {
        self.config.clone()
    }

    fn change(_: NodeId, next: &Members) -> Request<Self> {
        quorum::Request::layout(Some(next.iter().collect()))
    }

    fn is_changed(
        &mut self,
        _: &Sim<Replica>,
        response: Response<Self>,
        next: &Members,
    ) -> Outcome<bool> {
        let Ok(Reply::Value { value: Some(value), .. }) = response else { return Ok(false) };
        let is_changed = LayoutStatus::try_from(&value).is_ok_and(|status| {
            status.number > self.number && status.nodes.iter().map(|it| it.node).eq(next.iter())
        });
        self.number += u64::from(is_changed);
        Ok(is_changed)
    }

    fn request(number: u64) -> Request<Self> {
        match is_write(number) {
            true => quorum::Request::put(key(number).to_string(), number.to_string().as_str()),
            false => quorum::Request::get(key(number).to_string()),
        }
    }

    fn record(&mut self, call: Call, response: Option<Response<Self>>) -> Outcome<bool> {
        let parse = |value: Value| {
            let number = String::from_utf8_lossy(value.as_bytes()).parse();
            number.map_err(|_| format!("no client wrote {value:?}"))
        };
        let result = match response {
            Some(Ok(Reply::Written { .. })) => Some(RegisterOp::Write(call.number)),
            Some(Ok(Reply::Value { value, .. })) => {
                Some(RegisterOp::Read(value.map(parse).transpose()?))
            }
            Some(Err(error)) if error.is_without_effect() => return Ok(false),
            _ => None,
        };
        Ok(self.history.record(call, result))
    }

    fn observe(&mut self, sim: &Sim<Replica>, id: NodeId) -> Outcome {
        sim.node(id).map_or(Ok(()), |node| self.monitor.observe(node).map_err(|it| it.to_string()))
    }

    fn finish(self) -> Outcome {
        self.history.check()
    }
}

/// The data moves to three new nodes, whose lists lack the only two replicas of the last writes for a while.
pub(super) fn relist(setup: &Setup, config: quorum::Config) -> Outcome {
    let config = config.with_hints_max(0).with_repair(Repair::Off);
    let (mut store, all @ [a, b, stale, d, e, f]) = Store::new(config, setup.seed)?;
    store.found(&[a, b, stale])?;
    store.stop(stale);
    store.write(a, "value", None)?;
    store.pass(Duration::from_secs(2));
    store.relist(&[a, b], &all);
    store.start(&[stale, d, e, f], &all);
    store.wait_until_whole()?;
    store.relist(&[d, e, f], &[stale, d, e, f]);
    store.retry("the change to begin", |store| {
        store.ask_layout(stale, &[d, e, f]);
        store.node(d)?.layouts().next.as_ref().map(drop)
    })?;
    store.disturb();
    store.relist(&[d, e, f], &all);
    store.change_layout(&[d, e, f])?;
    store.check_reads(d, Level::Quorum, true)
}

/// A node joins an existing zone of the second datacentre. Only that node's own configuration names it.
pub(super) fn join_datacentre(setup: &Setup) -> Outcome {
    let (mut store, all @ [a, b, c, d, new]) = Store::new(setup.quorum.clone(), setup.seed)?;
    let config = |zone: Vec<NodeId>| {
        let both =
            [Datacentre::new("west", [a, b]), Datacentre::with_zones("east", [vec![c], zone])];
        setup.quorum.clone().with_datacentres(both.map(|it| it.with_replication(2)))
    };
    store.configure(config(vec![d]));
    store.found(&[a, b, c, d])?;
    store.write(a, "value", None)?;
    store.relist(&[a, b, c, d], &all);
    let refusal = store.ask_layout(a, &all).and_then(|status| status.refused);
    if !refusal.as_ref().is_some_and(|it| it.contains("has not reported its datacentre")) {
        return Err(format!("a layout with a node in no datacentre is refused with {refusal:?}"));
    }
    store.configure(Replica::joining(config(vec![d, new])));
    store.start(&[new], &all);
    store.change_layout(&all)?;
    // After a restart, only the layout names the new node.
    store.configure(config(vec![d]));
    store.start(&[a, b, c, d], &all);
    store.disturb();
    let status = store.retry("the layout", |store| store.ask_layout(a, &all))?;
    let shares_keys = |node| [d, new].contains(&node);
    let is_placed = status.nodes.iter().all(|it| shares_keys(it.node) == (it.holds < 0.999));
    if !is_placed || status.number != 2 || status.refused.is_some() {
        return Err(format!("{new} should share the zone of {d} in layout 2, found {status:?}"));
    }
    store.change_layout(&[a, b, c, new])?;
    store.stop(d);
    store.check_reads(c, Level::LocalQuorum, true)
}
