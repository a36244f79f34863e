//! Upgrades and audits in virtual time.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use cluster::sim::{Options, Sim};
use cluster::{Cluster, Fault, Members, NodeId};
use raft::durable::stamped::StampedMachine;
use raft::durable::{AppliedState, MachineError};
use raft::sqlite::Sqlite;
use raft::sqlite::rusqlite::Connection;
use raft::{Config, Durable, DurableMachine, Error, LogIndex, Reply, Request, Service};

use crate::machine::{MIGRATION, Output, Scripts, directory};

/// Without stamps, a machine sends and applies the same as one of 7e28fff, and stops at a stamped command.
struct Versioned {
    inner: Sqlite<Scripts>,
    is_upgraded: bool,
}

impl DurableMachine for Versioned {
    type Command = String;
    type Output = Output;
    type Query = String;
    type Answer = Output;

    fn applied(&mut self) -> Result<Option<AppliedState>, MachineError> {
        self.inner.applied()
    }

    fn apply(&mut self, batch: &[(LogIndex, &String)]) -> Result<Vec<Output>, MachineError> {
        self.inner.apply(batch)
    }

    fn commit(&mut self, applied: &AppliedState) -> Result<(), MachineError> {
        self.inner.commit(applied)
    }

    fn query(&mut self, query: &String) -> Result<Output, MachineError> {
        self.inner.query(query)
    }

    fn snapshot(&mut self) -> Result<Box<dyn Read + Send>, MachineError> {
        self.inner.snapshot()
    }

    fn receive(&mut self, offset: u64, bytes: &[u8]) -> Result<(), MachineError> {
        self.inner.receive(offset, bytes)
    }

    fn install(&mut self, applied: &AppliedState) -> Result<(), MachineError> {
        self.inner.install(applied)
    }

    fn as_stamped(&mut self) -> Option<&mut dyn StampedMachine<String, Output, String, Output>> {
        self.inner.as_stamped().filter(|_| self.is_upgraded)
    }
}

type Nodes = Sim<Service<Durable<Versioned>>>;

const SETTLE: Duration = Duration::from_secs(3);
/// Only the earlier rules accept this command.
const LAX: &str = "PRAGMA cache_size = 10; INSERT INTO t VALUES (1)";

/// Starts three nodes with the table `t`. Those with ids up to `upgraded` run this release.
fn start(root: &Path, upgraded: Arc<AtomicU32>, seed: u64) -> Nodes {
    let root = root.to_owned();
    let config = Config::durable(move |opening| {
        let inner = Sqlite::open_concurrent(root.join(opening.node.to_string()), Scripts(""))?;
        Ok(Versioned { inner, is_upgraded: opening.node.get() <= upgraded.load(Ordering::Relaxed) })
    });
    let mut sim = Sim::new(config, Members::first(3).unwrap(), Options::seeded(seed)).unwrap();
    settle(&mut sim, &[]);
    write(&mut sim, "CREATE TABLE t (v)").unwrap().unwrap();
    sim
}

fn settle(sim: &mut Nodes, faults: &[Fault]) {
    faults.iter().for_each(|fault| sim.inject(fault).unwrap());
    sim.poll(sim.now() + SETTLE);
}

fn ask(
    sim: &mut Nodes,
    node: NodeId,
    request: Request<Durable<Versioned>>,
) -> Result<Output, Error> {
    sim.submit(node, request.into());
    match sim.poll(sim.now() + SETTLE).unwrap().outcome.unwrap().into_released().unwrap()? {
        Reply::Written { output, .. } | Reply::Answer(output) => Ok(output),
        reply => panic!("{reply:?}"),
    }
}

fn write(sim: &mut Nodes, script: &str) -> Result<Output, Error> {
    let leader = *sim.members().iter().find(|&&node| sim.peek(node).leads()).unwrap();
    ask(sim, leader, Request::Write(script.into()))
}

#[test]
fn rules_change_once_the_last_node_is_upgraded_and_never_change_back() {
    for seed in 0..8 {
        let (root, upgraded) = (directory(), Arc::new(AtomicU32::new(0)));
        let (sim, nodes) =
            (&mut start(root.path(), Arc::clone(&upgraded), seed), [1, 2, 3].map(NodeId::new));
        for node in nodes {
            settle(sim, &[Fault::Crash { node }]);
            write(sim, LAX).unwrap().unwrap();
            if node == nodes[2] {
                assert_eq!(
                    write(sim, &format!("{MIGRATION} DELETE FROM t")),
                    Err(Error::ChangeInProgress)
                );
            }
            upgraded.fetch_add(1, Ordering::Relaxed);
            settle(sim, &[Fault::Restart { node }]);
        }
        assert!(write(sim, LAX).unwrap().is_err(), "seed {seed}");
        // The next leader has not heard from n3.
        settle(
            sim,
            &[
                Fault::PowerLoss,
                Fault::Restart { node: nodes[0] },
                Fault::Restart { node: nodes[1] },
            ],
        );
        let drawn = write(sim, "INSERT INTO t VALUES (random()) RETURNING v").unwrap().unwrap();
        settle(sim, &[Fault::Restart { node: nodes[2] }]);
        for node in nodes {
            let rows = ask(sim, node, Request::ReadLocal("SELECT * FROM t".into()));
            assert_eq!(rows, Ok(Ok(format!("1;1;1;{drawn}"))), "seed {seed}");
        }
    }
}

#[test]
fn nodes_that_are_never_idle_outvote_a_minority_but_not_each_other() {
    let root = directory();
    let sim = &mut start(root.path(), Arc::new(3.into()), 0);
    settle(sim, &[]);
    for (edited, expected) in [("n3", [false, false, true]), ("n2", [false; 3])] {
        Connection::open(root.path().join(edited))
            .unwrap()
            .execute("INSERT INTO t VALUES (?)", [edited])
            .unwrap();
        for _ in 0..40 {
            // Any node may lead, because an outvoted leader hands over.
            for node in [1, 2, 3].map(NodeId::new) {
                let _ = ask(sim, node, Request::Write("INSERT INTO t VALUES (1)".into()));
            }
            sim.poll(sim.now() + Duration::from_millis(300));
        }
        let gauges = |id| cluster::Node::gauges(sim.node(NodeId::new(id)).unwrap());
        assert_eq!([1, 2, 3].map(|id| gauges(id).contains(&(cluster::DIVERGED, 1))), expected);
    }
}
