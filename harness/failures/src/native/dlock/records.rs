//! A native `dlock` client that uses records and sessions, as `dlock://` URLs do, and takes backups.
//!
//! It also requests the name of its record from the lock table, so that both kinds of holder contend.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ::dlock::protocol::{Cursor, Lookup, RecordReply, RecordRequest, RecordWrite, Update};
use ::dlock::{AttemptId, Reply, Request, Resource, ServiceNode};
use cluster::{Cluster, Extended, Node, NodeId, Rng, Timestamp};

use super::{SLACK, Sim};
use crate::checkers::guarantee::{Guarantee, Violation};
use crate::native::download::Download;
use crate::native::{Ended, NativeClient, Question, broken};

type AnyRequest = <ServiceNode as Node>::Request;
type Response = <ServiceNode as Node>::Response;

const NAME: &str = "record";
const TTL: Duration = Duration::from_millis(400);

/// Has at most one pending request, besides its poll and its backup.
#[derive(Default)]
pub(crate) struct RecordClient {
    number: u64,
    is_enabled: bool,
    is_finished: bool,
    pending: Option<(u64, Asked)>,
    /// The newest version of the record that a reply has shown.
    version: u64,
    /// The version that each write expects, by the write's number, which is also the record's contents and the topic.
    /// Refused writes are removed.
    writes: BTreeMap<u64, u64>,
    /// The write that has replaced each version.
    successors: BTreeMap<u64, u64>,
    /// The current session, and the time until which it is certainly open.
    session: Option<(u64, Timestamp)>,
    /// The last session that was reported as ended.
    ended: u64,
    /// Whether the current session certainly holds the record.
    is_held: bool,
    /// The time until which the lock in the table is certainly held.
    locked_until: Timestamp,
    poll: Poll,
    download: Download,
}

enum Asked {
    Write {
        has_holder: bool,
    },
    /// Renews or inspects this session.
    Session(u64),
    Other,
}

/// An unbroken sequence of polls.
#[derive(Default)]
struct Poll {
    /// The pending poll.
    number: Option<u64>,
    cursor: Option<Cursor>,
    /// The number of the last request before the sequence began.
    since: u64,
    /// The writes that were acknowledged, each with the number of the last request at that time, and the leader.
    awaited: BTreeMap<u64, (u64, NodeId)>,
    seen: BTreeSet<u64>,
}

impl Poll {
    fn heard(&mut self, last: u64, end: Ended<Response>) -> Result<(), Violation> {
        self.number = None;
        let Some(Extended::Extension(RecordReply::Polled { cursor, topics })) = end.response else {
            return Ok(());
        };
        self.cursor = Some(cursor);
        let Some(topics) = topics else {
            *self = Self { cursor: self.cursor, since: last, ..Self::default() };
            return Ok(());
        };
        let repeated = topics.into_iter().find(|&topic| !self.seen.insert(topic));
        self.awaited.retain(|topic, _| !self.seen.contains(topic));
        let missed = self.awaited.iter().find(|(_, it)| it.0 < end.number && it.1 == end.node);
        match repeated.or(missed.map(|it| *it.0)) {
            Some(topic) => broken(
                Guarantee::ExactlyOnce,
                format!("the polls miss or repeat the topic {topic}"),
            ),
            None => Ok(()),
        }
    }
}

fn certainly(span: Duration) -> Duration {
    span * (SLACK - 1) / SLACK
}

impl RecordClient {
    fn random_request(&mut self, rng: &mut Rng) -> (Asked, AnyRequest) {
        let (name, number) = (Resource::new(NAME), self.number);
        let update = |update| Extended::Extension(RecordRequest::Update(update));
        let lookup = |lookup| Extended::Extension(RecordRequest::Lookup(lookup));
        let Some((session, _)) = self.session else {
            return (Asked::Other, update(Update::Open { ttl: TTL, client: Some(1) }));
        };
        match rng.below(20) {
            0 => {
                (self.session, self.is_held) = (None, false);
                (Asked::Other, update(Update::Close(session)))
            }
            1 => (Asked::Session(self.ended), update(Update::Renew(self.ended))),
            2 => (Asked::Session(session), lookup(Lookup::Sessions(vec![session]))),
            3..6 => (Asked::Session(session), update(Update::Renew(session))),
            6 => (Asked::Other, lookup(Lookup::Names { after: Resource::new(""), limit: 2 })),
            7..9 => {
                let (owner, attempt) = (format!("table {number}").into(), AttemptId::new(number));
                (
                    Asked::Other,
                    Request::TryAcquire { resource: name, owner, attempt, ttl: Some(TTL / 2) }
                        .into(),
                )
            }
            9..13 => (Asked::Other, lookup(Lookup::Records(vec![name]))),
            kind => {
                let (has_holder, bytes) = (kind > 15, number.to_le_bytes().to_vec().into());
                let holders = Vec::from_iter(has_holder.then_some(session));
                self.writes.insert(number, self.version);
                self.is_held = false;
                let writes = vec![RecordWrite::new(name, self.version, bytes, holders)];
                (
                    Asked::Write { has_holder },
                    update(Update::Write { writes, topics: vec![number] }),
                )
            }
        }
    }

    /// Checks that `write` may have created `version`, which is the record's current version.
    fn observe(&mut self, version: u64, write: u64) -> Result<(), Violation> {
        let expected = self.writes.get(&write).copied().filter(|&it| it < version);
        let is_successor =
            expected.is_some_and(|it| *self.successors.entry(it).or_insert(write) == write);
        let known = std::mem::replace(&mut self.version, version);
        if version == 0 && known == 0 || version >= known && is_successor {
            return Ok(());
        }
        let what = format!(
            "after version {known}, a record has version {version} by the write {write}, which expected {expected:?}"
        );
        broken(Guarantee::Linearizability, what)
    }

    fn observe_session(&mut self, id: u64, is_open: bool, now: Timestamp) -> Result<(), Violation> {
        let ended = self.session.take_if(|it| it.0 == id && !is_open);
        if let Some((_, until)) = ended {
            (self.ended, self.is_held) = (id, false);
            if until > now {
                return broken(
                    Guarantee::LeaseExclusion,
                    format!("a session until {until:?} has ended"),
                );
            }
        }
        match is_open && id == self.ended {
            true => {
                broken(Guarantee::LeaseExclusion, "a session that had ended is open".to_owned())
            }
            false => Ok(()),
        }
    }

    fn on_reply(
        &mut self,
        asked: &Asked,
        reply: RecordReply,
        end: &Ended<()>,
        now: Timestamp,
    ) -> Result<(), Violation> {
        let until = end.asked + certainly(TTL);
        match (asked, reply) {
            (_, RecordReply::Done) => self.is_enabled = true,
            (_, RecordReply::Opened(id)) => self.session = Some((id, until)),
            (&Asked::Session(id), RecordReply::Renewed(is_open)) => {
                self.session =
                    self.session.map(|it| if is_open && it.0 == id { (id, until) } else { it });
                self.observe_session(id, is_open, now)?;
            }
            (&Asked::Session(id), RecordReply::Sessions(found)) => {
                self.observe_session(id, found[0].is_some(), now)?;
            }
            (&Asked::Write { has_holder }, RecordReply::Written(Some(version))) => {
                self.is_held = has_holder;
                if end.number > self.poll.since {
                    self.poll.awaited.insert(end.number, (self.number, end.node));
                }
                self.observe(version, end.number)?;
            }
            (Asked::Write { .. }, RecordReply::Written(None) | RecordReply::Refused(_)) => {
                self.writes.remove(&end.number);
            }
            (_, RecordReply::Records(found)) => {
                let number = |bytes: &[u8]| bytes.try_into().map_or(0, u64::from_le_bytes);
                let (version, write) = found[0].as_ref().map_or((0, 0), |it| (it.0, number(&it.1)));
                self.observe(version, write)?;
            }
            (_, RecordReply::Names(names))
                if names == [NAME.into()] || names.is_empty() && self.version == 0 => {}
            (_, reply) => {
                return broken(
                    Guarantee::Linearizability,
                    format!("a request for records returned {reply:?}"),
                );
            }
        }
        Ok(())
    }
}

impl NativeClient<ServiceNode> for RecordClient {
    fn next(&mut self, sim: &Sim, rng: &mut Rng) -> Option<Question<AnyRequest>> {
        if self.is_finished {
            return None;
        }
        self.number += 1;
        let nodes = sim.members().iter().filter_map(|&node| sim.node(node));
        let committed = nodes.map(|node| node.raft().commit_index()).max().unwrap_or_default();
        if let Some(question) = self.download.next::<ServiceNode>(self.number, committed, rng) {
            return Some(question);
        }
        if self.is_enabled && self.poll.number.is_none() && rng.chance(200_000) {
            self.poll.number = Some(self.number);
            let poll = RecordRequest::Poll { client: 1, cursor: self.poll.cursor };
            return Some(Question::new(self.number, Extended::Extension(poll)));
        }
        let probed = sim.members().iter().copied().collect();
        let (asked, request) = match self.is_enabled {
            _ if self.pending.is_some() => return None,
            true => self.random_request(rng),
            // The first part of the log has the format of a `LockNode`.
            false if rng.chance(50_000) => {
                (Asked::Other, Extended::Extension(RecordRequest::Enable { probed }))
            }
            false => return None,
        };
        self.pending = Some((self.number, asked));
        Some(Question::new(self.number, request).once())
    }

    fn heard(&mut self, sim: &Sim, end: Ended<Response>) -> Result<(), Violation> {
        if self.download.awaits(end.number) {
            let (backup, node) = (
                self.download.heard::<ServiceNode>(end)?,
                sim.members().iter().find_map(|&it| sim.node(it)),
            );
            return backup
                .zip(node)
                .map_or(Ok(()), |(it, node)| it.restore(node.raft().machine().clone()).map(drop));
        }
        if self.poll.number == Some(end.number) {
            return self.poll.heard(self.number, end);
        }
        let (Some((_, asked)), now) = (self.pending.take(), sim.now()) else { return Ok(()) };
        let (response, end) = (end.response.clone(), end.and_then(|_| None));
        match response {
            Some(Extended::Extension(reply)) => self.on_reply(&asked, reply, &end, now)?,
            Some(Extended::Released(Ok(Reply::Acquired(grant)))) => {
                self.locked_until = end.asked + certainly(grant.valid_for);
            }
            _ => {}
        }
        match self.is_held
            && self.session.is_some_and(|(_, until)| until.min(self.locked_until) > now)
        {
            true => broken(
                Guarantee::LeaseExclusion,
                "a session and an owner in the table hold the same name".to_owned(),
            ),
            false => Ok(()),
        }
    }

    fn finish(&mut self) {
        self.is_finished = true;
    }

    fn finished(&self) -> bool {
        self.is_finished
    }
}
