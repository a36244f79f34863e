//! Layout changes: nodes are added, removed and replaced while the store serves requests.

use std::assert_matches;
use std::time::Duration;

use cluster::sim::Sim;
use cluster::{Cluster, Node};
use quorum::{Config, LayoutStatus, Message, Replica, Reply, Request};

use crate::oceans;
use crate::replies::decoded;
use crate::rig::{Rig, Sync, gauge, n};
use crate::simulation::{crash, restart, up};
use crate::wire::{Fate, Letter, all, among, delaying, dropping};

const KEYS: u32 = 200;
const A_WHILE: Duration = Duration::from_secs(2);

fn change(nodes: &[u32]) -> Request {
    Request::layout(Some(nodes.iter().copied().map(n).collect()))
}

fn key(number: u32) -> String {
    format!("key {number}")
}

/// Requests a layout change through node `by`, and waits for the result.
#[track_caller]
fn changed(rig: &mut Rig, by: u32, nodes: &[u32]) -> LayoutStatus {
    let request = rig.request(n(by), change(nodes));
    rig.run(A_WHILE, all);
    decoded::<LayoutStatus>(&rig.reply(request))
}

#[track_caller]
fn refused(rig: &mut Rig, by: u32, nodes: &[u32]) -> String {
    changed(rig, by, nodes).refused.expect("refused")
}

/// Returns a cluster of `nodes` nodes that stores `KEYS` keys.
fn filled(nodes: usize) -> Rig {
    let mut rig = Rig::new(Config::default(), nodes);
    for number in 0..KEYS {
        rig.done(n(1 + number % 3), Request::put(key(number), key(number)));
    }
    rig
}

#[track_caller]
fn check_all(rig: &mut Rig, by: u32, fate: impl Fn(&Letter) -> Fate) {
    for number in 0..KEYS {
        assert_eq!(rig.read(n(by), &key(number), &fate), key(number).as_str());
    }
    assert_eq!(rig.violation, None);
}

/// Returns the number of entries that `node` stores.
fn held(rig: &Rig, node: u32) -> usize {
    rig.node(n(node)).entries().count()
}

#[test]
fn added_node_holds_no_data_until_the_layout_includes_it() {
    let mut rig = filled(3);
    rig.grow(5);
    rig.run(A_WHILE, all);
    assert_eq!([1, 4, 5].map(|node| held(&rig, node)), [KEYS as usize, 0, 0]);
    check_all(&mut rig, 4, all);

    let status = changed(&mut rig, 5, &[1, 2, 3, 4, 5]);
    assert_eq!((status.number, status.refused), (2, None));
    rig.run(A_WHILE, all);
    let held: Vec<usize> = (1..=5).map(|node| held(&rig, node)).collect();
    assert_eq!(held.iter().sum::<usize>(), 3 * KEYS as usize, "{held:?}");
    assert!(held.iter().all(|&count| (60..=180).contains(&count)), "{held:?}");
    for (node, count) in status.nodes.iter().zip(held) {
        let share = count as f64 / f64::from(KEYS);
        assert!((node.holds - share).abs() < 0.1, "{node:?}, {share}");
    }
    check_all(&mut rig, 1, all);
}

#[test]
fn layout_change_replaces_a_dead_node_without_losing_keys() {
    let mut rig = filled(3);
    rig.grow(4);
    rig.run(A_WHILE, all);
    rig.crash(n(3));
    rig.run(A_WHILE, all);
    let why = refused(&mut rig, 1, &[2, 3, 4]);
    assert!(why.starts_with("n3 is not up"), "{why}");

    assert_eq!(changed(&mut rig, 1, &[1, 2, 4]).refused, None);
    assert_eq!(held(&rig, 4), KEYS as usize);
    check_all(&mut rig, 4, among(&[n(1), n(4)]));
    check_all(&mut rig, 2, among(&[n(2), n(4)]));

    // The replaced node restarts and learns the new layout.
    rig.restart(n(3));
    rig.run(A_WHILE, all);
    assert_eq!(held(&rig, 3), 0);
    check_all(&mut rig, 3, all);
}

#[test]
fn deleted_keys_stay_deleted_when_they_move_back_to_a_node() {
    let mut rig = filled(4);
    assert_eq!(changed(&mut rig, 1, &[1, 2, 3]).refused, None);
    for number in 0..KEYS {
        rig.done(n(1), Request::delete(key(number)));
    }
    // Run until the tombstones are collected.
    rig.run(Duration::from_secs(20), all);
    let tombstones = [1, 2, 3, 4].map(|node| rig.gauge(n(node), "tombstones"));
    assert_eq!(tombstones, [0; 4]);
    assert_eq!(changed(&mut rig, 1, &[1, 2, 3, 4]).refused, None);
    for number in 0..KEYS {
        assert_eq!(rig.read(n(4), &key(number), all).0, None);
    }
}

/// A node that stops before dropping the moved keys still has them in its log.
#[test]
fn moved_keys_are_not_resurrected_from_the_log() {
    let mut rig = filled(4);
    rig.request(n(1), change(&[1, 2, 3]));
    while rig.node(n(4)).layouts().current.number() == 1 {
        rig.run(Duration::from_millis(10), all);
    }
    rig.restart(n(4));
    for number in 0..KEYS {
        rig.done(n(1), Request::delete(key(number)));
    }
    rig.run(Duration::from_secs(20), all);
    assert_eq!(changed(&mut rig, 1, &[1, 2, 3, 4]).refused, None);
    rig.restart(n(4));
    rig.run(A_WHILE, all);
    assert_eq!(held(&rig, 4), 0);
}

#[test]
fn invalid_layout_change_is_refused_with_a_reason() {
    let mut rig = filled(4);
    let why = refused(&mut rig, 1, &[1, 2, 7]);
    assert!(why.starts_with("n7 is not in the node list"), "{why}");
    let why = refused(&mut rig, 1, &[1, 2]);
    assert!(why.contains("replication") && why.contains("between 1 and 2"), "{why}");
    let why = refused(&mut rig, 1, &[1, 2, 2]);
    assert!(why.contains("each node once"), "{why}");

    // A second change is rejected while the first is in progress.
    let fate = dropping(|it| matches!(it.message, Message::Fetch { .. }));
    let first = rig.request(n(1), change(&[1, 2, 3]));
    rig.run(Duration::from_millis(50), fate);
    let second = rig.request(n(2), change(&[2, 3, 4]));
    rig.run(Duration::from_millis(50), fate);
    let why = decoded::<LayoutStatus>(&rig.reply(second));
    let why = why.refused.expect("refused");
    assert!(why.starts_with("a change is in progress and is waiting for [n1, n2, n3]"), "{why}");
    rig.run(A_WHILE, all);
    let first = decoded::<LayoutStatus>(&rig.reply(first));
    assert_eq!((first.number, first.nodes.len()), (2, 3));
}

/// The coordinator crashes before it announces the change to any other node.
#[test]
fn layout_change_completes_after_its_coordinator_crashes() {
    let mut rig = filled(5);
    rig.request(n(1), change(&[2, 3, 4]));
    // The replicas store the proposed layout, but the coordinator receives no acknowledgement.
    rig.deliver(|letter| match letter.message {
        Message::Stored { .. } | Message::Layouts { .. } => Fate::Drop,
        _ => Fate::Deliver,
    });
    rig.crash(n(1));
    rig.run(A_WHILE, all);
    let number = rig.node(n(2)).layouts().current.number();
    assert_eq!(number, 2);
    check_all(&mut rig, 5, all);
}

/// After the change, keys that were batched together have different replicas.
#[test]
fn pending_writes_switch_to_the_next_layout() {
    for lost in [false, true] {
        let mut rig = filled(5);
        let writes: Vec<_> = (0..KEYS).map(|it| Request::put(key(it), "new")).collect();
        let writes = rig.requests(n(1), writes);
        // Stall the writes either in the version query phase or in the store phase.
        let is_lost = |letter: &Letter| match &letter.message {
            Message::StoreMany { .. } | Message::Store { .. } => true,
            Message::QueryMany { .. } | Message::Query { .. } => lost,
            _ => false,
        };
        rig.deliver(dropping(is_lost));
        assert!(writes.iter().all(|&write| rig.answer(write).is_none()));
        assert_eq!(changed(&mut rig, 2, &[2, 3, 4]).refused, None);
        for (number, write) in (0..).zip(writes) {
            assert!(matches!(rig.answer(write), Some(Ok(Reply::Written { .. }))), "{number}");
            assert_eq!(rig.read(n(5), &key(number), all), "new");
        }
        assert_eq!(rig.violation, None);
    }
}

/// The wiped node has forgotten a layout that its peers believe it knows, and it learns an outdated layout first.
#[test]
fn wiped_node_gets_no_replies_until_it_relearns_the_layout() {
    let mut rig = Rig::new(Config::default(), 5);
    assert_eq!(changed(&mut rig, 1, &[1, 2, 3]).refused, None);
    rig.done(n(1), Request::put("key", "old"));
    let request = rig.request(n(1), change(&[2, 4, 5]));
    rig.run(A_WHILE, dropping(|it| is_told(it, 3)));
    assert!(rig.answer(request).is_some());
    // One of the key's current replicas misses the new value.
    let cut_off = |letter: &Letter| [letter.from, letter.to].contains(&n(2));
    rig.done_with(n(4), Request::put("key", "new"), dropping(cut_off));

    rig.wipe(n(1));
    let hears = |letter: &Letter| match letter.message {
        Message::Emptied { .. } => letter.to == n(3),
        Message::Layouts { .. } | Message::Hint { .. } => false,
        _ => [n(1), n(2), n(3)].contains(&letter.from) && [n(1), n(2), n(3)].contains(&letter.to),
    };
    rig.run(Duration::from_millis(300), dropping(|it| !hears(it)));
    assert_eq!(rig.node(n(1)).layouts().current.number(), 2, "the layout of n3");
    let read = rig.request(n(1), Request::get("key"));
    rig.run(Duration::from_millis(300), dropping(|it| !hears(it)));
    let is_stale = matches!(
        rig.answer(read),
        Some(Ok(Reply::Value { value: Some(value), .. })) if *value == "old".into()
    );
    assert!(!is_stale, "{:?}", rig.answer(read));
}

#[test]
fn previewing_a_layout_change_does_not_apply_it() {
    let mut rig = filled(4);
    let nodes = Some(vec![n(1), n(2), n(3)]);
    let preview =
        rig.done(n(1), Request::Layout { change: nodes, weights: [].into(), is_preview: true });
    let shares = decoded::<LayoutStatus>(&preview).nodes.into_iter().map(|node| node.will_hold);
    assert_eq!(shares.collect::<Vec<_>>(), [Some(1.0), Some(1.0), Some(1.0), Some(0.0)]);
    rig.run(A_WHILE, all);
    assert_eq!(rig.node(n(1)).layouts().current.number(), 1);
}

/// Returns `true` if `letter` informs `node` of the next layout, either by an announcement or as part of the consensus
/// round.
fn is_told(letter: &Letter, node: u32) -> bool {
    let tells = match &letter.message {
        Message::Layouts { .. } => true,
        Message::Prepare { key, .. } | Message::Store { key, .. } | Message::Hint { key, .. } => {
            key.is_cell()
        }
        _ => false,
    };
    tells && letter.to == n(node)
}

/// Writes after the new nodes have fetched all data, while `writer` can reach a quorum of the old nodes but no new
/// node. If `writer` is n3, it does not know about the change. Returns whether the write was acknowledged, and the
/// value read after the change.
pub(crate) fn written_to_old_nodes(config: Config, writer: u32) -> (bool, Option<quorum::Value>) {
    let mut rig = Rig::new(config, 6);
    assert_eq!(changed(&mut rig, 1, &[1, 2, 3]).refused, None);
    rig.done(n(1), Request::put("key", "old"));
    let is_lost = |letter: &Letter| match &letter.message {
        Message::Store { key, .. } if !key.is_cell() => letter.to > n(3),
        Message::Hint { key, .. } if !key.is_cell() => true,
        _ => writer == 3 && is_told(letter, 3),
    };
    let unfinished = |letter: &Letter| match letter.message {
        Message::Layouts { is_filled: true, .. } => Fate::Drop,
        _ if is_lost(letter) => Fate::Drop,
        _ => Fate::Deliver,
    };
    rig.request(n(1), change(&[4, 5, 6]));
    rig.run(Duration::from_millis(400), unfinished);
    let write = rig.send(n(writer), Request::put("key", "new"), unfinished);
    let is_written = rig.is_done(write);
    rig.run(A_WHILE, dropping(is_lost));
    assert_eq!(rig.node(n(4)).layouts().current.number(), 3);
    (is_written, rig.read(n(4), "key", all).0)
}

#[test]
fn write_that_reaches_only_the_old_replicas_is_not_acknowledged_during_a_layout_change() {
    for writer in [1, 3] {
        let (is_written, read) = written_to_old_nodes(Config::default(), writer);
        assert_eq!((is_written, read), (false, Some("old".into())), "n{writer}");
    }
}

#[test]
fn raising_a_nodes_weight_moves_keys_to_it_and_the_weight_persists() {
    let mut rig = filled(6);
    let weighing = |node, weight, is_preview| {
        let change = Some((1..=5).map(n).collect());
        Request::Layout { change, weights: [(n(node), weight)].into(), is_preview }
    };
    for (node, weight, why) in [(1, 0, "n1 has weight 0, expected 1"), (6, 50, "n6 has a weight")] {
        let refused =
            decoded::<LayoutStatus>(&rig.done(n(1), weighing(node, weight, false))).refused;
        assert!(refused.as_ref().is_some_and(|it| it.starts_with(why)), "{refused:?}");
    }
    let before = changed(&mut rig, 1, &[1, 2, 3, 4, 5]).nodes[0].holds;
    let preview = decoded::<LayoutStatus>(&rig.done(n(1), weighing(1, 300, true)));
    let (heavy, others) = preview.nodes.split_first().expect("nodes");
    let after = heavy.will_hold.expect("a next layout");
    assert!(after > before + 0.2 && (heavy.fetches - (after - before)).abs() < 1e-9, "{heavy:?}");
    assert!(others.iter().all(|holder| holder.fetches == 0.0), "{others:?}");

    rig.request(n(2), weighing(1, 300, false));
    rig.run(A_WHILE, all);
    assert!((held(&rig, 1) as f64 / f64::from(KEYS) - after).abs() < 0.1, "{}", held(&rig, 1));
    rig.restart(n(1));
    rig.run(A_WHILE, all);
    assert_eq!(changed(&mut rig, 1, &[1, 2, 3, 6]).nodes[0].weight, 300);
    check_all(&mut rig, 1, all);
}

/// The nodes that have accepted a change complete it. Their rounds take longer than the probe interval, and must not
/// pile up.
#[test]
fn layout_change_completes_across_datacentres_after_its_proposer_crashes() {
    let config = Config::default()
        .with_datacentres(oceans::datacentres().map(|datacentre| datacentre.with_replication(2)))
        .with_timeout(A_WHILE);
    let mut completed = 0;
    for seed in 0..40 {
        let mut sim = oceans::start(&config, seed, 100..=120);
        let pass = |sim: &mut Sim<Replica>, span| {
            let until = sim.now() + span;
            while sim.poll(until).is_some() {}
        };
        pass(&mut sim, A_WHILE);
        // The second proposer's ballot prevents some replicas from accepting the first proposer's change.
        for (by, wait) in [(1, 200 + 5 * seed), (4, 50)] {
            sim.submit(n(by), change(&[1, 2, 4, 5, 7, 8]));
            pass(&mut sim, Duration::from_millis(wait));
        }
        for node in [1, 4].map(n) {
            crash(&mut sim, node);
            restart(&mut sim, node);
        }
        for _ in 0..100 {
            pass(&mut sim, Duration::from_millis(100));
            for node in (1..=9).map(n) {
                let operations = gauge(up(&sim, node), "operations");
                assert!(operations <= 1, "seed {seed}: {operations}");
            }
        }
        sim.submit(n(7), Request::layout(None));
        let answer = sim.poll(sim.now() + A_WHILE).expect("an answer").outcome;
        let status = decoded::<LayoutStatus>(&answer.expect("an answer").expect("success"));
        assert!(!status.is_changing, "seed {seed}");
        completed += u64::from(status.number == 2);
    }
    assert!(completed >= 30, "{completed} of 40 changes were completed");
}

#[test]
fn requesting_the_current_layout_aborts_a_pending_layout_change() {
    let mut rig = filled(3);
    rig.grow(5);
    rig.run(A_WHILE, all);
    let old = [n(1), n(2), n(3)];
    let begun = rig.request(n(1), change(&[1, 2, 3, 4, 5]));
    rig.run(A_WHILE, among(&old));
    assert!(rig.node(n(2)).layouts().next.is_some());

    let other = rig.request(n(2), change(&[1, 2, 3, 4]));
    let abort = rig.request(n(2), change(&[1, 2, 3]));
    rig.run(A_WHILE, among(&old));
    let [begun, other, abort] =
        [begun, other, abort].map(|it| decoded::<LayoutStatus>(&rig.reply(it)));
    assert_eq!(begun.refused.as_deref(), Some("the change ended with the data on n1, n2, n3"));
    assert!(other.refused.expect("refused").ends_with("ask for the current layout (n1, n2, n3)"));
    assert_eq!((abort.number, abort.is_changing, abort.refused), (2, false, None));
    check_all(&mut rig, 1, among(&old[..2]));

    rig.run(A_WHILE, all);
    assert_eq!(changed(&mut rig, 4, &[1, 2, 4]).refused, None);
    check_all(&mut rig, 4, all);
}

#[test]
fn nodes_with_conflicting_initial_layouts_ignore_each_other_until_wiped() {
    let mut rig = filled(5);
    let disk = Rig::new(Config::default(), 3).disk(n(1)).to_vec();
    rig.replace_disk(n(1), disk);
    for number in 0..KEYS {
        rig.request(n(1), Request::get(key(number)));
    }
    rig.run(A_WHILE, all);
    let problem = rig.node(n(1)).problem().expect("a conflict");
    assert!(
        problem.contains("n1 has n1, n2, n3 in all; n2 has n1, n2, n3, n4, n5 in all"),
        "{problem}"
    );
    assert_eq!(rig.gauge(n(1), cluster::AVAILABLE_PERCENT), 0);
    assert!(!rig.node(n(2)).believes_live(n(1)));

    rig.wipe(n(1));
    rig.run(A_WHILE, all);
    assert!(rig.nodes().all(|node| node.problem().is_none() && node.is_whole()));
    assert_eq!(rig.read(n(1), &key(0), all), key(0).as_str());
}

#[test]
fn sole_holder_notices_that_its_spares_have_founded_their_own_store() {
    let config = || Config::default().with_quorums(1, 1, 1);
    let mut rig = Rig::new(config(), 3);
    rig.replace_disk(n(1), Rig::new(config(), 1).disk(n(1)).to_vec());
    rig.run(A_WHILE, all);
    for node in rig.nodes() {
        let problem = node.problem().expect("a conflict");
        assert!(problem.contains("n1 has n1 in all"), "{problem}");
    }
}

#[test]
fn a_node_reports_the_share_of_keys_that_have_a_quorum() {
    let mut rig = filled(5);
    let percents = [5, 4, 3, 2].map(|down| {
        rig.crash(n(down));
        rig.run(A_WHILE, all);
        rig.gauge(n(1), cluster::AVAILABLE_PERCENT)
    });
    assert_matches!(percents, [100, 60..=80, 20..=40, 0]);
}

#[test]
fn restarted_node_reports_no_available_keys_until_its_peers_reply() {
    let mut rig = filled(3);
    rig.crash(n(1));
    rig.restart(n(1));
    assert_eq!(rig.gauge(n(1), cluster::AVAILABLE_PERCENT), 0);
    rig.run(A_WHILE, all);
    assert_eq!(rig.gauge(n(1), cluster::AVAILABLE_PERCENT), 100);
}

#[test]
fn status_follows_a_change_and_a_previewed_abort_has_no_effect() {
    let mut rig = Rig::new(Config::default(), 4);
    let (old, stalled) =
        ([1, 2, 3, 4], dropping(|it| matches!(it.message, Message::Page { .. }) && it.to == n(2)));
    let preview = |weight| Request::Layout {
        change: Some(old.map(n).into()),
        weights: [(n(1), weight)].into(),
        is_preview: true,
    };
    let ask = |rig: &mut Rig, request| decoded::<LayoutStatus>(&rig.done(n(1), request));
    let gauges = |rig: &Rig| ["layout", "layout-changes"].map(|name| rig.gauge(n(1), name));
    assert_eq!(ask(&mut rig, change(&old)), ask(&mut rig, Request::layout(None)));
    assert_eq!(gauges(&rig), [1, 0]);

    rig.request(n(1), change(&[1, 2, 3]));
    rig.run(A_WHILE, stalled);
    assert!(ask(&mut rig, preview(100)).nodes.iter().all(|it| it.will_hold == Some(it.holds)));
    assert!(ask(&mut rig, preview(200)).refused.is_some());
    let status = ask(&mut rig, Request::layout(None));
    assert_eq!((status.is_changing, status.waits_for, gauges(&rig)), (true, vec![n(2)], [1, 1]));

    rig.run(2 * A_WHILE, all);
    assert_eq!((gauges(&rig), rig.gauge(n(1), "keys")), ([2, 0], 0));
    assert_eq!(
        old.map(|it| rig.node(n(1)).layouts().current.contains(n(it))),
        [true, true, true, false]
    );
    let is_chatter = |it: &Letter| !matches!(it.message, Message::Ping | Message::Pong);
    assert!(rig.times(500, Fate::Deliver, is_chatter).is_empty());
}

#[test]
fn new_nodes_receive_only_the_keys_that_they_gain() {
    let mut rig = filled(4);
    let (before, sent) = (rig.node(n(1)).ring().clone(), std::cell::Cell::new(0));
    rig.request(n(1), change(&[1, 2, 3]));
    rig.run(A_WHILE, |letter| {
        if let Message::Page { entries, .. } = &letter.message {
            sent.set(sent.get() + entries.len());
            let mut old = entries.iter().map(|it| before.replicas(&it.0));
            assert!(old.all(|it| it.contains(&letter.from) && !it.contains(&letter.to)));
        }
        Fate::Deliver
    });
    assert!(sent.get() > 0);
    assert_eq!([1, 4].map(|node| rig.gauge(n(node), "keys")), [KEYS.into(), 0]);
}

/// Such a node would confirm writes with the copies of its old layout, and then drop those copies.
#[test]
fn change_waits_for_a_node_that_has_missed_the_last_change() {
    let mut rig = Rig::new(Config::default(), 4);
    assert_eq!(changed(&mut rig, 1, &[1, 2, 3]).refused, None);
    let is_missed = |letter: &Letter| is_told(letter, 3);
    rig.request(n(1), change(&[1, 2, 4]));
    rig.run(A_WHILE, dropping(is_missed));
    assert_eq!([1, 3].map(|id| rig.node(n(id)).layouts().current.number()), [3, 2]);
    let early = rig.send(n(1), change(&[1, 3, 4]), dropping(is_missed));
    let refusal = decoded::<LayoutStatus>(&rig.reply(early)).refused.expect("refused");
    assert!(refusal.contains("n3 has not completed the last change"), "{refusal}");
    rig.run(A_WHILE, all);
    assert_eq!(changed(&mut rig, 1, &[1, 3, 4]).refused, None);
}

/// After a power loss, the source would serve the old layout alone, although the change has completed without it.
#[test]
fn source_sends_no_page_before_it_has_synced_the_change() {
    let mut rig = filled(3);
    rig.grow(4);
    rig.run(A_WHILE, all);
    rig.request(n(2), change(&[1, 2, 4]));
    rig.deliver(delaying(|it| it.to == n(1)));
    rig.set_sync(Sync::Never);
    let letters = Vec::from_iter(rig.wire.drain(..).filter(|it| it.from == n(4)));
    assert!(letters.iter().any(|it| matches!(it.message, Message::Fetch { .. })), "{letters:?}");
    letters.into_iter().for_each(|it| rig.hand_over(it));
    assert!(!rig.wire.iter().any(|it| matches!(it.message, Message::Page { .. })));
}
