//! Storage usage by keyspace.

use quorum::{Config, Key, Keyspace, Request, Size, Usage};

use crate::replies::{decoded, list, listed};
use crate::rig::{Rig, entry, n};

#[test]
fn usage_counts_each_key_once_under_its_keyspace() {
    let mut rig = Rig::new(Config::default(), 5);
    for number in 0..100 {
        rig.done(n(1), Request::put(format!("key {number:03}"), "12345"));
    }
    rig.done(n(2), Request::put("key 000", "123456"));
    rig.done(n(2), Request::delete("key 001"));
    for &keyspace in &Keyspace::ALL[1..] {
        rig.done(n(3), Request::put(keyspace.key("key"), "value"));
    }
    rig.done(n(3), Request::put(Key::latest("other"), "value"));
    let usage = |node| decoded(&rig.done(n(node), Request::Usage));
    let nodes: Vec<Usage> = (1..=5).map(usage).collect();
    let size = |keyspace| Usage::of_store(&nodes, keyspace);
    assert_eq!(size(Keyspace::Register), Size { keys: 99, tombstones: 1, bytes: 100 * 12 + 1 - 5 });
    let keys: Vec<usize> = Keyspace::ALL.iter().map(|&keyspace| size(keyspace).keys).collect();
    assert_eq!(keys, [99, 2, 1, 1]);
    let estimate = Usage::of_store(&nodes[1..], Keyspace::Register).keys;
    assert!((90..=110).contains(&estimate), "{estimate} without n1");
}

#[test]
fn keyspace_names_and_keys_round_trip() {
    for &keyspace in Keyspace::ALL {
        assert_eq!(keyspace.to_string().to_uppercase().parse(), Ok(keyspace));
        let key = keyspace.key("naïve 😀");
        assert_eq!((key.keyspace(), key.name()), (keyspace, "naïve 😀"));
    }
    assert_eq!(Key::from("😀").keyspace(), Keyspace::Register);
    let error = "cells".parse::<Keyspace>().unwrap_err().to_string();
    assert!(error.contains("\"cells\", expected register"), "{error}");
}

#[test]
fn listing_returns_only_keys_of_its_keyspace_even_with_high_code_points() {
    let mut rig = Rig::new(Config::default(), 3);
    let names = ["a", "\u{f0000}", "\u{10ffff}"];
    for keyspace in Keyspace::ALL {
        names
            .iter()
            .for_each(|name| drop(rig.done(n(1), Request::put(keyspace.key(name), "value"))));
    }
    for keyspace in Keyspace::ALL {
        let keys = listed(&rig.done(n(2), list(keyspace.key(""), 10)));
        assert_eq!(keys, names.map(|name| keyspace.key(name)));
    }
}

#[test]
fn entries_above_16_kib_are_reported_by_size_class() {
    let mut rig = Rig::new(Config::default(), 3);
    for (key, bytes) in [("a", 16_383), ("b", 16_384), ("c", 32_767), ("d", 32_768)] {
        rig.store(key, entry(1, bytes));
    }
    let large = rig.node(n(1)).usage().large.into_iter().map(|it| (it.count, it.bytes_max));
    assert_eq!(Vec::from_iter(large), [(1, 64 << 10), (2, 32 << 10)]);
    assert_eq!((rig.gauge(n(1), "bytes"), rig.node(n(1)).revision()), (98_306, 4));
    let drained = Usage { share: 0.0, ..rig.node(n(1)).usage() };
    assert_eq!(Usage::of_store(&[drained], Keyspace::Register), Size::default());
}
