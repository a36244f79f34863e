//! Decides when expired values may be dropped.
//!
//! Hiding an expired value from a read is undone when the clock is corrected, but dropping it is not. A node therefore
//! does not rely on one reading of its own clock. While it holds expired values, it polls the clocks of its peers. It drops
//! a value only if its own clock and a majority of the responding clocks have said for a [minute](GRACE) of monotonic time
//! that the value has expired.

use std::collections::{BTreeMap, VecDeque};
use std::hash::Hash;
use std::time::Duration;

use cluster::explore::{Fingerprint, Frame};
use cluster::{NodeId, Now, Timestamp, WallTime};

use super::Expiry;
use crate::message::Message;
use crate::node::{Out, Replica};
use crate::version::OpId;

/// How long the clocks must agree that a value has expired.
const GRACE: Duration = Duration::from_secs(60);
/// How long a poll collects answers.
const POLL: Duration = Duration::from_secs(1);

/// The time up to which expired values may be dropped.
#[derive(Clone, Debug, Default)]
pub(crate) struct Horizon {
    poll: Option<Poll>,
    /// When each recent poll ended, and the time that a majority had reached. Only the first is older than [`GRACE`].
    samples: VecDeque<(Timestamp, Expiry)>,
    /// Whether an expired value was found on disk. Such values are not indexed, so polling never stops afterwards.
    is_needed_on_disk: bool,
}

/// One reading of all clocks.
#[derive(Clone, Debug)]
struct Poll {
    op: OpId,
    ends: Timestamp,
    times: BTreeMap<NodeId, Expiry>,
}

impl Horizon {
    /// Returns the latest expiry time of values that may be dropped at `now`.
    pub(crate) fn at(&self, now: Now) -> Option<Expiry> {
        let &(first, _) = self.samples.front()?;
        let earliest = self.samples.iter().map(|&(_, time)| time).min()?;
        (first + GRACE <= now.monotonic).then(|| earliest.min(Expiry::at(now.wall)))
    }

    /// Keeps the polls running, because on-disk storage holds an expired value.
    pub(crate) fn found_on_disk(&mut self) {
        self.is_needed_on_disk = true;
    }

    /// Returns whether `op` is the running poll.
    pub(crate) fn is_poll(&self, op: OpId) -> bool {
        self.poll.as_ref().is_some_and(|poll| poll.op == op)
    }

    /// Records a peer's answer to the running poll.
    pub(crate) fn on_time(&mut self, from: NodeId, wall: WallTime) {
        if let Some(poll) = &mut self.poll {
            poll.times.insert(from, Expiry::at(wall));
        }
    }

    fn end_poll(&mut self, now: Now, own: NodeId) {
        let Some(poll) = self.poll.take_if(|poll| poll.ends <= now.monotonic) else { return };
        let mut times: Vec<Expiry> = poll.times.values().copied().collect();
        times.sort_unstable();
        let majority = times[(times.len() - 1) / 2];
        self.samples.push_back((now.monotonic, majority.min(poll.times[&own])));
        while self.samples.get(1).is_some_and(|&(at, _)| at + GRACE <= now.monotonic) {
            self.samples.pop_front();
        }
    }

    /// Hashes the state, for the search of every schedule.
    pub(crate) fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        if let Some(Poll { op, ends, times }) = &self.poll {
            (op, times, frame.until(*ends)).hash(into);
        }
        for &(at, time) in &self.samples {
            (time, frame.until(at + GRACE)).hash(into);
        }
    }
}

impl Replica {
    /// Ends the running poll when it is due, and starts the next. Called with each probe.
    pub(super) fn advance_horizon(&mut self, now: Now, out: &mut Out) {
        let own = Expiry::at(now.wall);
        if !self.horizon.is_needed_on_disk && self.storage.expired(own, 1).is_empty() {
            self.horizon = Horizon::default();
            return;
        }
        self.horizon.end_poll(now, self.id);
        if self.horizon.poll.is_none() {
            let (op, times) = (self.new_op(), BTreeMap::from([(self.id, own)]));
            self.horizon.poll = Some(Poll { op, ends: now.monotonic + POLL, times });
            for node in self.members.others(self.id) {
                out.send_now(node, Message::ReadClock { op });
            }
        }
    }
}
