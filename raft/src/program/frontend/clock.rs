//! The wall-clock time with which a node stamps its commands.
//!
//! The map's clock is the latest time in the log, so a single wrong clock could expire every key, or stop expiry. A
//! node therefore does not trust its own wall clock. Once a second it reads the voters' clocks and adopts the time that
//! a majority agrees on. Between comparisons, it advances that time with its monotonic clock.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use cluster::NodeId;
use cluster::call::{Call, Caller};
use platform::sync::{lock, receive};
use raft::protocol::{Raft, Reply, Request};
use raft::{CallError, Handle, ReadLevel};

use super::upgrade;
use crate::program::map::{Answer, Batch, Clocks, Look, Map, Millis, Write};

/// The interval between clock comparisons.
const PERIOD: Duration = Duration::from_secs(1);
/// The timeout for a node's reply.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The time that the first command waits for the other members to report their release.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_millis(50);
/// Clocks agree if they differ by at most this many milliseconds.
const TOLERANCE: u64 = 1_000;

/// This node's estimate of the cluster's time.
pub(crate) struct Clock {
    here: NodeId,
    /// Unlike a [`Handle`], this caller does not log or count calls that fail because a node is down.
    nodes: Caller<Raft<Map>>,
    estimate: Mutex<Option<Estimate>>,
    /// Held during the first comparison, so that concurrent requests share it.
    starting: Mutex<()>,
    is_upgraded: AtomicBool,
}

#[derive(Clone, Copy)]
struct Estimate {
    /// This node's wall clock at `at`.
    wall: Duration,
    at: Instant,
    /// The number of milliseconds by which the cluster's time is ahead of `wall`.
    offset: i64,
}

impl Estimate {
    /// Returns an estimate based only on this node's wall clock.
    fn own() -> Self {
        let wall = platform::unix_time();
        Self { wall, at: platform::now(), offset: 0 }
    }

    fn time_at(&self, instant: Instant) -> Millis {
        let wall = self.wall + instant.saturating_duration_since(self.at);
        (wall.as_millis() as Millis).saturating_add_signed(self.offset)
    }

    fn now(&self) -> Millis {
        self.time_at(platform::now())
    }
}

/// The result of one comparison.
struct Readings {
    own: Estimate,
    /// For each voter that replied, the number of milliseconds by which its clock is ahead of `own`.
    offsets: Vec<i64>,
    /// The number of voters that store data. Witnesses do not answer queries.
    voters: usize,
    /// The reply of the node with the highest applied index.
    latest: Option<Clocks>,
}

impl Clock {
    /// Starts a thread that keeps the estimate up to date until the clock is dropped.
    pub(crate) fn start(
        here: NodeId,
        nodes: Caller<Raft<Map>>,
        map: Handle<Map>,
    ) -> std::io::Result<Arc<Self>> {
        let (estimate, starting, is_upgraded) = Default::default();
        let clock = Arc::new(Self { here, nodes, estimate, starting, is_upgraded });
        let weak = Arc::downgrade(&clock);
        platform::thread::spawn(
            "clock",
            Box::new(move || {
                while let Some(clock) = weak.upgrade() {
                    if clock.estimate().is_some() {
                        clock.check_upgrade(TIMEOUT);
                        // A failed rewind is retried in the next round.
                        let _ = clock.refresh(&map.with_timeout(PERIOD));
                    }
                    drop(clock);
                    platform::thread::sleep(PERIOD);
                }
            }),
        )?;
        Ok(clock)
    }

    /// Returns the cluster's time. Only the first successful call waits for other nodes, through `map`.
    pub(super) fn now(&self, map: impl Fn() -> Handle<Map>) -> Result<Millis, CallError> {
        if let Some(estimate) = *self.estimate() {
            return Ok(estimate.now());
        }
        // A linearizable read waits until a majority is up and has replayed its log.
        let latest = clocks(map().read(Look::CLOCKS).wait()?);
        let _starting = lock(&self.starting);
        if let Some(estimate) = *self.estimate() {
            return Ok(estimate.now());
        }
        self.check_upgrade(FIRST_CHECK_TIMEOUT);
        let readings = self.read_clocks(latest);
        let map_time = readings.latest.map_or(0, |clocks| clocks.map);
        let offset = median(&readings.offsets, difference(map_time, readings.own.now()));
        let estimate = Estimate { offset, ..readings.own };
        if self.is_upgraded() && is_majority(&readings.offsets, offset, readings.voters) {
            // Commands are served even if this fails, and the next round tries again.
            let _ = rewind(&map(), &readings, estimate);
        }
        self.adopt(estimate);
        Ok(estimate.now())
    }

    /// Adopts the time that a majority agrees on. Keeps the previous estimate if no majority agrees.
    fn refresh(&self, map: &Handle<Map>) -> Result<(), CallError> {
        let readings = self.read_clocks(None);
        let offset = median(&readings.offsets, 0);
        if !is_majority(&readings.offsets, offset, readings.voters) {
            return Ok(());
        }
        let estimate = Estimate { offset, ..readings.own };
        self.adopt(estimate);
        if self.is_upgraded() { rewind(map, &readings, estimate) } else { Ok(()) }
    }

    /// Returns `true` if all members are known to decode every [`Write`].
    pub(super) fn is_upgraded(&self) -> bool {
        self.is_upgraded.load(Ordering::Relaxed)
    }

    fn check_upgrade(&self, timeout: Duration) {
        let status = self.nodes.call(self.here, Request::Status, TIMEOUT).wait();
        if let Ok(Ok(Reply::Status(status))) = status
            && let Some(is_complete) =
                upgrade::is_complete(self.here, &status.configuration, &self.nodes, timeout)
        {
            self.is_upgraded.store(is_complete, Ordering::Relaxed);
        }
    }

    fn adopt(&self, estimate: Estimate) {
        let before = self.estimate().replace(estimate).map_or(0, |before| before.offset);
        let is_wrong = |offset: i64| offset.unsigned_abs() > TOLERANCE;
        match (is_wrong(before), is_wrong(estimate.offset)) {
            (false, true) => tracing::warn!(
                target: "raft",
                ahead_ms = estimate.offset.saturating_neg(),
                "this node's clock differs from the cluster's; keys expire by the cluster's clock"
            ),
            (true, false) => {
                tracing::info!(target: "raft", "this node's clock agrees with the cluster's again");
            }
            _ => {}
        }
    }

    /// Returns the voters that hold data, or all nodes if this node does not know them.
    fn voters(&self) -> Vec<NodeId> {
        let voters = match self.nodes.call(self.here, Request::Status, TIMEOUT).wait() {
            Ok(Ok(Reply::Status(status))) => {
                let configuration = &status.configuration;
                configuration.voters().difference(configuration.witnesses()).copied().collect()
            }
            _ => Vec::new(),
        };
        if voters.is_empty() { self.nodes.members().to_vec() } else { voters }
    }

    /// Queries the clocks of all voters concurrently. Returns as soon as a majority confirms this node's clock.
    fn read_clocks(&self, latest: Option<Clocks>) -> Readings {
        let (voters, own) = (self.voters(), Estimate::own());
        let (sender, answers) = crossbeam_channel::unbounded();
        let ask = |&node: &NodeId| {
            let call =
                self.nodes.call(node, Request::ReadAt(ReadLevel::Local, Look::CLOCKS), TIMEOUT);
            let sender = sender.clone();
            Call::run(async move {
                let clocks = match call.await {
                    Ok(Ok(Reply::Answer(answer))) => clocks(answer),
                    _ => None,
                };
                // The receiver may have enough answers already.
                let _ = sender.send((node, clocks, platform::now()));
            })
        };
        let _calls: Vec<_> = voters.iter().map(ask).collect();
        let offsets = if voters.contains(&self.here) { vec![0] } else { Vec::new() };
        let mut readings = Readings { own, offsets, voters: voters.len(), latest };
        for _ in &voters {
            let left = TIMEOUT.saturating_sub(platform::since(own.at));
            let Ok((node, clocks, received)) = receive(&answers, left) else { break };
            let Some(clocks) = clocks else { continue };
            if readings.latest.is_none_or(|latest| latest.applied <= clocks.applied) {
                readings.latest = Some(clocks);
            }
            if node != self.here {
                // The node read its clock at some point during the call. Use the possible offset closest to zero.
                let least = difference(clocks.wall, own.time_at(received) + 1);
                let most = difference(clocks.wall + 1, own.time_at(own.at));
                readings.offsets.push(0.clamp(least, most));
            }
            if 2 * readings.offsets.iter().filter(|&&offset| offset == 0).count() > voters.len() {
                break;
            }
        }
        readings
    }

    fn estimate(&self) -> MutexGuard<'_, Option<Estimate>> {
        lock(&self.estimate)
    }
}

/// Sets the map's clock back if it is ahead of the time that a majority agrees on.
fn rewind(map: &Handle<Map>, readings: &Readings, agreed: Estimate) -> Result<(), CallError> {
    let (from, to) = (readings.latest.map_or(0, |clocks| clocks.map), agreed.now());
    if from > to.saturating_add(TOLERANCE) {
        tracing::warn!(target: "raft", ahead_ms = from - to, "the map's clock is ahead; setting it back");
        map.write(Batch { now: to, writes: vec![Write::Rewind { from, to }] }).wait()?;
    }
    Ok(())
}

fn clocks(answer: Answer) -> Option<Clocks> {
    if let Answer::Clocks(clocks) = answer { Some(clocks) } else { None }
}

fn difference(time: Millis, other: Millis) -> i64 {
    time.wrapping_sub(other).cast_signed()
}

/// Returns the median of `offsets`, or 0 if there are none.
///
/// For an even count, returns the lower middle value, so that no key expires early. The upper middle value is returned
/// instead if only the lower value is behind `map`, the offset of the map's clock.
fn median(offsets: &[i64], map: i64) -> i64 {
    let mut sorted = offsets.to_vec();
    sorted.sort_unstable();
    let Some(&upper) = sorted.get(sorted.len() / 2) else { return 0 };
    let lower = sorted[(sorted.len() - 1) / 2];
    let is_behind = |offset: i64| offset.saturating_add_unsigned(TOLERANCE) < map;
    if is_behind(lower) && !is_behind(upper) { upper } else { lower }
}

/// Whether the clocks of more than half of the `voters` agree with `offset`.
fn is_majority(offsets: &[i64], offset: i64, voters: usize) -> bool {
    2 * offsets.iter().filter(|other| other.abs_diff(offset) <= TOLERANCE).count() > voters
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn median_is_the_lower_middle_clock_unless_only_that_is_behind_the_map() {
        for (offsets, map, expected) in [
            (&[][..], 5_000, 0),
            (&[7], 5_000, 7),
            (&[9_000, -9_000, 7], 9_000, 7),
            (&[50, 10, 40, 20, 30], 0, 30),
            (&[40, 10, 30, 20], 0, 20),
            (&[5_000, 0], 1_000, 0),
            (&[5_000, 0], 1_001, 5_000),
            (&[5_000, 0], 6_000, 5_000),
            (&[5_000, 0], 6_001, 0),
        ] {
            assert_eq!(median(offsets, map), expected, "{offsets:?} with the map at {map}");
        }
    }

    #[test]
    fn more_than_half_of_all_voters_must_agree_within_a_second() {
        let agree = |offset, voters| is_majority(&[-1_000, 0, 1_000], offset, voters);
        assert!(agree(0, 5) && !agree(0, 6));
        assert!(agree(1, 3) && !agree(1, 4));
        assert!(!agree(1_001, 3));
    }
}
