//! The state machine: one node of an election.
//!
//! Methods lie by the part that a node plays in them: `follower` hears leaders, `candidate` stands,
//! `voter` answers those who stand, `leader` leads, `recovery` makes up for a lost disk.

mod candidate;
mod explore;
mod follower;
mod leader;
mod recovery;
mod voter;

use std::time::Duration;

use cluster::{
    Boot, CorruptRecords, DISK_REPLACED, EffectsOf, Epoch, Input, InputOf, InvalidConfig, Members,
    Node, NodeId, Now, PersistCount, Redirect, RequestId, Rng, Role, Settings, Standing, Timestamp,
};

use crate::campaign::{Campaign, Purpose, Stage};
use crate::config::Config;
use crate::error::Error;
use crate::lease::Lease;
use crate::message::{Answer, Event, Message, Record, Request, Response, Round};
use crate::mutants::Mutant;
use crate::promise::Voter;
use recovery::Memory;

/// After how many promises the disk may drop all but the last, which says what the others did.
const FORGETS_EVERY: u64 = 1000;

/// For how many timeouts a node that resigned leaves the lead to others. If none takes it, or a lower node does, it
/// stands again after that.
pub const REST_TIMEOUTS: u32 = 4;

/// Epochs beyond this are taken for garbage: no cluster lives through so many elections, and one of them believed would
/// leave no room for later ones.
const EPOCH_MAX: Epoch = Epoch::new(1 << 62);

/// One node of an election by the Bully algorithm. See the [crate] for what it does and promises.
///
/// Invariants:
/// 1. at most one of `leadership` and `campaign` is there, and with `leadership` there is no `leader`;
/// 2. in guarded mode a follower is bound to its leader, for as long as it follows;
/// 3. `leadership`, once given up, never comes back with the same epoch.
#[derive(Clone, Debug)]
pub struct Bully {
    id: NodeId,
    members: Members,
    config: Config,
    rng: Rng,
    /// Tells one life of a node from the next.
    incarnation: u64,
    voter: Voter,
    memory: Memory,
    /// The highest epoch heard of. Not durable: it only saves failed ballots.
    seen: Epoch,
    /// The leader that it follows.
    leader: Option<Leader>,
    campaign: Option<Campaign>,
    leadership: Option<Leadership>,
    /// When to stand if there is no leader by then.
    stand_at: Timestamp,
    /// Before this it does not stand, having resigned.
    rest_until: Timestamp,
    /// How often it has challenged the leader it follows, in vain.
    challenges_failed: u32,
    /// The highest candidate that it has heard of lately: others get no vote meanwhile.
    preferred: Option<PreferredCandidate>,
    /// The node that it last heard let an epoch go: what still arrives from there of that epoch is old.
    released: Option<(NodeId, Epoch)>,
    last_round: Round,
    /// How much of what it has persisted is durable.
    durable: PersistCount,
    counters: Counters,
}

/// A leader, as a follower knows it.
#[derive(Clone, Copy, Debug)]
struct Leader {
    id: NodeId,
    epoch: Epoch,
    /// The last round heard from it.
    round: Round,
    /// When to stop believing in it.
    until: Timestamp,
    /// If it is lower: when to challenge it.
    challenge_at: Option<Timestamp>,
}

/// What a leader has.
#[derive(Clone, Debug)]
struct Leadership {
    epoch: Epoch,
    /// None in textbook mode: nothing limits that leader.
    lease: Option<Lease>,
    /// When to be heard next.
    heartbeat_at: Timestamp,
    /// When the last lead that this leader granted to a client has ended, also on a client's slow clock.
    granted_until: Timestamp,
    /// Set once the leader gives way. It leads on until `granted_until`, which grows no more.
    exit: Option<Retirement>,
}

/// What a leader that gives way does at the end of its leadership.
#[derive(Clone, Default, Debug, Hash)]
struct Retirement {
    /// The higher node that has asked it to give way.
    successor: Option<NodeId>,
    /// The requests to resign, to be answered then.
    resignations: Vec<RequestId>,
}

/// The highest candidate of the moment.
#[derive(Clone, Copy, Debug)]
struct PreferredCandidate {
    candidate: NodeId,
    /// After this all candidates are alike, until one leads: the favourite may be one that cannot win, and keeps
    /// trying.
    until: Timestamp,
}

/// What people may want to know.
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

// Looking at it.
impl Bully {
    /// The epoch that it was elected for and has not given up, whether or not its lease is valid now.
    pub fn elected_epoch(&self) -> Option<Epoch> {
        self.leadership.as_ref().map(|leadership| leadership.epoch)
    }

    /// The name of [`elected_epoch`](Bully::elected_epoch) in earlier releases.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `elected_epoch`")]
    pub fn reigns(&self) -> Option<Epoch> {
        self.elected_epoch()
    }

    /// The last epoch that it has promised away, perhaps not durably yet.
    pub fn promised(&self) -> Epoch {
        self.voter.promised()
    }

    /// The candidate that it has promised that epoch to.
    pub(crate) fn promised_to(&self) -> Option<NodeId> {
        self.voter.promised_to()
    }

    /// Different for each life of a node, from its boot seed.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// How much of its lease is left at `now`; none if it does not lead, or leads without one.
    pub fn lease_left(&self, now: Now) -> Option<Duration> {
        let lease = self.leadership.as_ref()?.lease.as_ref()?;
        let left = lease.until()?.since(now.monotonic);
        (!left.is_zero()).then_some(left)
    }

    /// The leader that it follows at `now`.
    fn followed(&self, now: Timestamp) -> Option<Leader> {
        self.leader.filter(|leader| leader.until > now)
    }

    /// The epoch in which it acts as leader at `now`.
    fn acting(&self, now: Timestamp) -> Option<Epoch> {
        let leadership = self.leadership.as_ref()?;
        let leased = leadership.lease.as_ref().is_none_or(|lease| lease.is_valid(now));
        (leased && leadership.ends_at() > now).then_some(leadership.epoch)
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
        Settings::new()
            .with("mode", format_args!("{:?}", config.mode()))
            .with("timeout", format_args!("{:?}", config.timeout()))
            .with("drift-ppm-max", config.drift_ppm_max())
            // Majorities of different lists need not intersect.
            .with("nodes", format_args!("{:?}", members.as_slice()))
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
        // A node without records has promised nothing: all its words waited for a record. A node with some may have
        // been bound a moment ago.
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
            // No answer waits for the disk: a leader's epoch was durable at a majority, itself
            // included, before it led; a resignation lasts no longer than this life.
            Input::Request { id, body: Request::Resign } if self.acting(now).is_some() => {
                self.give_way(None, Some(id), now, out);
            }
            Input::Request { id, body } => out.respond_now(id, self.answer(body, now)),
            Input::Message { from, body } => self.hear(from, body, now, out),
            // Silence is found by timeouts only: a promise to a leader holds for its whole time.
            Input::Ended { .. } | Input::Timer => {}
            Input::Durable(count) => {
                if count.0 / FORGETS_EVERY > self.durable.0 / FORGETS_EVERY {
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
                Some(at) => at.max(self.rest_until),
                None => leader.until,
            },
            (None, None) => self.stand_at.max(self.rest_until),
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
        let Counters {
            campaigns,
            leaderships,
            abdications,
            leases_lost,
            grants,
            refused,
            stale,
            dropped,
        } = self.counters;
        vec![
            ("epoch promised", self.voter.promised().get()),
            ("campaigns", campaigns),
            ("reigns", leaderships),
            ("abdications", abdications),
            ("leases lost", leases_lost),
            ("grants", grants),
            ("requests for votes refused", refused),
            ("messages out of date", stale),
            ("messages dropped", dropped),
            (DISK_REPLACED, u64::from(self.awaited().is_some())),
        ]
    }

    fn problem(&self) -> Option<String> {
        let awaited = self.awaited()?;
        Some(format!("its disk was replaced, and it does not vote until {awaited:?} have answered"))
    }

    fn redirect(response: &Response) -> Option<Redirect> {
        match response {
            Err(Error::NotLeader { leader }) => Some(Redirect { to: *leader }),
            Ok(Answer::Leader { .. } | Answer::Leading { .. } | Answer::Resigned) => None,
        }
    }
}

// What every part shares.
impl Bully {
    /// Lets go of whatever `now` has ended. First in every batch and before every input, so that
    /// nothing is done on an expired right.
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
            // Without a leader there is no challenge; the node stands for itself.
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
        let known = from != self.id && self.members.contains(from);
        if !known || message.epoch() > EPOCH_MAX {
            self.counters.dropped += 1;
            return;
        }
        self.seen = self.seen.max(message.epoch());
        if self.awaited().is_some() {
            return self.hear_recovering(from, message, out);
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

    /// The place of a node that `hear` has found to be a member.
    fn index(&self, node: NodeId) -> usize {
        self.members.index_of(node).expect("checked by hear")
    }

    fn next_round(&mut self) -> Round {
        self.last_round = self.last_round.next();
        self.last_round
    }

    /// Says `message` to every other node, as soon as what was promised before is durable.
    fn tell_all(&self, message: Message, out: &mut EffectsOf<Self>) {
        for other in self.members.others(self.id) {
            out.send(other, message);
        }
    }

    /// Goes on to `epoch`, which belongs to `to`, and sees to it that it stays so.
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

    /// A while, different for each node and each time, so that those who collided do not again.
    fn pause(&mut self) -> std::time::Duration {
        self.rng.span(self.config.answer_wait()..=self.config.timeout())
    }

    /// A short while, by which nodes that hear the same thing at once act one after the other.
    fn jitter(&mut self) -> std::time::Duration {
        self.rng.span(std::time::Duration::ZERO..=self.config.answer_wait() / 4)
    }
}
