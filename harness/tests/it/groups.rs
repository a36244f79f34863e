//! Runs the patterns as groups of `Many`, which must pass on everything that a runtime tells or asks a node.

use std::time::Duration;

use cluster::many::{Config, GroupId, Many, Tagged};
use cluster::sim::{Options, Sim};
use cluster::{Cluster, Fault, Members, Node, NodeId};

const NODES: [NodeId; 3] = [NodeId::new(1), NodeId::new(2), NodeId::new(3)];
const GROUPS: u32 = 8;
const BUNDLE_BYTES: usize = 4096;
const LONG: Duration = Duration::from_secs(10);

fn start<N: Node<Config: Default>>() -> Sim<Many<N>> {
    let config = Config::new(GroupId::first(GROUPS).map(|group| (group, N::Config::default())));
    let config = config.with_bundle_bytes_max(BUNDLE_BYTES);
    let options = Options { client_latency: Duration::ZERO..=Duration::ZERO, ..Options::seeded(1) };
    let mut sim = Sim::new(config, Members::first(3).unwrap(), options).unwrap();
    settle(&mut sim, |_| {});
    sim
}

fn settle<N: Node>(sim: &mut Sim<N>, mut inspect: impl FnMut(&N::Message)) {
    let end = sim.now() + LONG;
    while sim.now() < end {
        sim.next_message(end).inspect(|(_, _, message)| inspect(message));
        sim.step(end);
    }
}

#[test]
fn groups_do_not_vote_on_a_replaced_disk_until_they_have_recovered() {
    let [wiped, survivor, absent] = NODES;
    let mut sim = start::<bully::Bully>();
    for fault in
        [Fault::Crash { node: absent }, Fault::Wipe { node: wiped }, Fault::Restart { node: wiped }]
    {
        sim.inject(&fault).unwrap();
    }
    let leaders = |sim: &Sim<Many<bully::Bully>>| {
        let (node, now) = (sim.node(survivor).unwrap(), sim.clock(survivor));
        node.groups().filter_map(|group| node.group(group)?.standing(now).leader).count()
    };
    settle(&mut sim, |_| {});
    assert_eq!(leaders(&sim), 0);
    let problem = sim.node(wiped).unwrap().problem().unwrap();
    assert!(problem.starts_with("g1: its disk was replaced"), "{problem}");

    sim.inject(&Fault::Restart { node: absent }).unwrap();
    settle(&mut sim, |_| {});
    assert_eq!(leaders(&sim), GROUPS as usize);
    assert_eq!(sim.node(wiped).unwrap().problem(), None);
}

#[test]
fn values_of_quorum_count_towards_the_limit_of_a_bundle() {
    let mut sim = start::<quorum::Replica>();
    for group in GroupId::first(GROUPS) {
        let body = quorum::Request::put("key", "x".repeat(1500));
        sim.submit(NODES[0], Tagged { group, body });
    }
    let mut largest = 0;
    settle(&mut sim, |bundle| largest = largest.max(cluster::encoding::encoded_size(bundle)));
    assert!((3000..=BUNDLE_BYTES).contains(&largest), "{largest} bytes");
}
