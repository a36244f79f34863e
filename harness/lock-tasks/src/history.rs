//! Records what the client has promised to its tasks.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::calls::{Force, Hold};
use crate::rules::{self, Breach};

/// The destination of the events of all processes.
pub trait Recorder: Send + Sync {
    /// Reads a clock that all processes share.
    fn now(&self) -> Duration;

    /// Stores an event, so that it outlasts the process.
    fn record(&self, event: Event);

    /// Receives a line for a person who reads the run.
    fn note(&self, _line: fmt::Arguments<'_>) {}
}

/// An observation of a task, which replaces its earlier observations of the same call.
#[derive(Serialize, Deserialize)]
pub struct Event(pub(crate) Fact);

#[derive(Serialize, Deserialize)]
pub(crate) enum Fact {
    Hold(Hold),
    Force(Force),
    Breach(Breach),
}

/// The events of a run.
#[derive(Default)]
pub struct History {
    holds: BTreeMap<(Duration, String), Hold>,
    forces: BTreeMap<(Duration, String), Force>,
    breaches: Vec<Breach>,
}

impl History {
    /// Adds an event. The events of one task must be added in order.
    pub fn add(&mut self, event: Event) {
        match event.0 {
            Fact::Hold(hold) => drop(self.holds.insert((hold.granted, hold.owner.clone()), hold)),
            Fact::Force(force) => {
                drop(self.forces.insert((force.started, force.name.clone()), force));
            }
            Fact::Breach(breach) => self.breaches.push(breach),
        }
    }

    /// Ends the leases of `process` at the time of its death, for an engine that notices it.
    pub fn end_leases(&mut self, process: &str, at: Duration) {
        for hold in self.holds.values_mut().filter(|it| it.owner.split('.').next() == Some(process))
        {
            hold.valid_until = hold.valid_until.min(at);
        }
    }

    /// Returns the number of grants.
    pub fn grants(&self) -> usize {
        self.holds.len()
    }

    /// Returns the violations. `is_reliable` adds the rules that hold only without delays, losses and pauses.
    pub fn check(&self, is_reliable: bool) -> Vec<Breach> {
        let (holds, forces) =
            (Vec::from_iter(self.holds.values()), Vec::from_iter(self.forces.values()));
        rules::check(&holds, &forces, is_reliable)
            .err()
            .into_iter()
            .chain(self.breaches.clone())
            .collect()
    }
}
