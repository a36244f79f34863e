//! Rebuilding nodes whose disks were wiped.

use std::assert_matches;
use std::cell::{Cell, RefCell};
use std::time::Duration;

use cluster::{Node, NodeId};
use quorum::invariants::converged;
use quorum::{
    Collected, Config, Error, Incarnation, Key, Level, Message, Record, Repair, Reply, Request,
    Value, Version,
};

use crate::rig::{OP, Rig, entry, n};
use crate::wire::{Fate, Letter, all, among, delaying, dropping, is_store};

/// Long enough to suspect a node, or to consider it live again.
const A_WHILE: Duration = Duration::from_secs(2);

/// Returns the nodes that node `by` considers live and rebuilt.
fn counted(rig: &mut Rig, by: NodeId) -> Vec<NodeId> {
    match rig.done(by, Request::Status) {
        Reply::Status(status) => {
            status.live.into_iter().filter_map(|(node, counts)| counts.then_some(node)).collect()
        }
        other => panic!("{other:?}"),
    }
}

/// Only the lost disk and one other replica had the write.
#[test]
fn write_acknowledged_by_a_lost_disk_is_not_lost() {
    let mut rig = Rig::new(Config::default().with_hints_max(0), 3);
    rig.done(n(1), Request::put("key", "old"));
    let write = rig.request(n(1), Request::put("key", "new"));
    rig.run(A_WHILE, among(&[n(1), n(2)]));
    assert!(rig.is_done(write));
    rig.run(A_WHILE, dropping(is_store));
    rig.wipe(n(2));

    // Without n1, the other two nodes do not have the write, so they must refuse the read.
    let others = [n(2), n(3)];
    rig.run(A_WHILE, among(&others));
    let read = rig.request(n(3), Request::get("key"));
    rig.run(A_WHILE, among(&others));
    let refused = Some(&Err(Error::Unavailable { live: 1, needed: 2 }));
    assert_eq!(rig.answer(read), refused);
    assert_eq!((counted(&mut rig, n(2)), counted(&mut rig, n(3))), (vec![n(3)], vec![n(3)]));
    assert_eq!(rig.gauge(n(2), cluster::DISK_REPLACED), 1);

    rig.run(A_WHILE, all);
    assert_eq!(rig.gauge(n(2), cluster::DISK_REPLACED), 0);
    assert_eq!(counted(&mut rig, n(3)), [n(1), n(2), n(3)]);
    rig.crash(n(1));
    assert_eq!(rig.read(n(3), "key", among(&others)), "new");
    assert_eq!(rig.violation, None);
}

/// The new write is durable on the rebuilding node, but that node has lost earlier writes that quorums may rely on.
#[test]
fn rebuilding_node_stores_writes_but_does_not_count_towards_quorums() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), Request::put("key", "old"));
    rig.wipe(n(3));
    // n3 receives every message except the pages of its rebuild.
    let no_pages = dropping(|it| matches!(it.message, Message::Page { .. }));
    rig.run(A_WHILE, no_pages);
    let write = rig.request(n(1), Request::put("key", "new").at(Level::Replicas(3)));
    rig.run(A_WHILE, no_pages);
    assert_eq!(rig.answer(write), Some(&Err(Error::Unavailable { live: 2, needed: 3 })));
    let write = rig.request(n(1), Request::put("key", "new"));
    rig.run(A_WHILE, no_pages);
    assert!(rig.is_done(write));
    assert_eq!(rig.entry(n(3), "key").value, Some(Value::from("new")));
    assert_eq!(rig.gauge(n(1), "hints"), 0, "n3 has the write");
}

#[test]
fn rebuild_resumes_after_a_crash() {
    // Limit each page to a few keys.
    let mut rig = Rig::new(Config::default().with_entry_bytes_max(1 << 10), 3);
    for key in 0..64 {
        rig.done(n(1), Request::put(format!("key {key:02}"), [7; 200].as_slice()));
    }
    rig.wipe(n(2));
    let (pages, asked) = (Cell::new(0), RefCell::new(Vec::new()));
    let some = |letter: &Letter| match &letter.message {
        Message::Page { .. } if pages.replace(pages.get() + 1) >= 12 => Fate::Drop,
        _ => Fate::Deliver,
    };
    rig.deliver(some);
    rig.reboot(n(2));
    let held = rig.node(n(2)).entries().count();
    assert!((12..64).contains(&held), "{held}");
    rig.run(A_WHILE, |letter| {
        if let Message::Fetch { after, .. } = &letter.message {
            asked.borrow_mut().push(after.clone());
        }
        Fate::Deliver
    });
    assert!(asked.into_inner().iter().all(Option::is_some), "the rebuild resumes");
    assert_eq!(rig.gauge(n(2), cluster::DISK_REPLACED), 0);
    assert_eq!(converged(rig.nodes()), Ok(()));
}

/// Two of three nodes are empty. At most one disk may be lost at a time, so the store must be new.
#[test]
fn new_cluster_serves_writes_although_one_node_has_never_responded() {
    let mut rig = Rig::unmet(Config::default(), 3);
    let write = rig.request(n(1), Request::put("key", "value"));
    let two = [n(1), n(2)];
    rig.run(Duration::from_millis(100), among(&two));
    assert_eq!(rig.answer(write), None, "the third node may still be starting");
    rig.run(A_WHILE, among(&two));
    assert!(rig.is_done(write));
    rig.run(A_WHILE, all);
    assert_eq!(rig.read(n(3), "key", all), "value");
}

/// A lone empty node may have lost data that a silent peer still has.
#[test]
fn lone_empty_node_refuses_requests_until_a_peer_appears() {
    let mut rig = Rig::unmet(Config::default(), 3);
    let early = rig.request(n(1), Request::put("key", "early"));
    rig.run(A_WHILE, among(&[n(1)]));
    assert_eq!(rig.answer(early), Some(&Err(Error::Unavailable { live: 1, needed: 2 })));
    let write = rig.request(n(1), Request::put("key", "value"));
    assert!(matches!(rig.answer(write), Some(Err(_))), "the write fails immediately");
    rig.run(A_WHILE, among(&[n(1), n(2)]));
    rig.done_with(n(1), Request::put("key", "value"), among(&[n(1), n(2)]));
    rig.run(A_WHILE, all);
    assert_eq!(rig.read(n(3), "key", all), "value");
}

/// Two of three disks are lost. The store serves the data that remains on the third.
#[test]
fn remaining_data_is_served_after_losing_a_majority_of_disks() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), Request::put("key", "value"));
    for node in [n(1), n(2)] {
        rig.wipe(node);
    }
    rig.run(A_WHILE, all);
    assert_eq!(rig.read(n(2), "key", all), "value");
    assert_eq!(converged(rig.nodes()), Ok(()));
}

#[test]
fn rebuilding_node_names_the_peers_that_are_down_once_another_has_reported_data() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.fill(1, "value", all);
    rig.wipe(n(1));
    assert_eq!(rig.gauge(n(1), cluster::DISK_REPLACED), 0, "the store may be new");
    rig.run(A_WHILE, among(&[]));
    assert_eq!(rig.node(n(1)).problem(), None);
    rig.run(A_WHILE, among(&[n(1), n(2)]));
    let problem = rig.node(n(1)).problem().expect("n3 is silent");
    assert!(problem.starts_with("the rebuild waits for n3, which"), "{problem}");
    rig.run(A_WHILE, dropping(|it| matches!(it.message, Message::Page { .. })));
    assert_eq!(rig.node(n(1)).problem(), None);
    for (node, is_whole) in [(1, false), (2, true)] {
        let status = rig.done(n(node), Request::Status);
        assert_matches!(status, Reply::Status(it) if it.is_whole() == is_whole);
    }
}

#[test]
fn rebuild_ignores_invalid_pages_and_keeps_its_progress_through_a_compaction() {
    let mut rig = Rig::new(Config::default().with_stale_bytes_max(1 << 10), 3);
    rig.wipe(n(1));
    rig.deliver(delaying(|it| matches!(it.message, Message::Fetch { .. }) && it.to == n(2)));
    let Message::Fetch { op, .. } = rig.wire[0].message else { panic!("{:?}", rig.wire) };
    for counter in [Version::COUNTER_MAX + 1, Version::COUNTER_MAX] {
        let entries = vec![("key".into(), entry(1, 1), Version::ZERO)];
        let collected = Collected { counter, ..Collected::default() };
        rig.tell(2, Message::Page { op, entries, is_last: false, collected });
        assert_eq!(rig.gauge(n(1), "dropped"), 1);
    }
    (2..50).for_each(|counter| _ = rig.store("key", entry(counter, 100)));
    assert_matches!(rig.disk(n(1))[0], Record::Again { .. });
    rig.reboot(n(1));
    let [Letter { to, message: Message::Fetch { after, .. }, .. }] = rig.wire.make_contiguous()
    else {
        panic!("{:?}", rig.wire)
    };
    assert_eq!((*to, after.clone()), (n(2), Some("key".into())));
}

#[test]
fn wipe_restarts_only_the_requests_that_involve_the_node_and_only_once() {
    for key in ["key".into(), Key::cell("key")] {
        let mut rig = Rig::new(Config::default(), 5);
        rig.request(n(1), Request::put(key.clone(), "value"));
        for node in 2..=5 {
            let is_replica = rig.node(n(1)).ring().replicas(&key).contains(&n(node));
            let emptied = Message::Emptied { incarnation: OP.incarnation };
            assert_eq!(rig.tell(node, emptied.clone()).len() > 1, is_replica, "{key} on n{node}");
            assert_matches!(rig.tell(node, emptied)[..], [Message::Noted { .. }]);
        }
    }
}

/// With equal incarnations, a peer would take the second loss for a duplicate, and keep counting the lost disk.
#[test]
fn successive_empty_disks_get_different_incarnations_from_the_same_report() {
    for heard in [1 << 21, u32::MAX - (1 << 30)].map(Incarnation::new) {
        let mut rig = Rig::new(Config::default(), 3);
        let [first, second] = [(); 2].map(|()| {
            rig.wipe(n(1));
            let incarnation = rig.node(n(1)).incarnation();
            rig.tell(2, Message::Noted { incarnation, is_whole: true, heard, layouts: None });
            rig.node(n(1)).incarnation()
        });
        assert!(first > heard && second > heard && first != second, "{first:?} and {second:?}");
    }
}

#[test]
fn rebuild_finishes_although_the_incarnation_changes_while_a_page_is_outstanding() {
    let mut rig = Rig::new(Config::default(), 4);
    rig.request(n(1), Request::layout(Some(vec![n(1), n(2), n(3)])));
    rig.run(Duration::from_secs(2), all);
    assert_eq!(rig.gauge(n(1), "layout"), 2);
    rig.wipe(n(1));
    let no_pages = || dropping(|it| matches!(it.message, Message::Page { .. }));
    rig.run(Duration::from_secs(1), no_pages());
    let incarnation = rig.node(n(1)).incarnation();
    rig.tell(2, Message::Outlived { incarnation });
    // The request makes the peers learn of the new incarnation.
    rig.request(n(1), Request::get("key"));
    rig.run(Duration::from_secs(1), no_pages());
    rig.run(Duration::from_secs(5), all);
    assert_eq!(rig.gauge(n(1), cluster::DISK_REPLACED), 0);
}

fn is_whole(rig: &mut Rig, node: NodeId) -> bool {
    let status = rig.request(node, Request::Status);
    matches!(rig.answer(status), Some(Ok(Reply::Status(it))) if it.is_whole())
}

/// Returns a store in which n4 has replaced n3, which has been down since before that change.
fn with_outdated_node() -> Rig {
    let mut rig = Rig::new(Config::default().with_hints_max(0), 3);
    rig.done(n(1), Request::put("key", "old"));
    rig.grow(4);
    rig.run(A_WHILE, all);
    rig.crash(n(3));
    rig.run(A_WHILE, all);
    rig.request(n(1), Request::layout(Some(vec![n(1), n(2), n(4)])));
    rig.run(A_WHILE, all);
    assert_eq!(rig.gauge(n(4), "layout"), 2);
    rig
}

#[test]
fn empty_node_outside_an_outdated_layout_does_not_take_the_store_for_new() {
    let mut rig = with_outdated_node();
    rig.wipe(n(4));
    rig.restart(n(3));
    rig.run(A_WHILE, among(&[n(3), n(4)]));
    rig.reboot(n(4));
    rig.run(A_WHILE, among(&[]));
    assert!(!is_whole(&mut rig, n(4)));
    rig.run(A_WHILE, all);
    assert!(is_whole(&mut rig, n(4)));
}

#[test]
fn rebuild_fetches_no_deleted_key_from_a_node_with_an_outdated_layout() {
    let mut rig = with_outdated_node();
    let outdated = rig.disk(n(3)).to_vec();
    // The collection needs all listed nodes. A server would have forgotten n3 instead.
    rig.restart(n(3));
    rig.run(A_WHILE, all);
    rig.done(n(1), Request::delete("key"));
    rig.run(5 * A_WHILE, all);
    assert_eq!(rig.node(n(2)).entries().count(), 0);
    rig.replace_disk(n(3), outdated);
    rig.wipe(n(1));
    rig.run(A_WHILE, dropping(|it| it.to == n(3) && matches!(it.message, Message::Layouts { .. })));
    rig.run(A_WHILE, all);
    assert!(is_whole(&mut rig, n(1)));
    assert_eq!(rig.entry(n(1), "key").value, None);
}

/// At most two of the three holders lack the write at any time.
#[test]
fn rebuild_does_not_skip_holders_that_lacked_a_write_one_after_the_other() {
    for loses_note in [false, true] {
        let config = Config::default().with_quorums(5, 3, 3).with_hints_max(0);
        let mut rig = Rig::new(config.with_repair(Repair::Off), 5);
        rig.done_with(n(1), Request::put("key", "value"), among(&[n(1), n(2), n(3)]));
        rig.reboot(n(1));
        [1, 2].into_iter().for_each(|node| rig.wipe(n(node)));
        // n1 learns that n2 is empty, and makes no further progress.
        let stalls = |it: &Letter| match it.message {
            Message::Fetch { .. } => it.from == n(1),
            Message::Noted { .. } => loses_note && (it.from, it.to) == (n(3), n(1)),
            _ => false,
        };
        rig.run(A_WHILE, dropping(stalls));
        assert!(is_whole(&mut rig, n(2)));
        rig.wipe(n(3));
        rig.run(
            2 * A_WHILE,
            dropping(|it| it.to == n(3) && matches!(it.message, Message::Page { .. })),
        );
        assert!(is_whole(&mut rig, n(1)));
        assert_eq!(rig.entry(n(1), "key").value, Some(Value::from("value")), "{loses_note}");
    }
}

/// The write moves from n3, which n1 has not asked yet, to n4, which has already sent its keys.
#[test]
fn rebuild_starts_over_when_a_layout_change_completes() {
    let mut rig = Rig::new(Config::default().with_hints_max(0).with_repair(Repair::Off), 3);
    rig.done_with(n(1), Request::put("key", "value"), among(&[n(1), n(3)]));
    rig.reboot(n(1));
    rig.grow(4);
    rig.run(A_WHILE, all);
    rig.request(n(3), Request::layout(Some(vec![n(1), n(2), n(4)])));
    let fills = |it: &Letter| it.from == n(4) && matches!(it.message, Message::Fetch { .. });
    rig.run(A_WHILE, dropping(fills));
    rig.wipe(n(1));
    // n3 keeps the report of the lost disk that it is filled.
    let is_lost = |it: &Letter| {
        (it.from, it.to) == (n(1), n(3))
            && matches!(it.message, Message::Fetch { .. } | Message::Layouts { .. })
    };
    rig.run(A_WHILE, dropping(|it| fills(it) || is_lost(it)));
    rig.run(2 * A_WHILE, dropping(is_lost));
    assert_eq!(rig.gauge(n(3), "layout"), 2);
    rig.run(2 * A_WHILE, all);
    assert!(is_whole(&mut rig, n(1)));
    assert_eq!(rig.entry(n(1), "key").value, Some(Value::from("value")));
}
