//! Key listings are complete, sorted, and as consistent as reads.

use std::assert_matches;

use proptest::prelude::*;
use quorum::{Config, Error, Key, Message, Reply, Request};

use crate::replies::{list, listed};
use crate::rig::{Rig, n};
use crate::wire::{all, among, dropping, sent_to};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// The cluster has five nodes, so no node stores all keys.
    #[test]
    fn paginated_listing_returns_each_live_key_once_in_order(
        written in prop::collection::btree_set("[ab]{1,4}", 1..40),
        deleted in prop::collection::btree_set("[ab]{1,4}", 0..20),
        prefix in "[ab]{0,2}", max in 1..12usize,
    ) {
        let mut rig = Rig::new(Config::default(), 5);
        for key in &written {
            rig.done(n(1), Request::put(key.as_str(), "value"));
        }
        for key in &deleted {
            rig.done(n(2), Request::delete(key.as_str()));
        }
        let left = written.difference(&deleted).filter(|key| key.starts_with(&prefix));
        let expected: Vec<Key> = left.map(|key| key.as_str().into()).collect();
        prop_assert_eq!(rig.list_all(n(1), &prefix.into(), max), expected);
    }
}

/// The other replicas supply the writes that one replica has missed.
#[test]
fn stale_replica_neither_hides_nor_resurrects_keys() {
    let mut rig = Rig::new(Config::default().with_hints_max(0), 3);
    rig.done(n(1), Request::put("old", "value"));
    for request in [Request::delete("old"), Request::put("new", "value")] {
        rig.done_with(n(1), request, among(&[n(1), n(2)]));
    }
    let reply = rig.done_with(n(3), list("", 10), among(&[n(2), n(3)]));
    assert_eq!(listed(&reply), ["new".into()]);
}

#[test]
fn listing_retries_silent_nodes_and_fails_without_a_quorum() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), Request::put("key", "value"));
    let is_list = dropping(|it| matches!(it.message, Message::List { .. }));
    let lost = rig.send(n(1), list("", 10), is_list);
    assert_eq!(rig.answer(lost), None);
    let probe = std::time::Duration::from_millis(100);
    rig.run(2 * probe, all);
    assert_matches!(rig.answer(lost), Some(Ok(Reply::Value { .. })));
    let overdue = rig.request(n(1), list("", 10));
    rig.run(7 * probe, is_list);
    assert_eq!(rig.answer(overdue), Some(&Err(Error::TimedOut { replied: 1, needed: 2 })));

    rig.run(5 * probe, dropping(sent_to(n(1))));
    let refused = rig.request(n(1), list("", 10));
    assert_eq!(rig.answer(refused), Some(&Err(Error::Unavailable { live: 1, needed: 2 })));
}

/// A cell is written to a majority, whatever W is.
#[test]
fn listing_of_cells_needs_a_majority_although_reads_need_one_replica() {
    let mut rig = Rig::new(Config::default().with_quorums(3, 1, 3).with_hints_max(0), 3);
    rig.done_with(n(1), Request::put(Key::cell("new"), "value"), among(&[n(1), n(2)]));
    assert_eq!(rig.list_all(n(3), &Key::cell(""), 10), [Key::cell("new")]);
}
