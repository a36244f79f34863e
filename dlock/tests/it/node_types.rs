//! Tests of what `LockNode` and `ServiceNode` report to their runtime.

use cluster::sim::{Options, Sim};
use cluster::testing::Machine;
use cluster::{Cluster, Effects, Extended, Members, Node, NodeId};
use dlock::invariants::Monitor;
use dlock::protocol::{RecordReply, RecordRequest, RecordWrite, Update};
use dlock::{Config, Error, Event, LockNode, Request, ServiceNode};

use crate::support::{World, ms, take, wait_for};

const NODE: NodeId = NodeId::new(1);

fn start<N: Node<Config = Config>>(config: Config, nodes: usize) -> Sim<N> {
    let mut sim = Sim::new(config, Members::first(nodes).unwrap(), Options::seeded(1)).unwrap();
    sim.poll(sim.now() + ms(2_000));
    sim
}

fn ask<N: Node>(sim: &mut Sim<N>, request: N::Request) -> Option<N::Response> {
    sim.submit(NODE, request);
    sim.poll(sim.now() + ms(100)).map(|it| it.outcome.unwrap())
}

fn gauge<N: Node>(sim: &Sim<N>, name: &str) -> u64 {
    sim.node(NODE).unwrap().gauges().into_iter().find(|it| it.0 == name).unwrap().1
}

fn check<N: Node<Config = Config, Event = Event, Request: From<Request> + PartialEq>>(
    command_max: usize,
    waiting_requests: fn(&N) -> usize,
) {
    let ([two, three], config) = ([2, 3].map(|it| Members::first(it).unwrap()), Config::default);
    for validate in [N::validate, N::validate_changed] {
        validate(&config().with_ttl_min(ms(30_000)).with_ttl_max(ms(30_000)), &three).unwrap();
        validate(&config().with_waiter_silence_max(ms(0)), &three).unwrap_err();
    }
    assert_ne!(N::settings(&config(), &two), N::settings(&config(), &three));
    assert!(N::message_max(&config()) > command_max);
    assert_eq!(N::handover_request().unwrap().0, Request::HandOver.into());
    assert_eq!(gauge(&start::<N>(N::joining(config()), 1), LockNode::COUNTS), 0);

    let mut sim = start::<N>(config(), 1);
    for request in [take("a", "ann", 1, 9_000), take("b", "ann", 2, 9_000), take("c", "ann", 3, 10)]
    {
        ask(&mut sim, request.into());
    }
    for owner in ["bob", "cat", "dan", "dan"] {
        ask(&mut sim, wait_for("a", owner, 1, 100, 9_000).into());
    }
    let names = ["locks", "waiters", "last token", "requests in line", "ticks", LockNode::COUNTS];
    assert_eq!(names.map(|name| gauge(&sim, name)), [2, 3, 3, 4, 1, 1]);
    assert_eq!(waiting_requests(sim.node(NODE).unwrap()), 4);

    let mut sim = start::<N>(config(), 3);
    let leader = three.iter().find(|&id| sim.peek(id).leads()).unwrap();
    sim.submit(leader, Request::HandOver.into());
    sim.poll(sim.now() + ms(1_000));
    let events: Vec<_> =
        sim.take_emitted().into_iter().filter(|it| it.node == leader).map(|it| it.event).collect();
    assert!(
        matches!(
            events[..],
            [Event::ElectedLeader { .. }, Event::SteppedDown { .. }, Event::Follows { .. }]
        ),
        "{events:?}"
    );

    let (mut machine, now) = (Machine::<N>::with_disk(sim.durable(NODE).to_vec()), sim.clock(NODE));
    machine.boot(&config(), (NODE, &three), now, 1).unwrap();
    let node = machine.node_mut().unwrap();
    assert_eq!(node.problem(), None);
    node.on_members_changed(now, &two, &mut Effects::new());
    assert!(node.problem().unwrap().contains("n3"));
}

#[test]
fn both_node_types_report_their_settings_gauges_events_and_problems() {
    check(4 << 10, LockNode::waiting_requests);
    check(4 << 20, ServiceNode::waiting_requests);
}

#[test]
fn names_may_fill_a_command_exactly() {
    let mut world = World::new(&Config::default(), 1, 1);
    let mut ask = |resource, owner| {
        world.ask(take(&"r".repeat(resource), &"o".repeat(owner), 1, 100)).unwrap()
    };
    let Err(Error::TooLarge { bytes, limit }) = ask(3_000, 2_000) else { panic!("no refusal") };
    assert!((5_001..5_200).contains(&bytes), "{bytes}");
    let longest = 3_000 - (bytes - limit);
    assert!(ask(longest, 2_000).is_ok());
    assert_eq!(ask(longest, 2_001), Err(Error::TooLarge { bytes: limit + 1, limit }));
}

#[test]
fn gauges_account_for_sessions_and_for_every_byte_of_the_records() {
    let mut sim = start::<ServiceNode>(Config::default(), 1);
    ask(&mut sim, Extended::Extension(RecordRequest::Enable { probed: [NODE].into() }));
    let mut update = |update| {
        let reply = ask(&mut sim, Extended::Extension(RecordRequest::Update(update))).unwrap();
        let names = ["lock sessions", "lock records", "lock record bytes"];
        (reply.into_released().unwrap_err(), names.map(|name| gauge(&sim, name)))
    };
    let write = |name: &str, expected, len, holders| {
        let write = RecordWrite::new(name.into(), expected, vec![1; len].into(), vec![1; holders]);
        Update::Write { writes: vec![write], topics: Vec::new() }
    };
    let size = update(write("a", 0, 1, 0)).1[2];
    assert_eq!(update(write("abc", 0, 11, 0)).1, [0, 2, 2 * size + 12]);
    assert_eq!(update(write("a", 1, 1, 3)).1, [0, 2, 2 * size + 36]);
    assert_eq!(update(write("abc", 2, 0, 0)).1, [0, 1, size + 24]);
    let year = ms(365 * 86_400_000);
    for (ttl, sessions) in [(year, 1), (year, 2), (year + ms(1), 2)] {
        assert_eq!(update(Update::Open { ttl, client: None }).1[0], sessions);
    }

    let mut outdated = |expected| {
        let response =
            ask(&mut sim, Extended::Extension(RecordRequest::Update(write("a", expected, 1, 0))));
        assert_eq!(response, Some(Extended::Extension(RecordReply::Written(None))));
        sim.node(NODE).unwrap().raft().last_index()
    };
    assert_eq!(outdated(1), outdated(2), "an outdated write needs no log entry");
}

#[test]
fn monitor_reports_nodes_that_lead_in_the_same_term() {
    let sim = start::<LockNode>(Config::default(), 1);
    let observe = |count| {
        Monitor::new().observe((1..=count).map(|id| (NodeId::new(id), sim.node(NODE).unwrap())))
    };
    assert!(observe(1).is_ok());
    assert_eq!(observe(2).unwrap_err().guarantee, "election safety");
}
