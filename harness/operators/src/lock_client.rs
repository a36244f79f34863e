//! Runs `dlock::Client` in several simulated processes, on an engine behind an unreliable network.
//!
//! ```text
//!  tasks ─▶ dlock::Client ─▶ link ── delays, losses, pauses and kills ──▶ engine (`memory:`)
//!    └─▶ holds ─▶ rules
//! ```
//! The faults stop after a minute. Every request must then complete while the clients keep their sessions open, so an entry
//! that a client has left behind fails the run.

mod engine;
mod holds;
mod link;
mod rules;
mod tasks;

use std::sync::Arc;
use std::time::Duration;

use cluster::Rng;
use dlock::client::Bug;
use machines::World;

use self::engine::{Engine, Faults};
use self::holds::Holds;
use crate::failure::Failure;
use crate::report::Report;
use crate::site::SECOND;

const PROCESSES: usize = 3;
/// The time for which tasks start new requests and faults strike.
const BUSY: Duration = Duration::from_secs(60);
/// The time within which the remaining requests must complete.
const DRAIN_MAX: Duration = Duration::from_secs(240);

/// Executes the run of `seed`, with a planted `bug` if there is one.
pub fn run(seed: u64, bug: Option<Bug>) -> Report {
    Report::of(seed, move |world| {
        bug.inspect(|bug| world.plant(&format!("{bug:?}")));
        let mut rng = Rng::from_seed(seed);
        let (holds, faults) = (Arc::new(Holds::new(world)), Faults::draw(&mut rng));
        holds.note(format_args!("{faults:?}"));
        let ended = supervise(world, &holds, Engine::new(world, &holds, faults, rng));
        let (history, report) = holds.finish();
        let verdict = rules::check(&history, faults.is_reliable()).and(ended);
        Report { failure: Failure::of_panic(world).or(report.failure).or(verdict.err()), ..report }
    })
}

fn supervise(world: &World, holds: &Arc<Holds>, mut engine: Engine) -> Result<(), Failure> {
    while world.elapsed() < BUSY + DRAIN_MAX {
        if world.elapsed() >= BUSY {
            engine.stop_faults();
        }
        while engine.running().count() < PROCESSES {
            let holds = Arc::clone(holds);
            engine.spawn(move |port| tasks::main(port, &holds, BUSY));
        }
        engine.serve(SECOND);
        if engine.running().all(|process| holds.is_done(process)) {
            return Ok(());
        }
    }
    Err(Failure::new("a lock is stuck", engine.describe_locks()))
}
