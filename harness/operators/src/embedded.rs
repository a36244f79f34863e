//! Runs an application that embeds a whole `raft` cluster, on one simulated machine.
//!
//! The application uses the threaded runtime or the builder's servers, which no program does. It is shut down, killed or
//! loses power several times, and injects faults into its own nodes in between.

mod application;
mod clients;
mod divergence;
mod effects;
mod history;
mod list;
mod mismatch;
mod poison;
mod restore;
mod servers;
mod serving;
mod settings;
mod supervisor;

use std::sync::Arc;

use cluster::Rng;
use cluster::net::Bug;
use machines::World;

use self::history::History;
use self::settings::{Kind, Settings};
use self::supervisor::Supervisor;
use crate::failure::Failure;
use crate::report::Report;
use crate::site::SECOND;

/// Executes the run of `seed`, with a planted `bug` if there is one.
pub fn run(seed: u64, bug: Option<Bug>) -> Report {
    Report::of(seed, move |world| {
        bug.inspect(|bug| world.plant(&format!("{bug:?}")));
        let history = Arc::new(History::new(world));
        let ended = supervise(world, &history, Rng::from_seed(seed));
        let report = history.report();
        Report { failure: Failure::of_panic(world).or(report.failure).or(ended.err()), ..report }
    })
}

fn supervise(world: &World, history: &Arc<History>, mut rng: Rng) -> Result<(), Failure> {
    let settings = Settings::draw(&mut rng);
    let supervisor = Supervisor::new(world.add_machine(), settings, Arc::clone(history));
    if settings.kind == Kind::RestoredServers {
        supervisor.complete(&supervisor.spawn("the earlier cluster", |settings, history| {
            application::main(settings.with_kind(Kind::DurableMachine), history)
        }))?;
        supervisor.sometimes_cut_power(&mut rng);
        restore::run(&supervisor, &mut rng)?;
    }
    for restarts_left in (0..if settings.is_durable() { 3 } else { 1 }).rev() {
        for _ in 0..if settings.is_durable() { rng.below(3) } else { 0 } {
            let process = supervisor.spawn("the application", application::main);
            supervisor.hamper(&process, &mut rng);
            process.wait(SECOND);
            process.kill();
            supervisor.wait(&process)?;
        }
        let process = supervisor.spawn("the application", application::main);
        if restarts_left > 0 && rng.below(4) > 0 {
            let most = 64 << rng.below(6);
            process.kill_after_writes(Some(rng.below(most) as u32));
        }
        supervisor.complete(&process)?;
        supervisor.sometimes_cut_power(&mut rng);
    }
    if settings.kind == Kind::DurableServers && settings.nodes >= 3 {
        mismatch::run(&supervisor, &mut rng)?;
        supervisor.complete(
            &supervisor.spawn("the application with a changed state", divergence::main),
        )?;
    }
    if settings.kind == Kind::DurableMachine {
        supervisor.complete(&supervisor.spawn("a faulty machine", poison::main))?;
    }
    Ok(())
}
