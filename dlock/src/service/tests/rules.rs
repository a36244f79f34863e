//! One scenario for each rule of the service.

use std::assert_matches;
use std::time::Duration;

use cluster::{Extended, Fault};

use super::world::{CLIENT, SECOND, World, acquire, enable, lookup, open, record, update, write};
use crate::service::bridge::PROXY;
use crate::service::limits::{UPDATE_MAX, check_update};
use crate::service::protocol::{
    Cursor, Lookup, POLL_HOLD, RecordReply, RecordRequest, RecordWrite, Refusal, ServiceRequest,
    Update, channel_marker, channel_of,
};
use crate::service::state::{IDLE_MAX, ServiceState};
use crate::service::subscribers::{BACKLOG, SILENCE_MAX};
use crate::{Config, Error, Reply};

fn poll(cursor: Option<Cursor>) -> ServiceRequest {
    Extended::Extension(RecordRequest::Poll { client: CLIENT, cursor })
}

fn polled(reply: RecordReply) -> (Option<Cursor>, Option<Vec<u64>>) {
    let RecordReply::Polled { cursor, topics } = reply else { panic!("{reply:?}") };
    (Some(cursor), topics)
}

fn fail_over(world: &mut World) {
    world.inject(Fault::Crash { node: world.leaders()[0] });
    world.run_for(SECOND);
}

#[test]
fn records_are_enabled_only_after_every_member_was_probed() {
    let mut world = World::new(1);
    for request in [enable(&[1, 3, 9]), update(Update::Enable), open(SECOND)] {
        assert_eq!(world.ask(request), RecordReply::Refused(Refusal::NotEnabled));
    }
    assert_eq!(world.ask(enable(&[1, 2, 3])), RecordReply::Done);
    fail_over(&mut world);
    assert_eq!(world.ask(enable(&[])), RecordReply::Done);
}

#[test]
fn deposed_leader_does_not_deny_that_records_are_enabled() {
    for request in [enable(&[]), open(SECOND)] {
        let mut world = World::new(1);
        let old = world.leaders()[0];
        let others = Vec::from_iter((1..=3).map(cluster::NodeId::new).filter(|&it| it != old));
        world.inject(Fault::Partition { groups: vec![vec![old], others] });
        assert_eq!(world.ask_node(old, request), None);
    }
}

#[test]
fn outage_does_not_count_against_a_session() {
    let mut world = World::enabled(1);
    let session = world.create(open(2 * SECOND));
    let nodes = [1, 2, 3].map(cluster::NodeId::new);
    nodes.into_iter().for_each(|node| world.inject(Fault::Crash { node }));
    world.run_for(60 * SECOND);
    nodes.into_iter().for_each(|node| world.inject(Fault::Restart { node }));
    world.run_for(SECOND);
    let (remaining, is_connected) = world.status(session).unwrap();
    assert!(remaining > SECOND && is_connected);
    world.run_for(remaining);
    assert_eq!(world.status(session), None);
}

#[test]
fn failover_in_an_idle_cluster_does_not_restart_a_timer() {
    let mut world = World::enabled(1);
    let timer = world.create(update(Update::Open { ttl: 100 * SECOND, client: None }));
    world.run_for(95 * SECOND);
    fail_over(&mut world);
    assert!(world.status(timer).unwrap().0 <= 5 * SECOND + IDLE_MAX);
}

#[test]
fn client_is_connected_while_it_polls() {
    let mut world = World::enabled(1);
    let session = world.create(open(60 * SECOND));
    let timer = world.create(update(Update::Open { ttl: 60 * SECOND, client: None }));
    world.run_for(SILENCE_MAX);
    assert_eq!([session, timer].map(|id| world.status(id).unwrap().1), [false, true]);
    let (cursor, _) = polled(world.ask(poll(None)));
    let pending = world.submit(poll(cursor));
    world.run_for(POLL_HOLD);
    assert!(world.responses.contains_key(&pending));
    assert!(world.status(session).unwrap().1);
    world.run_for(SILENCE_MAX);
    assert!(!world.status(session).unwrap().1);
}

#[test]
fn poll_returns_every_topic_or_reports_a_gap() {
    let mut world = World::enabled(1);
    let publish =
        |name, topics| update(Update::Write { writes: vec![record(name, 0, &[])], topics });
    let (start, _) = polled(world.ask(poll(None)));
    let pending = world.submit(poll(start));
    world.create(publish("a", vec![1]));
    let (cursor, topics) = polled(world.responses[&pending].clone().into_released().unwrap_err());
    assert_eq!(topics, Some(vec![1]));
    assert_eq!(world.ask(publish("a", vec![2])), RecordReply::Written(None));
    world.create(publish("b", vec![3; BACKLOG]));
    assert_eq!(polled(world.ask(poll(cursor))).1, Some(vec![3; BACKLOG]));
    assert_eq!(polled(world.ask(poll(start))).1, None);
    fail_over(&mut world);
    assert_eq!(polled(world.ask(poll(start))).1, None);
}

#[test]
fn topic_for_one_channel_reaches_only_its_clients() {
    let mut world = World::enabled(1);
    let (start, _) = polled(world.ask(poll(None)));
    let polls = [CLIENT, CLIENT + 1].map(|client| {
        world.submit(Extended::Extension(RecordRequest::Poll { client, cursor: start }))
    });
    let topics = vec![1, channel_marker(channel_of(CLIENT).unwrap())];
    world.create(update(Update::Write { writes: vec![record("a", 0, &[])], topics }));
    world.run_for(POLL_HOLD);
    let topics =
        polls.map(|id| polled(world.responses[&id].clone().into_released().unwrap_err()).1);
    assert_eq!(topics, [Some(vec![1]), Some(vec![])]);
}

#[test]
fn table_and_records_hand_a_lock_to_each_other() {
    for end in ["release", "close", "expiry"] {
        let mut world = World::enabled(1);
        let [session, next] = [SECOND, 60 * SECOND].map(|ttl| world.create(open(ttl)));
        let mut version = world.create(write(record("a", 0, &[session])));
        let waiter = world.submit(acquire("a", "old", 9 * SECOND).into());
        let namesake = world.submit(acquire("a", PROXY, SECOND).into());
        assert_eq!(world.table_response(namesake), Some(Err(Error::NotHolder)));
        for _ in 0..4 {
            world.run_for(SECOND / 2);
            assert_eq!(world.ask(update(Update::Renew(session))), RecordReply::Renewed(true));
        }
        assert_eq!(world.table_response(waiter), None);
        match end {
            "release" => version = world.create(write(record("a", version, &[]))),
            "close" => assert_eq!(world.ask(update(Update::Close(session))), RecordReply::Done),
            _ => world.run_for(SECOND),
        }
        let Some(Ok(Reply::Acquired(grant))) = world.table_response(waiter) else {
            panic!("no grant after the {end}")
        };
        assert!(grant.token.get() > version);
        let refusal = Refusal::HeldInTable { name: "a".into(), owner: "old".into() };
        assert_eq!(world.ask(write(record("a", version, &[next]))), RecordReply::Refused(refusal));
        world.run_for(grant.ttl);
        assert!(world.create(write(record("a", version, &[next]))) > grant.token.get());
    }
}

#[test]
fn requests_beyond_the_limits_have_no_effect() {
    let mut world = World::enabled(1);
    for (request, text) in [
        (write(record("", 0, &[])), "name must be between 1 and 1024, not 0"),
        (write(record(&"x".repeat(1_025), 0, &[])), "not 1025"),
        (update(Update::Write { writes: Vec::new(), topics: vec![1] }), "records in a write"),
        (
            write(RecordWrite { bytes: vec![0; UPDATE_MAX].into(), ..record("a", 0, &[]) }),
            "TooLarge",
        ),
        (open(Duration::ZERO), "TTL"),
        (open(Duration::MAX), "TTL"),
        (lookup(Lookup::Records(vec!["a".into(); 10_001])), "records in a read"),
        (lookup(Lookup::Names { after: "".into(), limit: 10_001 }), "names in a page"),
    ] {
        let id = world.submit(request);
        let response = format!("{:?}", world.responses[&id]);
        assert!(response.contains(text), "{response}");
    }
    assert_eq!(world.state().table.last_token().get(), 0);
}

#[test]
fn full_cluster_accepts_only_writes_that_do_not_grow() {
    let mut state = ServiceState::from(Config::default().table());
    let large = RecordWrite { bytes: vec![0; 1 << 20].into(), ..record("", 0, &[]) };
    for name in 0..128 {
        state.records.write(&RecordWrite { name: name.to_string().into(), ..large.clone() }, 1);
    }
    let check = |state: &ServiceState, name| {
        check_update(
            &Update::Write { writes: vec![record(name, 0, &[])], topics: Vec::new() },
            state,
        )
    };
    assert_matches!(check(&state, "new"), Err(Refusal::Full(_)));
    assert_eq!(check(&state, "0"), Ok(()));
    state.records.write(&record("0", 1, &[]), 2);
    assert_eq!(check(&state, "new"), Ok(()));
}
