//! Simulated drills in which machines join and leave without a restart of the other nodes.

mod elections;
mod fleet;
mod layouts;
mod logs;
mod registers;

use super::store::Outcome;
use super::{Drill, Setup};
use crate::implementation::World;
use crate::implementations;
use elections::Elections;
use fleet::resize;
use layouts::Layouts;
use logs::{Locks, Log};

const RESIZE: &str = "join-and-leave";
const RACE: &str = "competing-changes";
const RELIST: &str = "relist-replicas";

fn drill(
    name: &'static str,
    implementation: &'static str,
    procedure: fn(&Setup) -> Outcome,
) -> Drill {
    Drill { name, implementation, world: World::Sim, procedure }
}

pub(super) fn drills() -> Vec<Drill> {
    vec![
        drill(RESIZE, "raft", |it| resize(it, Log::new(implementations::raft::config()))),
        drill(RESIZE, "dlock", |it| resize(it, Locks::new(implementations::dlock::config()))),
        drill(RESIZE, "quorum", |it| resize(it, Layouts::new(it.quorum.clone()))),
        drill(RESIZE, "bully", |it| resize(it, Elections::new(bully::Config::default()))),
        drill(RACE, "bully", |it| elections::race(it, bully::Config::default())),
        drill(RELIST, "quorum", |it| layouts::relist(it, it.quorum.clone())),
        drill("join-datacentre", "quorum", layouts::join_datacentre),
    ]
}

#[cfg(feature = "mutants")]
pub(super) fn planted() -> Vec<super::Planted> {
    use bully::Bug::{ForgetsVoters, SkipsConfirmation};
    use dlock::Mutant::SnapshotForgetsToken;
    use quorum::Bug::SkipsRelistedReplicas;
    use raft::Bug::KeepsProgressByIndex;

    let planted = |bug: &dyn std::fmt::Debug, name, place, procedure| super::Planted {
        place,
        name: format!("{bug:?}"),
        drill: drill(name, place, procedure),
        setup: Setup::default(),
        breaks: None,
    };
    vec![
        planted(&KeepsProgressByIndex, RESIZE, "raft", |it| {
            resize(it, Log::new(implementations::raft::config().plant_bug(KeepsProgressByIndex)))
        }),
        // Scenarios catch this bug too. It shows that the drill checks the state that a new node receives.
        planted(&SnapshotForgetsToken, RESIZE, "dlock", |it| {
            resize(it, Locks::new(implementations::dlock::config().plant(SnapshotForgetsToken)))
        }),
        planted(&SkipsRelistedReplicas, RELIST, "quorum", |it| {
            layouts::relist(it, it.quorum.clone().plant_bug(SkipsRelistedReplicas))
        }),
        planted(&SkipsConfirmation, RESIZE, "bully", |it| {
            resize(it, Elections::new(bully::Config::default().plant_bug(SkipsConfirmation)))
        }),
        planted(&ForgetsVoters, RACE, "bully", |it| {
            elections::race(it, bully::Config::default().plant_bug(ForgetsVoters))
        }),
    ]
}
