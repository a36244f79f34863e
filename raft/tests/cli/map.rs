//! Tests of the binary's replicated map at its boundaries: sizes, pages, arithmetic and instants.

use bytes::Bytes;
use raft::StateMachine;
use resp::REPLY_MAX;

use crate::expiry::map::pair::Pair;
use crate::expiry::map::{Answer, Batch, Look, Map, Outcome, Wanted, When, Write};
use crate::expiry::{apply, set_for};

fn holding(pairs: impl IntoIterator<Item = Pair>) -> Map {
    let mut map = Map::default();
    apply(&mut map, 1, vec![Write::SetAll(pairs.into_iter().collect())]);
    map
}

#[track_caller]
fn values(map: &Map, keys: &[Wanted]) -> Vec<Bytes> {
    match map.query(&Look { now: 0, keys: keys.to_vec() }) {
        Answer::Values(values) => values.into_iter().flatten().collect(),
        other => panic!("{other:?}"),
    }
}

fn atomic(writes: Vec<Write>) -> Write {
    Write::Atomic { watched: Vec::new(), writes }
}

fn get(key: &'static str) -> Wanted {
    Wanted::Value(key.into())
}

#[test]
fn size_of_a_write_is_a_close_upper_bound_of_its_encoding() {
    for length in [0, 1_000] {
        let word = || Bytes::from(vec![0; length]);
        for (write, words) in [
            (Write::Rewind { from: u64::MAX, to: u64::MAX }, 0),
            (Write::Increase { key: word(), by: i64::MIN }, 1),
            (Write::Rename { from: word(), to: word(), when: When::Always }, 2),
            (Write::SetAll(vec![Pair::new(&word(), &word()); 100]), 200),
            (Write::Remove(vec![word(); 100]), 100),
            (Write::Look(vec![Wanted::Value(word()); 100]), 100),
            (
                Write::Atomic {
                    watched: vec![(word(), u64::MAX); 100],
                    writes: vec![Write::Flush],
                },
                100,
            ),
        ] {
            let batch = Batch { now: 1, writes: vec![write] };
            let encoded = postcard::to_vec(&batch).expect("encodable").len();
            let size = Map::size_of(&batch);
            assert!((encoded..encoded + 128 + 64 * words).contains(&size), "{size} for {encoded}");
        }
    }
}

#[test]
fn write_declares_how_many_values_it_returns() {
    let pair = Pair::new(b"k", b"v");
    let swap = Write::Set { pair, when: When::Always, until: None, returns_old: true };
    let writes = [set_for("k", "v", 1), Write::Flush, swap, Write::Look(vec![get("a"), get("b")])];
    assert_eq!(writes.each_ref().map(Write::values_told), [0, 0, 1, 2]);
    assert_eq!(atomic(writes.into()).values_told(), 3);
}

#[test]
fn downgrade_replaces_every_new_write_that_has_an_old_equivalent() {
    let (key, by) = (|| Bytes::from("k"), || Bytes::from("1"));
    let splice = |max| Write::Splice { key: key(), from: Some(3), value: by(), max };
    for (new, old) in [
        (splice(8 << 20), Write::Overwrite { key: key(), from: Some(3), value: by() }),
        (splice(1 << 20), splice(1 << 20)),
        (Write::AddDecimal { key: key(), by: by() }, Write::IncreaseFloat { key: key(), by: by() }),
        (Write::Flush, Write::Clear),
    ] {
        let mut write = atomic(vec![new]);
        write.downgrade();
        assert_eq!(write, atomic(vec![old]));
    }
}

#[test]
fn decimals_are_rounded_to_17_places_and_legacy_floats_to_15_digits() {
    for (value, by, decimal, float) in [
        ("1", "0.23456789012345678", "1.23456789012345678", "1.23456789012346"),
        ("1", "0.000000000000000005", "1.00000000000000001", "1"),
        ("-1", "-0.000000000000000004", "-1", "-1"),
        ("-0", "-0", "0", "0"),
    ] {
        let mut map = holding([b"a", b"b"].map(|key| Pair::new(key, value.as_bytes())));
        let new = Write::AddDecimal { key: "a".into(), by: by.into() };
        apply(&mut map, 1, vec![new, Write::IncreaseFloat { key: "b".into(), by: by.into() }]);
        assert_eq!(values(&map, &[get("a"), get("b")]), [decimal, float]);
    }
}

#[test]
fn value_grows_exactly_to_its_limit() {
    let append = |value: &'static str| Write::Splice {
        key: "k".into(),
        from: None,
        value: value.into(),
        max: 3,
    };
    let mut map = Map::default();
    let outcomes = apply(&mut map, 1, vec![append("abc"), append("d")]);
    assert_eq!(outcomes, [Outcome::Count(3), Outcome::ValueTooLong]);
    assert_eq!([map.length(b"k"), map.length(b"none")], [3, 0]);
}

#[test]
fn answers_and_outcomes_fill_up_exactly_to_their_limits() {
    let sizes = [("empty", 0), ("byte", 1), ("mib", 1 << 20), ("huge", REPLY_MAX + 1)];
    let mut map = holding(sizes.map(|(key, size)| Pair::new(key.as_bytes(), &vec![0; size])));
    assert_eq!(values(&map, &["huge", "empty", "byte"].map(get)).len(), 2);
    let full = [vec![get("mib"); 8], vec![Wanted::Count, get("byte")]].concat();
    assert_eq!(values(&map, &full).len(), 9);
    let writes =
        ["mib", "byte", "byte"].map(|key| [Write::Look(vec![get(key)]), Write::StopIfFull]);
    assert_eq!(apply(&mut map, 1, writes.concat()).len(), 2);
}

#[test]
fn page_ends_at_the_requested_count_or_at_a_mebibyte() {
    for (length, count, expected) in [(1, 2, &[2, 2, 1][..]), (1 << 18, 100, &[4, 1])] {
        let map = holding((0..5).map(|byte| Pair::new(&vec![byte; length], b"")));
        let mut part = 0;
        for &keys in expected {
            let page = values(&map, &[Wanted::Page { part, count }]);
            assert_eq!(page.len() - 1, keys);
            part = resp::integer(&page[0]).expect("a cursor") as u64;
        }
        assert_eq!(part, 0);
    }
}

/// So many keys expire together that most of them are still in memory.
#[test]
fn keys_are_gone_for_every_command_at_the_instant_of_their_expiry() {
    let mut map = holding([Pair::new(b"lasting", b"")]);
    apply(&mut map, 1, (1_000..4_000).map(|key| set_for(&key.to_string(), "v", 9)).collect());
    for wanted in [Wanted::Count, Wanted::Any(0), Wanted::Page { part: 0, count: 1 }, get("3999")] {
        let is_late = |now| map.query(&Look { now, keys: vec![wanted.clone()] }) == Answer::Late;
        assert_eq!([9, 10].map(is_late), [false, true], "{wanted:?}");
    }
    assert_ne!(map.query(&Look { now: 10, keys: vec![get("lasting")] }), Answer::Late);
    let watch = Write::Atomic { watched: vec![("3999".into(), 1)], writes: Vec::new() };
    assert_eq!(apply(&mut map, 10, vec![watch]), [Outcome::Touched]);
    assert_eq!(values(&map, &[Wanted::Count, Wanted::Any(1 << 40), get("3999")]), ["1", "lasting"]);
    let pair = Pair::new(b"3999", b"v");
    let swap = Write::Set { pair, when: When::Always, until: None, returns_old: true };
    assert_eq!(apply(&mut map, 10, vec![swap]), [Outcome::Old(None)]);
}

#[test]
fn only_a_step_as_large_as_the_rewind_undoes_it() {
    for (step, expected) in [(299, &[][..]), (300, &["1550"])] {
        let mut map = Map::default();
        let rewinds =
            [(1_000, 700), (700, 700), (700, 800)].map(|(from, to)| Write::Rewind { from, to });
        apply(&mut map, 1_000, rewinds.into());
        apply(&mut map, 999, vec![set_for("k", "v", 251)]);
        apply(&mut map, 999 + step, Vec::new());
        assert_eq!(values(&map, &[Wanted::Until("k".into())]), expected);
    }
}
