//! Writes values with a time to live, and checks when they expire.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, UNIX_EPOCH};

use ::quorum::{Guarantee as Promise, Replica, Reply, Request, Response, Value, Version};
use cluster::sim::Sim;
use cluster::{Cluster, Rng};

use super::broken;
use crate::checkers::guarantee::Violation;
use crate::native::Ended;

const KEY: &str = "expiring";
/// Expiry times are whole milliseconds.
const TICK: Duration = Duration::from_millis(1);

/// Reads and writes a single key. A value must be readable until its time to live has passed, and not afterwards.
///
/// All times are wall-clock times since 1970. Each value is the id of the request that wrote it.
#[derive(Default)]
pub(super) struct Expiring {
    /// For each pending read, the earliest time that any clock has shown since the read was sent.
    reads: BTreeMap<u64, Duration>,
    writes: BTreeMap<u64, Write>,
}

struct Write {
    time_to_live: Duration,
    /// The range of times that the clocks showed while the write was pending.
    clocks: RangeInclusive<Duration>,
    /// The version of the write, once it is acknowledged.
    version: Option<Version>,
}

/// Returns the earliest and the latest time that the nodes' clocks show.
fn clocks(sim: &Sim<Replica>) -> (Duration, Duration) {
    let walls = sim.members().iter().map(|&node| sim.clock(node).wall.as_nanos());
    let (least, most) = (walls.clone().min(), walls.max());
    (Duration::from_nanos(least.unwrap_or(0)), Duration::from_nanos(most.unwrap_or(0)))
}

impl Expiring {
    /// Returns a new request with the id `number`.
    pub(super) fn ask(&mut self, sim: &Sim<Replica>, number: u64, rng: &mut Rng) -> Request {
        let (earliest, latest) = clocks(sim);
        if rng.chance(700_000) {
            self.reads.insert(number, earliest);
            return Request::get(KEY);
        }
        let time_to_live = Duration::from_millis(rng.within(20..=800));
        self.writes
            .insert(number, Write { time_to_live, clocks: earliest..=latest, version: None });
        Request::put(KEY, &number.to_be_bytes()[..]).expiring(time_to_live)
    }

    /// Checks the result of a request. Ignores results of requests that `ask` did not create.
    pub(super) fn heard(
        &mut self,
        sim: &Sim<Replica>,
        end: &Ended<Response>,
    ) -> Result<(), Violation> {
        let (earliest, latest) = clocks(sim);
        for write in self.writes.values_mut().filter(|write| write.version.is_none()) {
            write.clocks = earliest.min(*write.clocks.start())..=latest.max(*write.clocks.end());
        }
        self.reads.values_mut().for_each(|since| *since = earliest.min(*since));
        match (self.reads.remove(&end.number), self.writes.get_mut(&end.number), &end.response) {
            (_, Some(write), Some(Ok(Reply::Written { version, .. }))) => {
                write.version = Some(*version);
                Ok(())
            }
            (Some(since), _, Some(Ok(Reply::Value { value: Some(value), guarantee, .. }))) => {
                self.judge_value(value, *guarantee, since)
            }
            (Some(_), _, Some(Ok(Reply::Value { value: None, version, .. }))) => {
                let write = self.writes.values().find(|write| write.version == Some(*version));
                match write.map(|write| *write.clocks.start() + write.time_to_live) {
                    Some(until) if latest + TICK < until => {
                        broken(format!("{KEY} expired {:?} too early", until - latest))
                    }
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// Checks a value that was read no earlier than `since`.
    fn judge_value(
        &self,
        value: &Value,
        promise: Promise,
        since: Duration,
    ) -> Result<(), Violation> {
        let number = value.as_bytes().try_into().map(u64::from_be_bytes);
        let Some(Write { time_to_live, clocks, .. }) =
            number.ok().and_then(|it| self.writes.get(&it))
        else {
            return broken(format!("{KEY} holds {value:?}, which was never written"));
        };
        let due = *clocks.start() + *time_to_live - TICK..=*clocks.end() + *time_to_live;
        match value.until().and_then(|until| until.duration_since(UNIX_EPOCH).ok()) {
            Some(until) if until <= since => {
                broken(format!("{KEY} was read {:?} after it had expired", since - until))
            }
            Some(_) if promise > Promise::Regular => {
                broken(format!("a read of a value that expires was promised to be {promise:?}"))
            }
            Some(until) if due.contains(&until) => Ok(()),
            until => {
                broken(format!("{KEY} should expire within {due:?}, but expires at {until:?}"))
            }
        }
    }
}
