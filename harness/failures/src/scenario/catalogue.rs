//! The scenarios of the suite.

use std::time::Duration;

use cluster::{ClockFault, Damage, DiskFault, LinkFault};

use super::moves::{Move, Split, Targets};
use super::templates::{FORGETS_PROMISES, SURVIVE_WIPES, locks, nodes, voters};
use super::{Plan, Scenario, procedures, rare, swarm};
use crate::implementation::World;

/// All scenarios of the suite.
pub const ALL: &[Scenario] = &[
    nodes("steady", "nothing goes wrong", 0, |_| {}),
    nodes("leader-crash", "the leader crashes and restarts", 1, |plan| {
        plan.at(20, Move::Crash(Targets::Leader));
        plan.at(70, Move::Restart(Targets::All));
    }),
    nodes("crash-cascade", "successive leaders crash, then all restart", 2, |plan| {
        for turn in 0..plan.minority() {
            let percent = 15 + 60 * turn / plan.minority();
            plan.at(u32::try_from(percent).unwrap_or(75), Move::Crash(Targets::Leader));
        }
        plan.at(85, Move::Restart(Targets::All));
    }),
    nodes(
        "crash-mid-batch",
        "nodes crash between two effects, such as after a write but before a message",
        1,
        |plan| {
            for turn in 0..6 {
                let targets = if turn % 2 == 0 { Targets::Leader } else { Targets::Any(1) };
                let effects = plan.rng.below(16) as u32;
                plan.at(10 + 14 * turn, Move::CrashAfter { whom: targets, effects });
                plan.at(18 + 14 * turn, Move::Restart(Targets::All));
            }
        },
    ),
    nodes("pause-resume", "the leader pauses past every timeout, then resumes", 1, |plan| {
        plan.at(20, Move::Pause(Targets::Leader));
        plan.at(70, Move::Resume(Targets::All));
    }),
    nodes("minority-partition", "the leader is cut off with a minority", 1, |plan| {
        let mates = plan.rng.index(plan.minority().max(1));
        plan.split(Split::LeaderAnd(mates));
    }),
    nodes("majority-partition", "a minority is cut off from the leader", 1, |plan| {
        let count = 1 + plan.rng.index(plan.minority().max(1));
        plan.split(Split::Followers(count));
    }),
    nodes("halves-partition", "the cluster is split into two halves", 1, |plan| {
        plan.split(Split::Halves);
    }),
    nodes("ring-partition", "every node reaches a different majority", 1, |plan| {
        plan.split(Split::Ring);
    }),
    nodes("bridge-partition", "two halves are connected through one node only", 1, |plan| {
        plan.split(Split::Bridge);
    }),
    nodes("one-way-partition", "the leader can only send, or can only receive", 1, |plan| {
        let deaf = plan.rng.chance(500_000);
        plan.split(if deaf { Split::LeaderDeaf } else { Split::LeaderMute });
    }),
    nodes("flapping-links", "the leader is repeatedly cut off and reconnected", 5, |plan| {
        for turn in 0..8 {
            plan.at(8 + 10 * turn, Move::Split(Split::LeaderAnd(0)));
            plan.at(13 + 10 * turn, Move::Heal);
        }
    }),
    nodes("blind-pair", "two mutually unreachable nodes both run for leader", 2, |plan| {
        for turn in 0..4 {
            plan.at(8 + 22 * turn, Move::Split(Split::Pair));
            plan.at(12 + 22 * turn, Move::Crash(Targets::Leader));
            plan.at(20 + 22 * turn, Move::Restart(Targets::All));
            plan.at(24 + 22 * turn, Move::Heal);
        }
    }),
    nodes(
        "slow-links",
        "messages arrive late, some after the leader that sent them is gone",
        3,
        |plan| {
            let delay_max = plan.millis(300..=1_000);
            let delay_ppm = plan.rng.within(80_000..=350_000) as u32;
            plan.links(LinkFault { delay_ppm, delay_max, ..LinkFault::default() });
            for turn in 0..6 {
                let split = match plan.rng.below(6) {
                    0 => Split::LeaderDeaf,
                    1 => Split::LeaderMute,
                    2 => Split::Pair,
                    _ => Split::LeaderAnd(0),
                };
                plan.at(18 + 13 * turn, Move::Split(split));
                plan.at(25 + 13 * turn, Move::Heal);
            }
        },
    ),
    nodes(
        "drifting-partition",
        "the leader is cut off, with its clock 4 % slow and the other clocks 4 % fast",
        3,
        |plan| {
            let clock = |drift_ppm| ClockFault { drift_ppm, jump_nanos: 0 };
            for turn in 0..4 {
                let percent = 6 + 22 * turn;
                let (slow, fast) = (clock(-40_000), clock(40_000));
                plan.at(percent, Move::Clock { whom: Targets::Followers, clock: fast });
                plan.at(percent, Move::Clock { whom: Targets::Leader, clock: slow });
                plan.at(percent + 8, Move::Split(Split::LeaderAnd(0)));
                plan.at(percent + 16, Move::Heal);
            }
        },
    ),
    nodes(
        "heal-then-crash",
        "a deposed leader rejoins with uncommitted writes, and its successor crashes",
        6,
        |plan| {
            for turn in 0..3 {
                let percent = 6 + 30 * turn;
                let mates = plan.rng.index(plan.minority().max(1));
                plan.at(percent, Move::Split(Split::LeaderAnd(mates)));
                plan.at(percent + 14, Move::Heal);
                plan.then(1..=80, Move::Crash(Targets::Leader));
                plan.at(percent + 25, Move::Restart(Targets::All));
            }
        },
    ),
    nodes(
        "slow-voters",
        "most disks are slow, the leader crashes, and power fails during the next election",
        8,
        |plan| {
            let disk = DiskFault { slow: plan.millis(150..=400), ..DiskFault::default() };
            for turn in 0..4 {
                let percent = 6 + 23 * turn;
                plan.at(percent, Move::Disk { whom: Targets::Any(plan.majority()), disk });
                plan.at(percent + 5, Move::Crash(Targets::Leader));
                plan.then(150..=700, Move::PowerLoss);
                plan.then(1..=50, Move::Restart(Targets::All));
                let sound = DiskFault::default();
                plan.at(percent + 18, Move::Disk { whom: Targets::All, disk: sound });
            }
        },
    ),
    nodes(
        "voters-restart",
        "the leader is cut off while all other nodes crash and restart",
        3,
        |plan| {
            for turn in 0..3 {
                let percent = 10 + 28 * turn;
                plan.at(percent, Move::Split(Split::LeaderAnd(0)));
                let cut = plan.steps.last().map_or(Duration::ZERO, |step| step.at);
                let mut after = |low, high, what| {
                    let at = cut + plan.millis(low..=high);
                    plan.exactly(at, what);
                };
                after(1, 20, Move::Crash(Targets::Followers));
                after(21, 60, Move::Restart(Targets::All));
                plan.at(percent + 18, Move::Heal);
            }
        },
    ),
    nodes(
        "restart-storm",
        "disks are slow, and nodes crash and restart many times per second",
        8,
        |plan| {
            let disk = DiskFault { slow: plan.millis(10..=150), ..DiskFault::default() };
            plan.at(5, Move::Disk { whom: Targets::All, disk });
            let mut at = plan.span / 10;
            while at < plan.span * 9 / 10 {
                let targets =
                    if plan.rng.chance(400_000) { Targets::Leader } else { Targets::Any(1) };
                plan.exactly(at, Move::Crash(targets));
                at += plan.millis(1..=60);
                plan.exactly(at, Move::Restart(Targets::All));
                at += plan.millis(10..=400);
            }
        },
    ),
    nodes("quorum-lost", "a majority crashes and restarts", 2, |plan| {
        plan.at(20, Move::Crash(Targets::Any(plan.majority())));
        plan.at(65, Move::Restart(Targets::All));
    }),
    nodes("lossy-network", "10 % to 33 % of messages are lost", 1, |plan| {
        let loss_ppm = plan.rng.within(100_000..=330_000) as u32;
        plan.links(LinkFault { loss_ppm, ..LinkFault::default() });
    }),
    nodes(
        "duplicating-network",
        "one message in three is duplicated, and the duplicate is delayed",
        1,
        |plan| {
            let delay_max = plan.millis(1..=300);
            let duplicate_ppm = 330_000;
            plan.links(LinkFault { duplicate_ppm, delay_max, ..LinkFault::default() });
        },
    ),
    nodes("reordering-network", "one message in three is overtaken by later ones", 1, |plan| {
        let delay_max = plan.millis(1..=100);
        plan.links(LinkFault { delay_ppm: 330_000, delay_max, ..LinkFault::default() });
    }),
    nodes("clock-skew", "clocks drift by up to 4 % and wall clocks jump by up to 5 s", 5, |plan| {
        for percent in [10, 40, 70] {
            let (drift_ppm_max, jump_max) = (40_000, Duration::from_secs(5));
            plan.at(percent, Move::SkewClocks { drift_ppm_max, jump_max });
        }
    }),
    nodes(
        "power-loss",
        "all nodes repeatedly lose power and their unsynced writes, then restart",
        4,
        |plan| {
            let slow = plan.millis(0..=40);
            let disk = DiskFault { slow, ..DiskFault::default() };
            // The `net` world cannot slow down a disk.
            if plan.world != World::Net {
                plan.at(5, Move::Disk { whom: Targets::All, disk });
            }
            for turn in 0..4 {
                plan.outage(20 + 20 * turn, 26 + 20 * turn);
            }
        },
    ),
    nodes(
        "torn-write",
        "power fails during writes and leaves partial records on disk",
        3,
        |plan| {
            let slow = plan.millis(5..=60);
            let disk = DiskFault { slow, torn: true, ..DiskFault::default() };
            plan.at(5, Move::Disk { whom: Targets::All, disk });
            for turn in 0..3 {
                plan.outage(25 + 25 * turn, 33 + 25 * turn);
            }
        },
    ),
    nodes("slow-disk", "the leader's disk takes up to a quarter of a second to sync", 1, |plan| {
        let disk = DiskFault { slow: plan.millis(20..=250), ..DiskFault::default() };
        plan.at(15, Move::Disk { whom: Targets::Leader, disk });
        plan.at(75, Move::Disk { whom: Targets::All, disk: DiskFault::default() });
    }),
    nodes("stalled-disk", "the leader's disk hangs while its network still works", 1, |plan| {
        let disk = DiskFault { stalled: true, ..DiskFault::default() };
        plan.at(20, Move::Disk { whom: Targets::Leader, disk });
        plan.at(70, Move::Disk { whom: Targets::All, disk: DiskFault::default() });
    }),
    nodes("full-disk", "the leader's disk fills up, then space is freed", 1, |plan| {
        let disk = DiskFault { full: true, ..DiskFault::default() };
        plan.at(20, Move::Disk { whom: Targets::Leader, disk });
        plan.at(40, Move::Restart(Targets::All));
        plan.at(65, Move::Disk { whom: Targets::All, disk: DiskFault::default() });
        plan.at(75, Move::Restart(Targets::All));
    }),
    nodes("disk-rot", "a minority of disks is corrupted, which must be detected", 3, |plan| {
        let count = 1 + plan.rng.index(plan.minority().max(1));
        let first = if plan.rng.chance(500_000) { 0 } else { 980_000 };
        rot(plan, count, first..=999_999);
    }),
    nodes("majority-rot", "most disks are corrupted: answers must stay correct", 4, |plan| {
        rot(plan, plan.majority(), 0..=999_999);
    }),
    nodes(
        "last-record-rot",
        "a node's last record is corrupted, as if it had never been written",
        1,
        |plan| {
            rot(plan, 1, 1_000_000..=1_000_000);
        },
    )
    .beyond("a log cannot distinguish a corrupted last record from an unfinished write"),
    nodes("wiped-node", "a minority of nodes restarts with empty disks", 1, |plan| {
        let turns = plan.minority() as u32;
        for turn in 0..turns {
            plan.at(20 + 60 * turn / turns, Move::Wipe(Targets::Any(1)));
            plan.at(22 + 60 * turn / turns, Move::Restart(Targets::All));
        }
    })
    .beyond(FORGETS_PROMISES)
    .survived_by(SURVIVE_WIPES),
    nodes("node-recovery", "a node is down for a long time, then catches up", 1, |plan| {
        plan.at(10, Move::Crash(Targets::Any(1)));
        plan.at(85, Move::Restart(Targets::All));
    }),
    nodes(
        "laggard",
        "a follower is cut off and falls behind, and the leader crashes during the catch-up",
        3,
        |plan| {
            for turn in 0..2 {
                let percent = 6 + 46 * turn;
                plan.at(percent, Move::Split(Split::Followers(1)));
                plan.at(percent + 28, Move::Heal);
                plan.then(1..=120, Move::Crash(Targets::Leader));
                plan.at(percent + 40, Move::Restart(Targets::All));
            }
        },
    ),
    nodes(
        "shortened-logs",
        "nodes crash right after log compaction, and receive old messages after the restart",
        1,
        |plan| {
            let delay_max = plan.millis(100..=1_000);
            let (delay_ppm, duplicate_ppm) = (100_000, 100_000);
            let bad = LinkFault { delay_ppm, delay_max, duplicate_ppm, ..LinkFault::default() };
            plan.links(bad);
            for turn in 0..3 {
                plan.at(20 + 25 * turn, Move::Split(Split::LeaderAnd(0)));
                plan.at(27 + 25 * turn, Move::Heal);
            }
        },
    )
    .restarting_shortened(),
    nodes("rolling-restart", "nodes are restarted, one at a time", 3, |plan| {
        for turn in 0..4 {
            plan.at(10 + 22 * turn, Move::Crash(Targets::Any(1)));
            plan.at(20 + 22 * turn, Move::Restart(Targets::All));
        }
    }),
    nodes("permanent-faults", "faults persist, and the healthy nodes must serve", 2, |plan| {
        swarm::mixture(plan, &[12, 24, 36, 48, 60, 72, 84]);
        plan.at(90, Move::Crash(Targets::Leader));
        plan.at(95, Move::Split(Split::Ring));
    })
    .core_first(),
    nodes(
        "swarm",
        "a random mix of crashes, pauses, partitions, and link, disk and clock faults",
        2,
        swarm::draw,
    )
    .core_first()
    .drawing_settings(),
    nodes(
        "every-request",
        "clients send every kind of request, with their own settings, while leaders crash",
        2,
        |plan| {
            swarm::mixture(plan, &[20, 35, 50, 65, 80]);
            plan.at(25, Move::Crash(Targets::Leader));
            plan.at(40, Move::Restart(Targets::All));
            plan.at(70, Move::Crash(Targets::Leader));
        },
    )
    .asking_natively()
    .drawing_settings(),
    nodes(
        "first-election",
        "one, two, four or six nodes, some of which crash or are cut off before there is a leader",
        1,
        |plan| {
            for turn in 0..3 {
                // The initial voters bootstrap within the first milliseconds, so inject half of the first faults then.
                let is_early = turn == 0 && plan.rng.below(2) == 0;
                let at = plan.millis(if is_early { 0..=1 } else { 1..=300 }) * (1 + 2 * turn);
                let mates = plan.nodes / 2;
                let what = match plan.rng.below(5) {
                    0 => Move::Crash(Targets::Leader),
                    1 => Move::PowerLoss,
                    2 => Move::Pause(Targets::Any(1)),
                    3 => Move::Split(Split::Halves),
                    _ => Move::Split(Split::LeaderAnd(mates.saturating_sub(1))),
                };
                plan.exactly(at.min(plan.span), what);
                let at = (at + plan.millis(20..=400)).min(plan.span);
                for what in [Move::Restart(Targets::All), Move::Resume(Targets::All), Move::Heal] {
                    plan.exactly(at, what);
                }
            }
            plan.at(30, Move::Crash(Targets::Leader));
            plan.at(40, Move::Restart(Targets::All));
            swarm::mixture(plan, &[50, 65, 80]);
        },
    )
    .beginning_at_once(&[1, 2, 4, 6]),
    nodes(
        "long-faults",
        "faults last until every node has reached its longest timeout",
        1,
        |plan| {
            let minority = plan.minority().max(1);
            let disk = DiskFault { stalled: true, ..DiskFault::default() };
            let faults = [
                Move::Crash(Targets::Any(minority)),
                Move::Pause(Targets::Any(minority)),
                Move::Split(Split::LeaderAnd(minority - 1)),
                Move::Split(Split::Followers(minority)),
                Move::Split(Split::Halves),
                Move::Disk { whom: Targets::Leader, disk },
            ];
            for percent in [5, 70] {
                let what = plan.rng.pick(&faults).expect("there are several").clone();
                plan.at(percent, what);
            }
            let sound = Move::Disk { whom: Targets::All, disk: DiskFault::default() };
            for what in [Move::Restart(Targets::All), Move::Resume(Targets::All), Move::Heal, sound]
            {
                plan.at(60, what);
            }
        },
    )
    .lasting(),
    rare::SLOW_HANDOVERS,
    rare::LATE_REPLIES,
    rare::REQUEST_BATCHES,
    rare::HIGHEST_HALF_CUT,
    rare::TIMED_FAULTS,
    rare::REPEATED_WIPES,
    nodes("client-crash", "clients crash in the middle of a call", 3, |plan| {
        for turn in 0..6 {
            plan.at(10 + 14 * turn, Move::CrashClient { holding: false });
        }
        plan.at(50, Move::Crash(Targets::Leader));
        plan.at(75, Move::Restart(Targets::All));
    }),
    nodes("client-pause", "clients pause in the middle of a call, then resume", 3, |plan| {
        for turn in 0..6 {
            let pause = plan.millis(50..=1_500);
            plan.at(10 + 14 * turn, Move::PauseClient { holding: false, pause });
        }
    }),
    voters("membership-change", "voters change under load while leaders crash", 4, |plan| {
        for turn in 0..5 {
            let targets = if plan.rng.chance(700_000) { Targets::Leader } else { Targets::Any(1) };
            plan.at(8 + 17 * turn, Move::Crash(targets));
            plan.at(16 + 17 * turn, Move::Restart(Targets::All));
        }
    }),
    voters(
        "membership-partition",
        "voters change under load while leaders are cut off together with newly added voters",
        4,
        |plan| {
            for turn in 0..5 {
                let mates = plan.rng.index(plan.minority() + 1);
                plan.at(8 + 17 * turn, Move::Split(Split::LeaderAnd(mates)));
                plan.at(17 + 17 * turn, Move::Heal);
            }
        },
    ),
    voters("membership-wipe", "voters change, and one voter loses its disk", 1, |plan| {
        // Wipe only one disk. Another voter may have been removed, and a majority of the rest must keep their disks.
        if plan.nodes > 3 {
            plan.at(25, Move::Wipe(Targets::Any(1)));
            plan.at(35, Move::Restart(Targets::All));
        }
    }),
    voters("membership-swarm", "voters change during a random mix of faults", 2, swarm::draw)
        .core_first()
        .drawing_settings(),
    rare::MEMBERSHIP_TIMED,
    rare::MEMBERSHIP_WIPES,
    procedures::RENEW_LOST_MACHINE,
    locks("lock-holder-crash", "clients crash while holding a lock", |plan| {
        for percent in [20, 45, 70] {
            plan.at(percent, Move::CrashClient { holding: true });
        }
    }),
    locks("lock-holder-pause", "clients pause past their lease, then keep writing", |plan| {
        for percent in [20, 50] {
            let pause = plan.millis(700..=1_500);
            plan.at(percent, Move::PauseClient { holding: true, pause });
        }
    }),
];

/// Corrupts the disks of `count` nodes. The nodes detect the corruption when they restart.
fn rot(plan: &mut Plan<'_>, count: usize, at_ppm: std::ops::RangeInclusive<u64>) {
    let damages = [Damage::Flip, Damage::Misdirected, Damage::Lost];
    let damage = *plan.rng.pick(&damages).expect("there are several");
    let at_ppm = plan.rng.within(at_ppm) as u32;
    // Restart all nodes first, so that every disk has a record to corrupt.
    plan.outage(10, 20);
    plan.at(50, Move::Rot { whom: Targets::Any(count), at_ppm, damage });
    plan.outage(70, 85);
}
