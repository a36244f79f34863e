//! Tests of the binary's replicated map: key expiry under clock skew, and snapshots.

#[path = "../../src/program/map/mod.rs"]
#[allow(dead_code)]
pub(crate) mod map;

use std::collections::BTreeMap;

use map::pair::Pair;
use map::{Answer, Batch, Look, Map, Millis, Outcome, Wanted, When, Write};
use raft::{LogIndex, Part, Snapshot as _, StateMachine};

const HOUR: Millis = 3_600_000;

pub(crate) fn apply(map: &mut Map, now: Millis, writes: Vec<Write>) -> Vec<Outcome> {
    map.apply(LogIndex::new(1), &Batch { now, writes })
}

pub(crate) fn set_for(key: &str, value: &str, span: Millis) -> Write {
    let pair = Pair::new(key.as_bytes(), value.as_bytes());
    Write::SetFor { pair, when: When::Always, span, returns_old: false }
}

fn restored(snapshot: &[u8]) -> Map {
    let mut map = Map::default();
    <Map as StateMachine>::Snapshot::restore(&mut map, snapshot).expect("readable");
    map
}

/// The map has seen one timestamp from a clock that is an hour ahead. A lock taken afterwards still lasts for its full
/// duration.
#[test]
fn key_keeps_its_ttl_after_a_clock_was_ahead() {
    let mut map = Map::default();
    let mut locks = |now, span| {
        let pair = Pair::new(b"lock", b"mine");
        let write = Write::SetFor { pair, when: When::IfAbsent, span, returns_old: false };
        apply(&mut map, now, vec![write])
    };
    assert_eq!(locks(HOUR, 1), [Outcome::Done]);
    assert_eq!(locks(HOUR + 1, 30_000), [Outcome::Done], "the first has expired");
    assert_eq!(locks(7, 30_000), [Outcome::NotSet]);
    assert_eq!(locks(HOUR + 30_000, 1), [Outcome::NotSet]);
    assert_eq!(locks(HOUR + 30_001, 1), [Outcome::Done]);
}

/// Removing millions of keys at once would make the node unresponsive.
#[test]
fn expired_keys_are_hidden_at_once_and_removed_incrementally() {
    const KEYS: u64 = 5_000;
    let mut map = Map::default();
    let set = |number: u64, when, span, returns_old| {
        let pair = Pair::new(number.to_string().as_bytes(), b"7");
        Write::SetFor { pair, when, span, returns_old }
    };
    apply(&mut map, 1, (0..KEYS).map(|number| set(number, When::Always, 1, false)).collect());
    let last = |place: u64| (KEYS - place).to_string();
    let writes = vec![
        set(KEYS - 1, When::IfPresent, HOUR, false),
        set(KEYS - 1, When::IfAbsent, HOUR, false),
        set(KEYS - 2, When::Always, HOUR, true),
        Write::Add { key: last(3).into(), by: 1 },
        Write::Remove((4..9).map(|place| last(place).into()).collect()),
    ];
    let outcomes = apply(&mut map, 3, writes);
    let expected =
        [Outcome::NotSet, Outcome::Done, Outcome::Old(None), Outcome::Count(1), Outcome::Count(0)];
    assert_eq!(outcomes, expected);
    let look = Look { now: 3, keys: vec![Wanted::Value(last(10).into())] };
    assert_eq!(map.query(&look), Answer::Values(vec![None]));
    let size = |map: &mut Map| bytes_held(&written(map, |_| {}));
    let (some_left, most) = (size(&mut map), 100);
    for _ in 0..KEYS / 1_000 {
        apply(&mut map, 3, vec![]);
    }
    assert!(some_left > most && size(&mut map) < most, "{some_left} bytes");
    for now in 10..30 {
        apply(
            &mut map,
            now,
            (0..KEYS).map(|number| set(number + now * KEYS, When::Always, 1, false)).collect(),
        );
    }
    assert!(size(&mut map) < 3 * KEYS as usize * 20, "expired keys accumulate");
}

#[test]
fn key_can_be_watched_behind_a_backlog_of_expired_keys() {
    let mut map = Map::default();
    let mut writes = Vec::from_iter((0..10_000).map(|it| set_for(&it.to_string(), "v", 1)));
    writes.extend([set_for("gone", "v", 2), set_for("kept", "v", HOUR)]);
    apply(&mut map, 1, writes);
    apply(&mut map, 5, Vec::new());
    let keys = vec![Wanted::Moment, Wanted::Value("gone".into()), Wanted::Value("kept".into())];
    let (read, watch) = (Look { now: 5, keys: keys[1..].to_vec() }, Look { now: 5, keys });
    assert_eq!(map.query(&read), Answer::Values(vec![None, Some("v".into())]));
    assert_eq!((map.query(&watch), read.sweep()), (Answer::Late, Vec::new()));

    apply(&mut map, 5, watch.sweep());
    assert_eq!(map.query(&watch), Answer::Values(vec![Some("1".into()), None, Some("v".into())]));
    let atomic = Write::Atomic { watched: vec![("gone".into(), 1)], writes: Vec::new() };
    assert_eq!(apply(&mut map, 5, vec![atomic]), [Outcome::Each(Vec::new())]);
}

/// Returns the size of the part of a snapshot that holds the keys, excluding their modification indexes.
fn bytes_held(snapshot: &[u8]) -> usize {
    type Held = (u64, Vec<(Vec<u8>, (Vec<u8>, Option<u64>))>, Vec<(u64, Vec<u8>)>);
    let (_, rest) = postcard::take_from_bytes::<Held>(snapshot).expect("readable");
    snapshot.len() - rest.len()
}

/// Returns the bytes of a snapshot of `map`, and calls `between` after reading each piece.
fn written(map: &mut Map, mut between: impl FnMut(&mut Map)) -> Vec<u8> {
    let mut snapshot = <Map as StateMachine>::Snapshot::take(map);
    let mut bytes = Vec::new();
    while let Part::Bytes(more) = snapshot.read(100) {
        bytes.extend(more);
        between(map);
    }
    bytes
}

/// Writes made while a snapshot is being read do not affect the keys, expiry times or clock that it restores.
#[test]
fn snapshot_is_unaffected_by_concurrent_writes() {
    let set = |number: u64, span| set_for(&number.to_string(), &(number * 2).to_string(), span);
    let mut map = Map::default();
    apply(&mut map, 1, (0..5_000).map(|number| set(number, number + 1)).collect());
    apply(&mut map, 2_000, vec![Write::SetAll(vec![Pair::new(b"sky", b"blue")])]);
    let calm = written(&mut map.clone(), |_| {});
    let mut number = 0;
    let busy = written(&mut map, |map| {
        number += 7;
        apply(map, 2_000 + number, vec![set(number, 1), Write::Remove(vec!["sky".into()])]);
    });
    assert!(calm == busy && number > 1_000);

    let mut back = restored(&calm);
    let look = |map: &Map, now, key: &'static str| {
        map.query(&Look { now, keys: vec![Wanted::Value(key.into())] })
    };
    let holds = |value: Option<&'static str>| Answer::Values(vec![value.map(Into::into)]);
    assert_eq!(look(&back, 0, "sky"), holds(Some("blue")));
    assert_eq!(look(&back, 0, "1998"), holds(None), "it had expired");
    assert_eq!(look(&back, 0, "1999"), holds(Some("3998")));
    assert_eq!(look(&back, 2_001, "1999"), Answer::Late);
    apply(&mut back, 2_001, vec![]);
    assert_eq!(look(&back, 0, "1999"), holds(None));
    assert_eq!(look(&back, 0, "2000"), holds(Some("4000")));
    assert!(written(&mut back, |_| {}) != calm);
    assert!(<Map as StateMachine>::Snapshot::restore(&mut back, &calm[..calm.len() - 1]).is_err());
}

/// The streamed format matches the earlier non-streamed format, and any postcard decoder can read it.
#[test]
fn snapshot_is_a_postcard_encoded_map() {
    let held = BTreeMap::from([("sky", ("blue", Some(5_u64))), ("sun", ("red", None))]);
    let bytes = postcard::to_vec(&(1_u64, held, [(5_u64, "sky")].as_slice()));
    let bytes = bytes.expect("encodable");
    let mut map = restored(&bytes);
    let mut again = written(&mut map, |_| {});
    assert_eq!(again.len(), bytes.len());
    apply(&mut map, 5, vec![]);
    again = written(&mut map, |_| {});
    assert_eq!(again[..bytes_held(&again)], *b"\x05\x01\x03sun\x03red\0\0");
}

/// `WATCH` must give the same result on every node, including a node restored from a snapshot. Keys from snapshots that
/// predate modification indexes count as older than any watch.
#[test]
fn snapshot_preserves_modification_indexes_for_watch() {
    let apply = |map: &mut Map, index, now, write| {
        map.apply(LogIndex::new(index), &Batch { now, writes: vec![write] }).remove(0)
    };
    let atomic = |key: &'static str, place| {
        let watched = vec![(key.into(), place)];
        Write::Atomic { watched, writes: vec![Write::Look(vec![Wanted::Presence(key.into())])] }
    };
    let moment = |map: &Map| map.query(&Look { now: 0, keys: vec![Wanted::Moment] });
    let mut map = Map::default();
    assert_eq!(moment(&map), Answer::Late, "the map has no log index yet");
    apply(&mut map, 1, 1, set_for("sky", "1", HOUR));
    apply(&mut map, 2, 1, set_for("sea", "1", 10));
    apply(&mut map, 3, 1, Write::Remove(vec!["sun".into()]));
    assert_eq!(moment(&map), Answer::Values(vec![Some("3".into())]));
    let snapshot = written(&mut map, |_| {});
    let mut back = restored(&snapshot);
    let seen = Outcome::Each(vec![Outcome::Found(vec![Some("".into())])]);
    let gone = Outcome::Each(vec![Outcome::Found(vec![None])]);
    for map in [&mut map, &mut back] {
        assert_eq!(apply(map, 4, 1, atomic("sky", 0)), Outcome::Touched);
        assert_eq!(apply(map, 5, 1, atomic("sky", 1)), seen);
        assert_eq!(apply(map, 6, 1, atomic("sea", 2)), seen);
        assert_eq!(apply(map, 7, 1, atomic("sun", 2)), gone, "the removal was a no-op");
        assert_eq!(apply(map, 8, 11, atomic("sea", 2)), Outcome::Touched, "it has expired");
        apply(map, 9, 11, Write::Clear);
        assert_eq!(apply(map, 10, 11, atomic("sky", 8)), Outcome::Touched);
        assert_eq!(apply(map, 11, 11, atomic("sky", 9)), gone);
    }
}

/// An old entry must replay as it did when it was written, although number parsing has become stricter.
#[test]
fn numbers_are_parsed_strictly_except_in_legacy_log_entries() {
    let key = || bytes::Bytes::from("count");
    let (by, mut map) = (1, Map::default());
    for text in ["007", "+7"] {
        let set = Write::SetAll(vec![Pair::new(&key(), text.as_bytes())]);
        let writes = vec![set, Write::Increase { key: key(), by }, Write::Add { key: key(), by }];
        let outcomes = apply(&mut map, 1, writes);
        assert_eq!(outcomes, [Outcome::Done, Outcome::NoNumber, Outcome::Count(8)], "{text}");
    }
}

/// The log encodes a write by its variant index, so the order of the variants must not change.
#[test]
fn write_encoding_is_stable() {
    let pair = Pair::new(b"k", b"v");
    let write = Write::SetFor { pair, when: When::IfPresent, span: 5, returns_old: true };
    let batch = |write| postcard::to_vec(&Batch { now: 1, writes: vec![write] });
    assert_eq!(batch(write).as_deref(), Ok(&b"\x01\x01\x04\x01k\x01v\x02\x05\x01"[..]));
    let add = Write::Add { key: "k".into(), by: 1 };
    assert_eq!(batch(add).as_deref(), Ok(&b"\x01\x01\x03\x01k\x02"[..]));
}

#[test]
fn clock_rewind_keeps_ttls_and_is_undone_by_an_equal_step_forward() {
    let check = |map: &Map, ends: [Millis; 2]| {
        let keys = vec![Wanted::Until("near".into()), Wanted::Until("far".into())];
        let ends = ends.map(|end| Some(end.to_string().into())).to_vec();
        assert_eq!(map.query(&Look { now: 0, keys }), Answer::Values(ends));
    };
    let mut map = Map::default();
    apply(&mut map, 3 * HOUR, vec![set_for("near", "1", 500), set_for("far", "1", 9 * HOUR)]);
    apply(&mut map, HOUR, vec![Write::Rewind { from: 3 * HOUR, to: HOUR }]);
    check(&map, [HOUR + 500, 12 * HOUR]);
    apply(&mut map, 7, vec![Write::Rewind { from: 3 * HOUR, to: 7 }]);
    check(&map, [HOUR + 500, 12 * HOUR]);
    let mut back = restored(&written(&mut map, |_| {}));
    for map in [&mut map, &mut back] {
        apply(map, 3 * HOUR, Vec::new());
        check(map, [3 * HOUR + 500, 12 * HOUR]);
    }
}

/// Logs written by earlier releases must replay to the same state.
#[test]
fn legacy_append_and_clear_log_entries_keep_their_original_semantics() {
    let (key, value) = (|| bytes::Bytes::from("k"), bytes::Bytes::new);
    let mut map = Map::default();
    let mut apply = |index, writes| map.apply(LogIndex::new(index), &Batch { now: 1, writes });
    let watching = |place| Write::Atomic { watched: vec![(key(), place)], writes: Vec::new() };
    assert_eq!(apply(1, vec![Write::Flush, watching(0)])[1], Outcome::Each(Vec::new()));
    assert_eq!(apply(2, vec![Write::Clear, watching(1)])[1], Outcome::Touched);
    let old = Write::Overwrite { key: key(), from: None, value: value() };
    assert_eq!(apply(3, vec![old, Write::Remove(vec![key()])])[1], Outcome::Count(0));
    let new = Write::Splice { key: key(), from: None, value: value(), max: 1 };
    assert_eq!(apply(4, vec![new, Write::Remove(vec![key()])])[1], Outcome::Count(1));
}

/// The outcomes of a batch must fit into one message.
#[test]
fn batch_stops_early_once_its_results_exceed_the_size_limit() {
    let get = |key: &'static str| Write::Look(vec![Wanted::Value(key.into())]);
    let set =
        Write::SetAll(vec![Pair::new(b"small", b"1"), Pair::new(b"large", &vec![0; 2 << 20])]);
    let writes =
        vec![set, get("small"), Write::StopIfFull, get("large"), Write::StopIfFull, get("small")];
    assert_eq!(apply(&mut Map::default(), 1, writes).len(), 3);
}
