//! Simulated drills for full disks and damaged logs. They use the clients and checkers of the scenarios.

use std::time::Duration;

use cluster::{Damage, DiskFault, NodeId, Rng};

use super::machines::{id, text};
use super::store::Outcome;
use super::{Drill, Setup};
use crate::implementation::World;
use crate::implementations;
use crate::run::{Options, run_case};
use crate::scenario::Scenario;
use crate::scenario::case::Case;
use crate::scenario::moves::Targets::{All, Node};
use crate::scenario::moves::{Move, Step};

/// The time between two stages of a drill.
const STAGE: Duration = Duration::from_millis(700);

pub(super) fn drills() -> impl Iterator<Item = Drill> {
    ["bully", "raft", "dlock", "quorum"].into_iter().flat_map(|implementation| {
        let drill = |name, procedure| Drill { name, implementation, world: World::Sim, procedure };
        [drill("enlarge-disks", enlarge_disks), drill("damaged-log", damaged_log)]
    })
}

/// All disks fill up while one node lags. They are enlarged one at a time, starting with the disk of the lagging node,
/// which crashes again while it catches up.
fn enlarge_disks(setup: &Setup) -> Outcome {
    let ([lagging, second, last], crash) = draw_roles(setup);
    let disk = |whom, full| Move::Disk { whom, disk: DiskFault { full, ..DiskFault::default() } };
    let stages: [&[Move]; _] = [
        &[Move::Crash(Node(lagging))],
        &[disk(All, true)],
        &[Move::Restart(All)],
        &[disk(Node(lagging), false), Move::Restart(All)],
        &[disk(Node(second), false), Move::Restart(All), crash],
        &[Move::Restart(All)],
        &[disk(Node(last), false), Move::Restart(All)],
    ];
    run(setup, "full-disk", &stages)
}

/// A log is damaged while one node lags. The damaged node is replaced while the only other node with the latest writes
/// is down, and the lagging node crashes during the readmission.
fn damaged_log(setup: &Setup) -> Outcome {
    let ([lagging, damaged, _], crash) = draw_roles(setup);
    let rot = Move::Rot { whom: Node(damaged), at_ppm: 0, damage: Damage::Misdirected };
    let stages: [&[Move]; _] = [
        &[Move::Crash(Node(lagging))],
        &[],
        &[rot, Move::PowerLoss],
        &[Move::Restart(Node(damaged)), Move::Restart(Node(lagging))],
        &[Move::Wipe(Node(damaged)), Move::Restart(Node(damaged))],
        &[],
        &[Move::Restart(All), crash],
        &[Move::Restart(All)],
    ];
    let needs_operator = matches!(setup.implementation, "raft" | "dlock");
    run(setup, if needs_operator { "renew-lost-machine" } else { "wiped-node" }, &stages)
}

/// Returns the nodes in random order, and a move that crashes the first of them in the middle of its work.
fn draw_roles(setup: &Setup) -> ([NodeId; 3], Move) {
    let (mut rng, mut nodes) = (Rng::from_seed(setup.seed), [0, 1, 2].map(id));
    rng.shuffle(&mut nodes);
    (nodes, Move::CrashAfter { whom: Node(nodes[0]), effects: rng.below(32) as u32 })
}

/// Runs `scenario` on three nodes, with `stages` in place of its own faults.
fn run(&Setup { implementation, seed, .. }: &Setup, scenario: &str, stages: &[&[Move]]) -> Outcome {
    let implementation = implementations::named(implementation).expect("it is built in");
    let scenario = Scenario::named(scenario).expect("it is in the catalogue");
    let span = STAGE * stages.len() as u32;
    let options = Options { world: World::Sim, seed, nodes: Some(3), span, trace: false };
    let steps = (0..).zip(stages).flat_map(|(stage, moves)| {
        moves.iter().map(move |what| Step { at: STAGE * stage, what: what.clone() })
    });
    let case = Case { steps: steps.collect(), ..Case::draw(&implementation, &scenario, &options) };
    let report = run_case(&implementation, &case, false).map_err(text)?;
    let broken = report.violations.iter().find(|it| implementation.claims.contains(&it.guarantee));
    broken.map(text).or(report.vacuous).map_or(Ok(()), Err)
}
