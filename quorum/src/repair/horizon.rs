//! Decides when expired values may be dropped.
//!
//! Hiding an expired value from a read is undone when the clock is corrected, but dropping the value is not. A node
//! therefore does not rely on a single reading of its own clock. While it holds expired values, the node polls the
//! clocks of its peers. It drops a value only if its own clock and a majority of the responding clocks have been past
//! the expiry time for a [minute](GRACE) of monotonic time.

use std::collections::{BTreeMap, VecDeque};
use std::hash::Hash;
use std::time::Duration;

use cluster::explore::{Fingerprint, Frame};
use cluster::{NodeId, Now, Timestamp, WallTime};

use crate::env::Env;
use crate::message::Message;
use crate::replica::LocalReplica;
use crate::version::{Expiry, OpId};

/// The time for which the clocks must agree that a value has expired.
const GRACE: Duration = Duration::from_secs(60);
/// The maximum number of expired values dropped at a time. Each drop writes a log record.
const DROPPED: usize = 1_000;
/// The time for which a poll collects replies.
const POLL: Duration = Duration::from_secs(1);

/// The time up to which expired values may be dropped.
#[derive(Clone, Debug, Default)]
pub(crate) struct Horizon {
    poll: Option<Poll>,
    /// For each recent poll, the time at which it ended and the wall-clock time that a majority had reached. Only the
    /// first sample is older than [`GRACE`].
    samples: VecDeque<(Timestamp, Expiry)>,
    /// Whether an expired value was found on disk. Such values are not indexed, so polling never stops afterwards.
    is_needed_on_disk: bool,
}

/// One round of reading all nodes' clocks.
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
    pub(super) fn found_on_disk(&mut self) {
        self.is_needed_on_disk = true;
    }

    /// Returns whether `op` is the running poll.
    pub(crate) fn is_poll(&self, op: OpId) -> bool {
        self.poll.as_ref().is_some_and(|poll| poll.op == op)
    }

    /// Records a peer's reply to the running poll.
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

    /// Hashes the state for the model checker.
    pub(crate) fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        if let Some(Poll { op, ends, times }) = &self.poll {
            (op, times, frame.until(*ends)).hash(into);
        }
        for &(at, time) in &self.samples {
            (time, frame.until(at + GRACE)).hash(into);
        }
    }

    /// Ends the running poll when it is due, and starts the next poll. Called once per probe interval.
    pub(super) fn advance_horizon(&mut self, env: &mut Env, replica: &LocalReplica) {
        let own = Expiry::at(env.now.wall);
        if !self.is_needed_on_disk && replica.storage().expired(own, 1).is_empty() {
            *self = Horizon::default();
            return;
        }
        self.end_poll(env.now, env.id);
        if self.poll.is_none() {
            let (op, times) = (env.new_op(), BTreeMap::from([(env.id, own)]));
            self.poll = Some(Poll { op, ends: env.now.monotonic + POLL, times });
            for node in env.common.members.others(env.id) {
                env.out.send_now(node, Message::ReadClock { op });
            }
        }
    }

    /// Drops the in-memory values that expired before the horizon. Values in on-disk storage are dropped during the
    /// [anti-entropy scan](crate::repair::anti_entropy).
    pub(super) fn drop_expired(&mut self, env: &mut Env, replica: &mut LocalReplica) {
        self.advance_horizon(env, replica);
        if let Some(horizon) = self.at(env.now) {
            replica.drop_values(
                env,
                replica
                    .storage()
                    .expired(horizon, platform::limit("expired values", DROPPED, 1..=8)),
            );
        }
    }
}
