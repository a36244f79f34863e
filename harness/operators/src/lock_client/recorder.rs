//! Collects the events of all simulated processes.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use lock_tasks::{Event, History, Recorder};
use machines::World;
use platform::sync::lock;

pub(super) struct SharedRecorder {
    world: World,
    pub(super) history: Mutex<History>,
    pub(super) transcript: Mutex<Vec<(Duration, String)>>,
    /// The processes whose tasks have all ended.
    pub(super) done: Mutex<BTreeSet<usize>>,
}

impl SharedRecorder {
    pub(super) fn new(world: &World) -> Self {
        let (history, transcript, done) = Default::default();
        Self { world: world.clone(), history, transcript, done }
    }
}

impl Recorder for SharedRecorder {
    fn now(&self) -> Duration {
        self.world.elapsed()
    }

    fn record(&self, event: Event) {
        lock(&self.history).add(event);
    }

    fn note(&self, line: fmt::Arguments<'_>) {
        lock(&self.transcript).push((self.now(), line.to_string()));
    }
}
