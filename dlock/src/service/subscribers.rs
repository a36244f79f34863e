//! The leader's notifications, and its view of the connected clients. None of this state is replicated.
//!
//! Each client keeps one poll pending. The leader answers it when a write publishes topics for the client, and otherwise
//! every `POLL_HOLD`. The polls therefore also serve as heartbeats in both directions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU8;
use std::time::Duration;

use cluster::{RequestId, Timestamp};
use raft::Term;

use super::protocol::{Cursor, POLL_HOLD, RecordReply, channel_marker, channel_of};

/// The time without a poll after which a client counts as disconnected.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The number of topics that are kept for clients that are between two polls.
pub(super) const BACKLOG: usize = 4_096;

/// The topics of one batch of writes.
#[derive(Default)]
pub(super) struct Topics {
    topics: Vec<u64>,
    /// The channels whose clients await them. `None` stands for all clients.
    channels: BTreeSet<Option<NonZeroU8>>,
}

impl Topics {
    /// Adds the topics of one write.
    pub(super) fn add(&mut self, topics: &[u64]) {
        let Some((&last, others)) = topics.split_last() else { return };
        let channel = channel_of(last).filter(|&it| channel_marker(it) == last);
        self.topics.extend(if channel.is_some() { others } else { topics });
        self.channels.insert(channel);
    }

    fn concern(&self, client: u64) -> bool {
        self.channels.contains(&None) || self.channels.contains(&channel_of(client))
    }
}

#[derive(Clone)]
pub(super) struct Subscribers {
    /// The most recent topics, which end at `end`.
    backlog: VecDeque<u64>,
    end: Cursor,
    /// The polls that wait for the next topic, with their clients. They are answered at `heartbeat_at` at the latest.
    pending: Vec<(RequestId, u64)>,
    heartbeat_at: Timestamp,
    /// The time of each client's last poll. Other clients count as last seen at `started`.
    last_seen: BTreeMap<u64, Timestamp>,
    started: Timestamp,
}

impl Subscribers {
    pub(super) fn new(term: Term, now: Timestamp) -> Self {
        Self {
            backlog: VecDeque::new(),
            end: Cursor { term, position: 0 },
            pending: Vec::new(),
            heartbeat_at: now,
            last_seen: BTreeMap::new(),
            started: now,
        }
    }

    pub(super) fn term(&self) -> Term {
        self.end.term
    }

    pub(super) fn deadline(&self) -> Option<Timestamp> {
        (!self.pending.is_empty()).then_some(self.heartbeat_at)
    }

    pub(super) fn is_connected(&self, now: Timestamp, client: u64) -> bool {
        now.since(*self.last_seen.get(&client).unwrap_or(&self.started)) < SILENCE_MAX
    }

    /// Returns the reply to a poll, or `None` if the poll must wait.
    pub(super) fn poll(
        &mut self,
        now: Timestamp,
        id: RequestId,
        client: u64,
        cursor: Option<Cursor>,
    ) -> Option<RecordReply> {
        self.last_seen.insert(client, now);
        if cursor == Some(self.end) {
            self.pending.push((id, client));
            return None;
        }
        Some(self.reply(cursor))
    }

    /// Publishes the `topics` of a batch, and answers the pending polls that they concern, or all if a heartbeat is due.
    pub(super) fn flush(
        &mut self,
        now: Timestamp,
        topics: &Topics,
        mut respond: impl FnMut(RequestId, RecordReply),
    ) {
        let is_heartbeat = now >= self.heartbeat_at;
        if is_heartbeat {
            self.heartbeat_at = now + POLL_HOLD;
            self.last_seen.retain(|_, seen| now.since(*seen) < SILENCE_MAX);
        } else if topics.topics.is_empty() {
            return;
        }
        let before = self.end;
        self.end.position += topics.topics.len() as u64;
        self.backlog.extend(&topics.topics);
        let kept = platform::limit("notification backlog", BACKLOG, 1..=8);
        self.backlog.drain(..self.backlog.len().saturating_sub(kept));
        let reply = self.reply(Some(before));
        self.pending
            .extract_if(.., |(_, client)| is_heartbeat || topics.concern(*client))
            .for_each(|(id, _)| respond(id, reply.clone()));
    }

    pub(super) fn into_pending(self) -> impl Iterator<Item = RequestId> {
        self.pending.into_iter().map(|(id, _)| id)
    }

    fn reply(&self, cursor: Option<Cursor>) -> RecordReply {
        let topics = cursor.filter(|cursor| cursor.term == self.end.term).and_then(|cursor| {
            let count = usize::try_from(self.end.position.checked_sub(cursor.position)?).ok()?;
            Some(self.backlog.range(self.backlog.len().checked_sub(count)?..).copied().collect())
        });
        RecordReply::Polled { cursor: self.end, topics }
    }
}
