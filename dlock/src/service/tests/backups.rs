//! The limits of exports, the roles of requests, and the state after a restore.

use std::assert_matches;
use std::time::{Duration, SystemTime};

use cluster::{Access, Boot, Effects, Extended, Members, Node, NodeId};
use raft::backup::{self, Reader, Restore, Source};
use raft::{LogIndex, StateMachine};

use super::world::{SECOND, World, acquire, enable, lookup, open, record, write};
use crate::service::protocol::{Lookup, RecordReply, Update};
use crate::service::state::{ServiceCommand, ServiceState};
use crate::{Action, Config, Error, Outcome, ServiceNode};

const NOW: u64 = 1_800_000_000;

fn ask(world: &mut World, request: backup::Request) -> backup::Reply {
    let reply = world.ask(ServiceNode::backup_request(request));
    ServiceNode::backup_reply(Extended::Extension(reply)).unwrap()
}

fn unix_time(seconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
}

/// Backs up `world`, and returns the state of the node that restores the backup at `NOW`.
fn restored(world: &mut World) -> ServiceState {
    let mut file = Vec::new();
    backup::download(|request| Ok(ask(world, request)), &mut file).unwrap();
    let (config, members, id) = (Config::default(), Members::first(1).unwrap(), NodeId::new(1));
    let (restore, backup) =
        (Restore::new(1, unix_time(NOW)), Reader::new(&file[..], "dlock").unwrap());
    let records = ServiceNode::restore_first(&restore, &config, &members, id, backup).unwrap();
    let boot = Boot { id, members, now: world.sim.clock(id), seed: 1, records };
    ServiceNode::boot(&config, boot, &mut Effects::default()).unwrap().core.raft.machine().clone()
}

#[test]
fn exports_are_limited_and_expire_without_progress() {
    use backup::{Reply, Request};

    let mut world = World::new(1);
    let [used, idle, closed, _] = [(); 4].map(|()| match ask(&mut world, Request::Begin) {
        Reply::Begun { export, .. } => export,
        reply => panic!("{reply:?}"),
    });
    assert_matches!(ask(&mut world, Request::Begin), Reply::Refused(_));
    assert_eq!(ask(&mut world, Request::Close { export: closed }), Reply::Closed);
    assert_matches!(ask(&mut world, Request::Begin), Reply::Begun { .. });
    let read = |export, offset| Request::Read { export, offset };
    assert_matches!(ask(&mut world, read(used, u64::MAX)), Reply::Refused(_));
    for _ in 0..2 {
        world.run_for(31 * SECOND);
        assert_matches!(ask(&mut world, read(used, 0)), Reply::Data(_));
    }
    assert_eq!(ask(&mut world, read(idle, 0)), Reply::Gone);
}

#[test]
fn restored_lease_lasts_one_ttl_and_cannot_be_renewed() {
    let mut world = World::new(1);
    for owner in ["holder", "waiter"] {
        world.submit(acquire("a", owner, 9 * SECOND).into());
    }
    let token = world.state().table.last_token();
    let mut table = restored(&mut world).table;
    let lock = table.info(&"a".into(), table.time()).unwrap();
    assert_eq!((lock.remaining, lock.waiters), (lock.ttl, 0));
    assert_ne!(
        lock.owner.as_str(),
        "holder",
        "the holder could extend the lease by acquiring it again"
    );
    let renew = Action::Renew { resource: lock.resource, owner: lock.owner, token, ttl: SECOND };
    let outcome = table.apply_action(table.time(), &renew).outcome;
    assert_matches!(outcome, Outcome::Answer(Err(Error::StaleToken { .. })));
}

#[test]
fn restored_session_excludes_both_kinds_of_client_for_one_ttl_and_cannot_be_renewed() {
    let mut world = World::enabled(1);
    let session = world.create(open(5 * SECOND));
    let version = world.create(write(record("a", 0, &[session])));
    world.submit(acquire("a", "waiter", 9 * SECOND).into());
    let (mut state, name) = (restored(&mut world), "a".into());
    let at = state.table.time();
    assert_eq!(state.held_until(&name), Some(at.after(5 * SECOND)));
    assert_eq!(state.table.info(&name, at).unwrap().remaining, 5 * SECOND);
    let mut apply = |update| {
        let command = ServiceCommand { at, action: Extended::Extension(update) };
        state.apply(LogIndex::ZERO, &command).reply.unwrap()
    };
    assert_eq!(apply(Update::Renew(session)), RecordReply::Renewed(false));
    let written =
        apply(Update::Write { writes: vec![record("a", version, &[])], topics: Vec::new() });
    assert!(
        matches!(written, RecordReply::Written(Some(it)) if it > NOW * 1_000_000),
        "{written:?}"
    );
    assert!(!state.table.is_locked(&name));
}

#[test]
fn tokens_are_not_derived_from_an_evidently_wrong_clock() {
    let mut table = World::new(1).state().table.clone();
    assert!(table.skip_tokens(unix_time(86_400)).is_err());
    table.skip_tokens(unix_time(NOW)).unwrap();
    for seconds in [NOW - 1, NOW, 5_000_000_000_000] {
        assert_eq!(table.skip_tokens(unix_time(seconds)).unwrap_err().field, "clock");
    }
    assert_eq!(table.last_token().get(), NOW * 1_000_000);
}

#[test]
fn readers_can_connect_and_only_admins_can_back_up() {
    for (request, access) in [
        (enable(&[]), Access::Read),
        (lookup(Lookup::Sessions(Vec::new())), Access::Read),
        (enable(&[1]), Access::Write),
        (open(SECOND), Access::Write),
        (ServiceNode::backup_request(backup::Request::Begin), Access::Admin),
    ] {
        assert_eq!(ServiceNode::access(&request), access, "{request:?}");
    }
}
