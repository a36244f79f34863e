//! The state machine of a single election node.
//!
//! The methods are grouped into modules by role: `follower` handles messages from leaders, `candidate` runs campaigns,
//! `voter` replies to candidates, `leader` maintains the leadership, and `recovery` handles the loss of a disk.

mod candidate;
#[cfg(not(cluster_no_simulator))]
mod explore;
mod follower;
mod leader;
mod recovery;
mod term;
mod voter;
mod voters;

use std::time::Duration;

use cluster::{
    Access, Boot, CorruptRecords, DISK_REPLACED, EffectsOf, Epoch, Input, InputOf, InvalidConfig,
    Members, Node, NodeId, Now, PersistCount, Redirect, RequestId, Rng, Role, Settings, Standing,
    Timestamp,
};

use crate::campaign::{Campaign, Purpose, Stage};
use crate::config::Config;
use crate::error::Error;
use crate::lease::Lease;
use crate::message::{Answer, Event, Message, Record, Request, Response, Round};
use crate::mutants::Mutant;
use crate::promise::Voter;
use recovery::Memory;

/// The number of promises between log compactions. Only the last promise is kept, because it supersedes the others.
const FORGETS_EVERY: u64 = 1000;

/// The number of timeouts for which a node stays out of elections after resigning. Afterwards, the node campaigns again
/// if there is no leader or if the leader is lower.
pub const REST_TIMEOUTS: u32 = 4;

/// The highest valid epoch. No cluster holds this many elections, so a higher epoch must be corrupt, and accepting it
/// could exhaust the range of epochs.
const EPOCH_MAX: Epoch = Epoch::new(1 << 62);

/// A node of an election by the Bully algorithm. See the [crate] documentation for the protocol and its guarantees.
///
/// Invariants:
/// 1. At most one of `leadership` and `campaign` is set. If `leadership` is set, `leader` is not.
/// 2. In guarded mode, a follower is bound to its leader for as long as it follows that leader.
/// 3. A node that has given up `leadership` never regains it in the same epoch.
#[derive(Clone, Debug)]
pub struct Bully {
    id: NodeId,
    /// The nodes whose majority elects a leader.
    members: Members,
    /// The nodes that this node can address. They differ from `members` only inside a `Reconfigurable` node.
    listed: Members,
    /// Whether the node knows that it is a voter, and so may campaign.
    is_voter: bool,
    config: Config,
    rng: Rng,
    /// A value that distinguishes this boot of the node from other boots.
    incarnation: u64,
    voter: Voter,
    memory: Memory,
    /// The highest epoch seen in any message. It is not persisted, because it only helps to avoid failed ballots.
    seen: Epoch,
    /// The leader that this node follows.
    leader: Option<Leader>,
    campaign: Option<Campaign>,
    leadership: Option<Leadership>,
    /// The time at which to start a campaign if there is still no leader.
    stand_at: Timestamp,
    /// The time until which the node stays out of elections after resigning.
    rest_until: Timestamp,
    /// Whether the node only votes, because its `Elector` has no candidate.
    abstains: bool,
    /// The time until which the node does not abstain, because a change of the voters needs a leader.
    volunteers_until: Timestamp,
    /// The number of failed challenges against the current leader.
    challenges_failed: u32,
    /// The highest candidate seen recently. Lower candidates are denied pre-votes for a short time.
    preferred: Option<PreferredCandidate>,
    /// The sender and epoch of the latest release. Any further message from that node in that epoch is stale.
    released: Option<(NodeId, Epoch)>,
    last_round: Round,
    /// The number of persisted records that are durable.
    durable: PersistCount,
    counters: Counters,
}

/// A follower's view of its leader.
#[derive(Clone, Copy, Debug)]
struct Leader {
    id: NodeId,
    epoch: Epoch,
    /// The latest round received from the leader.
    round: Round,
    /// The time at which the leader is considered failed, unless another heartbeat arrives.
    until: Timestamp,
    /// The time at which to challenge the leader, if it is lower.
    challenge_at: Option<Timestamp>,
}

#[derive(Clone, Debug)]
struct Leadership {
    epoch: Epoch,
    /// `None` in textbook mode, where leadership does not expire.
    lease: Option<Lease>,
    heartbeat_at: Timestamp,
    /// The time by which every lead granted to a client has expired, even on the slowest allowed client clock.
    granted_until: Timestamp,
    /// Like `granted_until`, for the term of an `Elector`'s candidate.
    term_until: Option<Timestamp>,
    /// Set when the leader starts to step down. It remains leader until both times, which are no longer extended.
    exit: Option<Retirement>,
}

/// The actions to complete when a leader has finished stepping down.
#[derive(Clone, Default, Debug, Hash)]
struct Retirement {
    /// The higher node that challenged the leader, if any.
    successor: Option<NodeId>,
    /// The `Resign` requests that await a reply.
    resignations: Vec<RequestId>,
}

/// The highest candidate that a voter has seen recently.
#[derive(Clone, Copy, Debug)]
struct PreferredCandidate {
    candidate: NodeId,
    /// The time at which the preference ends. All candidates are then treated equally until a leader is elected,
    /// because the preferred candidate may keep retrying without being able to win.
    until: Timestamp,
}

/// Counters that are exported as metrics.
#[derive(Clone, Copy, Debug, Default)]
struct Counters {
    campaigns: u64,
    leaderships: u64,
    abdications: u64,
    leases_lost: u64,
    grants: u64,
    refused: u64,
    stale: u64,
    dropped: u64,
}

// Accessors.
impl Bully {
    /// Returns the epoch that this node was elected for and has not given up, even if the lease has expired.
    pub fn elected_epoch(&self) -> Option<Epoch> {
        self.leadership.as_ref().map(|leadership| leadership.epoch)
    }

    /// Returns the highest epoch that this node has promised. The promise may not be durable yet.
    pub fn promised(&self) -> Epoch {
        self.voter.promised()
    }

    /// Returns the node to which the highest epoch was promised.
    pub(crate) fn promised_to(&self) -> Option<NodeId> {
        self.voter.promised_to()
    }

    /// Returns `true` if a bond keeps this node from voting for any node but `leader` at `now`.
    pub(crate) fn votes_only_for(&self, leader: NodeId, now: Now) -> bool {
        let bond = self.voter.bond().filter(|bond| bond.until > now.monotonic);
        bond.is_some_and(|bond| bond.to.is_none_or(|(to, _)| to == leader))
    }

    /// Returns `true` if this node has lost a disk, and has not yet recovered its promises.
    pub(crate) fn is_recovering(&self) -> bool {
        self.awaited().is_some()
    }

    /// Returns a value that differs for each boot of the node. The value is derived from the boot seed.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Returns the time remaining on the lease at `now`, or `None` if this node holds no valid lease.
    pub fn lease_left(&self, now: Now) -> Option<Duration> {
        let lease = self.leadership.as_ref()?.lease.as_ref()?;
        let left = lease.until()?.since(now.monotonic);
        (!left.is_zero()).then_some(left)
    }

    fn followed(&self, now: Timestamp) -> Option<Leader> {
        self.leader.filter(|leader| leader.until > now)
    }

    /// Returns the epoch in which this node may act as leader at `now`, if any.
    fn acting(&self, now: Timestamp) -> Option<Epoch> {
        let leadership = self.leadership.as_ref()?;
        let leased = leadership.lease.as_ref().is_none_or(|lease| lease.is_valid(now));
        (leased && leadership.ends_at() > now).then_some(leadership.epoch)
    }

    /// Returns the time from which this node may campaign.
    fn eligible_at(&self) -> Timestamp {
        if self.abstains || !self.is_voter { Timestamp::MAX } else { self.rest_until }
    }

    /// Returns `true` if `node` is higher than this node.
    fn is_below(&self, node: NodeId) -> bool {
        self.config.rank(self.id) < self.config.rank(node)
    }

    fn plants(&self, mutant: Mutant) -> bool {
        self.config.planted().is(mutant)
    }
}

impl Node for Bully {
    const PATTERN: &'static str = "bully";

    type Config = Config;
    type Request = Request;
    type Response = Response;
    type Message = Message;
    type Record = Record;
    type Event = Event;

    fn validate(config: &Config, members: &Members) -> Result<(), InvalidConfig> {
        config.validate(members)
    }

    fn settings(config: &Config, members: &Members) -> Settings {
        // Majorities of different lists need not intersect.
        config.settings().with(cluster::NODES_SETTING, format_args!("{:?}", members.as_slice()))
    }

    fn configured_voters(config: &Config, members: &Members) -> Option<Members> {
        config.is_guarded().then(|| members.clone())
    }

    fn boot(
        config: &Config,
        boot: Boot<Record>,
        _out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords> {
        let Boot { id, members, now, seed, records } = boot;
        let unread = usize::from(config.planted().is(Mutant::LastPromiseUnread));
        let mut voter = Voter::recall(id, &records[..records.len().saturating_sub(unread)])?;
        let now = now.monotonic;
        let mut stand_at = now;
        // Votes and acknowledgements are sent only after a record is durable, so a node without records cannot be
        // bound. A node with records may have been bound just before it stopped.
        let may_be_bound = config.is_guarded() && !records.is_empty();
        if may_be_bound && !config.planted().is(Mutant::ForgetsBindingOnBoot) {
            stand_at = now + config.timeout();
            voter.bind_after_boot(stand_at);
        }
        let mut rng = Rng::from_seed(seed);
        let last_round = Round::new(rng.next() >> 1);
        Ok(Self {
            id,
            seen: voter.promised(),
            listed: members.clone(),
            is_voter: true,
            members,
            config: config.clone(),
            rng,
            incarnation: seed,
            voter,
            memory: if records.is_empty() { Memory::Blank } else { Memory::Complete },
            leader: None,
            campaign: None,
            leadership: None,
            stand_at,
            rest_until: Timestamp::ZERO,
            abstains: false,
            volunteers_until: Timestamp::ZERO,
            challenges_failed: 0,
            preferred: None,
            released: None,
            last_round,
            durable: PersistCount::default(),
            counters: Counters::default(),
        })
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        let now = now.monotonic;
        self.expire(now, out);
        match input {
            // Responses need not wait for the disk. A leader's epoch was durable on a majority, including the leader,
            // before it was elected, and a resignation does not have to survive a restart.
            Input::Request { id, body: Request::Resign } if self.acting(now).is_some() => {
                self.give_way(None, Some(id), now, out);
            }
            Input::Request { id, body } => out.respond_now(id, self.answer(body, now)),
            Input::Message { from, body } => self.hear(from, body, now, out),
            // Failures are detected only by timeout, because a bond to a leader must last for its full duration.
            Input::Ended { .. } | Input::Timer => {}
            Input::Durable(count) => {
                let every = platform::limit("kept promises", FORGETS_EVERY as usize, 1..=8) as u64;
                if count.0 / every > self.durable.0 / every {
                    out.forget(count);
                }
                self.durable = self.durable.max(count);
                self.count_ballot(now, out);
            }
        }
    }

    fn on_disk_replaced(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        self.begin_recovery(now.monotonic, out);
    }

    fn flush(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        let now = now.monotonic;
        self.expire(now, out);
        if self.awaited().is_some() {
            self.keep_recovering(now, out);
        } else if self.leadership.is_some() {
            self.keep_leading(now, out);
        } else if self.campaign.is_some() {
            self.keep_standing(now, out);
        } else {
            self.stand_if_due(now, out);
        }
    }

    fn deadline(&self) -> Option<Timestamp> {
        if let Memory::Recovering { ask_at, .. } = self.memory {
            return Some(ask_at);
        }
        if let Some(leadership) = &self.leadership {
            return Some(leadership.ends_at().min(leadership.heartbeat_at));
        }
        let silent = self.leader.map(|leader| leader.until);
        let next = match (&self.campaign, self.leader) {
            (Some(campaign), _) => campaign.until.min(campaign.again_at),
            (None, Some(leader)) => match leader.challenge_at {
                Some(at) => at.max(self.eligible_at()),
                None => leader.until,
            },
            (None, None) => self.stand_at.max(self.eligible_at()),
        };
        Some(silent.map_or(next, |until| until.min(next)))
    }

    fn standing(&self, now: Now) -> Standing {
        let now = now.monotonic;
        if let Some(epoch) = self.acting(now) {
            return Standing { role: Role::Leader, epoch, leader: Some(self.id) };
        }
        let followed = self.followed(now);
        let role = match &self.campaign {
            Some(Campaign { purpose: Purpose::Succeed, .. }) => Role::Candidate,
            Some(Campaign { stage: Stage::Balloting(_), .. }) => Role::Candidate,
            Some(Campaign { purpose: Purpose::Challenge { .. }, .. }) | None => Role::Follower,
        };
        let epoch = followed.map_or(self.voter.promised(), |leader| leader.epoch);
        Standing { role, epoch, leader: followed.map(|leader| leader.id) }
    }

    fn gauges(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("epoch promised", self.voter.promised().get()),
            ("campaigns", self.counters.campaigns),
            ("reigns", self.counters.leaderships),
            ("abdications", self.counters.abdications),
            ("leases lost", self.counters.leases_lost),
            ("grants", self.counters.grants),
            ("requests for votes refused", self.counters.refused),
            ("messages out of date", self.counters.stale),
            ("messages dropped", self.counters.dropped),
            (DISK_REPLACED, u64::from(self.awaited().is_some())),
        ]
    }

    fn problem(&self) -> Option<String> {
        let awaited = self.awaited()?;
        Some(format!("its disk was replaced, and it does not vote until {awaited:?} have answered"))
    }

    fn handover_request() -> Option<(Self::Request, Duration)> {
        // Resigning takes at most one election timeout. Stopping earlier is safe, but the voters then wait for theirs.
        Some((Request::Resign, Duration::from_secs(10)))
    }

    fn access(request: &Request) -> Access {
        match request {
            Request::Leader => Access::Read,
            Request::Lead => Access::Write,
            Request::Resign => Access::Admin,
        }
    }

    fn redirect(response: &Response) -> Option<Redirect> {
        match response {
            Err(Error::NotLeader { leader }) => Some(Redirect { to: *leader }),
            Ok(Answer::Leader { .. } | Answer::Leading { .. } | Answer::Resigned) => None,
        }
    }
}

// Helpers shared by all roles.
impl Bully {
    /// Ends the leadership, or forgets the followed leader, if it has expired by `now`.
    ///
    /// This runs before every input and every flush, so that the node never acts on an expired lease.
    fn expire(&mut self, now: Timestamp, out: &mut EffectsOf<Self>) {
        if let Some(leadership) =
            self.leadership.as_ref().filter(|leadership| leadership.ends_at() <= now)
        {
            let lapsed = leadership.exit.is_none();
            self.end_leadership(now, out);
            if lapsed {
                self.counters.leases_lost += 1;
                self.stand_at = now + self.pause();
            }
        }
        if self.leader.is_some_and(|leader| leader.until <= now) {
            self.leader = None;
            self.stand_at = now;
            // The challenged leader is gone, so abandon the challenge. A regular campaign will follow.
            if matches!(
                &self.campaign,
                Some(Campaign { purpose: Purpose::Challenge { .. }, stage, .. })
                    if !matches!(stage, Stage::Balloting(_))
            ) {
                self.campaign = None;
            }
        }
    }

    fn answer(&mut self, request: Request, now: Timestamp) -> Response {
        let acting = self.acting(now);
        let leader = self.followed(now);
        let not_leader = Error::NotLeader { leader: leader.map(|leader| leader.id) };
        match (request, acting) {
            (Request::Leader, Some(epoch)) => Ok(Answer::Leader { leader: Some(self.id), epoch }),
            (Request::Leader, None) => Ok(match leader {
                Some(Leader { id, epoch, .. }) => Answer::Leader { leader: Some(id), epoch },
                None => Answer::Leader { leader: None, epoch: self.voter.promised() },
            }),
            (Request::Lead, Some(epoch)) => {
                Ok(Answer::Leading { epoch, valid_for: self.grant_lead(now) })
            }
            (Request::Lead, None) | (Request::Resign, _) => Err(not_leader),
        }
    }

    fn hear(&mut self, from: NodeId, message: Message, now: Timestamp, out: &mut EffectsOf<Self>) {
        let votes = self.members.contains(from);
        let known = from != self.id && (votes || self.listed.contains(from));
        if !known || message.epoch() > EPOCH_MAX {
            self.counters.dropped += 1;
            return;
        }
        self.seen = self.seen.max(message.epoch());
        if self.awaited().is_some() {
            return self.hear_recovering(from, message, out);
        }
        if !votes {
            return self.hear_non_voter(from, message, now, out);
        }
        match message {
            Message::Election { round, .. } => self.on_election(from, round, now, out),
            Message::Answer { round, .. } => self.on_answer(from, round, now),
            Message::Coordinator { epoch, round } | Message::Heartbeat { epoch, round } => {
                self.on_leader(from, epoch, round, now, out);
            }
            Message::Refuse { epoch, round } => self.on_refuse(from, epoch, round, now, out),
            Message::Release { epoch, successor } => {
                self.on_release(from, epoch, successor, now, out);
            }
            Message::Ack { .. }
            | Message::Canvass { .. }
            | Message::Canvassed { .. }
            | Message::Challenge { .. }
            | Message::Ballot { .. }
            | Message::Grant { .. }
                if !self.config.is_guarded() =>
            {
                self.counters.dropped += 1;
            }
            Message::Ack { epoch, round } => self.on_ack(from, epoch, round, now),
            Message::Canvass { round, .. } => self.on_canvass(from, round, now, out),
            Message::Canvassed { round, view, .. } => {
                self.on_canvassed(from, round, view, now, out);
            }
            Message::Challenge { epoch, .. } => self.on_challenge(from, epoch, now, out),
            Message::Ballot { epoch, round, released } => {
                self.on_ballot(from, epoch, round, released, now, out);
            }
            Message::Grant { epoch, round } => self.on_grant(from, epoch, round, now, out),
        }
    }

    /// Returns the member index of `node`, whose membership `hear` has already checked.
    fn index(&self, node: NodeId) -> usize {
        self.members.index_of(node).expect("checked by hear")
    }

    fn next_round(&mut self) -> Round {
        self.last_round = self.last_round.next();
        self.last_round
    }

    /// Sends `message` to every other node once all earlier promises are durable.
    fn tell_all(&self, message: Message, out: &mut EffectsOf<Self>) {
        for other in self.listed.others(self.id) {
            out.send(other, message);
        }
    }

    /// Promises `epoch` to node `to` and persists the promise.
    fn promise(&mut self, epoch: Epoch, to: NodeId, out: &mut EffectsOf<Self>) {
        self.seen = self.seen.max(epoch);
        if let Some(record) = self.voter.promise(epoch, to)
            && !self.plants(Mutant::PromiseNotDurable)
        {
            let Record::Promise { epoch, to } = record;
            let to = if self.plants(Mutant::PromiseToItself) { self.id } else { to };
            out.persist(Record::Promise { epoch, to });
        }
    }

    /// Returns a random backoff, so that candidates that collided are unlikely to collide again.
    fn pause(&mut self) -> std::time::Duration {
        self.rng.span(self.config.answer_wait()..=self.config.timeout())
    }

    /// Returns a short random delay that staggers the nodes' reactions to the same message.
    fn jitter(&mut self) -> std::time::Duration {
        self.rng.span(std::time::Duration::ZERO..=self.config.answer_wait() / 4)
    }
}
