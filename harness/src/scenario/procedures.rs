//! Operator procedures for `raft` and `dlock`, carried out while other things go wrong.

use cluster::NodeId;

use super::catalogue::nodes;
use super::moves::{Move, Split, Targets};
use super::{Plan, Scenario};

/// "A lost machine" in `docs/operations.md`: start an empty node under the old id, then renew or readmit it.
pub(super) const RENEW_LOST_MACHINE: Scenario = nodes(
    "renew-lost-machine",
    "a machine is replaced and renewed while one node lags, one is down, and leaders die in the middle",
    3,
    replace_machines,
)
.renewing_disks()
.simulated_for(&["raft", "dlock"])
.beyond("with witnesses, the lost disk may have held the only copy of an entry")
.but_not_of(&["raft", "dlock"]);

fn replace_machines(plan: &mut Plan<'_>) {
    let mut ids: Vec<NodeId> = (1..).take(plan.nodes).map(NodeId::new).collect();
    plan.rng.shuffle(&mut ids);
    let [lost, lagging, down, ..] = ids[..] else { return };
    let others = ids.iter().copied().filter(|&node| node != lagging).collect();
    plan.at(6, Move::Split(Split::Groups(vec![vec![lagging], others])));
    plan.at(18, Move::Crash(Targets::Node(down)));
    plan.at(24, Move::Wipe(Targets::Node(lost)));
    plan.at(35, Move::Restart(Targets::Node(lost)));
    plan.at(42, Move::Heal);
    for percent in [50, 72] {
        let effects = plan.rng.below(64) as u32;
        plan.at(percent, Move::CrashAfter { whom: Targets::Leader, effects });
        plan.at(percent + 11, Move::Restart(Targets::All));
    }
    // A majority keeps its disks even if the first machine has not been renewed yet.
    if plan.minority() > 1 {
        plan.at(66, Move::Wipe(Targets::Node(ids[3])));
    }
}
