//! Tests of the settings, gauges and classifications that runtimes and operators rely on.

use cluster::{Access, Digest, Extended, Members, Node, Now, WallTime};
use raft::service::ServiceRequest;
use raft::{
    Change, Config, Error, LogIndex, Message, Raft, ReadLevel, Request, Service, Term, backup,
};

use crate::counter::{Command, Counter, Query};
use crate::journal::{HEAVY, Journal};
use crate::manual_cluster::{ManualCluster, n};
use crate::messages::{ack, append, at, entries, request_vote};
use crate::sim_cluster::{MILLI, SECOND, config};
use crate::tape::Tapes;

type Served = Service<Counter>;

#[test]
fn durable_machine_has_the_documented_defaults() {
    const MIB: usize = 1024 * 1024;
    let documented = config()
        .with_snapshot_every(20_000)
        .with_snapshot_bytes(16 * MIB as u64)
        .with_pending_bytes_max(16 * MIB)
        .with_inflight_bytes_max(16 * MIB)
        .with_kept_bytes_max(64 * MIB as u64)
        .with_chunk_bytes(MIB);
    let printed = format!("{:?}", Tapes::new(false).1);
    assert_eq!(printed, format!("{documented:?}"));
    assert!(printed.contains("snapshot_every: 20000"));
}

#[test]
fn settings_are_validated_at_the_start_and_after_the_member_list_changes() {
    let (new, members) = (Config::<Counter>::default, Members::first(3).unwrap());
    for (config, expected) in [
        (new().with_spare_interval(25 * MILLI), ["", ""]),
        (new().with_spare_interval(26 * MILLI), ["spare_interval"; 2]),
        (new().with_lease(0).with_stickiness(false), ["lease"; 2]),
        (new().with_lease(0).with_check_quorum(false), ["lease"; 2]),
        (new().with_lease(0).with_check_quorum(false).without_lease(), ["", ""]),
        (new().with_keep_behind(5).with_lag_max(4), ["lag_max"; 2]),
        (new().with_voters([n(4)]), ["voters", ""]),
        (new().trusting_disks(), ["", "voters"]),
        (new().trusting_disks().with_voters([n(1)]), ["", ""]),
        (Served::joining(new().trusting_disks()), ["", ""]),
    ] {
        let results = [Served::validate, Served::validate_changed].map(|it| it(&config, &members));
        assert_eq!(results.map(|it| it.err().map_or("", |it| it.field)), expected, "{config:?}");
    }
    let differs = |other| Served::settings(&other, &members) != Served::settings(&new(), &members);
    let others = [new().with_lease(0), new().with_voters([n(1)]), new().with_heartbeat(MILLI)];
    assert_eq!(others.map(differs), [true, true, false]);
}

#[test]
fn requests_and_responses_are_classified() {
    for (request, access) in [
        (Request::Read(Query::Count).into(), Access::Read),
        (Request::Write(Command::Increment).into(), Access::Write),
        (Served::handover_request().unwrap().0, Access::Admin),
        (Extended::Extension(ServiceRequest::Watch(LogIndex::ZERO)), Access::Read),
        (Extended::Extension(ServiceRequest::Backup(backup::Request::Begin)), Access::Admin),
    ] {
        assert_eq!(Served::access(&request), access, "{request:?}");
    }
    for (error, redirect, text) in [
        (Error::NotLeader { leader: None }, Some(None), "no leader is known"),
        (Error::NotLeader { leader: Some(n(2)) }, Some(Some(n(2))), "the leader is n2"),
        (Error::Transferring { to: n(3) }, Some(Some(n(3))), "to n3"),
        (Error::TooLarge { bytes: 9, limit: 8 }, None, "9 bytes exceeds the limit of 8"),
        (Error::TooLarge { bytes: usize::MAX, limit: 8 }, None, "could not be encoded"),
    ] {
        assert_eq!(Served::redirect(&Err(error).into()).map(|it| it.to), redirect);
        assert!(error.to_string().contains(text), "{error}");
    }
}

#[test]
fn message_size_is_the_payload_plus_a_small_overhead() {
    // Decodes a snapshot chunk of 16,384 bytes that follows `head`. All other fields are zero.
    let chunk = |head: &[u8]| [head, &[0x80, 0x80, 1], &[0; 16_386]].concat();
    let install = Message::Install(postcard::from_bytes(&chunk(&[0; 6])).unwrap());
    let part = Extended::Extension(postcard::from_bytes(&chunk(&[1, 0, 0, 0])).unwrap());
    let limits = Config::default().with_chunk_bytes(9 << 20).with_entries_max(2);
    for (size, payload) in [
        (Raft::<Journal>::message_size(&append(1, at(0, 0), &[(1, HEAVY); 2], 0)), 2 << 20),
        (Served::message_size(&install.into()), 16_384),
        (Served::message_size(&part), 16_384),
        (Served::message_max(&limits), 9 << 20),
    ] {
        assert!((payload + 1..payload + 512).contains(&size), "{size} for {payload}");
    }
}

#[test]
fn each_rejected_message_is_counted_once() {
    let lent =
        |list| Message::Lent { term: Term::new(1), prev: at(1, 1), entries: entries(1, list) };
    let mut cluster = ManualCluster::led(3, config());
    cluster.tick_alone(3, None);
    for (from, to, message, gauge) in [
        (2, 1, append(1, at(1, 1), &[], 0), "messages dropped"),
        (2, 1, ack(1, 2), "messages dropped"),
        (3, 2, append(1, at(1, 1), &[], 0), "messages dropped"),
        (1, 2, append(1, at(0, 0), &[(0, 5)], 0), "messages dropped"),
        (3, 2, request_vote(Term::LIMIT.get(), at(1, 1)), "messages dropped"),
        (2, 3, lent(&[(2, 5)]), "messages dropped"),
        (1, 2, append(1, at(1, 2), &[], 0), "appends refused"),
        (3, 2, request_vote(2, at(1, 1)), "candidates ignored"),
    ] {
        let before = cluster.gauge(to, gauge);
        cluster.inject(from, to, message.clone());
        assert_eq!(cluster.gauge(to, gauge), before + 1, "{message:?}");
    }
    for (count, list) in [(2, &[(1, 5); 2][..]), (5, &[(1, 5); 5])] {
        cluster.inject(2, 3, lent(list));
        assert_eq!(cluster.gauge(3, "entries borrowed"), count);
    }
}

#[test]
fn accessors_report_the_lease_the_timer_and_unlisted_nodes() {
    let mut cluster = ManualCluster::led(3, config().with_lease(500_000));
    cluster.heartbeats(1, &[1, 2, 3], 1);
    let after =
        |millis| Now { monotonic: cluster.clock() + MILLI * millis, wall: WallTime::default() };
    let left = [0, 99, 100].map(|millis| cluster.node(1).lease_left(after(millis)));
    assert_eq!(left, [Some(100 * MILLI), Some(MILLI), None]);
    let timers = [1, 2].map(|id| cluster.node(id).election_deadline());
    assert_eq!(timers, [None, Some(cluster.deadline(2))]);
    cluster.reconfigure(1, Change::Demote(n(3)), &[1, 2, 3], "voters=(1 2) learners=(3)");
    let mut node = cluster.node(1).clone();
    assert_eq!((node.configured_at().get(), node.problem()), (2, None));
    node.set_members(&Members::first(2).unwrap());
    let gauges = ["voters", "learners", "unlisted nodes", "campaigns", "entries held"];
    assert_eq!(gauges.map(|name| node.status().gauge(name)), [2, 1, 1, 1, 2]);
    assert!(node.problem().unwrap().starts_with("n3 is in the configuration"));
    cluster.tick_after(1, SECOND);
    assert_eq!(cluster.gauge(1, "abdications"), 1);
}

#[test]
fn reads_in_every_stage_count_towards_the_limit() {
    for id in [1, 2] {
        let mut cluster = ManualCluster::led(3, config().with_pending_max(5));
        let mut reads = vec![cluster.read_at(id, ReadLevel::Follower)];
        if id == 2 {
            // The follower learns the read index, but lacks the entry.
            cluster.write(1, 7);
            cluster.deliver_all(|it| it.to != 2 || matches!(it.message, Message::ReadFrom { .. }));
        }
        reads.extend((0..5).map(|_| cluster.read_at(id, ReadLevel::Follower)));
        cluster.assert_failed(reads.pop().unwrap(), Error::Overloaded);
        reads.into_iter().for_each(|read| cluster.assert_pending(read));
    }
}

#[test]
fn entries_behave_like_a_list() {
    let all = entries(0, &[(1, 5); 300]);
    let list = Vec::from_iter(all.iter().cloned());
    for count in [0, 1, 127, 128, 129, 299, 300] {
        let (rest, model) = (all.clone().skip(count), &list[count..]);
        assert_eq!((rest.first(), rest.last()), (model.first(), model.last()));
        assert_eq!((rest.is_empty(), rest == all), (model.is_empty(), count == 0));
        assert_eq!(format!("{rest:?}"), format!("{model:?}"));
        assert_eq!(Digest::of(&rest), Digest::of(&model));
    }
}

#[test]
fn values_print_as_documented() {
    let id = raft::SnapshotId { position: at(3, 7), bytes: 120, digest: 0 };
    let (boot, chunk) = (raft::BootId { boot: 3, nonce: 9 }, raft::Chunk::from(vec![1, 2]));
    assert_eq!(format!("{id:?} {boot:?} {chunk:?}"), "i7@t3+120 b3 2 bytes");
    let (request, reply) = (Request::<Journal>::Write(1), raft::Reply::<Journal>::Closed);
    let completed = raft::Completed::<Journal>::Restored { upto: id.position.index };
    assert_eq!(
        format!("{request:?} {reply:?} {completed:?}"),
        "Write(1) Closed Restored { upto: i7 }"
    );
    let builder = raft::Groups::builder(Journal::default()).name("orders").groups([]);
    assert!(format!("{builder:?}").contains("orders"));
}

#[test]
fn each_group_prefers_its_own_member_and_then_the_following_members() {
    let builder = raft::Groups::builder(Journal::default()).groups(raft::GroupId::first(6));
    let _ = builder.config(|group, config| {
        let (cluster, mut order) = (ManualCluster::new(3, config), [1, 2, 3]);
        order.rotate_left(group.get() as usize % 3);
        let waits = order.map(|id| cluster.deadline(id).since(cluster.clock()).as_millis() / 150);
        assert_eq!(waits, [1, 2, 3], "{group}");
        Config::default()
    });
}
