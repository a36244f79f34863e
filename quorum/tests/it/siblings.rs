//! Concurrent writes are kept as siblings.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::{Cluster, Fault, LinkFault, Members, NodeId, RequestId, Rng, Timestamp};
use quorum::invariants::{Monitor, converged};
use quorum::{Config, Context, Error, Key, Message, Repair, Reply, Request, Siblings, Value};

use crate::replies::{decoded, list, listed};
use crate::rig::{Rig, n};
use crate::simulation::{idle, simulate};
use crate::wire::{Fate, Letter, all, among, delaying, dropping, is_store};

fn cart() -> Key {
    Key::siblings("cart")
}

fn replace(value: impl Into<Value>, context: &Context) -> Request {
    Request::replace("cart", value, context.clone())
}

#[track_caller]
fn read(rig: &mut Rig, node: u32, fate: impl Fn(&Letter) -> Fate) -> Siblings {
    decoded(&rig.done_with(n(node), Request::get(cart()), fate))
}

#[test]
fn concurrent_writes_are_kept_until_a_write_replaces_both() {
    let mut rig = Rig::new(Config::default(), 3);
    let empty = read(&mut rig, 1, all);
    assert_eq!(empty.values, []);
    // Each write reaches its coordinator and n2, so neither coordinator sees the other write.
    rig.send(n(1), replace("bread", &empty.context), among(&[n(1), n(2)]));
    rig.send(n(3), replace("milk", &empty.context), among(&[n(2), n(3)]));
    let both = read(&mut rig, 1, all);
    assert_eq!(both.values, ["bread".into(), "milk".into()]);
    rig.done(n(2), replace("bread, milk", &both.context));
    assert_eq!(read(&mut rig, 3, all).values, ["bread, milk".into()]);
    // A write with an old context replaces no current value.
    rig.done(n(2), replace("eggs", &empty.context));
    assert_eq!(read(&mut rig, 3, all).values.len(), 2);
    rig.done(n(1), Request::delete(cart()));
    assert_eq!(read(&mut rig, 2, all).values, []);
    rig.run(Duration::from_secs(3), all);
    converged(rig.nodes()).expect("the replicas converge");
    assert_eq!(rig.violation, None);
}

#[test]
fn sibling_key_is_distinct_from_a_register_with_the_same_name() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), replace("bread", &Context::default()));
    rig.done(n(1), Request::put("cart", "a register"));
    assert_eq!(rig.read(n(2), "cart", all), "a register");
    assert_eq!(read(&mut rig, 2, all).values, ["bread".into()]);

    for (prefix, expected) in [("".into(), "cart".into()), (Key::siblings(""), cart())] {
        assert_eq!(listed(&rig.done(n(3), list(prefix, 10))), [expected]);
    }
}

/// A write in the randomized test below.
struct Write {
    value: u64,
    start: Timestamp,
    /// The time of the acknowledgement, if any.
    end: Option<Timestamp>,
    /// The values that the client had read, and that this write replaces.
    replaces: BTreeSet<u64>,
}

struct Read {
    start: Timestamp,
    end: Timestamp,
    values: BTreeSet<u64>,
}

enum Asked {
    Write(usize),
    Read(Timestamp),
}

fn number(value: &Value) -> u64 {
    u64::from_be_bytes(value.as_bytes().try_into().expect("eight bytes"))
}

/// Runs clients that read and replace values under faults, and returns their history. Fails if an invariant is violated
/// or the replicas do not converge.
fn run(config: &Config, seed: u64) -> Result<(Vec<Write>, Vec<Read>), String> {
    let members = Members::first(5).expect("a cluster");
    let mut sim = simulate(config.clone(), 5, seed);
    idle(&mut sim, Duration::from_millis(200));
    let (mut rng, mut monitor) = (Rng::from_seed(seed ^ 0x5ab), Monitor::new());
    let (mut writes, mut reads) = (Vec::<Write>::new(), Vec::<Read>::new());
    let mut asked = BTreeMap::<RequestId, Asked>::new();
    let (mut seen, mut seen_values) = (vec![Context::default(); 4], vec![BTreeSet::new(); 4]);
    let mut down = Vec::<NodeId>::new();
    let load = Timestamp::from_millis(1_500);
    let mut next_fault = sim.now();
    while sim.now() < load + Duration::from_secs(5) {
        if sim.now() >= next_fault && sim.now() < load {
            let node = *rng.pick(members.as_slice()).expect("some");
            let fault = match rng.below(7) {
                0..2 => {
                    down.push(node);
                    Fault::Crash { node }
                }
                2..4 => down.pop().map_or(Fault::Heal, |node| Fault::Restart { node }),
                4 => {
                    let mut nodes: Vec<_> = members.iter().collect();
                    rng.shuffle(&mut nodes);
                    let side = nodes.split_off(2);
                    Fault::Partition { groups: vec![nodes, side] }
                }
                5 => Fault::Heal,
                _ => Fault::Links(LinkFault {
                    loss_ppm: 50_000,
                    duplicate_ppm: 100_000,
                    delay_ppm: 200_000,
                    delay_max: Duration::from_millis(200),
                }),
            };
            sim.inject(&fault).expect("valid");
            next_fault += rng.span(Duration::from_millis(20)..=Duration::from_millis(250));
        }
        if sim.now() >= load && next_fault > Timestamp::ZERO {
            sim.inject(&Fault::Heal).expect("valid");
            sim.inject(&Fault::Links(LinkFault::default())).expect("valid");
            members.iter().for_each(|node| sim.inject(&Fault::Restart { node }).expect("valid"));
            next_fault = Timestamp::ZERO;
        }
        if sim.now() < load && asked.len() < 6 {
            let node = *rng.pick(members.as_slice()).expect("some");
            let client = rng.index(seen.len());
            if rng.chance(500_000) {
                let value = writes.len() as u64;
                let request = replace(value.to_be_bytes().as_slice(), &seen[client]);
                let replaces = seen_values[client].clone();
                writes.push(Write { value, start: sim.now(), end: None, replaces });
                asked.insert(sim.submit(node, request), Asked::Write(writes.len() - 1));
            } else {
                asked.insert(sim.submit(node, Request::get(cart())), Asked::Read(sim.now()));
            }
        }
        let until = sim.now() + rng.span(Duration::from_micros(100)..=Duration::from_millis(4));
        while let Some(completion) = sim.poll(until) {
            let at = completion.at;
            match (asked.remove(&completion.request), completion.outcome) {
                (Some(Asked::Write(nth)), Ok(Ok(Reply::Written { .. }))) => {
                    writes[nth].end = Some(at);
                }
                (Some(Asked::Read(start)), Ok(Ok(reply @ Reply::Value { .. }))) => {
                    let Siblings { values, context } = decoded(&reply);
                    let values: BTreeSet<u64> = values.iter().map(number).collect();
                    let client = rng.index(seen.len());
                    (seen[client], seen_values[client]) = (context, values.clone());
                    reads.push(Read { start, end: at, values });
                }
                _ => {}
            }
        }
        for node in members.iter().filter_map(|id| sim.node(id)) {
            monitor.observe(node).map_err(|violation| violation.to_string())?;
        }
    }
    converged(members.iter().filter_map(|id| sim.node(id)))?;
    Ok((writes, reads))
}

/// Checks that each read returns every value that was written and not replaced, and no value that was replaced.
fn check(writes: &[Write], reads: &[Read]) -> Result<(), String> {
    for read in reads {
        for write in writes {
            let is_there = read.values.contains(&write.value);
            let replacers = || writes.iter().filter(|by| by.replaces.contains(&write.value));
            let may_be_replaced = replacers().any(|by| by.start < read.end);
            let was_replaced = replacers().any(|by| by.end.is_some_and(|end| end < read.start));
            let was_written = write.end.is_some_and(|end| end < read.start);
            if was_written && !is_there && !may_be_replaced {
                return Err(format!("{} was lost, read at {:?}", write.value, read.start));
            }
            if is_there && (was_replaced || write.start > read.end) {
                return Err(format!("{} was replaced, and read at {:?}", write.value, read.start));
            }
        }
    }
    for (first, second) in reads.iter().flat_map(|one| reads.iter().map(move |it| (one, it))) {
        let is_gone = |value: &&u64| {
            let replaced =
                writes.iter().any(|by| by.replaces.contains(value) && by.start < second.end);
            !second.values.contains(value) && !replaced
        };
        if first.end < second.start
            && let Some(value) = first.values.iter().find(is_gone)
        {
            return Err(format!("{value} was read, then missing at {:?}", second.start));
        }
    }
    Ok(())
}

/// Returns the first of `seeds` that finds a violation, with its description.
pub(crate) fn found(config: &Config, seeds: std::ops::Range<u64>) -> Option<(u64, String)> {
    seeds.into_iter().find_map(|seed| {
        let result = run(config, seed).and_then(|(writes, reads)| check(&writes, &reads));
        result.err().map(|what| (seed, what))
    })
}

#[test]
fn no_acknowledged_write_is_lost_or_resurrected() {
    assert_eq!(found(&Config::default(), 0..40), None);
    assert_eq!(found(&Config::default().with_stale_bytes_max(1 << 10), 40..50), None);
    let done = run(&Config::default(), 1).map(|(writes, reads)| {
        (writes.iter().filter(|write| write.end.is_some()).count(), reads.len())
    });
    assert!(done.as_ref().is_ok_and(|&(writes, reads)| writes > 30 && reads > 30), "{done:?}");
}

#[test]
fn write_with_context_all_replaces_unread_siblings() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), Request::put(cart(), "bread"));
    rig.done(n(2), Request::put(cart(), "milk"));
    let lasting = Duration::from_secs(60);
    rig.done(n(3), Request::replace("cart", "tea", Context::all()).expiring(lasting));
    let values = read(&mut rig, 1, all).values;
    assert_matches!(&values[..], [tea] if tea.as_bytes() == b"tea" && tea.until().is_some());
}

/// The reader saw the value on only one replica, and the replacing write does not query that replica.
#[test]
fn value_replaced_while_in_flight_is_not_resurrected() {
    let mut rig = Rig::new(Config::default().with_repair(Repair::Background), 3);
    let slow = delaying(is_store);
    rig.send(n(1), Request::put(cart(), "bread"), slow);
    let Siblings { values, context } = read(&mut rig, 1, slow);
    assert_eq!(values, ["bread".into()]);

    let late = std::mem::take(&mut rig.wire);
    rig.send(n(2), Request::replace("cart", "toast", context), among(&[n(2), n(3)]));
    rig.wire.extend(late);
    rig.deliver(all);
    assert_eq!(read(&mut rig, 3, all).values, ["toast".into()]);
}

/// A coordinator that is not a replica replaces "bread" with a write that reaches one replica and leaves no hint. Next,
/// `others` more writes end with an unknown outcome. The coordinator then adds "milk" without reaching that replica.
/// Returns the final values, and whether the coordinator has moved to a new incarnation.
fn after_a_write_without_hints(config: Config, others: usize) -> (Vec<Value>, bool) {
    let mut rig = Rig::new(config.with_hints_max(0), 4);
    let [one, two, three, coordinator] = rig.preference(cart().as_str())[..] else {
        unreachable!()
    };
    let incarnation = rig.node(coordinator).incarnation();
    rig.done(one, Request::put(cart(), "bread"));
    let context = read(&mut rig, one.get(), all).context;
    let others = (0..others).map(|nth| Request::put(Key::siblings(nth.to_string()), "value"));
    for request in [Request::replace("cart", "toast", context)].into_iter().chain(others) {
        rig.request(coordinator, request);
        rig.run(Duration::from_millis(600), |letter| match &letter.message {
            Message::Store { key, .. } if (key, letter.to) == (&cart(), one) => Fate::Deliver,
            Message::Store { .. } => Fate::Drop,
            _ => Fate::Deliver,
        });
    }
    rig.send(coordinator, Request::put(cart(), "milk"), among(&[coordinator, two, three]));
    rig.run(Duration::from_secs(3), all);
    assert_eq!(rig.violation, None);
    let values = read(&mut rig, one.get(), all).values;
    (values, rig.node(coordinator).incarnation() != incarnation)
}

#[test]
fn sibling_written_with_unknown_outcome_survives_a_later_write_by_its_coordinator() {
    let both = || vec!["toast".into(), "milk".into()];
    assert_eq!(after_a_write_without_hints(Config::default(), 0), (both(), false));
    let cramped = Config::default().with_operations_max(2);
    assert_eq!(after_a_write_without_hints(cramped, 6), (both(), true));
}

#[test]
fn corrupt_context_does_not_suppress_later_writes() {
    for count in [1 << 40, u64::MAX] {
        let mut rig = Rig::new(Config::default(), 3);
        let mut bytes = Vec::new();
        let seen = vec![((n(2), rig.node(n(2)).incarnation()), count)];
        cluster::encoding::encode(&(seen, false), &mut bytes).expect("encoding succeeds");
        let context: Context = cluster::encoding::read(&bytes).expect("a valid context");
        rig.done(n(1), Request::replace("cart", "bread", context));
        rig.done(n(2), Request::put(cart(), "milk"));
        rig.restart(n(1));
        let values = read(&mut rig, 1, all).values;
        assert_eq!(values, ["bread".into(), "milk".into()]);
    }
}

#[test]
fn siblings_beyond_the_entry_size_limit_are_refused_until_replaced() {
    let mut rig = Rig::new(Config::default().with_entry_bytes_max(1_000), 3);
    let add = || Request::put(cart(), vec![0; 400]);
    (0..2).for_each(|_| drop(rig.done(n(1), add())));
    let third = rig.send(n(1), add(), all);
    assert_matches!(rig.answer(third), Some(Err(Error::TooLarge { limit: 1_000, .. })));
    rig.done(n(1), Request::replace("cart", vec![0; 400], Context::all()));
    rig.done(n(1), add());
}

#[test]
fn key_is_listed_if_a_value_survives_a_concurrent_deletion() {
    let mut rig = Rig::new(Config::default(), 3);
    // Advance the operation counter of n3, so that its deletion gets the greater version.
    (0..10).for_each(|_| drop(rig.done(n(3), Request::get(cart()))));
    rig.send(n(3), Request::delete(cart()), dropping(is_store));
    rig.send(n(1), Request::put(cart(), "bread"), among(&[n(1), n(2)]));
    let reply = rig.done_with(n(1), list(Key::siblings(""), 10), among(&[n(1), n(3)]));
    assert_eq!(listed(&reply), [cart()]);
}
