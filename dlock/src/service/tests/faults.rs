//! Random requests from both kinds of client, under crashes, pauses, partitions and lossy links.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::{Cluster, Extended, Fault, LinkFault, Node, NodeId, Rng, Timestamp};

use super::world::{SECOND, World, acquire, lookup, open, record, update, write};
use crate::Reply;
use crate::service::protocol::{
    Lookup, RecordReply, Refusal, ServiceRequest, ServiceResponse, Update,
};
use crate::service::state::ServiceState;

const TTL: Duration = Duration::from_millis(400);
const NAME: &str = "a";

/// The newest values that clients have received.
#[derive(Clone, Copy, Default)]
struct Known {
    token: u64,
    version: u64,
    session: u64,
}

/// Checks each response against the responses that arrived before its request was sent.
#[derive(Default)]
struct Checker {
    known: Known,
    replaced: BTreeSet<u64>,
    valid_until: BTreeMap<u64, Timestamp>,
    ended_at: BTreeMap<u64, Timestamp>,
    /// The kinds of outcome that have occurred.
    covered: BTreeSet<&'static str>,
}

impl Checker {
    fn check(
        &mut self,
        (sent, before): (Timestamp, Known),
        now: Timestamp,
        response: ServiceResponse,
    ) {
        let outcome = match response {
            Extended::Released(Ok(Reply::Acquired(grant))) => {
                self.issued(grant.token.get(), before);
                "grant"
            }
            Extended::Extension(RecordReply::Written(Some(version))) => {
                assert!(self.replaced.insert(before.version), "two writes replaced one version");
                self.issued(version, before);
                self.known.version = self.known.version.max(version);
                "write"
            }
            Extended::Extension(RecordReply::Records(records)) => {
                let version = records[0].as_ref().map_or(0, |record| record.0);
                assert!(version >= before.version, "a read missed an acknowledged write");
                self.known.version = self.known.version.max(version);
                "read"
            }
            Extended::Extension(RecordReply::Opened(id)) => {
                assert_eq!(self.valid_until.insert(id, sent + TTL), None, "an id was reused");
                self.known.session = id;
                "session"
            }
            Extended::Extension(RecordReply::Renewed(true)) => {
                let until = self.valid_until.get_mut(&before.session).unwrap();
                *until = (sent + TTL).max(*until);
                "renewal"
            }
            Extended::Extension(RecordReply::Renewed(false)) if before.session > 0 => {
                self.ended_at.entry(before.session).or_insert(now);
                "expiry"
            }
            Extended::Extension(RecordReply::Written(None)) => "conflict",
            Extended::Extension(RecordReply::Refused(Refusal::HeldInTable { .. })) => "exclusion",
            _ => return,
        };
        self.covered.insert(outcome);
        for (id, ended_at) in &self.ended_at {
            assert!(*ended_at >= self.valid_until[id], "a session ended early or was revived");
        }
    }

    fn issued(&mut self, token: u64, before: Known) {
        assert!(token > before.token, "a token did not increase");
        self.known.token = self.known.token.max(token);
    }
}

fn random_request(rng: &mut Rng, Known { version, session, .. }: Known) -> ServiceRequest {
    match rng.below(20) {
        0 => open(TTL),
        1 => acquire(NAME, &rng.next().to_string(), SECOND).into(),
        2..5 => update(Update::Renew(session)),
        5..7 => write(record(NAME, version, &[])),
        7..14 => write(record(NAME, version, &[session])),
        _ => lookup(Lookup::Records(vec![NAME.into()])),
    }
}

fn random_fault(rng: &mut Rng, world: &World, nodes: &[NodeId]) -> Fault {
    let node = *rng.pick(&[nodes, &world.leaders().repeat(3)].concat()).unwrap();
    let others = nodes.iter().copied().filter(|&other| other != node).collect();
    let (ppm, delay_max) = (100_000, SECOND / 10);
    match rng.below(6) {
        0 => Fault::Crash { node },
        1 => Fault::CrashAfter { node, effects: rng.below(40) as u32 },
        2 => Fault::Pause { node },
        3 => Fault::PowerLoss,
        4 => Fault::Partition { groups: vec![vec![node], others] },
        _ => {
            Fault::Links(LinkFault { loss_ppm: ppm, duplicate_ppm: ppm, delay_ppm: ppm, delay_max })
        }
    }
}

fn repair(world: &mut World, nodes: &[NodeId]) {
    let each = nodes.iter().flat_map(|&node| [Fault::Resume { node }, Fault::Restart { node }]);
    each.chain([Fault::Heal, Fault::Links(LinkFault::default())]).for_each(|it| world.inject(it));
}

/// Checks that each node would restart with its current state.
fn check_recovery(world: &World, nodes: &[NodeId]) {
    for (node, recovered) in
        nodes.iter().filter_map(|&id| world.sim.node(id).zip(world.sim.recovered(id)))
    {
        crate::invariants::service_recovers(node, recovered.unwrap()).unwrap();
    }
}

fn run(seed: u64) -> BTreeSet<&'static str> {
    let (mut world, mut rng) = (World::enabled(seed), Rng::from_seed(seed));
    let (mut checker, mut sent) = (Checker::default(), BTreeMap::new());
    let nodes = world.sim.members().to_vec();
    // In some runs, the last node misses so much of the log that it needs a snapshot.
    let returns_at = if seed.is_multiple_of(4) { 500 } else { 0 };
    world.inject(Fault::Crash { node: nodes[2] });
    for step in 0..600 {
        if step % 60 == 0 {
            check_recovery(&world, &nodes);
            world.inject(random_fault(&mut rng, &world, &nodes));
        } else if step % 60 == 35 {
            repair(&mut world, if step < returns_at { &nodes[..2] } else { &nodes });
        }
        let node = *rng.pick(&[&nodes[..], &world.leaders().repeat(9)].concat()).unwrap();
        let id = world.sim.submit(node, random_request(&mut rng, checker.known));
        sent.insert(id, (world.sim.now(), checker.known));
        let until = world.sim.now() + SECOND / 25 * rng.below(2) as u32;
        while let Some(completion) = world.poll(until) {
            let request = sent.remove(&completion.request).unwrap();
            if let Ok(response) = completion.outcome {
                checker.check(request, world.sim.now(), response);
            }
        }
    }
    world.run_for(5 * SECOND);
    assert!(sent.keys().all(|id| world.responses.contains_key(id)), "a request has no response");
    let ServiceState { table, sessions, proxies, .. } = world.state();
    assert_eq!((table.held_count(), sessions.len(), proxies.names().len()), (0, 0, 0));
    let gauges = nodes.iter().flat_map(|&id| world.sim.node(id).unwrap().gauges());
    let installs = gauges.filter(|&(name, count)| name == "snapshots installed" && count > 0);
    checker.covered.extend(installs.map(|_| "install"));
    checker.covered
}

#[test]
fn records_and_sessions_keep_their_guarantees_under_faults() {
    let run =
        |seed| std::panic::catch_unwind(|| run(seed)).unwrap_or_else(|_| panic!("seed {seed}"));
    let covered: BTreeSet<_> = (0..60).flat_map(run).collect();
    let expected = "conflict exclusion expiry grant install read renewal session write";
    assert_eq!(covered, expected.split(' ').collect());
}
