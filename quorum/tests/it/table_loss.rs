//! An on-disk table that has lost synced rows is detected at boot and rebuilt from the other replicas.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use cluster::sim::Sim;
use cluster::{Cluster, Members, Node, NodeId, Rng};
use quorum::invariants::converged;
use quorum::{Config, Level, Message, Record, Replica, Reply, Request, Table, Tables, Value};

use crate::rig::{Rig, boot, gauge, n};
use crate::simulation::{crash, idle, restart, simulate, up};
use crate::tables::{Fragile, Rows, small};
use crate::wire::{Letter, all, among, dropping};

const KEYS: usize = 100;
const A_WHILE: Duration = Duration::from_secs(3);

#[track_caller]
fn assert_holds_all(rig: &Rig, node: NodeId, value: &str) {
    assert!(rig.node(node).is_whole(), "{node} is not rebuilt");
    for key in 0..KEYS {
        assert_eq!(rig.entry(node, &format!("key {key}")).value, Some(value.into()), "key {key}");
    }
}

#[test]
fn node_with_a_rolled_back_database_does_not_count_towards_quorums_until_rebuilt() {
    let tables = Fragile::seeded(1);
    let mut rig = Rig::new(small(Config::default(), &tables), 3);
    rig.fill(KEYS, "old", all);
    let old = tables.copy(n(2));
    rig.fill(KEYS, "new", among(&[n(1), n(2)]));
    rig.crash(n(2));
    tables.put_back(n(2), old);
    // Only n1 has the new values at this point. A restart must not make n2 forget that it lacks them.
    for _ in 0..2 {
        rig.restart(n(2));
        let read = rig.request(n(3), Request::get("key 0"));
        rig.run(A_WHILE, among(&[n(2), n(3)]));
        assert!(matches!(rig.answer(read), Some(Err(_))), "{:?}", rig.answer(read));
        assert!(!rig.node(n(2)).is_whole());
    }
    while !rig.node(n(2)).is_whole() {
        rig.run(Duration::from_millis(10), all);
    }
    // The rebuild is not repeated, even if the node restarts immediately.
    rig.reboot(n(2));
    assert_holds_all(&rig, n(2), "new");
    assert_eq!(rig.violation, None);
}

#[test]
fn reads_fail_after_all_nodes_lose_their_databases_until_these_are_restored() {
    let (tables, nodes) = (Fragile::seeded(2), [n(1), n(2), n(3)]);
    let mut rig = Rig::new(small(Config::default(), &tables), 3);
    rig.fill(KEYS, "value", all);
    rig.run(A_WHILE, all);
    let copies = nodes.map(|node| tables.copy(node));
    nodes.iter().for_each(|&node| rig.crash(node));
    for node in nodes {
        tables.put_back(node, BTreeMap::new());
        rig.restart(node);
    }
    let read = rig.request(n(1), Request::get("key 0"));
    rig.run(A_WHILE, all);
    assert!(matches!(rig.answer(read), Some(Err(_))), "{:?}", rig.answer(read));
    assert!(rig.nodes().all(|node| !node.is_whole()));

    nodes.iter().for_each(|&node| rig.crash(node));
    for (node, copy) in nodes.into_iter().zip(copies) {
        tables.put_back(node, copy);
        rig.restart(node);
    }
    rig.run(A_WHILE, all);
    nodes.iter().for_each(|&node| assert_holds_all(&rig, node, "value"));
}

/// Restarts `node` with `rows` in its table, and returns the previous rows.
fn swap_table(rig: &mut Rig, tables: &Fragile, node: NodeId, rows: Rows) -> Rows {
    rig.crash(node);
    let previous = tables.copy(node);
    tables.put_back(node, rows);
    rig.restart(node);
    previous
}

#[test]
fn stale_write_received_after_database_loss_does_not_hide_a_restored_row() {
    let tables = Fragile::seeded(6);
    let mut rig = Rig::new(small(Config::default(), &tables), 3);
    rig.done(n(1), Request::put("key 0", "old"));
    let message = Message::Hint { key: "key 0".into(), entry: rig.entry(n(1), "key 0") };
    rig.fill(KEYS, "new", among(&[n(1), n(2)]));
    rig.run(A_WHILE, among(&[n(1), n(2)]));
    let intact = swap_table(&mut rig, &tables, n(2), Rows::new());
    rig.hand_over(Letter { from: n(3), to: n(2), message });
    swap_table(&mut rig, &tables, n(2), intact);
    assert_eq!(rig.entry(n(2), "key 0").value, Some("new".into()));
}

#[test]
fn rebuild_waits_for_a_source_that_loses_its_database_during_the_fetch() {
    let tables = Fragile::seeded(7);
    let mut rig = Rig::new(small(Config::default().with_hints_max(0), &tables), 3);
    rig.fill(KEYS, "value", among(&[n(1), n(2)]));
    swap_table(&mut rig, &tables, n(1), Rows::new());
    rig.deliver(dropping(|it| matches!(it.message, Message::Fetch { .. })));
    let intact = swap_table(&mut rig, &tables, n(2), Rows::new());
    rig.run(A_WHILE, all);
    assert!(!rig.node(n(1)).is_whole() && !rig.node(n(2)).is_whole());
    swap_table(&mut rig, &tables, n(2), intact);
    rig.run(A_WHILE, all);
    (1..=2).for_each(|node| assert_holds_all(&rig, n(node), "value"));
    assert_eq!(rig.violation, None);
}

#[test]
fn waiting_nodes_rebuild_whichever_of_the_lost_databases_is_put_back() {
    for restored in 0..3 {
        let (tables, lost) = (Fragile::seeded(9), [n(1), n(2), n(3)]);
        let config = Config::default().with_quorums(5, 3, 3).with_hints_max(0);
        let mut rig = Rig::new(small(config, &tables), 5);
        rig.fill(KEYS, "value", among(&lost));
        let intact = lost.map(|node| swap_table(&mut rig, &tables, node, Rows::new()));
        rig.run(A_WHILE, all);
        for node in lost {
            let problem = rig.node(node).problem().unwrap_or_default();
            assert!(problem.contains("put the intact storage back"), "{node}: {problem}");
        }
        swap_table(&mut rig, &tables, lost[restored], intact[restored].clone());
        rig.run(A_WHILE, all);
        lost.iter().for_each(|&node| assert_holds_all(&rig, node, "value"));
        assert_eq!(rig.violation, None);
    }
}

#[test]
fn node_that_lost_its_database_coordinates_writes_within_the_operation_limit() {
    let tables = Fragile::seeded(8);
    let mut rig = Rig::new(small(Config::default().with_operations_max(4), &tables), 3);
    rig.fill(KEYS, "old", all);
    swap_table(&mut rig, &tables, n(1), Rows::new());
    rig.wire.clear();
    rig.fill(KEYS, "new", all);
    assert!(!rig.node(n(1)).is_whole());
    rig.run(A_WHILE, all);
    assert_holds_all(&rig, n(1), "new");
}

#[test]
fn sole_replica_with_an_old_database_or_no_log_refuses_to_boot_and_keeps_the_database() {
    let tables = Fragile::seeded(3);
    let config = Config::default().with_quorums(1, 1, 1);
    let config = small(config, &tables);
    let mut rig = Rig::new(config.clone(), 3);
    rig.fill(KEYS, "old", all);
    let old = tables.copy(n(1));
    rig.fill(KEYS, "new", all);
    tables.put_back(n(1), old.clone());
    let refusal = boot(&config, 3, rig.disk(n(1))).expect_err("a stale table").to_string();
    assert!(refusal.contains("has lost writes; no other node has a copy"), "{refusal}");
    let refusal = boot(&config, 3, &[]).expect_err("a missing log").to_string();
    assert!(refusal.contains("put the current log back"), "{refusal}");
    assert_eq!(tables.copy(n(1)), old);
}

/// An engine that cannot open its tables, but can replace them.
struct Unopenable(Fragile, ErrorKind);

impl Tables for Unopenable {
    fn open(&self, _: NodeId) -> io::Result<Arc<dyn Table>> {
        Err(self.1.into())
    }

    fn create(&self, node: NodeId) -> io::Result<Arc<dyn Table>> {
        self.0.create(node)
    }
}

#[test]
fn database_that_cannot_be_opened_is_replaced_only_if_it_is_damaged() {
    let tables = Fragile::seeded(5);
    let config = small(Config::default(), &tables);
    let mut rig = Rig::new(config.clone(), 3);
    rig.fill(KEYS, "value", all);
    let rows = tables.copy(n(1));
    for kind in [ErrorKind::PermissionDenied, ErrorKind::StorageFull, ErrorKind::InvalidData] {
        let config = config.clone().with_tables(Unopenable(tables.clone(), kind));
        let is_damaged = kind == ErrorKind::InvalidData;
        assert_eq!(boot(&config, 3, rig.disk(n(1))).is_ok(), is_damaged, "{kind}");
        assert_eq!(tables.copy(n(1)) != rows, is_damaged, "{kind}");
    }
}

/// An engine that cannot set a table aside, so that a boot fails if it tries.
struct Immovable(Fragile);

impl Tables for Immovable {
    fn open(&self, node: NodeId) -> io::Result<Arc<dyn Table>> {
        self.0.open(node)
    }

    fn create(&self, node: NodeId) -> io::Result<Arc<dyn Table>> {
        self.0.create(node)
    }

    fn set_aside(&self, _: NodeId, _: &str) -> io::Result<()> {
        Err(io::Error::other("immovable"))
    }
}

#[test]
fn rebuilt_database_is_not_deleted_if_its_log_is_lost() {
    let tables = Fragile::seeded(6);
    let config = small(Config::default(), &tables);
    let mut rig = Rig::new(config.clone(), 3);
    rig.fill(KEYS, "value", all);
    swap_table(&mut rig, &tables, n(1), Rows::new());
    rig.run(A_WHILE, all);
    let rows = tables.copy(n(1));
    let config = config.with_tables(Immovable(tables.clone()));
    let refusal = boot(&config, 3, &[]).expect_err("it must be set aside").to_string();
    assert!(refusal.contains("immovable") && tables.copy(n(1)) == rows, "{refusal}");
}

#[test]
fn boot_refuses_a_log_that_is_older_than_the_database() {
    let config = small(Config::default(), &Fragile::seeded(4));
    let mut rig = Rig::new(config.clone(), 3);
    rig.fill(KEYS, "old", all);
    let old = rig.disk(n(1)).to_vec();
    rig.fill(KEYS, "new", all);
    let refusal = boot(&config, 3, &old).expect_err("a stale log").to_string();
    assert!(refusal.contains("the log is missing or an old copy"), "{refusal}");
}

#[test]
fn database_of_an_earlier_release_opens_and_gets_a_checkpoint() {
    use cluster::testing::Machine;
    use cluster::{Input, Now, Timestamp, WallTime};

    // The head row of the empty table 7: its id, and three counts for each of the four keyspaces.
    let head = [&[7][..], &[0; 12]].concat();
    let tables = Fragile::seeded(5);
    tables.put_back(n(1), BTreeMap::from([(b"=".to_vec(), head.into())]));
    let config = small(Config::default(), &tables);
    let incarnation = quorum::Incarnation::new(1);
    let records = vec![Record::Again { incarnation }, Record::Spilled { table: 7 }];
    let mut machine = Machine::<Replica>::with_disk(records);
    let mut now = Now { monotonic: Timestamp::from_millis(1), wall: WallTime::from_nanos(1) };
    let members = Members::first(3).expect("a cluster");
    machine.boot(&config, (n(1), &members), now, 1).expect("the node boots");
    for _ in 0..10 {
        machine.flush(now, &mut Vec::new());
        machine.sync(now, machine.written());
        now.monotonic = machine.node().and_then(Node::deadline).expect("a probe timer");
        machine.handle(now, Input::Timer);
    }
    assert!(machine.node().expect("up").is_whole());
    assert!(machine.records().contains(&Record::Spilled { table: 8 }), "{:?}", machine.records());
}

/// Retries `request` at `node` until it succeeds.
fn retry(sim: &mut Sim<Replica>, node: NodeId, request: &Request) -> Reply {
    for _ in 0..100 {
        sim.submit(node, request.clone());
        match sim.poll(sim.now() + Duration::from_secs(5)).expect("an answer").outcome {
            Ok(Ok(reply)) => return reply,
            _ => idle(sim, Duration::from_millis(100)),
        }
    }
    panic!("{request:?} does not succeed");
}

#[test]
fn no_acknowledged_write_is_lost_when_simulated_databases_lose_their_newest_rows() {
    for seed in 0..10 {
        let (tables, mut rng) = (Fragile::seeded(seed), Rng::from_seed(seed));
        let config = small(Config::default(), &tables);
        let mut sim = simulate(config, 3, seed);
        let mut expected = BTreeMap::new();
        idle(&mut sim, A_WHILE);
        for round in 0..3 {
            let first = rng.index(3) as u32;
            let [damaged, lagging, intact] = [0, 1, 2].map(|step| n(1 + (first + step) % 3));
            let old = tables.copy(damaged);
            crash(&mut sim, lagging);
            for step in 0..60 {
                let (key, value) = (format!("key {}", rng.index(40)), format!("{round} {step}"));
                retry(&mut sim, intact, &Request::put(key.as_str(), value.as_str()));
                expected.insert(key, Value::from(value));
            }
            crash(&mut sim, intact);
            crash(&mut sim, damaged);
            tables.put_back(damaged, old);
            restart(&mut sim, damaged);
            restart(&mut sim, lagging);
            idle(&mut sim, Duration::from_secs(1));
            for (key, value) in &expected {
                sim.submit(lagging, Request::get(key.as_str()));
                let outcome = sim.poll(sim.now() + A_WHILE).expect("an answer").outcome;
                if let Ok(Ok(Reply::Value { value: read, .. })) = outcome {
                    assert_eq!(read.as_ref(), Some(value), "seed {seed}: a stale read of {key}");
                }
            }
            restart(&mut sim, intact);
            // Interrupt the rebuild at a random point.
            idle(&mut sim, rng.span(Duration::ZERO..=Duration::from_millis(500)));
            crash(&mut sim, damaged);
            restart(&mut sim, damaged);
            idle(&mut sim, 10 * A_WHILE);
            let node = up(&sim, damaged);
            assert!(node.is_whole(), "seed {seed}");
            for (key, value) in &expected {
                let held = node.entry(&key.as_str().into()).value;
                assert_eq!(held.as_ref(), Some(value), "seed {seed}: {key}");
            }
            assert_eq!(converged((1..=3).filter_map(|node| sim.node(n(node)))), Ok(()));
        }
    }
}

/// Only n1 and n2 have the newest values when both lose their tables. Writes continue while they wait. In the first two
/// rounds, one of them gets an outdated table back. In the last round, both intact tables stem from a rebuild.
#[test]
fn nodes_that_lost_their_databases_keep_memory_and_log_bounded_until_restored() {
    for seed in 0..5 {
        let (tables, pair) = (Fragile::seeded(seed), [n(1), n(2)]);
        // With R = 1, a write at level `One` needs only n3.
        let config = small(Config::default().with_quorums(3, 1, 2).with_hints_max(4), &tables);
        let mut sim = simulate(config, 3, seed);
        let swap_tables = |sim: &mut Sim<Replica>, rows: [Rows; 2]| {
            pair.into_iter().for_each(|node| crash(sim, node));
            let previous = pair.map(|node| tables.copy(node));
            for (node, rows) in pair.into_iter().zip(rows) {
                tables.put_back(node, rows);
                restart(sim, node);
            }
            previous
        };
        let sizes = |sim: &Sim<Replica>| {
            pair.map(|node| {
                let node = up(sim, node);
                (node.entries().count(), gauge(node, "log-bytes"))
            })
        };
        let are_whole = |sim: &Sim<Replica>| pair.map(|node| up(sim, node).is_whole());
        idle(&mut sim, A_WHILE);
        for round in 0..3 {
            let value = format!("round {round}");
            let put = |key| Request::put(format!("key {key}"), value.as_str());
            let outdated = pair.get(round).map(|&node| tables.copy(node));
            crash(&mut sim, n(3));
            for key in 0..KEYS {
                retry(&mut sim, n(1), &put(key));
            }
            let mut copies = swap_tables(&mut sim, Default::default());
            restart(&mut sim, n(3));
            idle(&mut sim, A_WHILE);
            let before = sizes(&sim);
            for key in KEYS..2 * KEYS {
                retry(&mut sim, n(1 + key as u32 % 3), &put(key).at(Level::One));
            }
            idle(&mut sim, A_WHILE);
            let after = sizes(&sim);
            assert_eq!(are_whole(&sim), [false; 2], "seed {seed}, {value}");

            if let Some(outdated) = outdated {
                copies[round] = outdated;
            }
            swap_tables(&mut sim, copies);
            let accepted = are_whole(&sim);
            idle(&mut sim, 3 * A_WHILE);
            for (node, key) in (1..=3).flat_map(|node| (0..2 * KEYS).map(move |key| (node, key))) {
                let held = up(&sim, n(node)).entry(&format!("key {key}").into());
                assert_eq!(held.value, Some(value.as_str().into()), "seed {seed}: n{node}, {key}");
            }
            assert_eq!(accepted, [round != 0, round != 1], "seed {seed}, {value}");
            assert_eq!(are_whole(&sim), [true; 2], "seed {seed}, {value}");
            assert_eq!(after, before, "seed {seed}: the memory or the log of a waiting node grew");
        }
    }
}
