//! Tests of rolling upgrades, and of changes to the machines of a running cluster.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::mpsc::{Receiver, TryRecvError, channel};

use linearizability::{Limits, Operation, Register, RegisterOp, Verdict, check};
use testkit::{Authority, Fleet, eventually, has_roster, previous_release};

use crate::processes::Redis;

const RAFT: &str = env!("CARGO_BIN_EXE_raft");

/// The state that the clients share.
#[derive(Default)]
struct Load {
    clock: AtomicU64,
    /// The number of acknowledged writes through each node.
    writes: [AtomicU64; 5],
}

impl Load {
    /// Waits until each of `nodes` has served several more writes.
    #[track_caller]
    fn served_by(&self, nodes: impl IntoIterator<Item = u16>) {
        for id in nodes {
            let writes = || self.writes[usize::from(id) - 1].load(SeqCst);
            let goal = writes() + 5;
            eventually(&format!("n{id} serves no writes"), || (writes() >= goal).then_some(()));
        }
    }
}

/// Reads and writes one key through the nodes in turn until `stop` disconnects, and returns the history.
fn client(
    process: u64,
    fronts: [SocketAddr; 5],
    load: &Load,
    stop: &Receiver<()>,
) -> Vec<Operation<RegisterOp<u64>>> {
    let mut history = Vec::new();
    for place in
        (0..fronts.len()).cycle().take_while(|_| stop.try_recv() == Err(TryRecvError::Empty))
    {
        let Some(mut redis) = Redis::connect(fronts[place]) else {
            continue;
        };
        let tick = || load.clock.fetch_add(1, SeqCst);
        for _ in 0..5 {
            let call = tick();
            let reply = redis.ask(&["SET", "key", &call.to_string()]);
            let ret = (reply.as_deref() == Some("+OK")).then(tick);
            history.push(Operation { process, op: RegisterOp::Write(call), call, ret });
            if ret.is_none() {
                break;
            }
            load.writes[place].fetch_add(1, SeqCst);
            let call = tick();
            let Some(value) = redis.ask(&["GET", "key"]).filter(|it| !it.starts_with('-')) else {
                break;
            };
            history.push(Operation {
                process,
                op: RegisterOp::Read(value.parse().ok()),
                call,
                ret: Some(tick()),
            });
        }
    }
    history
}

fn start(fleet: &mut Fleet, program: &Path, id: u16, options: &str) {
    let redis = fleet.front(id);
    fleet.start(program, id, &format!("--redis {redis} --snapshot-every 50 {options}"));
}

/// Starts three nodes of `program`, runs `procedure` under load, and checks the history.
fn under_load(program: &Path, procedure: impl FnOnce(&mut Fleet, &Load)) {
    let (mut fleet, load) = (Fleet::reserve(), Arc::<Load>::default());
    (1..=3).for_each(|id| start(&mut fleet, program, id, ""));
    let fronts = [1, 2, 3, 4, 5].map(|host| fleet.front(host));
    let (stops, clients): (Vec<_>, Vec<_>) = (1..=3)
        .map(|process| {
            let (load, (sender, stop)) = (Arc::clone(&load), channel());
            (sender, std::thread::spawn(move || client(process, fronts, &load, &stop)))
        })
        .unzip();
    load.served_by(1..=3);
    procedure(&mut fleet, &load);
    drop(stops);
    let history = Vec::from_iter(clients.into_iter().flat_map(|it| it.join().unwrap()));
    assert!(history.iter().any(|it| matches!(it.op, RegisterOp::Read(Some(_)))));
    assert_eq!(check(&Register::default(), &history, Limits::default()), Verdict::Holds);
}

/// Without the previous release, the test skips only the upgrade.
#[test]
fn cluster_is_upgraded_grows_and_shrinks_under_load_starting_from_the_previous_release() {
    let (old, new) = (previous_release("raft"), Path::new(RAFT));
    let lacks_roster = old.as_deref().is_some_and(|old| !has_roster(old));
    under_load(old.as_deref().unwrap_or(new), |fleet, load| {
        let add = format!("members add 4={}", fleet.address(4));
        for id in (1..=3).filter(|_| old.is_some()) {
            if lacks_roster {
                fleet.until(new, &add, 1, |said| said.contains("runs an earlier release"));
            }
            start(fleet, new, id, "");
            load.served_by(1..=3);
        }
        start(fleet, new, 4, &format!("--nodes {}", fleet.nodes(4)));
        fleet.run(new, &add);
        start(fleet, new, 5, &fleet.join(5));
        let status = format!("status --nodes {}", fleet.address(5));
        fleet.until(new, &status, 0, |said| said.matches("voter").count() == 5);
        fleet.run(new, "transfer --to 5");
        load.served_by(1..=5);
        for id in [1, 2] {
            fleet.run(new, &format!("members forget {id}"));
            fleet.stop(id);
            load.served_by(3..=5);
        }
        fleet.until(new, "status", 0, |said| said.lines().count() == 4);
        // The new nodes form a majority only if both vote and the removed nodes do not.
        fleet.stop(3);
        load.served_by(4..=5);
    });
}

#[test]
fn upgrade_is_rolled_back_to_the_previous_release_under_load_with_mixed_leaders_and_clients() {
    let (Some(old), new) = (previous_release("raft"), Path::new(RAFT)) else { return };
    under_load(&old, |fleet, load| {
        for (program, other) in [(new, &*old), (&*old, new)] {
            for id in 1..=3 {
                start(fleet, program, id, "");
                fleet.run(other, &format!("transfer --to {id}"));
                load.served_by(1..=3);
            }
        }
    });
}

#[test]
fn lost_machine_is_replaced_at_another_address_by_joining() {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(RAFT));
    (1..=3).for_each(|id| fleet.start(new, id, ""));
    fleet.until(new, "status", 0, |said| said.matches("voter").count() == 3);
    fleet.stop(2);
    std::fs::remove_dir_all(fleet.data(2)).expect("it exists");
    fleet.run(new, &format!("members move 2={}", fleet.address(4)));
    fleet.start(new, 2, &fleet.join(4));
    fleet.until(new, "status", 0, |said| said.matches("voter").count() == 3);
    eventually("the join does not end", || (!fleet.data(2).join("joining").exists()).then_some(()));
}

#[test]
fn node_that_joined_at_its_listed_address_moves_by_advertising_another() {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(RAFT));
    // Only a voter that the others can reach becomes the leader.
    let lead = |fleet: &Fleet, id| fleet.until(new, &format!("transfer --to {id}"), 0, |_| true);
    (1..=3).for_each(|id| fleet.start(new, id, ""));
    lead(&fleet, 1);
    fleet.stop(2);
    std::fs::remove_dir_all(fleet.data(2)).expect("it exists");
    fleet.start(new, 2, &format!("--join {} --nodes {}", fleet.address(1), fleet.nodes(1)));
    lead(&fleet, 2);
    lead(&fleet, 1);
    fleet.stop(2);
    fleet.run(new, &format!("members move 2={}", fleet.address(4)));
    fleet.start(new, 2, &fleet.join(4));
    lead(&fleet, 2);
}

/// Only one of the three other listed nodes runs, so the roster cannot change.
#[test]
fn forget_reports_a_node_that_was_removed_but_is_still_listed() {
    let (mut fleet, new) = (Fleet::reserve(), Path::new(RAFT));
    let options = format!("--nodes {} --voters 1,2", fleet.nodes(4));
    (1..=2).for_each(|id| fleet.start(new, id, &options));
    fleet.until(new, "members --timeout 1s forget 2", 74, |said| {
        said.contains("n2 was removed but is still listed") && !said.contains("nothing was done")
    });
    fleet.start(new, 3, &options);
    fleet.run(new, "members forget 2");
}

#[test]
fn command_without_its_role_exits_with_77_and_names_the_role_in_this_and_the_previous_release() {
    let (mut fleet, new, authority) = (Fleet::reserve(), Path::new(RAFT), Authority::new());
    let [node, ann, ops, eve] = ["n1.tests", "ann", "ops", "eve"].map(|name| {
        authority.sign(name, name, 4000);
        let (own, ca) = (authority.path(name), authority.path("ca.pem"));
        let (own, ca, nodes) = (own.display(), ca.display(), fleet.nodes(1));
        format!("--nodes {nodes} --tls-cert {own}.pem --tls-key {own}.key --tls-ca {ca}")
    });
    fleet.start(new, 1, &format!("{node} --readers bob,ann --admins ops"));
    let lacks = |role| move |said: &str| said.contains(&format!("lacks the role `{role}`"));
    for program in previous_release("raft").as_deref().into_iter().chain([new]) {
        fleet.run(program, &format!("status {ann}"));
        fleet.run(program, &format!("members {ops} voters 1"));
        fleet.until(program, &format!("members {ann} voters 1"), 77, lacks("admin"));
    }
    fleet.until(new, &format!("status {eve}"), 77, lacks("read"));
    fleet.until(new, &format!("members {ann} add 2={}", fleet.address(2)), 77, lacks("admin"));
    assert_eq!(fleet.run(new, &format!("status {ann}")).lines().count(), 2);
}
