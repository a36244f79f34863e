//! Swarm testing: each seed selects its own subset of fault kinds, with its own rates and sizes.

use std::time::Duration;

use cluster::{DiskFault, LinkFault};

use crate::implementation::World;
use crate::scenario::moves::{Move, Split, Targets};

use super::Plan;

/// Schedules several overlapping faults, which leave a majority intact most of the time.
pub(super) fn draw(plan: &mut Plan<'_>) {
    if plan.rng.chance(500_000) {
        let bad = LinkFault {
            loss_ppm: plan.rng.below(200_000) as u32,
            duplicate_ppm: plan.rng.below(100_000) as u32,
            delay_ppm: plan.rng.below(200_000) as u32,
            delay_max: plan.millis(1..=150),
        };
        plan.links(bad);
    }
    hardware(plan);
    mixture(plan, &[15, 30, 45, 60, 75, 90]);
    // Always crash one leader and pause another, in addition to the random faults.
    plan.at(20, Move::Crash(Targets::Leader));
    plan.at(50, Move::Restart(Targets::All));
    plan.at(65, Move::Pause(Targets::Leader));
    plan.at(80, Move::Resume(Targets::All));
}

/// Gives some runs skewed clocks, and some slow disks that may tear writes.
pub(super) fn hardware(plan: &mut Plan<'_>) {
    // Real processes read the system clock, which cannot be skewed.
    if plan.rng.chance(300_000) && plan.world != World::Net {
        let jump_max = Duration::from_secs(1);
        plan.at(15, Move::SkewClocks { drift_ppm_max: 40_000, jump_max });
    }
    if plan.world == World::Sim && plan.rng.chance(400_000) {
        let slow = plan.millis(0..=50);
        let torn = plan.rng.chance(500_000);
        let disk = DiskFault { slow, torn, ..DiskFault::default() };
        plan.at(12, Move::Disk { whom: Targets::All, disk });
    }
}

/// Selects a random subset of fault kinds, and schedules a random fault or repair at each of `percents`.
pub(super) fn mixture(plan: &mut Plan<'_>, percents: &[u32]) {
    let mut kinds = kinds(plan);
    plan.rng.shuffle(&mut kinds);
    let count = 3 + plan.rng.index(kinds.len() - 2);
    kinds.truncate(count);
    for &percent in percents {
        let what = match plan.rng.below(10) {
            0 => Move::Restart(Targets::All),
            1 => Move::Resume(Targets::All),
            2 => Move::Heal,
            _ => kinds[plan.rng.index(kinds.len())].clone(),
        };
        plan.at(percent, what);
    }
    if plan.datacentres.len() > 1 {
        lose_datacentre(plan);
    }
}

/// Crashes and restarts a whole datacentre, or cuts it off from one or all of the other datacentres.
fn lose_datacentre(plan: &mut Plan<'_>) {
    let mut datacentres = plan.datacentres.clone();
    plan.rng.shuffle(&mut datacentres);
    let lost = datacentres.remove(0);
    let each = |what: fn(Targets) -> Move| lost.iter().map(move |&node| what(Targets::Node(node)));
    let others = match plan.rng.below(3) {
        0 => {
            plan.all_at(25, each(Move::Crash));
            plan.all_at(70, each(Move::Restart));
            return;
        }
        1 => datacentres.concat(),
        _ => datacentres.remove(0),
    };
    plan.at(25, Move::Split(Split::Groups(vec![lost, others])));
    plan.at(70, Move::Heal);
}

fn kinds(plan: &mut Plan<'_>) -> Vec<Move> {
    let mut kinds = vec![
        Move::Crash(Targets::Leader),
        Move::Crash(Targets::Any(1)),
        Move::Pause(Targets::Leader),
        Move::Pause(Targets::Any(1)),
        Move::PowerLoss,
        Move::Split(Split::LeaderAnd(plan.minority() / 2)),
        Move::Split(Split::Followers(plan.minority())),
        Move::Split(Split::Halves),
        Move::Split(Split::Ring),
        Move::Split(Split::Bridge),
        Move::Split(Split::Chain),
        Move::Split(Split::Pair),
        Move::Split(Split::LeaderDeaf),
        Move::Split(Split::LeaderMute),
        Move::CrashClient { holding: false },
        Move::PauseClient { holding: false, pause: plan.millis(50..=1_000) },
    ];
    if plan.world == World::Sim {
        let disk = DiskFault::default();
        kinds.extend([
            Move::CrashAfter { whom: Targets::Leader, effects: plan.rng.below(24) as u32 },
            Move::CrashAfter { whom: Targets::Any(1), effects: plan.rng.below(24) as u32 },
            Move::Disk { whom: Targets::Leader, disk: DiskFault { stalled: true, ..disk } },
            Move::Disk { whom: Targets::Any(1), disk: DiskFault { full: true, ..disk } },
            Move::Disk {
                whom: Targets::Leader,
                disk: DiskFault { slow: plan.millis(10..=200), ..disk },
            },
            Move::Disk { whom: Targets::All, disk },
        ]);
    }
    kinds
}
