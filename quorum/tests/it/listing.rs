//! Key listings are complete, sorted, and as consistent as reads.

use std::collections::BTreeSet;

use proptest::prelude::*;
use quorum::{Config, Error, Key, Keys, Message, Reply, Request};

use crate::rig::{Fate, Letter, Rig, all, among, n};

fn list(prefix: &str, after: Option<Key>, max: usize) -> Request {
    Request::List { prefix: prefix.into(), after, max }
}

fn keys(reply: &Reply) -> Keys {
    let Reply::Value { value: Some(value), .. } = reply else { panic!("{reply:?}") };
    value.try_into().expect("keys")
}

/// Lists all keys that start with `prefix`, in pages of `max` keys.
fn list_all(rig: &mut Rig, prefix: &str, max: usize) -> Vec<Key> {
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let Keys { keys, next } = keys(&rig.done(n(1), list(prefix, after, max)));
        found.extend(keys);
        match next {
            Some(next) => after = Some(next),
            None => return found,
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// The cluster has five nodes, so no node stores all keys.
    #[test]
    fn pages_have_each_key_once_in_order(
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
        prop_assert_eq!(list_all(&mut rig, &prefix, max), expected);
    }
}

/// The other replicas supply the writes that one replica has missed.
#[test]
fn stale_replica_neither_hides_nor_resurrects_keys() {
    let mut rig = Rig::new(Config::default().with_hints_max(0), 3);
    rig.done(n(1), Request::put("old", "value"));
    for request in [Request::delete("old"), Request::put("new", "value")] {
        let id = rig.request(n(1), request);
        rig.deliver(among(&[n(1), n(2)]));
        assert!(matches!(rig.answer(id), Some(Ok(_))));
    }
    let listed = rig.request(n(3), list("", None, 10));
    rig.deliver(among(&[n(2), n(3)]));
    let answer = rig.answer(listed).expect("two are enough").as_ref().expect("success");
    assert_eq!(keys(answer), Keys { keys: vec!["new".into()], next: None });
}

#[test]
fn listing_retries_silent_nodes_and_fails_without_a_quorum() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), Request::put("key", "value"));
    let is_list = |letter: &Letter| match letter.message {
        Message::List { .. } => Fate::Drop,
        _ => Fate::Deliver,
    };
    let lost = rig.request(n(1), list("", None, 10));
    rig.deliver(is_list);
    assert_eq!(rig.answer(lost), None);
    let probe = std::time::Duration::from_millis(100);
    rig.run(2 * probe, all);
    assert!(matches!(rig.answer(lost), Some(Ok(Reply::Value { .. }))));
    let overdue = rig.request(n(1), list("", None, 10));
    rig.run(7 * probe, is_list);
    assert_eq!(rig.answer(overdue), Some(&Err(Error::TimedOut { replied: 1, needed: 2 })));
    let alone = BTreeSet::from([n(1)]);
    rig.run(5 * probe, |letter| match alone.contains(&letter.to) {
        true => Fate::Drop,
        false => Fate::Deliver,
    });
    let refused = rig.request(n(1), list("", None, 10));
    assert_eq!(rig.answer(refused), Some(&Err(Error::Unavailable { live: 1, needed: 2 })));
}
