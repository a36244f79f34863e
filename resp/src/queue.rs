//! Queues the connections that wait for the store, and assigns them to threads.

use platform::net::Token;

use crate::Store;
use crate::batches::Batches;
use crate::connection::{Connection, Progress};

/// A connection that needs the store, with the action that it requires afterwards.
pub(crate) type Asking<S> = (Token, Box<Connection<S>>, Progress);

/// A class of requests that is served by a dedicated thread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lane {
    /// `INFO` never waits for other commands. Load balancers use it as a health check, and treat a slow node as dead.
    Info,
    /// [Slow](Store::SLOW) commands wait for each other, but do not delay other commands.
    Slow,
}

impl Lane {
    /// Returns the lanes that the store `S` needs, each with the name of its thread.
    pub(crate) fn of_store<S: Store>() -> impl Iterator<Item = (Self, &'static str)> {
        let slow = (!S::SLOW.is_empty()).then_some((Self::Slow, "resp slow"));
        std::iter::once((Self::Info, "resp info")).chain(slow)
    }

    fn of<S: Store>(connection: &Connection<S>) -> Option<Self> {
        match connection.asks_info() {
            true => Some(Self::Info),
            false => connection.asks_slow().then_some(Self::Slow),
        }
    }
}

/// The connections that wait because all threads that may call the store are busy, or because a batch is being
/// gathered.
pub(crate) struct Queue<S: Store> {
    pub(crate) batches: Batches,
    asking: Vec<Asking<S>>,
    /// The waiting connections, indexed by [`Lane`]. An entry is `None` once the lane's thread has exited.
    lanes: [Option<Vec<Asking<S>>>; 2],
}

impl<S: Store> Queue<S> {
    pub(crate) fn new(batches: Batches) -> Self {
        let lanes = [Some(Vec::new()), Some(Vec::new())];
        Self { batches, asking: Vec::new(), lanes }
    }

    /// Adds a connection. Returns the lane that the connection belongs to, if any.
    pub(crate) fn push(&mut self, asking: Asking<S>) -> Option<Lane> {
        let lane = Lane::of(&asking.1);
        lane.and_then(|lane| self.lanes[lane as usize].as_mut())
            .unwrap_or(&mut self.asking)
            .push(asking);
        lane
    }

    /// Returns the number of waiting connections outside the lanes.
    pub(crate) fn len(&self) -> usize {
        self.asking.len()
    }

    /// Takes all waiting connections outside the lanes, for the calling thread to serve. Returns `None` if no
    /// batch may start yet.
    pub(crate) fn take(&mut self) -> Option<Vec<Asking<S>>> {
        let starts = self.batches.try_start(self.asking.len(), platform::now());
        starts.then(|| std::mem::take(&mut self.asking))
    }

    /// Takes the next connections for `lane`: either all that wait for `INFO`, which share one call to the store, or a
    /// single client with a slow command.
    pub(crate) fn take_lane(&mut self, lane: Lane) -> Option<Vec<Asking<S>>> {
        let waiting = self.lanes[lane as usize].as_mut().filter(|waiting| !waiting.is_empty())?;
        Some(match lane {
            Lane::Info => std::mem::take(waiting),
            Lane::Slow => vec![waiting.remove(0)],
        })
    }

    /// Closes `lane`, which must be empty, when its thread exits. Later requests for the lane join the main queue.
    pub(crate) fn close(&mut self, lane: Lane) {
        self.lanes[lane as usize] = None;
    }
}
