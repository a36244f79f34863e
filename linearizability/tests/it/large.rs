//! Long histories with many clients. A history generated from a single object must be linearizable, and an error
//! injected into it must be detected.

use std::assert_matches;

use linearizability::{
    At, Kv, KvAction, KvOp, Limits, Model, Operation, Register, RegisterOp, Verdict, check,
};

use crate::generated::{RegisterOperation, Registers, Rng, maps, registers, schedule, stale};
use crate::support::{operation, unanswered};

/// Limits that a runaway search reaches long before the test becomes slow.
const LIMITS: Limits = Limits { time: None, states: 500_000, steps: 5_000_000 };

#[track_caller]
fn check_both<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    spoil: impl Fn(&Operation<M::Op>) -> Option<Operation<M::Op>>,
    rng: &mut Rng,
    seed: u64,
) where
    M::Op: Clone,
{
    let verdict = check(model, history, LIMITS);
    assert_eq!(verdict, Verdict::Holds, "seed {seed}: {verdict}");
    let mut shuffled = history.to_vec();
    for last in (1..shuffled.len()).rev() {
        shuffled.swap(last, rng.index(last + 1));
    }
    assert_eq!(check(model, &shuffled, LIMITS), Verdict::Holds, "seed {seed}, shuffled");
    let from = rng.index(shuffled.len());
    let spoiled =
        (from..shuffled.len()).chain(0..from).find_map(|at| Some((at, spoil(&shuffled[at])?)));
    let (at, wrong) = spoiled.expect("there is a read to corrupt");
    shuffled[at] = wrong;
    let verdict = check(model, &shuffled, LIMITS);
    let Verdict::Broken(why) = &verdict else { panic!("seed {seed}: {verdict}") };
    assert_eq!(check(model, &shuffled, LIMITS), verdict, "seed {seed}: not deterministic");
    assert!(shuffled[why.stuck].ret >= shuffled[at].ret, "seed {seed}: {why}");
}

#[test]
fn checks_fifty_clients_on_ten_registers() {
    for seed in 0..10 {
        let mut rng = Rng::from_seed(seed);
        let times = schedule(&mut rng, 50, 10, 5_000, 2_000);
        let history = registers(&mut rng, &times);
        let spoil = |operation: &RegisterOperation| {
            let RegisterOp::Read(Some(_)) = operation.op.op else { return None };
            operation.ret?;
            // A value that was never written.
            let op = At { key: operation.op.key, op: RegisterOp::Read(Some(9)) };
            Some(Operation { op, ..operation.clone() })
        };
        let model = Registers::new(Register::default());
        check_both(&model, &history, spoil, &mut rng, seed);
    }
}

#[test]
fn checks_fifty_clients_on_ten_map_keys() {
    for seed in 0..10 {
        let mut rng = Rng::from_seed(seed);
        let times = schedule(&mut rng, 50, 10, 3_000, 1_000);
        let history = maps(&mut rng, &times);
        let spoil = |operation: &Operation<KvOp>| {
            let KvAction::Get(seen) = &operation.op.action else { return None };
            operation.ret?;
            let seen = format!("{seen}?").as_str().into();
            let op = KvOp { action: KvAction::Get(seen), ..operation.op.clone() };
            Some(Operation { op, ..operation.clone() })
        };
        check_both(&Kv, &history, spoil, &mut rng, seed);
    }
}

/// Fifty clients run ten thousand operations on ten keys.
#[test]
fn checks_ten_thousand_operations_on_ten_map_keys() {
    for (seed, unanswered_ppm) in [(0, 0), (1, 0), (2, 0), (3, 10_000), (4, 10_000), (5, 10_000)] {
        let mut rng = Rng::from_seed(seed);
        let times = schedule(&mut rng, 50, 10, 10_000, unanswered_ppm);
        let history = maps(&mut rng, &times);
        let verdict = check(&Kv, &history, LIMITS);
        assert_eq!(verdict, Verdict::Holds, "seed {seed}: {verdict}");
        if unanswered_ppm == 0 {
            let verdict = check(&Kv, &stale(history, &mut rng), LIMITS);
            assert!(matches!(verdict, Verdict::Broken(_)), "seed {seed}: {verdict}");
        }
    }
}

/// Most appends are concurrent with many others, and no get observes their order.
#[test]
fn checks_fifty_clients_on_one_map_key() {
    for seed in 0..20 {
        let mut rng = Rng::from_seed(seed);
        let unanswered_ppm = if seed < 10 { 0 } else { 10_000 };
        let times = schedule(&mut rng, 50, 1, 1_000, unanswered_ppm);
        let mut history = maps(&mut rng, &times);
        let verdict = check(&Kv, &history, LIMITS);
        assert_eq!(verdict, Verdict::Holds, "seed {seed}: {verdict}");
        // Make a late get return the result of an early get, although many puts completed in between.
        let is_get =
            |it: &Operation<KvOp>| matches!(it.op.action, KvAction::Get(_)) && it.ret.is_some();
        let early = history.iter().position(is_get).expect("there is an early get");
        let late = 500 + history[500..].iter().position(is_get).expect("there is a late get");
        history[late].op = history[early].op.clone();
        let verdict = check(&Kv, &history, LIMITS);
        let Verdict::Broken(why) = &verdict else { panic!("seed {seed}: {verdict}") };
        assert_eq!(why.stuck, late, "seed {seed}: {why}");
    }
}

#[test]
fn checks_a_hundred_thousand_operations_on_one_register() {
    let mut rng = Rng::from_seed(1);
    let times = schedule(&mut rng, 5, 1, 100_000, 0);
    let history = registers(&mut rng, &times);
    assert_eq!(check(&Registers::new(Register::default()), &history, LIMITS), Verdict::Holds);
}

/// Returns `count` sequential reads, of which read number `n` returns `value(n)`.
fn reads(count: u64, value: fn(u64) -> u64) -> Vec<Operation<RegisterOp<u64>>> {
    let read = |n| operation(200, RegisterOp::Read(Some(value(n))), 200 + 2 * n, 201 + 2 * n);
    (0..count).map(read).collect()
}

#[test]
fn checks_more_than_64_concurrent_operations() {
    let verdict = |value: fn(u64) -> u64, reads| {
        let write = |it| operation(it, RegisterOp::Write(value(it)), it, 1_000 + it);
        let history: [Vec<_>; 2] = [(0..100).map(write).collect(), reads];
        check(&Register::default(), &history.concat(), LIMITS)
    };
    // A hundred concurrent writes of distinct values, which the reads then observe one after another.
    assert_eq!(verdict(|it| it, reads(100, |it| 99 - it)), Verdict::Holds);
    // Two values are written fifty times each, and the reads observe them alternately.
    assert_eq!(verdict(|it| it % 2, reads(100, |it| it % 2)), Verdict::Holds);
    let Verdict::Broken(why) = verdict(|it| it % 2, reads(101, |it| it % 2)) else { panic!() };
    assert_eq!((why.stuck, why.states), (200, vec!["1".to_owned()]));
}

#[test]
fn checks_a_hundred_unanswered_writes() {
    let mut history: Vec<_> =
        (0..100).map(|it| unanswered(it, RegisterOp::Write(it), it)).collect();
    history.extend(reads(100, |it| it * 7 % 100));
    assert_eq!(check(&Register::default(), &history, LIMITS), Verdict::Holds);
    history.push(operation(200, RegisterOp::Read(Some(0)), 2_000, 2_001));
    assert_matches!(check(&Register::default(), &history, LIMITS), Verdict::Broken(_));
}
