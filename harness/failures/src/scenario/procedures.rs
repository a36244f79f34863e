//! Scenarios that execute operator procedures for `raft` and `dlock` while other faults occur.

use cluster::NodeId;

use super::moves::{Move, Split, Targets};
use super::templates::nodes;
use super::{Plan, Scenario};

/// "A lost machine" in `docs/operations.md`: start an empty node under the old id, then renew or readmit it.
pub(super) const RENEW_LOST_MACHINE: Scenario = nodes(
    "renew-lost-machine",
    "a machine is replaced and renewed while some nodes lag, others are down, and leaders crash midway",
    3,
    replace_machines,
)
.losing_disks()
.simulated_for(&["raft", "dlock"])
.beyond("with witnesses, the lost disk may have held the only copy of an entry")
.survived_by(&["raft", "raft-durable", "dlock"]);

fn replace_machines(plan: &mut Plan<'_>) {
    let mut ids: Vec<NodeId> = (1..).take(plan.nodes).map(NodeId::new).collect();
    plan.rng.shuffle(&mut ids);
    if plan.minority() == 0 {
        return;
    }
    // The last writes are on the lost disk and on the nodes that go down. The lagging nodes and the replacement are a
    // majority that lacks them, and must not serve.
    let (lagging, others) = ids.split_at(plan.minority());
    let (&lost, down) = others.split_first().expect("a majority is not empty");
    plan.at(6, Move::Split(Split::Groups(vec![lagging.to_vec(), others.to_vec()])));
    let crashes = down.iter().map(|&node| Move::Crash(Targets::Node(node)));
    let replacement =
        [Move::Wipe(Targets::Node(lost)), Move::Restart(Targets::Node(lost)), Move::Heal];
    plan.all_at(22, crashes.chain(replacement));
    plan.at(40, Move::Restart(Targets::All));
    for percent in [50, 72] {
        let effects = plan.rng.below(64) as u32;
        plan.at(percent, Move::CrashAfter { whom: Targets::Leader, effects });
        plan.at(percent + 11, Move::Restart(Targets::All));
    }
    // A majority keeps its disks even if the first machine has not been renewed yet.
    if plan.minority() > 1 {
        plan.at(66, Move::Wipe(Targets::Node(lagging[0])));
    }
}
