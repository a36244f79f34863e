//! Tests many groups in a single node. Each group behaves as if it ran alone, while messages, syncs and timers are
//! shared.

use std::time::Duration;

use cluster::many::{Bundle, Config, GroupId, GroupPort, Many, NoSuchGroup, Record, Tagged};
use cluster::sim::{Options, Sim};
use cluster::threads::{self, Threads};
use cluster::{
    Boot, Cluster, DiskFault, EffectsOf, Fault, Input, NoAnswer, Node, NodeId, Port, Timestamp,
    WallTime,
};

use crate::scribe::{self, Answer, Ask, News, Note, Scribe, members, n, pass};
use crate::support::reboot;

pub(crate) type Groups = Many<Scribe>;

const MILLI: Duration = Duration::from_millis(1);

pub(crate) fn g(number: u32) -> GroupId {
    GroupId::new(number)
}

pub(crate) fn to<T>(group: u32, body: T) -> Tagged<T> {
    Tagged { group: g(group), body }
}

pub(crate) fn config(groups: u32) -> Config<scribe::Config> {
    Config::new(GroupId::first(groups).map(|group| (group, scribe::Config::default())))
}

/// Returns options with zero client latency, so that requests submitted together arrive together.
pub(crate) fn options(seed: u64) -> Options {
    Options { client_latency: Duration::ZERO..=Duration::ZERO, ..Options::seeded(seed) }
}

fn sim(nodes: usize, groups: u32, seed: u64) -> Sim<Groups> {
    Sim::new(config(groups), members(nodes), options(seed)).expect("valid")
}

#[track_caller]
pub(crate) fn scribe(sim: &Sim<Groups>, node: u32, group: u32) -> &Scribe {
    sim.node(n(node)).expect("it is up").group(g(group)).expect("it is configured")
}

/// `Scribe` itself asserts that its durable count never decreases and never exceeds its own writes.
#[test]
fn durable_counts_are_tracked_per_group() {
    for seed in 0..50 {
        let mut sim = sim(2, 5, seed);
        for round in 0..20 {
            for group in 1..=5 {
                for value in 0..u64::from(group) {
                    sim.submit(n(1), to(group, Ask::Append(100 * round + value)));
                }
            }
            let answers = pass(&mut sim, if round % 3 == 0 { 0 } else { 3 });
            assert!(answers.iter().all(|it| it.outcome == Ok(Ok(Answer::Done))));
        }
        pass(&mut sim, 10);
        for group in 1..=5 {
            let scribe = scribe(&sim, 1, group);
            assert_eq!(scribe.written.len(), 20 * group as usize);
            assert_eq!(
                scribe.durable.0,
                20 * u64::from(group),
                "all records of the group are durable"
            );
        }
    }
}

#[test]
fn messages_of_many_groups_are_bundled_per_peer() {
    let mut sim = sim(3, 100, 1);
    let (before, _) = sim.messages();
    for group in 1..=100 {
        for to_node in [2, 3] {
            sim.submit(n(1), to(group, Ask::Flood { to: n(to_node), count: 3 }));
        }
    }
    assert_eq!(pass(&mut sim, 20).len(), 200);
    assert_eq!(sim.messages().0 - before, 2, "one to each peer");
    for group in 1..=100 {
        for node in [2, 3] {
            assert_eq!(scribe(&sim, node, group).numbers(), [0, 1, 2], "g{group} at n{node}");
        }
    }
}

/// Bundles respect both limits, except that an oversized message is sent in a bundle of its own.
#[test]
fn bundles_respect_the_message_and_byte_limits() {
    let size = size_of::<Note>();
    let by_bytes = |bytes| config(10).with_bundle_bytes_max(bytes);
    for (config, bundles) in [
        (config(10).with_bundle_max(4), 3),
        (config(10).with_bundle_max(10), 1),
        (by_bytes(3 * size), 4),
        (by_bytes(4 * size - 1), 4),
        (by_bytes(1), 10),
    ] {
        let mut sim = Sim::<Groups>::new(config, members(2), options(1)).expect("valid");
        for group in 1..=10 {
            sim.submit(n(1), to(group, Ask::Flood { to: n(2), count: 1 }));
        }
        pass(&mut sim, 20);
        assert_eq!(sim.messages().0, bundles);
        assert!((1..=10).all(|group| scribe(&sim, 2, group).numbers() == [0]));
    }
    let bundle = Bundle(vec![to(1, Note::Soon(1)), to(2, Note::Safe(2))]);
    assert_eq!(Groups::message_size(&bundle), 2 * size);
}

/// Group 1 writes and waits for a slow disk. Group 2 has written nothing, so its effects are not delayed.
#[test]
fn pending_sync_of_one_group_does_not_delay_other_groups() {
    let mut sim = sim(2, 2, 1);
    let slow = DiskFault { slow: 50 * MILLI, ..DiskFault::default() };
    sim.inject(&Fault::Disk { node: n(1), disk: slow }).expect("supported");
    let append = sim.submit(n(1), to(1, Ask::Append(7)));
    let flood = sim.submit(n(1), to(2, Ask::Flood { to: n(2), count: 1 }));
    let ended = pass(&mut sim, 20);
    assert_eq!(ended.iter().map(|it| it.request).collect::<Vec<_>>(), [flood]);
    assert_eq!(scribe(&sim, 2, 2).numbers(), [0]);
    assert_eq!(scribe(&sim, 2, 1).heard, [(n(1), Note::Soon(7))]);
    let ended = pass(&mut sim, 50);
    assert_eq!(ended.iter().map(|it| it.request).collect::<Vec<_>>(), [append]);
    assert_eq!(scribe(&sim, 2, 1).heard.last(), Some(&(n(1), Note::Safe(7))));
}

#[test]
fn idle_group_is_not_flushed() {
    let mut sim = sim(2, 1000, 1);
    sim.submit(n(1), to(500, Ask::RingIn(Some(100 * MILLI))));
    pass(&mut sim, 10);
    let flushes = |sim: &Sim<Groups>, group| scribe(sim, 1, group).flushes;
    let before: Vec<u64> = (1..=1000).map(|group| flushes(&sim, group)).collect();
    for value in 0..100 {
        sim.submit(n(1), to(7, Ask::Append(value)));
        pass(&mut sim, 2);
    }
    for group in 1..=1000 {
        let (now, before) = (flushes(&sim, group), before[group as usize - 1]);
        match group {
            7 => assert!(now >= before + 200, "flushed for each request and each sync"),
            500 => assert_eq!(now, before + 1, "flushed once, for its timer"),
            _ => assert_eq!(now, before, "g{group}"),
        }
    }
}

/// Deadlines within the same tick fire together at the end of the tick, and never early.
#[test]
fn deadlines_within_a_tick_are_coalesced() {
    for (tick, most) in [(5, 12), (0, 1000)] {
        let config = config(1000).with_tick(tick * MILLI);
        let mut sim = Sim::<Groups>::new(config, members(1), options(3)).expect("valid");
        pass(&mut sim, 1);
        for group in 1..=1000 {
            let span = Duration::from_micros(10_000 + 50 * u64::from(group));
            sim.submit(n(1), to(group, Ask::RingIn(Some(span))));
        }
        pass(&mut sim, 1);
        let before = sim.events();
        pass(&mut sim, 100);
        let called = sim.events() - before;
        assert!(called <= most && called * 2 > most, "tick {tick}: {called} times");
        for group in 1..=1000 {
            let [(due, came)] = scribe(&sim, 1, group).rings[..] else { panic!("g{group}") };
            let late = came.since(due);
            assert!(due <= came && late <= tick * MILLI, "g{group}: {late:?} late");
        }
    }
}

/// A group that keeps setting a past deadline fires repeatedly without starving the other groups.
#[test]
fn group_with_past_deadlines_fires_immediately_without_starving_other_groups() {
    let mut sim = sim(1, 2, 1);
    sim.submit(n(1), to(1, Ask::RingAtOnce(20)));
    sim.submit(n(1), to(2, Ask::RingIn(None)));
    sim.submit(n(1), to(2, Ask::Append(1)));
    assert_eq!(pass(&mut sim, 4).len(), 3);
    assert_eq!(scribe(&sim, 1, 1).rings.len(), 20);
    assert_eq!(scribe(&sim, 1, 2).rings.len(), 0);
}

#[test]
fn unknown_group_fails_requests_and_counts_messages() {
    let mut sim = sim(1, 2, 1);
    sim.submit(n(1), to(3, Ask::Count));
    let ended = pass(&mut sim, 5);
    assert_eq!(ended[0].outcome, Ok(Err(NoSuchGroup { group: g(3) })));

    let (mut node, mut out) = booted(2, Vec::new()).expect("it boots");
    let body = Bundle(vec![to(9, Note::Soon(1)), to(2, Note::Soon(2))]);
    node.handle(now(), Input::Message { from: n(2), body }, &mut out);
    assert_eq!(node.group(g(2)).expect("it is here").heard, [(n(2), Note::Soon(2))]);
    assert!(node.gauges().contains(&("messages for no group", 1)));
}

fn now() -> cluster::Now {
    cluster::Now { monotonic: Timestamp::from_millis(5), wall: WallTime::from_nanos(0) }
}

fn booted(
    groups: u32,
    records: Vec<Record<u64>>,
) -> Result<(Groups, EffectsOf<Groups>), cluster::CorruptRecords> {
    let mut out = EffectsOf::<Groups>::new();
    let boot = Boot { id: n(1), members: members(2), now: now(), seed: 8, records };
    Ok((Groups::boot(&config(groups), boot, &mut out)?, out))
}

fn own(group: u32, value: u64) -> Record<u64> {
    Record::Own(to(group, value))
}

fn copy(group: u32, value: u64, part: u32, of: u32) -> Record<u64> {
    Record::Copy { record: to(group, value), part, of }
}

/// Boots two groups from `records`, and checks either the records that each group receives or the position of the
/// error.
#[track_caller]
fn check(records: Vec<Record<u64>>, expected: Result<[&[u64]; 2], usize>) {
    let found = booted(2, records.clone());
    let found = found
        .as_ref()
        .map(|(node, _)| [1, 2].map(|group| &node.group(g(group)).expect("here").written[..]));
    assert_eq!(found.map_err(|refusal| refusal.position), expected, "{records:?}");
}

#[test]
fn boot_recovers_the_records_of_each_group() {
    check(vec![], Ok([&[], &[]]));
    check(vec![own(1, 1), own(2, 10), own(1, 2)], Ok([&[1, 2], &[10]]));
    // A complete set of copies replaces the group's earlier records.
    let (a, b) = (copy(1, 5, 1, 2), copy(1, 6, 2, 2));
    check(vec![own(1, 5), own(1, 6), own(2, 10), a.clone(), b.clone()], Ok([&[5, 6], &[10]]));
    check(vec![own(2, 10), a.clone(), b.clone(), own(1, 7)], Ok([&[5, 6, 7], &[10]]));
    // If a crash interrupted the copying, the originals are used.
    check(vec![own(1, 5), own(1, 6), a.clone()], Ok([&[5, 6], &[]]));
    check(vec![own(1, 5), own(1, 6), a.clone(), own(1, 7)], Ok([&[5, 6, 7], &[]]));
    check(vec![own(1, 5), own(1, 6), a.clone(), a.clone(), b.clone()], Ok([&[5, 6], &[]]));
    // A prefix was discarded later: first the originals, then the first copy.
    check(vec![b.clone(), own(1, 7)], Ok([&[6, 7], &[]]));
    check(vec![copy(1, 5, 2, 3), own(1, 7)], Ok([&[7], &[]]));
}

#[test]
fn boot_rejects_impossible_record_sequences() {
    check(vec![own(1, 1), own(3, 1)], Err(1));
    check(vec![own(1, 1), copy(1, 1, 2, 1)], Err(1));
    check(vec![own(1, 1), copy(1, 1, 0, 1)], Err(1));
    check(vec![own(1, 1), copy(1, 1, 2, 2)], Err(1));
    check(vec![own(2, 1), copy(1, 1, 1, 3), copy(1, 3, 3, 3)], Err(2));
    check(vec![own(2, 1), copy(1, 1, 1, 2)], Err(1));
    // If a group rejects a record, the error reports the record's position on the shared disk.
    let its = scribe::Config { poison: Some(6), ..scribe::Config::default() };
    let config = Config::new([(g(1), scribe::Config::default()), (g(2), its)]);
    let records = vec![own(2, 5), own(1, 6), own(2, 6)];
    let boot = Boot { id: n(1), members: members(1), now: now(), seed: 8, records };
    let mut out = EffectsOf::<Groups>::new();
    let refusal = Groups::boot(&config, boot, &mut out).err().expect("poison");
    assert_eq!((refusal.position, &*refusal.problem), (2, "g2: poison, expected none"));
}

/// Groups have distinct seeds, and a group's seed does not depend on the other groups.
#[test]
fn each_group_has_a_seed_of_its_own() {
    let seed =
        |groups, group| booted(groups, vec![]).expect("boots").0.group(g(group)).unwrap().seed;
    assert_ne!(seed(3, 1), seed(3, 2));
    assert_eq!(seed(3, 2), seed(100, 2));
}

#[test]
fn configuration_error_names_the_field_and_group() {
    let error = |config| Sim::<Groups>::new(config, members(1), options(1)).err().expect("invalid");
    assert_eq!(error(config(0)).field, "groups");
    assert_eq!(error(config(1).with_bundle_max(0)).field, "bundle_max");
    assert_eq!(error(config(1).with_bundle_bytes_max(0)).field, "bundle_bytes_max");
    let its = scribe::Config { invalid: true, ..scribe::Config::default() };
    let error = error(Config::new([(g(1), scribe::Config::default()), (g(2), its)]));
    assert_eq!(error.to_string(), "invalid is true in g2, expected false");
}

#[test]
fn gauges_are_summed_over_groups_and_events_carry_their_group_id() {
    let mut sim = sim(1, 3, 1);
    sim.take_emitted();
    for group in 1..=3 {
        sim.submit(n(1), to(group, Ask::Append(u64::from(group))));
    }
    pass(&mut sim, 5);
    let told: Vec<_> = sim.take_emitted().into_iter().map(|it| it.event).collect();
    assert_eq!(told, (1..=3).map(|it| to(it, News::Wrote(it.into()))).collect::<Vec<_>>());
    let gauges = sim.node(n(1)).expect("up").gauges();
    assert!(gauges.contains(&("written", 3)) && gauges.contains(&("groups", 3)), "{gauges:?}");
    assert_eq!(sim.node(n(1)).expect("up").groups().collect::<Vec<_>>(), [g(1), g(2), g(3)]);
}

#[test]
fn same_seed_reproduces_the_run() {
    let play = |seed| {
        let mut sim = sim(3, 20, seed);
        for round in 0..30 {
            for group in 1..=20 {
                sim.submit(n(1 + group % 3), to(group, Ask::Append(round)));
            }
            pass(&mut sim, 1);
            reboot(&mut sim, 1 + round as u32 % 3);
        }
        sim.digest()
    };
    assert_eq!(play(4), play(4));
    assert_ne!(play(4), play(5));
}

#[test]
fn group_port_routes_requests_to_its_group() {
    let options = threads::Options::default();
    let cluster = Threads::<Groups>::start(config(2), members(2), options).expect("valid");
    let ask = |group, node: NodeId, ask| {
        let port = GroupPort::new(cluster.port(), g(group));
        assert_eq!(port.members(), members(2).as_slice());
        crate::net::ask(&port, node.get(), ask)
    };
    assert_eq!(ask(1, n(1), Ask::Append(5)), Ok(Answer::Done));
    assert_eq!(ask(1, n(1), Ask::Count), Ok(Answer::Count(1)));
    assert_eq!(ask(2, n(1), Ask::Count), Ok(Answer::Count(0)));
    assert_eq!(ask(3, n(1), Ask::Count), Err(NoAnswer::Unreachable), "no such group");
    assert_eq!(ask(1, n(9), Ask::Count), Err(NoAnswer::Unreachable), "no such node");
}

#[test]
fn properties_of_the_node_derive_from_its_groups() {
    let with = |change: fn(u32, &mut scribe::Config)| {
        config(2).map(|group, mut its| {
            change(group.get(), &mut its);
            its
        })
    };
    let settings = |config| Groups::settings(&config, &members(1));
    assert_eq!(settings(with(|_, it| it.mode = Some(7))).get("mode"), Some("7"));
    assert_eq!(settings(with(|id, it| it.mode = Some(id as u8))).get("mode"), None);
    assert!(Groups::validate_changed(&with(|id, it| it.invalid = id == 2), &members(1)).is_err());
    assert!(Groups::joining(config(2)).groups().eq([g(1), g(2)]));
    let large = with(|id, it| it.message_max = (id as usize) << 24);
    assert_eq!(Groups::message_max(&large), 2 << 24);
    assert_eq!(Groups::message_max(&config(2)) >> 20, 4, "a full bundle");
    assert_eq!(Groups::access(&to(1, Ask::Count)), cluster::Access::Read);
    assert_eq!(Groups::redirect(&Ok(Answer::NotHere(Some(n(2))))).unwrap().to, Some(n(2)));

    let stuck = with(|id, it| it.flag = (id == 2).then_some("stuck"));
    let sim = Sim::<Groups>::new(stuck, members(1), options(1)).unwrap();
    assert_eq!(sim.node(n(1)).unwrap().problem().unwrap(), "g2: stuck");
}

fn request(node: &mut Groups, out: &mut EffectsOf<Groups>, body: Tagged<Ask>) {
    node.handle(now(), Input::Request { id: cluster::RequestId::new(0, 0), body }, out);
    node.flush(now(), out);
}

fn gauge(node: &Groups, name: &str) -> u64 {
    node.gauges().iter().find(|it| it.0 == name).unwrap().1
}

#[test]
fn news_reaches_all_groups_which_share_the_time_budget() {
    let (mut node, mut out) = booted(2, Vec::new()).unwrap();
    node.flush(now(), &mut out);
    out.set_patience(10 * MILLI);
    node.on_disk_replaced(now(), &mut out);
    node.flush(now(), &mut out);
    assert_eq!(node.group(g(2)).unwrap().patience, Some(5 * MILLI));
    node.on_members_changed(now(), &members(3), &mut out);
    request(&mut node, &mut out, to(1, Ask::Flood { to: n(3), count: 3 }));
    request(&mut node, &mut out, to(2, Ask::Append(1)));
    assert_eq!(["bundles sent", "messages bundled"].map(|it| gauge(&node, it)), [5, 7]);
}

#[test]
fn idle_group_is_copied_once_the_log_exceeds_twice_the_live_records_and_the_margin() {
    let (mut out, records) = (EffectsOf::<Groups>::new(), vec![own(1, 1), own(1, 2)]);
    let boot = Boot { id: n(1), members: members(1), now: now(), seed: 8, records };
    let mut node = Groups::boot(&config(2).with_spare(3), boot, &mut out).unwrap();
    for count in 1..=10 {
        request(&mut node, &mut out, to(2, Ask::Append(count)));
        node.handle(now(), Input::Durable(out.persisted()), &mut out);
        request(&mut node, &mut out, to(2, Ask::Forget(count)));
        // Three records are live, so the log may have nine.
        let copied = if count < 8 { 0 } else { 2 };
        assert_eq!(["records needed", "records copied"].map(|it| gauge(&node, it)), [3, copied]);
    }
    let released = out.drain().filter_map(|effect| match effect {
        cluster::Effect::Forget { before } => Some(before.0),
        _ => None,
    });
    assert_eq!(Vec::from_iter(released), [9], "the log starts at the first copy");
}

#[test]
fn availability_of_groups_is_a_percentage() {
    let flag = Some(cluster::AVAILABLE_PERCENT); // each group reports 1
    let config = config(60).map(|_, it| scribe::Config { flag, ..it });
    let sim = Sim::<Groups>::new(config, members(1), options(1)).expect("valid");
    let gauges = sim.node(n(1)).expect("up").gauges();
    assert!(gauges.contains(&(cluster::AVAILABLE_PERCENT, 1)), "{gauges:?}");
}
