//! The connections that wait for the store, and which thread serves them.

use std::time::Instant;

use mio::Token;

use crate::connection::{Connection, Progress};
use crate::{Limits, Store};

/// A connection that needs the store, and what it needs after that.
pub(crate) type Asking<S> = (Token, Connection<S>, Progress);

/// Requests that have a thread of their own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lane {
    /// `INFO` waits for no other command: load balancers ask for it, and take a node that answers late for dead.
    Info,
    /// [Slow](Store::SLOW) commands wait for each other, and hold up no others.
    Slow,
}

impl Lane {
    /// Those that a store needs, each with the name of its thread.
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

/// The connections that wait while all threads that may use the store do, or while it gathers.
pub(crate) struct Queue<S: Store> {
    /// How many threads use the store, or write its replies. Those of the lanes do not count.
    pub(crate) at_work: usize,
    /// How many connections they serve.
    pub(crate) served: usize,
    /// When the last of them began.
    since: Instant,
    asking: Vec<Asking<S>>,
    /// By [`Lane`]; none once its thread has ended.
    lanes: [Option<Vec<Asking<S>>>; 2],
}

impl<S: Store> Queue<S> {
    pub(crate) fn new() -> Self {
        let lanes = [Some(Vec::new()), Some(Vec::new())];
        Self { at_work: 0, served: 0, since: Instant::now(), asking: Vec::new(), lanes }
    }

    /// Adds a connection. Returns its lane, if it waits in one.
    pub(crate) fn push(&mut self, asking: Asking<S>) -> Option<Lane> {
        let lane = Lane::of(&asking.1);
        lane.and_then(|lane| self.lanes[lane as usize].as_mut())
            .unwrap_or(&mut self.asking)
            .push(asking);
        lane
    }

    /// Takes all that wait in no lane, for a thread that serves them now. None if there are none, if enough threads use
    /// the store, or if it gathers.
    pub(crate) fn take(&mut self, limits: &Limits) -> Option<Vec<Asking<S>>> {
        // So the clients form two halves that take turns. Otherwise the first client that asks again would be served
        // alone, and the others would wait for it.
        let gathers = S::GATHERS
            && self.asking.len() < self.served
            && self.since.elapsed() < limits.gathering_max;
        // One thread always accepts clients.
        if self.asking.is_empty() || self.at_work == limits.thread_count() - 1 || gathers {
            return None;
        }
        self.at_work += 1;
        self.served += self.asking.len();
        self.since = Instant::now();
        Some(std::mem::take(&mut self.asking))
    }

    /// Takes what `lane` serves next: all that ask for `INFO`, since one answer serves them, or one slow client.
    pub(crate) fn take_lane(&mut self, lane: Lane) -> Option<Vec<Asking<S>>> {
        let waiting = self.lanes[lane as usize].as_mut().filter(|waiting| !waiting.is_empty())?;
        Some(match lane {
            Lane::Info => std::mem::take(waiting),
            Lane::Slow => vec![waiting.remove(0)],
        })
    }

    /// The thread of `lane`, which is empty, ends. From now on its requests wait with the others.
    pub(crate) fn close(&mut self, lane: Lane) {
        self.lanes[lane as usize] = None;
    }
}
