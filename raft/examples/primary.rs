//! Measures how long a five-node database cannot accept writes after its primary crashes, is partitioned or is paused.
//!
//! `cargo run -p raft --example primary` runs 200 failovers for each fault, in virtual time.
//!
//! The primary also repeatedly updates an external system, for example by sending backups or calling a webhook. A
//! partitioned primary keeps doing so until it steps down, and a paused primary completes its update when it resumes. A
//! new primary may exist by then. Each update therefore carries the term as a fencing token, and the external system
//! rejects terms lower than the highest it has seen.

#![allow(clippy::print_stdout)]

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cluster::sim::{Options, Sim};
use cluster::{Cluster, Completion, Epoch, Fault, Members, NodeId, NodeState, RequestId, Rng};
use raft::protocol::{Raft, Reply, Request, Response};
use raft::{Config, Image, LogIndex, StateMachine};
use serde::{Deserialize, Serialize};

/// The number of failovers for each fault.
const TIMES: usize = 200;
/// The interval at which the client writes a row and the primary updates the external system.
const BEAT: Duration = Duration::from_millis(10);
/// The maximum acceptable time without a primary.
const LIMIT: Duration = Duration::from_secs(5);

/// The database. Each row is a number.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Rows(BTreeSet<u64>);

impl StateMachine for Rows {
    type Command = u64;
    type Output = ();
    type Query = ();
    type Answer = BTreeSet<u64>;
    type Snapshot = Image<Self>;

    fn apply(&mut self, _: LogIndex, row: &u64) {
        self.0.insert(*row);
    }

    fn query(&self, (): &()) -> BTreeSet<u64> {
        self.0.clone()
    }
}

#[derive(Clone, Copy)]
enum Trouble {
    Dies,
    IsCutOff,
    IsPaused,
}

struct Run {
    sim: Sim<Raft<Rows>>,
    row: u64,
    asked: HashMap<RequestId, u64>,
    written: BTreeSet<u64>,
    /// The term of the external update that each node has in progress.
    begun: BTreeMap<NodeId, Epoch>,
    /// The highest term that the external system has seen.
    newest: Epoch,
    refused: usize,
}

impl Run {
    fn new(timeout: u64) -> anyhow::Result<Self> {
        let millis = Duration::from_millis;
        let config = Config::new(Rows::default())
            .with_heartbeat(millis(timeout / 3))
            .with_election_timeout(millis(timeout)..=millis(2 * timeout));
        Ok(Self {
            sim: Sim::new(config, Members::first(5)?, Options::seeded(timeout))?,
            row: 0,
            asked: HashMap::new(),
            written: BTreeSet::new(),
            begun: BTreeMap::new(),
            newest: Epoch::ZERO,
            refused: 0,
        })
    }

    /// Advances by one `BEAT`. The client sends a row to all nodes, because it does not know the primary.
    fn beat(&mut self) {
        self.row += 1;
        for node in self.sim.members().to_vec() {
            let request = self.sim.submit(node, Request::Write(self.row));
            self.asked.insert(request, self.row);
            self.act(node);
        }
        let until = self.sim.now() + BEAT;
        while let Some(completion) = self.sim.poll(until) {
            self.answered(&completion);
        }
    }

    /// Completes the node's pending external update, and starts the next update if the node is the primary.
    fn act(&mut self, node: NodeId) {
        let state = self.sim.state(node);
        if state == NodeState::Paused {
            return;
        }
        let begun = self.begun.remove(&node);
        if let NodeState::Up(standing) = state {
            match begun {
                Some(term) if term < self.newest => self.refused += 1,
                Some(term) => self.newest = term,
                None => {}
            }
            if state.leads() {
                self.begun.insert(node, standing.epoch);
            }
        }
    }

    fn answered(&mut self, completion: &Completion<Response<Rows>>) {
        let row = self.asked.remove(&completion.request);
        if let (Some(row), Ok(Ok(Reply::Written { .. }))) = (row, &completion.outcome) {
            self.written.insert(row);
        }
    }

    /// Writes until a row sent after the start of this call is acknowledged. Returns the elapsed time.
    fn serve(&mut self) -> anyhow::Result<Duration> {
        let (begin, first) = (self.sim.now(), self.row + 1);
        while self.written.range(first..).next().is_none() {
            ensure!(self.sim.now().since(begin) < 10 * LIMIT, "no primary is elected");
            self.beat();
        }
        Ok(self.sim.now().since(begin))
    }

    fn go_on(&mut self, span: Duration) {
        let until = self.sim.now() + span;
        while self.sim.now() < until {
            self.beat();
        }
    }

    /// Forces one failover, and returns the time during which no row could be written.
    fn replace(&mut self, trouble: Trouble, rng: &mut Rng) -> anyhow::Result<Duration> {
        self.serve()?;
        self.go_on(rng.span(LIMIT / 10..=LIMIT / 2));
        let members = self.sim.members().to_vec();
        let (primaries, others): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|&node| self.sim.state(node).leads());
        let &node = primaries.first().context("the database has no primary")?;
        let (fault, repair) = match trouble {
            Trouble::Dies => (Fault::Crash { node }, Fault::Restart { node }),
            Trouble::IsCutOff => {
                (Fault::Partition { groups: vec![primaries, others] }, Fault::Heal)
            }
            Trouble::IsPaused => (Fault::Pause { node }, Fault::Resume { node }),
        };
        self.sim.inject(&fault)?;
        let without = self.serve()?;
        self.go_on(LIMIT / 10);
        self.sim.inject(&repair)?;
        Ok(without)
    }

    /// Checks that the database contains every acknowledged row.
    fn check(&mut self) -> anyhow::Result<()> {
        self.serve()?;
        let members = self.sim.members().to_vec();
        let asked = members.into_iter().map(|node| self.sim.submit(node, Request::Read(())));
        let asked: BTreeSet<RequestId> = asked.collect();
        let until = self.sim.now() + LIMIT;
        while let Some(Completion { request, outcome, .. }) = self.sim.poll(until) {
            if let (true, Ok(Ok(Reply::Answer(rows)))) = (asked.contains(&request), outcome) {
                ensure!(self.written.is_subset(&rows), "a row is lost");
                return Ok(());
            }
        }
        bail!("no node answers")
    }
}

fn main() -> anyhow::Result<()> {
    println!("election      the          without a primary    late changes");
    println!("timeout       primary      median    longest    refused by term");
    for timeout in [150, 750] {
        for (name, trouble) in [
            ("dies", Trouble::Dies),
            ("is cut off", Trouble::IsCutOff),
            ("is paused", Trouble::IsPaused),
        ] {
            let (mut run, mut rng) = (Run::new(timeout)?, Rng::from_seed(1));
            let replaced = (0..TIMES).map(|_| run.replace(trouble, &mut rng));
            let mut without = replaced.collect::<anyhow::Result<Vec<Duration>>>()?;
            run.check()?;
            without.sort_unstable();
            let (median, longest) = (without[TIMES / 2], without[TIMES - 1]);
            let timeouts = format!("{timeout}-{} ms", 2 * timeout);
            println!(
                "{timeouts:<12}  {name:<11}  {median:<8.1?}  {longest:<9.1?}  {}",
                run.refused
            );
            ensure!(longest < LIMIT, "{longest:?} without a primary, expected less than {LIMIT:?}");
        }
    }
    Ok(())
}
