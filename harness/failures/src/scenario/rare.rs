//! Scenarios that target states which random fault mixes rarely reach.

use std::ops::RangeInclusive;

use cluster::{LinkFault, NodeId};

use super::moves::{Move, Split, Targets};
use super::templates::{FORGETS_PROMISES, SURVIVE_WIPES, nodes, voters};
use super::{Plan, Scenario, swarm};

const EVERY_PATTERN: &[&str] = &["bully", "raft", "dlock", "quorum"];

pub(super) const SLOW_HANDOVERS: Scenario = nodes(
    "slow-handovers",
    "leaders hand over several times per second, over slow links and while they cannot receive",
    1,
    |plan| {
        let delay_ppm = plan.rng.within(20_000..=400_000) as u32;
        let delay_max = plan.millis(100..=900);
        plan.links(LinkFault { delay_ppm, delay_max, ..LinkFault::default() });
        let mut at = plan.span / 20;
        while at < plan.span * 9 / 10 {
            plan.exactly(at, Move::Split(Split::LeaderDeaf));
            at += plan.millis(80..=150);
            plan.exactly(at.min(plan.span), Move::Heal);
            at += plan.millis(60..=200);
        }
    },
)
.handing_over()
.simulated_for(&["bully", "raft", "dlock"]);

pub(super) const LATE_REPLIES: Scenario = nodes(
    "late-replies",
    "one node restarts repeatedly, and receives replies to its earlier incarnations",
    4,
    |plan| outrun_messages(plan, Move::Crash, 50..=400),
)
.asking_natively()
.drawing_settings()
.simulated_for(EVERY_PATTERN);

pub(super) const REQUEST_BATCHES: Scenario = nodes(
    "request-batches",
    "all nodes stall repeatedly, and then handle the waiting requests in batches",
    4,
    |plan| {
        for turn in 1..=12 {
            let at = plan.span * turn / 14;
            plan.exactly(at, Move::Pause(Targets::All));
            let at = at + plan.span * (25 + plan.rng.below(20) as u32) / 1_000;
            plan.exactly(at, Move::Resume(Targets::All));
        }
    },
)
.simulated_for(EVERY_PATTERN);

pub(super) const HIGHEST_HALF_CUT: Scenario = nodes(
    "highest-half-cut",
    "for a long time, the highest node reaches the second highest but no majority",
    1,
    |plan| {
        let ids = (1..).take(plan.nodes).map(NodeId::new);
        let mut hidden: Vec<NodeId> = ids.collect();
        let highest = hidden.split_off(plan.nodes - 1);
        hidden.pop();
        if !hidden.is_empty() {
            plan.at(5, Move::Split(Split::Groups(vec![highest, hidden])));
        }
    },
)
.lasting()
.simulated_for(&["bully"]);

pub(super) const TIMED_FAULTS: Scenario = nodes(
    "timed-faults",
    "clients use all features, and faults strike just as rare kinds of message arrive",
    1,
    provoke,
)
.striking_steps()
.asking_natively()
.drawing_settings()
.simulated_for(EVERY_PATTERN);

pub(super) const MEMBERSHIP_TIMED: Scenario = voters(
    "membership-timed",
    "voters change while clients use all features, and faults strike in the middle of the changes",
    1,
    provoke,
)
.striking_steps()
.asking_natively()
.drawing_settings()
.simulated_for(EVERY_PATTERN);

pub(super) const REPEATED_WIPES: Scenario = nodes(
    "repeated-wipes",
    "one node loses its disk repeatedly, while messages of its earlier disks are in flight and timed faults strike",
    2,
    |plan| wipe_repeatedly(plan, 3),
)
.losing_disks()
.striking_steps()
.asking_natively()
.drawing_settings()
.simulated_for(EVERY_PATTERN)
.beyond(FORGETS_PROMISES)
.survived_by(SURVIVE_WIPES);

pub(super) const MEMBERSHIP_WIPES: Scenario = voters(
    "membership-repeated-wipes",
    "voters change while one node loses its disk repeatedly and timed faults strike",
    2,
    // The operator may have removed a voter, and a majority of the rest must keep their disks.
    |plan| wipe_repeatedly(plan, 4),
)
.losing_disks()
.striking_steps()
.asking_natively()
.drawing_settings()
.simulated_for(EVERY_PATTERN)
.beyond(FORGETS_PROMISES)
.survived_by(SURVIVE_WIPES);

fn wipe_repeatedly(plan: &mut Plan<'_>, nodes_min: usize) {
    if plan.nodes >= nodes_min {
        outrun_messages(plan, Move::Wipe, 100..=1_500);
        swarm::hardware(plan);
    }
}

/// Causes the rare messages of elections and catch-ups. The run adds the timed faults.
fn provoke(plan: &mut Plan<'_>) {
    if plan.rng.chance(500_000) {
        let (delay_ppm, delay_max) = (100_000, plan.millis(1..=200));
        plan.links(LinkFault { delay_ppm, delay_max, ..LinkFault::default() });
    }
    plan.at(15, Move::Crash(Targets::Leader));
    plan.at(35, Move::Restart(Targets::All));
    swarm::hardware(plan);
}

/// Stops one node with `stop` and restarts it, faster than some messages travel. It then runs for `up_millis`.
fn outrun_messages(plan: &mut Plan<'_>, stop: fn(Targets) -> Move, up_millis: RangeInclusive<u64>) {
    let delay_max = plan.millis(300..=1_000);
    let (delay_ppm, duplicate_ppm) = (250_000, 250_000);
    plan.links(LinkFault { delay_ppm, delay_max, duplicate_ppm, ..LinkFault::default() });
    let node = Targets::Node(any_node(plan));
    let mut at = plan.span / 5;
    while at < plan.span * 9 / 10 {
        plan.exactly(at, stop(node));
        at += plan.millis(1..=10);
        plan.exactly(at, Move::Restart(node));
        at += plan.millis(up_millis.clone());
    }
}

fn any_node(plan: &mut Plan<'_>) -> NodeId {
    NodeId::new(1 + plan.rng.index(plan.nodes) as u32)
}
