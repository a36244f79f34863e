//! Tests of rolling upgrades, and of changes to the machines of a running cluster.

use std::path::Path;

use quorum::cluster::NodeId;
use quorum::{Key, Level, Request, Store};
use testkit::metrics::get;
use testkit::{Fleet, eventually, previous_release};

use crate::QUORUM;

#[test]
fn this_and_the_previous_release_read_each_others_writes_during_an_upgrade() {
    let (Some(old), new) = (previous_release("quorum"), Path::new(QUORUM)) else { return };
    let mut fleet = Fleet::reserve();
    (1..=3).for_each(|id| fleet.start(&old, id, ""));
    let mut value = "first".to_owned();
    fleet.run(new, "put --quorum 3 sky first");
    for id in 1..=3 {
        fleet.start(new, id, "");
        for (through, client) in (1..=3).flat_map(|node| [(node, &*old), (node, new)]) {
            let options = format!("--nodes {through}={} --quorum 3", fleet.address(through));
            assert_eq!(
                fleet.run(client, &format!("get {options} sky")).lines().next(),
                Some(&*value)
            );
            value.push('+');
            fleet.run(client, &format!("put {options} sky {value}"));
        }
    }
    // Not every earlier release can open an upgraded directory, so a node is rolled back as a lost machine.
    fleet.stop(1);
    std::fs::remove_dir_all(fleet.data(1)).expect("it exists");
    fleet.start(&old, 1, "");
    assert_eq!(fleet.run(&old, "get --quorum 3 sky").lines().next(), Some(&*value));
}

/// With W = 1, a single empty node could otherwise conclude that the store is new.
#[test]
fn new_node_with_a_longer_list_founds_no_store_while_the_members_refuse_it() {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(QUORUM));
    let quorums = "--replication 1 --read-quorum 1 --write-quorum 1";
    let [one, two] = [1, 2].map(|count| format!("--nodes {}", fleet.nodes(count)));
    fleet.start(new, 1, &format!("{one} {quorums}"));
    (0..16).for_each(|key| drop(fleet.run(new, &format!("put {one} key{key} blue"))));
    let health = fleet.front(2);
    fleet.start(new, 2, &format!("{two} {quorums} --metrics-addr {health}"));
    eventually("n2 does not suspect n1", || {
        get(health.port(), "/metrics")?.find(r#"cluster_suspected{node="n2"} 1"#)
    });
    fleet.run(new, &format!("members {one} add 2={}", fleet.address(2)));
    fleet.run(new, &format!("layout {one} 1,2"));
    for key in 0..16 {
        assert_eq!(fleet.run(new, &format!("get {two} key{key}")).lines().next(), Some("blue"));
    }
}

#[test]
fn data_moves_to_new_machines_while_the_others_run() {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(QUORUM));
    (1..=3).for_each(|id| fleet.start(new, id, ""));
    fleet.run(new, "put --quorum 3 sky blue");
    fleet.start(new, 4, &format!("--nodes {}", fleet.nodes(4)));
    fleet.run(new, &format!("members add 4={}", fleet.address(4)));
    fleet.start(new, 5, &fleet.join(5));
    fleet.until(new, "members forget 1", 1, |said| said.contains("n1 holds data"));
    fleet.until(new, "members add 9", 1, |said| said.contains("n9 needs an address"));
    fleet.run(new, "members add 4");
    fleet.run(new, "layout 3,4,5");
    for id in [1, 2] {
        fleet.run(new, &format!("members forget {id}"));
        fleet.stop(id);
    }
    fleet.stop(3);
    assert!(fleet.run(new, &format!("get --nodes {} sky", fleet.address(5))).starts_with("blue"));
    fleet.stop(4);
    let forget = format!("members --nodes {} forget 3", fleet.address(5));
    fleet.until(new, &forget, 69, |said| said.contains("no majority"));
}

#[test]
fn node_rejects_writes_only_while_a_running_member_omits_it() {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(QUORUM));
    let four = format!("--nodes {}", fleet.nodes(4));
    (1..=4).for_each(|id| fleet.start(new, id, &four));
    fleet.run(new, "put --quorum 3 sky blue");
    fleet.stop(4);
    fleet.run(new, "layout 1,2,3");
    (1..=3).for_each(|id| fleet.start(new, id, ""));
    fleet.start(new, 4, &four);
    let store =
        eventually("n4 is down", || Store::connect_to("tests", &fleet.address(4).to_string()).ok());
    let put = |key: usize| {
        let request = Request::put(Key::latest(format!("key{key}")), "value").at(Level::One);
        store.ask_node(NodeId::new(4), request).wait().map(drop).map_err(|it| it.to_string())
    };
    let is_rejected = |key| put(key).is_err_and(|it| it.contains("a peer does not list it"));
    eventually("n4 accepts writes", || (0..16).all(is_rejected).then_some(()));
    // The list of a peer may be mistyped, so stopping that peer must end the refusal.
    (1..=3).for_each(|id| fleet.stop(id));
    eventually("n4 keeps rejecting writes", || (0..16).find_map(|key| put(key).ok()));
}

#[test]
fn leaving_node_delivers_its_hints_before_it_is_forgotten() {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(QUORUM));
    (1..=3).for_each(|id| fleet.start(new, id, ""));
    fleet.run(new, "put --quorum 3 sky blue");
    [1, 2].into_iter().for_each(|id| fleet.stop(id));
    let through = |fleet: &Fleet, id| {
        Store::connect_to("tests", &fleet.address(id).to_string()).expect("the node replies")
    };
    let (store, count) = (through(&fleet, 3), 4000);
    for batch in Vec::from_iter(0..count).chunks(200) {
        let put = |key: &usize| {
            let request = Request::put(Key::latest(format!("key{key}")), "value");
            store.ask_node(NodeId::new(3), request.at(Level::One))
        };
        Vec::from_iter(batch.iter().map(put))
            .into_iter()
            .for_each(|it| _ = it.wait().expect("stored"));
    }
    eventually("the writes do not become hints", || {
        (store.status(NodeId::new(3)).wait().ok()?.hints >= 2 * count).then_some(())
    });
    [1, 2].into_iter().for_each(|id| fleet.start(new, id, ""));
    fleet.start(new, 4, &fleet.join(4));
    fleet.run(new, "layout 1,2,4");
    fleet.run(new, "members forget 3");
    fleet.stop(3);
    let store = through(&fleet, 1);
    let keys = store.status(NodeId::new(1)).wait().expect("n1 is up").keys;
    assert!(keys > count, "n1 has {keys} keys");
}
