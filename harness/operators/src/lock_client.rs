//! Runs `dlock::Client` in several simulated processes, on an engine behind an unreliable network.
//!
//! ```text
//!  tasks ─▶ dlock::Client ─▶ link ── delays, losses, pauses and kills ──▶ engine (`memory:`)
//!    └─▶ recorder ─▶ rules
//! ```
//! The faults stop after a minute. Every request must then complete while the clients keep their sessions open, so an entry
//! that a client has left behind fails the run.

mod engine;
mod link;
mod recorder;

use std::sync::Arc;
use std::time::Duration;

use cluster::Rng;
use dlock::client::Bug;
use lock_tasks::{Application, Recorder};
use machines::World;
use platform::sync::lock;

use self::engine::{Engine, Faults, Port};
use self::link::Link;
use self::recorder::SharedRecorder;
use crate::failure::Failure;
use crate::report::Report;
use crate::site::SECOND;

const PROCESSES: usize = 3;
const TASKS: usize = 3;
/// The time for which tasks start new requests and faults strike.
const BUSY: Duration = Duration::from_secs(60);
/// The time within which the remaining requests must complete.
const DRAIN_MAX: Duration = Duration::from_secs(240);

/// Executes the run of `seed`, with a planted `bug` if there is one.
pub fn run(seed: u64, bug: Option<Bug>) -> Report {
    Report::of(seed, move |world| {
        bug.inspect(|bug| world.plant(&format!("{bug:?}")));
        let mut rng = Rng::from_seed(seed);
        let (recorder, faults) = (Arc::new(SharedRecorder::new(world)), Faults::draw(&mut rng));
        recorder.note(format_args!("{faults:?}"));
        let ended = supervise(world, &recorder, Engine::new(world, &recorder, faults, rng));
        let history = std::mem::take(&mut *lock(&recorder.history));
        let breach = history.check(faults.is_reliable()).into_iter().next();
        let breach = breach.map(|it| Failure::new(it.rule.headline(), it.detail));
        Report {
            failure: Failure::of_panic(world).or(breach).or(ended.err()),
            transcript: std::mem::take(&mut lock(&recorder.transcript)),
            operations: history.grants() as u64,
            ..Report::default()
        }
    })
}

/// Runs a client process until it is killed.
fn main(port: Port, recorder: &Arc<SharedRecorder>) -> u8 {
    let (process, link) = (port.process, Arc::new(Link::new(port)));
    let mut application =
        Application::start(&format!("p{process}"), link.clone(), recorder.clone());
    let receiver = platform::thread::spawn("link", Box::new(move || link.receive()));
    application.run(TASKS, BUSY);
    lock(&recorder.done).insert(process);
    u8::from(receiver.expect("a thread can be started").join().is_err())
}

fn supervise(
    world: &World,
    recorder: &Arc<SharedRecorder>,
    mut engine: Engine,
) -> Result<(), Failure> {
    while world.elapsed() < BUSY + DRAIN_MAX {
        if world.elapsed() >= BUSY {
            engine.stop_faults();
        }
        while engine.running().count() < PROCESSES {
            let recorder = Arc::clone(recorder);
            engine.spawn(move |port| main(port, &recorder));
        }
        engine.serve(SECOND);
        if engine.running().all(|process| lock(&recorder.done).contains(&process)) {
            return Ok(());
        }
    }
    Err(Failure::new("a lock is stuck", engine.describe_locks()))
}
