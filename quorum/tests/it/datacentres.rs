//! Multiple datacentres: replica placement, and the replicas that each consistency level waits for.

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use cluster::{Members, NodeId};
use proptest::prelude::*;
use quorum::{Config, Datacentre, Error, Guarantee, Key, Level, Message, Reply, Request, Ring};

use crate::rig::{Rig, n};
use crate::wire::{Fate, Letter, all, among, delaying};

const EAST: [u32; 3] = [1, 2, 3];
const WEST: [u32; 3] = [4, 5, 6];
/// Long enough for another datacentre to suspect a silent node.
const NOTICED: Duration = Duration::from_secs(2);

fn east() -> [NodeId; 3] {
    EAST.map(n)
}

pub(crate) fn east_and_west() -> [Datacentre; 2] {
    [Datacentre::new("east", east()), Datacentre::new("west", WEST.map(n))]
}

fn two() -> Config {
    Config::default()
        .with_datacentres(east_and_west())
        .with_levels(Level::LocalQuorum, Level::LocalQuorum)
}

fn write(value: &str, level: Level) -> Request {
    Request::put("key", value).at(level)
}

/// Drops all messages between the two datacentres.
fn cut(letter: &Letter) -> Fate {
    match east().contains(&letter.from) == east().contains(&letter.to) {
        true => Fate::Deliver,
        false => Fate::Drop,
    }
}

#[test]
fn a_local_request_waits_for_no_other_datacentre() {
    let mut rig = Rig::new(two(), 6);
    let write = rig.send(n(1), Request::put("key", "value"), cut);
    assert_matches!(rig.answer(write), Some(Ok(Reply::Written { .. })));
    assert_eq!(rig.read(n(2), "key", cut), "value");
    assert_eq!(rig.read(n(4), "key", cut).0, None, "the write has not reached the west");
    // The dropped messages are resent, or delivered later as hints.
    rig.run(NOTICED, all);
    assert_eq!(rig.read(n(4), "key", cut), "value");
}

#[test]
fn local_read_contacts_no_other_datacentre() {
    let mut rig = Rig::new(two(), 6);
    rig.done(n(1), Request::put("key", "value"));
    rig.request(n(1), Request::get("key"));
    let asked: BTreeSet<NodeId> = rig.wire.iter().map(|letter| letter.to).collect();
    assert!(asked.is_subset(&BTreeSet::from(east())), "{asked:?}");
}

#[test]
fn write_completes_only_with_the_acks_that_its_consistency_level_requires() {
    let is_met = |level, nodes: &[u32]| {
        let mut rig = Rig::new(two(), 6);
        let nodes: Vec<_> = nodes.iter().copied().map(n).collect();
        let id = rig.request(n(1), write("value", level));
        // All replicas reply to the version query.
        rig.deliver(|letter| match letter.message {
            Message::Store { .. } | Message::Stored { .. } => among(&nodes)(letter),
            _ => Fate::Deliver,
        });
        rig.is_done(id)
    };
    for (level, enough, too_few) in [
        (Level::LocalQuorum, &[1, 2][..], &[1, 4, 5, 6][..]),
        (Level::Quorum, &[1, 4, 5, 6], &[1, 2, 3]),
        (Level::EachQuorum, &[1, 2, 4, 5], &[1, 2, 3, 4]),
        (Level::All, &[1, 2, 3, 4, 5, 6], &[1, 2, 3, 4, 5]),
        (Level::Replicas(3), &[1, 2, 4], &[1, 2]),
    ] {
        assert!(is_met(level, enough), "{level} with {enough:?}");
        assert!(!is_met(level, too_few), "{level} with {too_few:?}");
    }
    // The coordinator is itself a replica.
    assert!(is_met(Level::LocalOne, &[]));
}

#[test]
fn partitioned_datacentre_serves_local_quorum_but_refuses_each_quorum() {
    let mut rig = Rig::new(two(), 6);
    rig.run(NOTICED, cut);
    rig.done_with(n(1), write("value", Level::LocalQuorum), cut);
    let refused = rig.request(n(1), write("other", Level::EachQuorum));
    let unavailable = Error::Unavailable { live: 2, needed: 4 };
    assert_eq!(rig.answer(refused), Some(&Err(unavailable)));
}

#[test]
fn guarantee_depends_on_the_overlap_of_read_and_write_levels() {
    let promise = |read, write| two().with_levels(read, write).guarantee();
    use Level::{All, EachQuorum, LocalOne, LocalQuorum, One, Quorum};
    assert_eq!(promise(Quorum, Quorum), Guarantee::Linearizable);
    assert_eq!(promise(LocalQuorum, EachQuorum), Guarantee::Linearizable);
    assert_eq!(promise(LocalOne, All), Guarantee::Linearizable);
    assert_eq!(promise(LocalQuorum, LocalQuorum), Guarantee::Convergent);
    assert_eq!(promise(LocalOne, EachQuorum), Guarantee::Convergent);
    assert_eq!(promise(One, Quorum), Guarantee::Convergent);
    let store = two().with_levels(LocalQuorum, EachQuorum);
    assert_eq!(store.read_guarantee_at(LocalOne), Guarantee::Convergent);
    assert_eq!(store.read_guarantee_at(EachQuorum), Guarantee::Linearizable);
    assert_eq!(store.write_guarantee_at(Quorum), Guarantee::Convergent);
}

#[test]
fn invalid_datacentres_are_rejected_with_the_reason() {
    let members = Members::first(4).expect("a cluster");
    let said = |datacentres: Vec<Datacentre>| {
        let config = Config::default().with_datacentres(datacentres);
        config.check(&members).expect_err("an invalid configuration").to_string()
    };
    let of = |name, nodes: &[u32]| {
        Datacentre::new(name, nodes.iter().copied().map(n)).with_replication(1)
    };
    for (datacentres, expected) in [
        (vec![of("a", &[1, 2]), of("b", &[3])], "without n4, expected each node in one datacentre"),
        (vec![of("a", &[1, 2, 3]), of("b", &[3, 4])], "n3 2 times"),
        (vec![of("a", &[1, 2]), of("a", &[3, 4])], "\"a\", expected a unique"),
        (vec![of("a", &[1, 2]), of("b", &[3, 4, 5])], "n5 in b, expected nodes of the cluster"),
        (
            vec![of("a", &[1, 2]).with_replication(3), of("b", &[3, 4])],
            "3 replicas in a, expected between 1 and 2, its number of nodes",
        ),
    ] {
        let said = said(datacentres);
        assert!(said.contains(expected), "{said}, expected {expected}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Each datacentre has its configured number of replicas, and no two replicas share a zone while another zone has
    /// none.
    #[test]
    fn replicas_are_spread_over_datacentres_and_zones(
        sizes in prop::collection::vec(prop::collection::vec(1..4usize, 1..5), 1..4), n in 1..5usize,
    ) {
        let mut next = 1..;
        let datacentres: Vec<(Datacentre, Vec<Vec<NodeId>>)> = sizes.iter().enumerate().map(|(place, zones)| {
            let mut zone = |&size: &usize| next.by_ref().take(size).map(NodeId::new).collect::<Vec<_>>();
            let zones: Vec<_> = zones.iter().map(&mut zone).collect();
            let nodes = zones.iter().map(Vec::len).sum::<usize>();
            let datacentre = Datacentre::with_zones(place.to_string(), zones.clone());
            (datacentre.with_replication(n.min(nodes)), zones)
        }).collect();
        let count = sizes.iter().flatten().sum();
        let members = Members::first(count).expect("a cluster");
        let plain: Vec<_> = datacentres.iter().map(|(datacentre, _)| datacentre.clone()).collect();
        let ring = Ring::across(&members, 16, &plain).expect("valid");
        for number in 0..100 {
            let replicas = ring.replicas(&Key::from(format!("user:{number}")));
            let different: BTreeSet<_> = replicas.iter().collect();
            prop_assert_eq!(different.len(), replicas.len());
            for (datacentre, zones) in &datacentres {
                let in_zone = |zone: &Vec<NodeId>| replicas.iter().filter(|it| zone.contains(it)).count();
                let counts: Vec<usize> = zones.iter().map(in_zone).collect();
                prop_assert_eq!(counts.iter().sum::<usize>(), datacentre.replication());
                let is_shared = counts.iter().any(|&count| count > 1);
                prop_assert!(!is_shared || !counts.contains(&0), "{:?} of {:?}", counts, zones);
            }
        }
    }
}

/// Writes at level `All`. Returns whether the write succeeds without any time passing, and the number of times its
/// value was sent to the other datacentre.
pub(crate) fn written_everywhere(config: Config) -> (bool, usize) {
    let config = config.with_datacentres(east_and_west());
    let mut rig = Rig::new(config.with_timeout(Duration::from_secs(1)), 6);
    let write = rig.request(n(1), write("the value", Level::All));
    let crossing = rig.deliver_recorded().into_iter().filter(|it| cut(it) == Fate::Drop);
    let copies = crossing.filter(|it| format!("{:?}", it.message).contains("the value")).count();
    (rig.is_done(write), copies)
}

#[test]
fn write_sends_its_value_to_a_remote_datacentre_only_once() {
    assert_eq!(written_everywhere(Config::default()), (true, 1));
}

/// A round trip takes 150 ms. The shorter timeout leaves no time for a third round trip.
#[test]
fn write_succeeds_when_the_forwarding_node_is_silent() {
    for timeout in [500, 1_000].map(Duration::from_millis) {
        let config = two().with_levels(Level::Quorum, Level::Quorum).with_timeout(timeout);
        let mut rig = Rig::new(config, 6);
        let write = rig.request(n(1), write("value", Level::EachQuorum));
        while rig.answer(write).is_none() {
            rig.deliver(delaying(|it| cut(it) == Fate::Drop));
            let crossing = std::mem::take(&mut rig.wire);
            rig.pass(Duration::from_millis(75));
            let arrives = |letter: &Letter| !matches!(letter.message, Message::Forward { .. });
            crossing.into_iter().filter(arrives).for_each(|letter| rig.hand_over(letter));
        }
        assert!(rig.is_done(write), "{timeout:?}: {:?}", rig.answer(write));
    }
}

#[test]
fn hints_for_a_lost_datacentre_leave_room_for_local_hints() {
    let mut rig = Rig::new(two().with_hints_max(20), 6);
    rig.run(NOTICED, cut);
    rig.fill(20, "value", cut);
    assert_eq!(rig.node(n(1)).hint_count(), 10);
    rig.run(NOTICED, among(&[n(1), n(2)]));
    rig.send(n(1), Request::put("key", "value"), among(&[n(1), n(2)]));
    assert_eq!(rig.node(n(1)).hint_count(), 11);
    rig.restart(n(1));
    assert_eq!((rig.node(n(1)).hint_count(), &rig.violation), (11, &None));
}

/// A local quorum does not intersect the local writes of the other datacentre.
#[test]
fn linearizable_local_write_supersedes_the_writes_of_another_datacentre() {
    let mut rig = Rig::new(two().with_levels(Level::EachQuorum, Level::LocalQuorum), 6);
    for _ in 0..3 {
        let stays_local = |it: &Letter| match it.message {
            Message::Query { .. } | Message::Tag { .. } => Fate::Deliver,
            _ => cut(it),
        };
        rig.done_with(n(1), Request::put("key", "old"), stays_local);
    }
    rig.done(n(4), Request::put("key", "new"));
    assert_eq!(rig.read(n(1), "key", all), "new");
}

#[test]
fn node_changes_its_datacentre_only_if_the_guarantee_needs_no_local_quorum() {
    for (read, is_refused) in [(Level::LocalQuorum, true), (Level::Quorum, false)] {
        let mut rig = Rig::new(two().with_levels(read, Level::EachQuorum), 6);
        let swapped =
            [("east", [1, 2, 4]), ("west", [3, 5, 6])].map(|it| Datacentre::new(it.0, it.1.map(n)));
        rig.config = rig.config.clone().with_datacentres(swapped);
        rig.power_cycle();
        rig.run(NOTICED, all);
        let warns = |rig: &Rig| [1, 4].map(|it| cluster::Node::problem(rig.node(n(it))).is_some());
        assert_eq!(warns(&rig), [false, true]);
        let change = rig.request(n(1), Request::layout(Some(Vec::from_iter((1..=6).map(n)))));
        rig.run(2 * NOTICED, all);
        let status: quorum::LayoutStatus = crate::replies::decoded(&rig.reply(change));
        let names_cause = status.refused.is_some_and(|it| it.contains("another datacentre"));
        assert_eq!((names_cause, status.number), (is_refused, 2 - u64::from(is_refused)));
        assert_eq!(warns(&rig), [false, is_refused]);
    }
}
