//! Tests of many groups in one process. The groups have separate state and share resources.

use std::assert_matches;
use std::time::{Duration, Instant};

use cluster::many::{GroupId, Many, Tagged};
use cluster::sim::{Options, Sim};
use cluster::{Cluster as _, Fault, Members, Node as _, NodeId, Role};
use raft::{CallError, Config, Error, Group, GroupsBuilder, Handle, Raft, Request};

use crate::journal::Journal;
use crate::manual_cluster::gauge;
use crate::messages::{append, at};
use crate::sim_cluster::{SECOND, config, run_for};

pub(crate) type Node = Many<Raft<Journal>>;

const LIMIT: Duration = Duration::from_secs(20);

fn groups(nodes: usize, count: u32, config: Config<Journal>) -> GroupsBuilder<Journal> {
    let builder = Group::builder(Journal::default()).nodes(nodes);
    builder.config(|_| config).timeout(LIMIT).groups(GroupId::first(count))
}

fn sim(nodes: usize, groups: GroupsBuilder<Journal>) -> Sim<Node> {
    let members = Members::first(nodes).expect("non-empty");
    Sim::new(groups.configuration(), members, Options::seeded(1)).expect("valid")
}

pub(crate) fn of(sim: &Sim<Node>, node: NodeId, group: GroupId) -> Option<&Raft<Journal>> {
    sim.node(node).map(|node| node.group(group).expect("known group"))
}

/// Returns the group's leader with the highest term.
pub(crate) fn leader(sim: &Sim<Node>, group: GroupId) -> Option<NodeId> {
    let leads = |&id: &NodeId| of(sim, id, group).is_some_and(Raft::is_leader);
    let leaders = sim.members().iter().copied().filter(leads);
    leaders.max_by_key(|&id| of(sim, id, group).map(Raft::term))
}

/// Returns the sum of the gauge `name` over all nodes.
pub(crate) fn total(sim: &Sim<Node>, name: &str) -> u64 {
    sim.members().iter().map(|&id| gauge(sim.node(id).expect("up"), name)).sum()
}

/// Returns the number of network messages per heartbeat interval for 1000 idle three-node groups whose deadlines are
/// rounded to `tick`.
fn idle_cost(tick: Duration) -> u64 {
    let count = 1000;
    let builder = groups(3, count, config()).share(|config| config.with_tick(tick));
    let mut sim = sim(3, builder);
    run_for(&mut sim, 2 * SECOND);
    assert!(GroupId::first(count).all(|group| leader(&sim, group).is_some()));
    let (before, heartbeats) = (sim.messages().0, 10);
    let bundled_before = total(&sim, "messages bundled");
    run_for(&mut sim, heartbeats * Duration::from_millis(50));
    // Each group still exchanges two heartbeats and two replies per interval.
    let each = (total(&sim, "messages bundled") - bundled_before) / u64::from(heartbeats);
    assert!((3_900..4_100).contains(&each), "{each} group messages per heartbeat");
    (sim.messages().0 - before) / u64::from(heartbeats)
}

/// Without bundling there would be 4000 messages per interval: two heartbeats and two replies per group.
#[test]
fn thousand_idle_groups_send_few_messages() {
    // There are ten ticks per interval. On each tick, every node may send one bundle to every other node and receive
    // one reply.
    let shared = idle_cost(Duration::from_millis(5));
    assert!(shared <= 10 * 6 * 2 + 20, "{shared} messages per heartbeat");
    let apart = idle_cost(Duration::ZERO);
    assert!(apart > 10 * shared, "{apart} messages with unrounded deadlines");
}

/// `message_size` determines how many messages fit into one bundle.
#[test]
fn message_size_grows_with_the_number_of_entries() {
    let size = |count| {
        let list: Vec<_> = (1..=count).map(|value| (1, value)).collect();
        Raft::<Journal>::message_size(&append(1, at(0, 0), &list, 0))
    };
    let (empty, one, many) = (size(0), size(1), size(100));
    assert!(one >= empty + 8 && many - empty == 100 * (one - empty), "{empty}, {one}, {many}");
}

/// With nine groups on three nodes, each node leads three. After a crash, each affected group elects its next preferred
/// node.
#[test]
fn leaders_are_spread_over_the_nodes() {
    let mut sim = sim(3, groups(3, 9, config()));
    run_for(&mut sim, 2 * SECOND);
    for group in GroupId::first(9) {
        let preferred = sim.members()[group.get() as usize % 3];
        assert_eq!(leader(&sim, group), Some(preferred), "{group}");
    }
    let dead = sim.members()[0];
    sim.inject(&Fault::Crash { node: dead }).expect("accepted");
    run_for(&mut sim, 3 * SECOND);
    for group in GroupId::first(9) {
        let next = sim.members()[(group.get() as usize % 3).max(1)];
        assert_eq!(leader(&sim, group), Some(next), "{group}");
    }
}

/// A group that cannot commit accepts writes up to its pending limit and rejects the rest. The other groups keep
/// serving.
#[test]
fn stalled_group_does_not_block_other_groups() {
    let [one, two] = [1, 2].map(NodeId::new);
    let hung = GroupId::new(1);
    let builder = groups(5, 4, config()).config(|group, config| match group == hung {
        // n1 leads this group. With CheckQuorum disabled, it never steps down.
        true => config
            .with_voters([one, two])
            .with_rank(move |node| u32::from(node != one))
            .with_check_quorum(false)
            .with_pending_max(100),
        false => config,
    });
    let mut sim = sim(5, builder);
    run_for(&mut sim, 2 * SECOND);
    assert_eq!(leader(&sim, hung), Some(one));
    sim.inject(&Fault::Crash { node: two }).expect("accepted");
    run_for(&mut sim, 2 * SECOND);
    let mut refused = 0;
    for round in 0..50 {
        for value in 0..100 {
            let body = Request::Write(value);
            sim.submit(one, Tagged { group: hung, body });
        }
        let mut open: Vec<_> = GroupId::first(4)
            .filter(|&group| group != hung)
            .map(|group| {
                let leader = leader(&sim, group).expect("still serving");
                sim.submit(leader, Tagged { group, body: Request::Write(round) })
            })
            .collect();
        let until = sim.now() + Duration::from_millis(40);
        while let Some(completion) = sim.poll(until) {
            match completion.outcome.expect("up").expect("known group") {
                Ok(_) => open.retain(|&id| id != completion.request),
                Err(Error::Overloaded) => refused += 1,
                Err(other) => panic!("{other}"),
            }
        }
        assert!(open.is_empty(), "round {round}: {open:?} have no answer");
    }
    assert_eq!(refused, 50 * 100 - 100, "writes rejected by the stalled group");
}

/// The calls, sessions and reads of different groups are independent.
#[test]
fn each_group_has_an_independent_handle() {
    let groups = groups(3, 5, config()).start().expect("valid");
    assert!(groups.handle(GroupId::new(9)).is_none());
    let handles: Vec<Handle<Journal>> =
        groups.ids().map(|id| groups.handle(id).expect("present")).collect();
    let calls: Vec<_> =
        (0..200).map(|value| (value, handles[value as usize % 5].write(value))).collect();
    let mut places = [0; 5];
    for (value, call) in calls {
        call.wait().unwrap_or_else(|error| panic!("{value}: {error}"));
        places[value as usize % 5] += 1;
    }
    for (handle, count) in handles.iter().zip(places) {
        assert_eq!(handle.read(()).wait().unwrap().len(), count);
        let statuses = groups.members().iter().map(|&node| handle.status(node).wait());
        let roles: Vec<Role> = statuses.map(|it| it.expect("up").role).collect();
        assert!(roles.contains(&Role::Leader), "{roles:?}");
    }
    groups.shutdown();
    let over = handles[0].with_timeout(SECOND).write(1).wait();
    assert_matches!(over, Err(CallError::Unavailable { .. } | CallError::Unknown { .. }));
}

/// The groups on a node share one write-ahead log. Acknowledged writes survive restarts of one node and of all nodes.
#[test]
fn groups_with_a_directory_keep_their_data_across_restarts() {
    let directory = tempfile::TempDir::new().expect("a directory");
    let config = || {
        let patient = config().with_election_timeout(LIMIT / 40..=LIMIT / 20);
        patient.with_snapshot_every(16).with_keep_behind(4).with_lag_max(32)
    };
    for life in 0..3_u64 {
        let builder = Group::builder(Journal::default()).directory(directory.path());
        let builder = builder.config(|_| config()).timeout(LIMIT).groups(GroupId::first(4));
        let mut groups = builder.share(|config| config.with_spare(8)).start().expect("valid");
        for round in 0..30 {
            if round % 10 == 5 {
                let node = NodeId::new(1 + round % 3);
                groups.cluster().inject(&Fault::Crash { node }).expect("accepted");
                groups.cluster().inject(&Fault::Restart { node }).expect("accepted");
            }
            let handles = groups.ids().map(|id| groups.handle(id).expect("present"));
            // The first group is idle except for one write per cluster start.
            let handles: Vec<_> = handles.skip(usize::from(round > 0)).collect();
            let begun = Instant::now();
            let calls: Vec<_> = handles.iter().map(|handle| handle.write_sessionless(1)).collect();
            for (handle, call) in handles.iter().zip(calls) {
                match call.wait() {
                    Ok(_) => {}
                    // The leader crashed. A write in a session would have been resent automatically.
                    Err(CallError::Unknown { .. }) => drop(handle.write(1).wait()),
                    Err(error) => panic!("after {:?}: {error}", begun.elapsed()),
                }
            }
        }
        for (place, id) in groups.ids().enumerate() {
            let count =
                groups.handle(id).expect("present").read(()).wait().expect("call succeeds").len();
            let least = (life + 1) * if place == 0 { 1 } else { 30 };
            assert!(count as u64 >= least, "{id} holds {count} of {least}");
        }
    }
}
