//! The scenarios of the suite that apply to backends, as sequences of faults and expected events.

use std::time::Duration;

use cluster::{Fault, NodeId};
use failures::checkers::guarantee::Guarantee::{self, Availability, DeadlockFreedom};
use failures::scenario::Scenario;

use crate::catalogue::Topology;
use crate::network::node;
use crate::run::{Run, Step, clients, new_lock};
use crate::worker::{Behavior, TTL};

/// The client that holds a lock when a fault occurs.
const HOLDER: NodeId = node(0);
/// The other clients. The first tries to take the holder's lock.
const OTHERS: [NodeId; 2] = [node(1), node(2)];
/// The duration of a fault whose effect is that nothing happens. Every short lease expires in this time.
const OUTAGE: Duration = TTL.saturating_mul(2);

/// A group of scenarios, which forms a column of the table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Group {
    Holder,
    Outage,
    Failover,
}

pub(crate) struct Script {
    pub(crate) scenario: &'static str,
    pub(crate) group: Group,
    pub(crate) needs_servers: bool,
    pub(crate) cuts_clients: bool,
    /// The guarantees that a run must violate unless they are claimed. Otherwise its faults have missed their target.
    pub(crate) refutes: &'static [Guarantee],
    pub(crate) steps: fn(&mut Run<'_>) -> Step,
}

impl Script {
    const fn new(scenario: &'static str, group: Group, steps: fn(&mut Run<'_>) -> Step) -> Self {
        let refutes: &[_] = match group {
            Group::Failover => &[Guarantee::LeaseExclusion, Guarantee::FencedMutualExclusion],
            Group::Holder | Group::Outage => &[],
        };
        Self { scenario, group, needs_servers: true, cuts_clients: false, refutes, steps }
    }

    const fn cutting_clients(self) -> Self {
        Self { cuts_clients: true, ..self }
    }

    const fn even_without_servers(self) -> Self {
        Self { needs_servers: false, ..self }
    }
}

pub(crate) const SCRIPTS: [Script; 7] = [
    Script::new("power-loss", Group::Outage, crash_everything).even_without_servers(),
    Script::new("pause-resume", Group::Outage, pause_leader),
    Script {
        refutes: &[Guarantee::MutualExclusion],
        ..Script::new("lock-holder-pause", Group::Holder, pause_holder).even_without_servers()
    },
    Script::new("lock-holder-crash", Group::Holder, crash_holder).even_without_servers(),
    Script::new("majority-partition", Group::Holder, isolate_holder).cutting_clients(),
    Script::new("leader-crash", Group::Failover, crash_leader),
    Script::new("minority-partition", Group::Failover, isolate_leader).cutting_clients(),
];

/// Returns the scenarios that apply to backends.
pub fn scenarios() -> Vec<Scenario> {
    let named = |it: &Script| Scenario::named(it.scenario).expect("the suite has this scenario");
    SCRIPTS.iter().map(named).collect()
}

fn pause_holder(run: &mut Run<'_>) -> Step {
    displace_holder(run, Fault::Pause { node: HOLDER }, Fault::Resume { node: HOLDER })
}

fn crash_holder(run: &mut Run<'_>) -> Step {
    displace_holder(run, Fault::Crash { node: HOLDER }, Fault::Restart { node: HOLDER })
}

fn isolate_holder(run: &mut Run<'_>) -> Step {
    displace_holder(run, partition(&run.members(), &[HOLDER]), Fault::Heal)
}

/// The lock of a failed holder must pass to a waiter, and the holder must learn of its loss.
fn displace_holder(run: &mut Run<'_>, fault: Fault, repair: Fault) -> Step {
    let holder = hold(run, Behavior::Keep)?;
    let waiter = run.spawn(OTHERS[0], run.workers[holder].lock, Behavior::Keep);
    // Renewals must keep the waiter out for longer than one lease.
    run.advance(TTL + TTL / 3, |_| false);
    run.inject(fault)?;
    run.expect(DeadlockFreedom, "the lock of a failed holder", |it| it[waiter].held.is_some())?;
    let successor = run.workers[waiter].held.map(|hold| hold.token);
    run.await_progress(&OTHERS)?;
    run.inject(repair)?;
    run.expect(Guarantee::LeaseExclusion, "the holder to notice its loss", |it| {
        it[holder].held.is_none_or(|hold| Some(hold.token) > successor)
    })
}

fn crash_everything(run: &mut Run<'_>) -> Step {
    let pinned = hold(run, Behavior::Pin)?;
    let hosts =
        if run.topology == Topology::Serverless { clients().to_vec() } else { run.servers() };
    // A standby crashes first and restarts last, so that it is not promoted.
    hosts.iter().rev().try_for_each(|&node| run.inject(Fault::Crash { node }))?;
    hosts.iter().try_for_each(|&node| run.inject(Fault::Restart { node }))?;
    challenge(run, &[pinned])
}

fn pause_leader(run: &mut Run<'_>) -> Step {
    let (pinned, node) = (hold(run, Behavior::Pin)?, run.leader()?);
    run.inject(Fault::Pause { node })?;
    run.advance(OUTAGE, |_| false);
    if run.topology == Topology::Majority {
        run.await_progress(&clients())?;
    }
    run.inject(Fault::Resume { node })?;
    challenge(run, &[pinned])
}

/// The leader stops replicating, receives a request, and crashes.
fn crash_leader(run: &mut Run<'_>) -> Step {
    let (early, node) = (hold(run, Behavior::Pin)?, run.leader()?);
    run.inject(partition(&run.servers(), &[node]))?;
    let late = request_unreplicated(run)?;
    // A running holder could notice a lost lock before another client takes it.
    run.inject(Fault::Pause { node: HOLDER })?;
    run.inject(Fault::Crash { node })?;
    // A relay would deliver the writes that it holds, so the links heal only after the promotion.
    run.inject(Fault::Heal)?;
    challenge(run, &[early, late])?;
    run.inject(Fault::Resume { node: HOLDER })?;
    run.await_progress(&clients())?;
    // A deposed primary would accept writes, so it stays down.
    if run.topology.has_standby() { Ok(()) } else { run.inject(Fault::Restart { node }) }
}

/// The leader keeps running for one client, while the other clients use its successor.
fn isolate_leader(run: &mut Run<'_>) -> Step {
    let early = hold(run, Behavior::Pin)?;
    // The deposed leader must not renew this lease while its successor lets it expire.
    let (renewing, node) = (hold(run, Behavior::Keep)?, run.leader()?);
    let waiter = run.spawn(OTHERS[1], run.workers[renewing].lock, Behavior::Keep);
    run.inject(partition(&run.members(), &[node, HOLDER]))?;
    let late = request_unreplicated(run)?;
    if run.topology == Topology::ProxiedMajority {
        run.inject(Fault::Heal)?;
    } else {
        run.expect(DeadlockFreedom, "the lock of an isolated holder", |it| it[waiter].grants > 0)?;
    }
    challenge(run, &[early, late])?;
    run.await_progress(&OTHERS)?;
    if run.topology.has_standby() {
        run.inject(Fault::Crash { node })?;
    }
    run.inject(Fault::Heal)
}

/// Separates `minority` from the rest of `hosts`.
fn partition(hosts: &[NodeId], minority: &[NodeId]) -> Fault {
    let (minority, rest) = hosts.iter().partition(|it| minority.contains(it));
    Fault::Partition { groups: vec![minority, rest] }
}

/// Acquires a new lock, and returns the worker that holds it.
fn hold(run: &mut Run<'_>, behavior: Behavior) -> Step<usize> {
    let worker = run.spawn(HOLDER, new_lock(), behavior);
    run.expect(Availability, "a free lock", |it| it[worker].held.is_some())?;
    Ok(worker)
}

/// Requests a new lock while the leader cannot replicate. Only an asynchronous primary is expected to grant it.
fn request_unreplicated(run: &mut Run<'_>) -> Step<usize> {
    if run.topology.is_asynchronous() {
        return hold(run, Behavior::Pin);
    }
    let worker = run.spawn(HOLDER, new_lock(), Behavior::Pin);
    run.advance(OUTAGE, |it| it[worker].held.is_some());
    Ok(worker)
}

/// Requests the locks of `holders` from another client, until the engine grants or refuses each.
fn challenge(run: &mut Run<'_>, holders: &[usize]) -> Step {
    for &holder in holders {
        let rival = run.spawn(OTHERS[0], run.workers[holder].lock, Behavior::Pin);
        run.expect(Availability, "a reply about a held lock", |it| {
            it[rival].grants + it[rival].refusals > 0
        })?;
    }
    Ok(())
}
