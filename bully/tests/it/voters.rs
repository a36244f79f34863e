//! Tests of changing the voters. The failure suite has drills with random faults.

use std::assert_matches;
use std::time::Duration;

use bully::VoterRequest::{Add, Remove};
use bully::{Config, Elector, Reconfigurable, ReconfigurableConfig, VoterReply, VoterRequest};
use cluster::sim::{Options, Sim};
use cluster::testing::Machine;
use cluster::{
    Cluster, Effect, Effects, Epoch, Extended, Fault, Input, Members, Node, NodeId, RequestId,
    encoding,
};

const STEP: Duration = Duration::from_millis(20);

fn n(number: u32) -> NodeId {
    NodeId::new(number)
}

/// Returns the configuration in which n1 to n3 are the initial voters.
fn config() -> ReconfigurableConfig {
    ReconfigurableConfig::new(Config::default().with_preemption(false), Members::first(3).unwrap())
}

fn five<N: Node<Config = ReconfigurableConfig>>() -> Sim<N> {
    let mut sim = Sim::new(config(), Members::first(5).unwrap(), Options::seeded(1)).unwrap();
    pass(&mut sim, 100);
    sim
}

fn pass<N: Node>(sim: &mut Sim<N>, steps: u32) {
    let until = sim.now() + STEP * steps;
    while sim.poll(until).is_some() {}
}

fn leaders<N: Node>(sim: &Sim<N>) -> Vec<u32> {
    (1..=5).filter(|&id| sim.peek(n(id)).leads()).collect()
}

/// Sends `request` to the nodes in turn, and returns the first reply other than `Pending`.
fn ask<N, Q, P>(sim: &mut Sim<N>, request: VoterRequest) -> VoterReply
where
    N: Node<
            Request = Extended<bully::Request, Extended<Q, VoterRequest>>,
            Response = Extended<bully::Response, Extended<P, VoterReply>>,
        >,
{
    let attempt = |id| {
        pass(sim, 1);
        sim.submit(n(id), request.into_request());
        let response = sim.poll(sim.now() + STEP)?.outcome.ok()?;
        VoterReply::from_response(response).filter(|it| *it != VoterReply::Pending)
    };
    (1..=5).cycle().take(500).find_map(attempt).expect("a final reply")
}

#[track_caller]
fn voters(reply: VoterReply) -> Vec<u32> {
    let VoterReply::Voters { voters, .. } = reply else { panic!("{reply:?}") };
    voters.into_iter().map(NodeId::get).collect()
}

#[test]
fn leader_keeps_its_epoch_while_other_voters_are_added_and_removed() {
    let mut sim = five::<Reconfigurable>();
    let before = sim.peek(n(3));
    assert!(before.leads());
    assert_eq!(voters(ask(&mut sim, Remove(n(1)))), [2, 3]);
    assert_eq!(voters(ask(&mut sim, Remove(n(2)))), [3]);
    assert_eq!(ask(&mut sim, Remove(n(3))), VoterReply::InvalidCount);
    assert_eq!(voters(ask(&mut sim, Add(n(4)))), [3, 4]);
    assert_eq!(sim.peek(n(3)), before);
    assert_eq!(voters(ask(&mut sim, Remove(n(3)))), [4]);
    assert_eq!(leaders(&sim), [4]);
}

#[test]
fn change_that_needs_a_stopped_node_is_refused_and_leaves_the_released_records() {
    let mut sim = five::<Reconfigurable>();
    for node in [n(1), n(4)] {
        sim.inject(&Fault::Crash { node }).unwrap();
    }
    pass(&mut sim, 50);
    assert_eq!(ask(&mut sim, Add(n(4))), VoterReply::Unreachable(vec![n(1), n(4)]));
    assert_eq!(ask(&mut sim, Remove(n(2))), VoterReply::Unreachable(vec![n(1)]));
    assert_eq!(voters(ask(&mut sim, Remove(n(9)))), [1, 2, 3]);
    assert_matches!(sim.durable(n(3)), [.., Extended::Released(_)]);
}

#[test]
fn change_that_needs_a_node_is_refused_directly_after_its_crash() {
    for (node, change) in [(n(1), Remove(n(2))), (n(4), Add(n(4)))] {
        let mut sim = five::<Reconfigurable>();
        voters(ask(&mut sim, Add(n(5))));
        voters(ask(&mut sim, Remove(n(5))));
        pass(&mut sim, 100);
        sim.inject(&Fault::Crash { node }).unwrap();
        assert_eq!(ask(&mut sim, change), VoterReply::Unreachable(vec![node]));
        pass(&mut sim, 100);
        assert_eq!(leaders(&sim), [3]);
    }
}

/// Sends `request` to the leader n3 once.
fn ask_once(sim: &mut Sim<Reconfigurable>, request: VoterRequest) -> VoterReply {
    sim.submit(n(3), request.into_request());
    let response = sim.poll(sim.now() + STEP).unwrap().outcome.unwrap();
    VoterReply::from_response(response).unwrap()
}

#[test]
fn abandoned_change_does_not_hide_a_later_crash() {
    let mut sim = five::<Reconfigurable>();
    assert_eq!(ask_once(&mut sim, Add(n(4))), VoterReply::Pending);
    pass(&mut sim, 100);
    sim.inject(&Fault::Crash { node: n(1) }).unwrap();
    assert_eq!(ask(&mut sim, Remove(n(2))), VoterReply::Unreachable(vec![n(1)]));
    pass(&mut sim, 100);
    assert_eq!(leaders(&sim), [3]);
}

#[test]
fn change_completes_for_a_caller_who_polls_slowly() {
    let mut sim = five::<Reconfigurable>();
    let mut poll = |_| {
        pass(&mut sim, 100);
        ask_once(&mut sim, Add(n(4)))
    };
    let reply = (0..4).map(&mut poll).find(|it| *it != VoterReply::Pending);
    assert_eq!(voters(reply.expect("a final reply")), [1, 2, 3, 4]);
}

#[test]
fn majority_of_the_initial_voters_elects_no_leader_after_its_removal() {
    let mut sim = five::<Reconfigurable>();
    sim.inject(&Fault::Crash { node: n(1) }).unwrap();
    voters(ask(&mut sim, Add(n(4))));
    voters(ask(&mut sim, Add(n(5))));
    sim.inject(&Fault::Crash { node: n(2) }).unwrap();
    voters(ask(&mut sim, Remove(n(1))));
    assert_eq!(voters(ask(&mut sim, Remove(n(2)))), [3, 4, 5]);
    let groups = vec![vec![n(1), n(2)], vec![n(3), n(4), n(5)]];
    sim.inject(&Fault::Partition { groups }).unwrap();
    for node in [n(1), n(2)] {
        sim.inject(&Fault::Restart { node }).unwrap();
    }
    pass(&mut sim, 200);
    assert_eq!(leaders(&sim), [3]);
}

#[test]
fn electors_without_candidates_lead_only_for_the_change() {
    let mut sim = five::<Reconfigurable<Elector>>();
    assert!(leaders(&sim).is_empty());
    assert_eq!(voters(ask(&mut sim, Add(n(4)))), [1, 2, 3, 4]);
    assert_eq!(voters(ask(&mut sim, Remove(n(4)))), [1, 2, 3]);
    pass(&mut sim, 100);
    assert!(leaders(&sim).is_empty());
}

#[test]
fn node_on_a_replaced_disk_recovers_the_voters_and_waits_for_every_listed_node() {
    let mut sim = five::<Reconfigurable>();
    voters(ask(&mut sim, Add(n(4))));
    let (all, now) = (Members::first(5).unwrap(), sim.clock(n(1)));
    for (running, problem) in [(4, Some("{n5}")), (5, None)] {
        let boot = |id| {
            // Compaction may leave only the last record.
            let last = sim.durable(n(id)).last().filter(|_| id != 1).cloned();
            let mut machine = Machine::<Reconfigurable>::with_disk(Vec::from_iter(last));
            machine.boot(&config(), (n(id), &all), now, id.into()).unwrap();
            machine
        };
        let mut machines: Vec<_> = (1..=running).map(boot).collect();
        machines[0].node_mut().unwrap().on_disk_replaced(now, &mut Effects::new());
        for from in (0..machines.len()).cycle().take(50) {
            let mut effects = Vec::new();
            machines[from].sync(now, usize::MAX);
            machines[from].flush(now, &mut effects);
            for effect in effects {
                if let Effect::Send { to, message: body, .. } = effect
                    && let Some(machine) = machines.get_mut(to.get() as usize - 1)
                {
                    machine.handle(now, Input::Message { from: all.as_slice()[from], body });
                }
            }
        }
        let node = machines[0].node().unwrap();
        assert_eq!(node.voters(), Some(&Members::first(4).unwrap()));
        match problem {
            Some(awaited) => assert!(node.problem().unwrap().contains(awaited)),
            None => assert_eq!(node.core().promised(), sim.node(n(3)).unwrap().core().promised()),
        }
    }
}

/// A node of an emptied cluster can pass on its set, whose epoch the new cluster has not reached.
#[test]
fn leader_outlasts_its_leads_before_it_adopts_the_voters_of_an_earlier_cluster() {
    let (mut clock, mut machine) =
        (five::<Reconfigurable>(), Machine::<Reconfigurable>::with_disk(vec![]));
    let (sole, both) = (Members::first(1).unwrap(), Members::first(2).unwrap());
    let config = ReconfigurableConfig::new(Config::default(), sole);
    machine.boot(&config, (n(1), &both), clock.clock(n(1)), 1).unwrap();
    // Passes `input`, lets `steps` pass, and returns the epoch in which the node is elected.
    let mut run = |input, steps| {
        let mut effects = Vec::new();
        machine.handle(clock.clock(n(1)), input);
        for _ in 0..steps {
            machine.sync(clock.clock(n(1)), usize::MAX);
            machine.flush(clock.clock(n(1)), &mut effects);
            pass(&mut clock, 1);
            machine.handle(clock.clock(n(1)), Input::Timer);
        }
        machine.node().unwrap().core().elected_epoch().map(Epoch::get)
    };
    let earlier = || {
        let (stamp, mut bytes) = ((25_u64, 1_u64), Vec::new());
        encoding::encode(&(stamp, vec![n(1)], None::<()>), &mut bytes).unwrap();
        Input::Message { from: n(2), body: Extended::Extension(encoding::read(&bytes).unwrap()) }
    };
    assert_eq!(run(Input::Timer, 200), Some(1));
    let lead = Input::Request { id: RequestId::new(0, 1), body: bully::Request::Lead.into() };
    assert_eq!(run(lead, 1), Some(1));
    assert_eq!(run(earlier(), 1), Some(1));
    assert_eq!(run(Input::Timer, 200), Some(2));
    assert_eq!(run(earlier(), 200), Some(26));
}
