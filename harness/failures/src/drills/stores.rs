//! Simulated drills for `quorum`.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClockFault, Fault, Node, NodeId};
use quorum::{Datacentre, Level, Replica, Request, Table, Tables};

use super::store::{Outcome, Store};
use super::{Drill, Setup};
use crate::implementation::World;
use crate::settings::tables::{Contents, SimulatedTables};

const SECOND: Duration = Duration::from_secs(1);

pub(super) const DRILLS: [Drill; 14] = [
    drill("upgrade", upgrade),
    drill("replace-machine", replace_machine),
    drill("leave-out-two", leave_out_two),
    drill("rebuild-with-short-list", rebuild_with_short_list),
    drill("found-with-short-list", found_with_short_list),
    drill("change-weights", change_weights),
    drill("move-zone", move_zone),
    drill("abort-change", abort_change),
    drill("abort-races-completion", abort_races_completion),
    drill("wrong-clock", wrong_clock),
    drill("table-goes-back", table_goes_back),
    drill("put-table-back", put_table_back),
    drill("change-quorums", change_quorums),
    drill("restore-backup", super::backups::backup_and_restore),
];

const fn drill(name: &'static str, procedure: fn(&Setup) -> Outcome) -> Drill {
    Drill { name, implementation: "quorum", world: World::Sim, procedure }
}

/// A machine is lost after it acknowledged writes that another machine missed. The operator removes it from the member
/// list and adds two new machines.
fn replace_machine(setup: &Setup) -> Outcome {
    let (mut store, [lagging, kept, lost, new, newer]) =
        Store::new(setup.quorum.clone(), setup.seed)?;
    store.found(&[lagging, kept, lost])?;
    store.stop(lagging);
    store.write(lost, "value", None)?;
    store.wipe(lost);
    let list = [lagging, kept, new, newer];
    store.start(&list, &list);
    store.wait_until_whole()?;
    store.disturb();
    store.change_layout(&list)?;
    store.verify()
}

/// All nodes are stopped and started again. One node has missed writes, and another node stays down at first.
fn upgrade(setup: &Setup) -> Outcome {
    let (mut store, all @ [lagging, kept, late]) = Store::new(setup.quorum.clone(), setup.seed)?;
    store.found(&all)?;
    store.stop(lagging);
    store.write(late, "value", None)?;
    store.stop(kept);
    store.stop(late);
    store.start(&[lagging, kept], &all);
    store.disturb();
    store.verify()?;
    store.start(&[late], &all);
    store.verify()
}

/// All nodes restart with other quorums after a replica has missed writes. They must accept a higher W, and refuse a
/// lower R both before and after that step. The lower R requires a new store.
fn change_quorums(setup: &Setup) -> Outcome {
    let quorums = |read, write| setup.quorum.clone().with_quorums(3, read, write);
    let (mut store, all @ [lagging, kept, _]) = Store::new(quorums(2, 2), setup.seed)?;
    store.found(&all)?;
    store.stop(lagging);
    store.write(kept, "value", None)?;
    for safe in [quorums(2, 3), quorums(2, 2)] {
        store.configure(quorums(1, 3));
        store.start(&all, &all);
        store.pass(SECOND);
        if let Some(node) = all.into_iter().find(|&node| store.node(node).is_some()) {
            return Err(format!("{node} started with R = 1 on data that was written with W = 2"));
        }
        store.configure(safe);
        store.start(&all, &all);
        store.verify()?;
    }
    super::backups::change_quorums(setup)
}

/// Two machines with the only copies of some writes are left out by mistake. The layout must not change without them.
fn leave_out_two(setup: &Setup) -> Outcome {
    let (mut store, all @ [a, b, c, d, _]) = Store::new(setup.quorum.clone(), setup.seed)?;
    store.found(&all)?;
    store.write(d, "value", None)?;
    let (rest, left_out) = all.split_at(3);
    left_out.iter().for_each(|&node| store.stop(node));
    store.start(rest, rest);
    let status = store.retry("an answer", |store| store.ask_layout(a, &[a, b, c]))?;
    if status.refused.is_none() {
        return Err(format!("the layout changed without {left_out:?}, which hold a write quorum"));
    }
    store.start(&all, &all);
    store.disturb();
    store.change_layout(rest)?;
    left_out.iter().for_each(|&node| store.wipe(node));
    store.verify()
}

/// A replacement starts with a list that lacks the only node with the other copy of some writes.
fn rebuild_with_short_list(setup: &Setup) -> Outcome {
    let (mut store, all @ [lagging, kept, lost, spare]) =
        Store::new(setup.quorum.clone(), setup.seed)?;
    store.found(&[lagging, kept, lost])?;
    store.stop(lagging);
    store.write(lost, "value", None)?;
    store.wipe(lost);
    store.stop(kept);
    store.start(&[lagging, spare], &all);
    store.start(&[lost], &[lagging, lost, spare]);
    store.pass(3 * SECOND);
    store.check_reads(lagging, Level::Quorum, false)?;
    store.start(&[kept, lost], &all);
    store.disturb();
    store.wait_until_whole()?;
    store.stop(kept);
    store.verify()
}

/// The member list of an initial node lacks two nodes until the operator corrects it. All nodes must end up with the
/// same layout.
fn found_with_short_list(setup: &Setup) -> Outcome {
    let (mut store, all) = Store::new::<5>(setup.quorum.clone(), setup.seed)?;
    let mut order = all;
    store.rng.shuffle(&mut order);
    for node in order {
        store.start(&[node], if node == all[0] { &all[..3] } else { &all });
        let pause = store.rng.span(Duration::ZERO..=SECOND / 50);
        store.pass(pause);
    }
    store.pass(2 * SECOND);
    store.start(&all[..1], &all);
    store.wait_until_whole()?;
    let layouts = all.map(|node| store.node(node).map(|node| node.layouts().current.nodes()));
    if layouts.iter().any(|layout| *layout != layouts[0]) {
        return Err(format!("{all:?} have these layouts: {layouts:?}"));
    }
    store.disturb();
    store.write(all[0], "value", None)?;
    store.verify()
}

/// New weights move keys to a node that has missed writes. Then another node fails.
fn change_weights(setup: &Setup) -> Outcome {
    let (mut store, all @ [lagging, light, writer, _, _]) =
        Store::new(setup.quorum.clone(), setup.seed)?;
    store.found(&all)?;
    store.stop(lagging);
    store.write(light, "value", None)?;
    store.start(&[lagging], &all);
    store.disturb();
    let weights = [(lagging, 400), (light, 10)].into();
    let request = Request::Layout { change: Some(all.to_vec()), weights, is_preview: false };
    store.retry("the change to begin", |store| {
        store.ask(writer, request.clone());
        let layouts = store.node(writer)?.layouts();
        (layouts.next.as_ref().unwrap_or(&layouts.current).weight(light) == 10).then_some(())
    })?;
    if store.rng.below(2) == 0 {
        store.write(writer, "new", None)?;
    }
    store.retry("the keys to move", |store| {
        let has_moved = |it: &Replica| {
            it.layouts().next.is_none() && it.ring().share(lagging) > 2.0 * it.ring().share(light)
        };
        all.iter().all(|&node| store.node(node).is_some_and(has_moved)).then_some(())
    })?;
    store.stop(writer);
    store.verify()
}

/// A node moves to another zone, and its keys move to a node that has missed writes. The store must then tolerate the
/// loss of the enlarged zone.
fn move_zone(setup: &Setup) -> Outcome {
    let (mut store, all @ [lagging, moved, c, d, e]) =
        Store::new(setup.quorum.clone(), setup.seed)?;
    let in_zones =
        |zones| setup.quorum.clone().with_datacentres([Datacentre::with_zones("main", zones)]);
    store.configure(in_zones([vec![lagging, moved], vec![c, d], vec![e]]));
    store.found(&all)?;
    store.stop(lagging);
    store.write(moved, "value", None)?;
    store.configure(in_zones([vec![lagging], vec![moved, c, d], vec![e]]));
    for node in [e, d, c, moved, lagging] {
        store.start(&[node], &all);
        store.check_reads(node, Level::Quorum, true)?;
    }
    store.disturb();
    store.retry("the keys to move", |store| {
        store.ask_layout(moved, &all);
        let has_moved = |it: &Replica| it.layouts().current.number() > 1;
        all.iter().all(|&node| store.node(node).is_some_and(has_moved)).then_some(())
    })?;
    [moved, c, d].into_iter().for_each(|node| store.stop(node));
    store.verify()
}

/// Both joining machines fail during a layout change. The operator reverts the change, after which the store must
/// tolerate another failure.
fn abort_change(setup: &Setup) -> Outcome {
    let (mut store, all @ [a, b, c, d, e]) = Store::new(setup.quorum.clone(), setup.seed)?;
    store.found(&[a, b, c])?;
    store.write(a, "value", None)?;
    store.start(&all, &all);
    store.wait_until_whole()?;
    store.pass(SECOND);
    // The other nodes have not detected the failure yet, so the change begins.
    store.wipe(d);
    store.submit(b, Request::layout(Some(all.to_vec())));
    store.retry("the change to begin", |store| store.node(a)?.layouts().next.as_ref().map(drop))?;
    store.wipe(e);
    if store.rng.below(2) == 0 {
        store.start(&[a, b, c], &[a, b, c]);
    }
    store.disturb();
    store.change_layout(&[a, b, c])?;
    store.stop(c);
    store.verify()
}

/// An abort arrives just as the change completes. All nodes must agree on one of the two outcomes.
fn abort_races_completion(setup: &Setup) -> Outcome {
    let (mut store, all @ [a, b, c, d, e]) = Store::new(setup.quorum.clone(), setup.seed)?;
    store.found(&[a, b, c])?;
    store.start(&all, &all);
    store.wait_until_whole()?;
    store.write(a, "old", None)?;
    store.pass(SECOND);
    store.disturb();
    store.retry("the change to begin", |store| {
        let layouts = store.node(a)?.layouts();
        if layouts.next.is_some() || layouts.current.number() > 1 {
            return Some(());
        }
        store.submit(b, Request::layout(Some(vec![c, d, e])));
        None
    })?;
    let pause = store.rng.span(Duration::ZERO..=SECOND / 4);
    store.pass(pause);
    store.submit(a, Request::layout(Some(vec![a, b, c])));
    store.write(d, "new", None)?;
    store.retry("all nodes to have one layout", |store| {
        let layouts = all.map(|node| store.node(node).map(Replica::layouts));
        let first = layouts[0].filter(|first| first.next.is_none())?;
        layouts.iter().all(|&other| other == Some(first)).then_some(())
    })?;
    store.verify()
}

/// One clock is an hour ahead, for a moment or for minutes. No value may expire early.
fn wrong_clock(setup: &Setup) -> Outcome {
    let (mut store, all @ [wrong, replaced, down]) = Store::new(setup.quorum.clone(), setup.seed)?;
    store.found(&all)?;
    store.write(down, "value", Some(1_800 * SECOND))?;
    store.pass(SECOND);
    let jump = |hours: i64| {
        let clock = ClockFault { drift_ppm: 0, jump_nanos: hours * 3_600_000_000_000 };
        Fault::Clock { node: wrong, clock }
    };
    // An isolated node has only its own clock, so it drops the values. Repair must restore them.
    let is_cut_off = store.rng.below(2) == 0;
    if is_cut_off {
        store.inject(&Fault::Partition { groups: vec![vec![wrong], vec![replaced, down]] });
    }
    store.inject(&jump(1));
    let span = store.rng.span(SECOND..=120 * SECOND);
    store.pass(span);
    store.inject(&jump(-1));
    store.inject(&Fault::Heal);
    if is_cut_off {
        let keys = |store: &Store, node| {
            store.node(node)?.gauges().into_iter().find(|&(name, _)| name == "keys")
        };
        store.retry("repair", |store| (keys(store, wrong)? == keys(store, down)?).then_some(()))?;
    }
    store.wipe(replaced);
    store.start(&[replaced], &all);
    store.wait_until_whole()?;
    store.stop(down);
    store.verify()
}

/// Simulated on-disk storage that the drill can access while the nodes use it.
struct Shared(Arc<SimulatedTables>);

impl Tables for Shared {
    fn open(&self, node: NodeId) -> io::Result<Arc<dyn Table>> {
        self.0.open(node)
    }
}

/// Returns a configuration that keeps almost all entries in on-disk storage, and that storage.
fn on_disk(setup: &Setup) -> (quorum::Config, Arc<SimulatedTables>) {
    let tables = Arc::new(SimulatedTables::seeded(setup.seed));
    let config = setup.quorum.clone().with_tables(Shared(Arc::clone(&tables)));
    (config.with_memory_max(1 << 10).with_stale_bytes_max(1 << 10), tables)
}

/// A node's on-disk storage silently loses its newest rows, while the only other copy is on a node that is down.
fn table_goes_back(setup: &Setup) -> Outcome {
    let (config, tables) = on_disk(setup);
    let (mut store, all @ [damaged, lagging, kept]) = Store::new(config, setup.seed)?;
    store.found(&all)?;
    store.write(kept, "old", None)?;
    store.pass(2 * SECOND);
    let snapshot = tables.snapshot(damaged);
    store.stop(lagging);
    store.write(kept, "new", None)?;
    store.pass(2 * SECOND);
    store.stop(kept);
    store.stop(damaged);
    tables.restore(damaged, snapshot);
    store.start(&[damaged, lagging], &all);
    store.check_reads(lagging, Level::Quorum, false)?;
    store.start(&[kept], &all);
    store.disturb();
    store.wait_until_whole()?;
    store.stop(kept);
    store.verify()
}

/// Both nodes with copies of some writes lose their on-disk storage. They wait under load and through a power loss, until
/// the operator puts the storage of one node back.
fn put_table_back(setup: &Setup) -> Outcome {
    let (config, tables) = on_disk(setup);
    // Hints would be a third copy of the writes.
    let (mut store, all @ [restored, rebuilt, lagging]) =
        Store::new(config.with_hints_max(0), setup.seed)?;
    store.found(&all)?;
    store.write(restored, "old", None)?;
    store.stop(lagging);
    store.write(restored, "new", None)?;
    store.pass(2 * SECOND);
    store.stop(restored);
    store.stop(rebuilt);
    let intact = tables.snapshot(restored);
    tables.restore(restored, Contents::default());
    tables.restore(rebuilt, Contents::default());
    store.start(&all, &all);
    store.disturb();
    for number in 0..60 {
        // This keyspace needs no read quorum for a write.
        let key = quorum::Keyspace::Latest.key(format!("load {number}"));
        store.ask(all[number % all.len()], Request::put(key, "value").at(Level::Replicas(1)));
        store.pass(SECOND / 20);
    }
    store.inject(&Fault::PowerLoss);
    store.pass(2 * SECOND);
    store.check_reads(lagging, Level::Quorum, false)?;
    store.stop(restored);
    tables.restore(restored, intact);
    store.start(&[restored], &all);
    store.disturb();
    store.wait_until_whole()?;
    store.stop(restored);
    store.verify()
}
