//! Runs the processes of the application on its machine, one at a time.

use std::sync::Arc;

use cluster::Rng;
use machines::{Exit, Machine, Process, Trouble};

use super::history::History;
use super::settings::Settings;
use crate::failure::Failure;
use crate::site::SECOND;

const RULE: &str = "the application fails";

type Main = fn(Settings, &Arc<History>) -> anyhow::Result<()>;

pub(super) struct Supervisor {
    machine: Machine,
    settings: Settings,
    history: Arc<History>,
}

impl Supervisor {
    pub(super) fn new(machine: Machine, settings: Settings, history: Arc<History>) -> Self {
        history.note(format_args!("{settings:?}"));
        Self { machine, settings, history }
    }

    pub(super) fn machine(&self) -> &Machine {
        &self.machine
    }

    pub(super) fn spawn(&self, name: &str, main: Main) -> Process {
        self.history.note(format_args!("{name} starts"));
        let (settings, history) = (self.settings, Arc::clone(&self.history));
        self.machine.spawn(&["application"], move || {
            let result = main(settings, &history);
            u8::from(result.inspect_err(|error| cluster::complain!("{error:#}")).is_err())
        })
    }

    /// Makes a few system calls of `process` fail. Threads do not, because that makes the threaded runtime panic by design.
    pub(super) fn hamper(&self, process: &Process, rng: &mut Rng) {
        let trouble = [Trouble::Descriptors, Trouble::Reads, Trouble::Writes][rng.index(3)];
        let odds = 16 << rng.below(5);
        self.history.note(format_args!("one in {odds} calls fails: {trouble:?}"));
        process.begin_trouble(trouble, odds);
    }

    /// Waits for `process`, and fails if it hangs.
    pub(super) fn wait(&self, process: &Process) -> Result<Exit, Failure> {
        let exit =
            process.wait(300 * SECOND).ok_or_else(|| Failure::new(RULE, "it does not exit"))?;
        self.history.note(format_args!("the process ends: {exit:?} {}", process.output().trim()));
        Ok(exit)
    }

    /// Waits for `process`, and fails unless it succeeds or is killed.
    pub(super) fn complete(&self, process: &Process) -> Result<(), Failure> {
        match self.wait(process)? {
            Exit::Code(0) | Exit::Killed => Ok(()),
            _ => Err(Failure::new(RULE, process.output().trim())),
        }
    }

    pub(super) fn sometimes_cut_power(&self, rng: &mut Rng) {
        if rng.below(2) == 0 {
            self.history.note("the machine loses power");
            self.machine.power_off();
            self.machine.power_on();
        }
    }
}
