//! A simulated `quorum` store that a drill can reconfigure.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster::sim::{Options, Sim};
use cluster::{Cluster, Fault, LinkFault, Members, NodeId, Rng};
use quorum::{Config, LayoutStatus, Level, Replica, Reply, Request, Value};

/// The number of keys that the drills write.
const KEYS: usize = 40;
/// The timeout for a condition that a drill waits for.
const DEADLINE: Duration = Duration::from_secs(60);
/// The interval for polling and for restarting crashed nodes.
const STEP: Duration = Duration::from_millis(50);

pub(super) type Outcome<T = ()> = Result<T, String>;

pub(super) struct Store {
    sim: Sim<Replica>,
    pub(super) rng: Rng,
    /// The nodes that are restarted when they crash.
    running: BTreeSet<NodeId>,
    /// The value that was last acknowledged for all keys.
    expected: Option<Value>,
}

fn key(number: usize) -> String {
    format!("key {number}")
}

impl Store {
    /// Returns `N` stopped machines with empty disks, and their ids in random order.
    pub(super) fn new<const N: usize>(config: Config, seed: u64) -> Outcome<(Self, [NodeId; N])> {
        let members = Members::first(N).map_err(|invalid| invalid.to_string())?;
        let mut ids: [NodeId; N] = std::array::from_fn(|nth| members.as_slice()[nth]);
        let sim = Sim::new(config, members, Options::seeded(seed)).map_err(|it| it.to_string())?;
        let rng = Rng::from_seed(seed);
        let mut store = Self { sim, rng, running: BTreeSet::new(), expected: None };
        ids.iter().for_each(|&node| store.wipe(node));
        store.pass(Duration::from_secs(1));
        store.rng.shuffle(&mut ids);
        Ok((store, ids))
    }

    pub(super) fn inject(&mut self, fault: &Fault) {
        self.sim.inject(fault).expect("drills name only members");
    }

    /// Sets the configuration that each node uses from its next boot.
    pub(super) fn configure(&mut self, config: Config) {
        self.sim.set_config(config);
    }

    /// Starts or restarts `nodes`, each with `list` as its member list.
    pub(super) fn start(&mut self, nodes: &[NodeId], list: &[NodeId]) {
        for &node in nodes {
            self.stop(node);
            self.sim.set_members(node, Members::new(list.iter().copied()).expect("distinct ids"));
            self.inject(&Fault::Restart { node });
            self.running.insert(node);
        }
    }

    /// Gives `nodes` the member list `list` without restarting them.
    pub(super) fn relist(&mut self, nodes: &[NodeId], list: &[NodeId]) {
        let list = Members::new(list.iter().copied()).expect("distinct ids");
        nodes.iter().for_each(|&node| self.sim.change_members(node, &list));
    }

    /// Starts a new store on `nodes`, and waits until all of them are in sync.
    pub(super) fn found(&mut self, nodes: &[NodeId]) -> Outcome {
        self.start(nodes, nodes);
        self.wait_until_whole()
    }

    pub(super) fn stop(&mut self, node: NodeId) {
        self.running.remove(&node);
        self.inject(&Fault::Crash { node });
    }

    pub(super) fn wipe(&mut self, node: NodeId) {
        self.running.remove(&node);
        self.inject(&Fault::Wipe { node });
    }

    /// Makes the links lossy and slow, and arms one running node to crash in the middle of its work.
    pub(super) fn disturb(&mut self) {
        let delay_max = Duration::from_millis(40);
        let links =
            LinkFault { loss_ppm: 30_000, duplicate_ppm: 30_000, delay_ppm: 300_000, delay_max };
        self.inject(&Fault::Links(links));
        let running = Vec::from_iter(self.running.iter().copied());
        let (node, effects) = (running[self.rng.index(running.len())], self.rng.below(120) as u32);
        self.inject(&Fault::CrashAfter { node, effects });
    }

    /// Advances time by `span`, and restarts nodes that crash.
    pub(super) fn pass(&mut self, span: Duration) {
        let end = self.sim.now() + span;
        while self.sim.now() < end {
            let until = end.min(self.sim.now() + STEP);
            while self.sim.poll(until).is_some() {}
            for node in self.running.clone() {
                if self.sim.node(node).is_none() {
                    self.inject(&Fault::Restart { node });
                }
            }
        }
    }

    pub(super) fn node(&self, node: NodeId) -> Option<&Replica> {
        self.sim.node(node)
    }

    /// Calls `attempt` until it returns a value.
    pub(super) fn retry<T>(
        &mut self,
        goal: &str,
        mut attempt: impl FnMut(&mut Self) -> Option<T>,
    ) -> Outcome<T> {
        let deadline = self.sim.now() + DEADLINE;
        while self.sim.now() < deadline {
            match attempt(self) {
                Some(value) => return Ok(value),
                None => self.pass(STEP),
            }
        }
        Err(format!("timed out after {DEADLINE:?} waiting for {goal}"))
    }

    pub(super) fn wait_until_whole(&mut self) -> Outcome {
        self.retry("all running nodes to be in sync", |store| {
            let is_whole = |&node: &NodeId| store.node(node).is_some_and(Replica::is_whole);
            store.running.iter().all(is_whole).then_some(())
        })
    }

    /// Sends `request` without waiting for the reply.
    pub(super) fn submit(&mut self, node: NodeId, request: Request) {
        self.sim.submit(node, request);
    }

    /// Sends `request`, and returns the reply if it succeeds within a second.
    pub(super) fn ask(&mut self, node: NodeId, request: Request) -> Option<Reply> {
        let id = self.sim.submit(node, request);
        let until = self.sim.now() + Duration::from_secs(1);
        let completion = std::iter::from_fn(|| self.sim.poll(until)).find(|it| it.request == id)?;
        completion.outcome.ok()?.ok()
    }

    /// Writes `value` to every key through `node`, until each write is acknowledged.
    pub(super) fn write(
        &mut self,
        node: NodeId,
        value: &str,
        time_to_live: Option<Duration>,
    ) -> Outcome {
        for number in 0..KEYS {
            let put = Request::put(key(number), value);
            let put = time_to_live.into_iter().fold(put, Request::expiring);
            self.retry("a write", |store| store.ask(node, put.clone()))?;
        }
        self.expected = Some(value.into());
        Ok(())
    }

    /// Records that a restore has written `value` to every key.
    pub(super) fn expect(&mut self, value: &str) {
        self.expected = Some(value.into());
    }

    /// Checks that every successful read at `level` through `node` returns the last acknowledged value. With
    /// `must_answer`, reads are retried until they succeed.
    pub(super) fn check_reads(&mut self, node: NodeId, level: Level, must_answer: bool) -> Outcome {
        for number in 0..KEYS {
            let get = Request::get(key(number)).at(level);
            let reply = match must_answer {
                true => Some(self.retry("a read", |store| store.ask(node, get.clone()))?),
                false => self.ask(node, get),
            };
            if let Some(Reply::Value { value, .. }) = reply
                && value.as_ref().map(Value::as_bytes)
                    != self.expected.as_ref().map(Value::as_bytes)
            {
                let (key, expected) = (key(number), &self.expected);
                return Err(format!(
                    "{key} was acknowledged as {expected:?}, and {node} reads {value:?} at {level}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that every running node reads the last acknowledged value of every key.
    pub(super) fn verify(&mut self) -> Outcome {
        let mut nodes = self.running.clone().into_iter();
        nodes.try_for_each(|node| self.check_reads(node, Level::Quorum, true))
    }

    /// Requests a new layout from `node`, and returns the status if the node replies in time.
    pub(super) fn ask_layout(&mut self, node: NodeId, holders: &[NodeId]) -> Option<LayoutStatus> {
        match self.ask(node, Request::layout(Some(holders.to_vec())))? {
            Reply::Value { value, .. } => LayoutStatus::try_from(&value?).ok(),
            Reply::Written { .. } | Reply::Status(_) => None,
        }
    }

    /// Requests a layout repeatedly until every running node uses it and has dropped its other keys.
    pub(super) fn change_layout(&mut self, holders: &[NodeId]) -> Outcome {
        let mut holders = holders.to_vec();
        holders.sort_unstable();
        self.retry(&format!("the layout {holders:?}"), |store| {
            let node = holders[store.rng.index(holders.len())];
            store.ask_layout(node, &holders).filter(|status| status.refused.is_none())?;
            store.pass(10 * STEP);
            let has_it = |&node: &NodeId| {
                let layouts = store.node(node).map(Replica::layouts);
                layouts.is_some_and(|it| it.next.is_none() && it.current.nodes() == holders)
            };
            store.running.iter().all(has_it).then_some(())
        })
    }
}
