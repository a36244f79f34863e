//! Runs an application that embeds a whole `raft` cluster, on one simulated machine.
//!
//! The application uses the threaded runtime or the builder's servers, which no program does. It is shut down, killed or
//! loses power several times, and injects faults into its own nodes in between.

mod application;
mod clients;
mod history;
mod list;
mod servers;

use std::sync::Arc;

use cluster::Rng;
use machines::{Exit, World};

use self::application::Settings;
use self::history::History;
use crate::failure::Failure;
use crate::report::Report;
use crate::site::SECOND;

/// Executes the run of `seed`.
pub fn run(seed: u64) -> Report {
    Report::of(seed, move |world| {
        let history = Arc::new(History::new(world));
        let ended = supervise(world, &history, Rng::from_seed(seed));
        let report = history.report();
        Report { failure: Failure::of_panic(world).or(report.failure).or(ended.err()), ..report }
    })
}

fn supervise(world: &World, history: &Arc<History>, mut rng: Rng) -> Result<(), Failure> {
    let (machine, settings) = (world.add_machine(), Settings::draw(&mut rng));
    history.note(format_args!("{settings:?}"));
    for restarts_left in (0..if settings.is_durable() { 3 } else { 1 }).rev() {
        history.note("the application starts");
        let own = Arc::clone(history);
        let process = machine.spawn(&["application"], move || {
            let result = application::main(settings, &own);
            u8::from(result.inspect_err(|error| cluster::complain!("{error:#}")).is_err())
        });
        if restarts_left > 0 && rng.below(4) > 0 {
            let most = 64 << rng.below(6);
            process.kill_after_writes(Some(rng.below(most) as u32));
        }
        match process.wait(300 * SECOND) {
            Some(Exit::Code(0)) => history.note("the application exits"),
            Some(Exit::Killed) => history.note("the application is killed"),
            Some(_) => return Err(Failure::new("the application fails", process.output().trim())),
            None => return Err(Failure::new("the application fails", "it does not exit")),
        }
        if rng.below(2) == 0 {
            history.note("the machine loses power");
            machine.power_off();
            machine.power_on();
        }
    }
    Ok(())
}
