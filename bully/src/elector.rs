//! A node that campaigns on behalf of its clients.

pub(crate) mod protocol;

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{
    Access, Boot, CorruptRecords, Effects, EffectsOf, Epoch, Extended, Input, InputOf,
    InvalidConfig, Members, Node, Now, Redirect, RequestId, Role, Settings, Standing, Timestamp,
};

use crate::config::Config;
use crate::error::Error;
use crate::message::{Event, Message, Record, Request, Response};
use crate::node::Bully;
use protocol::{CANDIDATES_MAX, CandidateReply, CandidateRequest, VALUE_MAX};

/// A [`Bully`] node that serves [`Candidate`](crate::Candidate)s.
///
/// An elector always votes, but campaigns only while a candidate is waiting. It assigns each epoch that it wins to one
/// candidate, and steps down when that candidate resigns or stops renewing. It requires guarded mode, and always uses
/// the [fast handover](Config::with_fast_handover).
///
/// The messages and records are those of `Bully`. An elector can therefore open the data of a `Bully` node, join a
/// cluster of such nodes, and serve [`Election`](crate::Election) clients over the network.
#[derive(Clone, Debug)]
pub struct Elector {
    pub(crate) node: Bully,
    /// The candidates that are waiting for a term, by ticket.
    waiters: BTreeMap<u64, Waiter>,
    term: Option<Term>,
}

#[derive(Clone, Debug)]
struct Waiter {
    /// The `Campaign` request that awaits a reply, if any.
    request: Option<RequestId>,
    /// The time at which to reply to the request or, without a request, to forget the candidate.
    until: Timestamp,
}

/// The assignment of the node's current epoch to a candidate.
#[derive(Clone, Debug)]
struct Term {
    ticket: u64,
    epoch: Epoch,
    value: String,
}

impl Node for Elector {
    const PATTERN: &'static str = Bully::PATTERN;

    type Config = Config;
    type Request = Extended<Request, CandidateRequest>;
    type Response = Extended<Response, CandidateReply>;
    type Message = Message;
    type Record = Record;
    type Event = Event;

    fn validate(config: &Config, members: &Members) -> Result<(), InvalidConfig> {
        if !config.is_guarded() {
            return Err(InvalidConfig::new(
                "mode",
                "Textbook",
                "Guarded, because candidates need leases",
            ));
        }
        Bully::validate(config, members)
    }

    fn settings(config: &Config, members: &Members) -> Settings {
        Bully::settings(config, members)
    }

    fn configured_voters(config: &Config, members: &Members) -> Option<Members> {
        Bully::configured_voters(config, members)
    }

    fn boot(
        config: &Config,
        boot: Boot<Record>,
        out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords> {
        let config = config.clone().with_fast_handover(true);
        let node = forward(out, |out| Bully::boot(&config, boot, out))?;
        Ok(Self { node, waiters: BTreeMap::new(), term: None })
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        self.reconcile(now.monotonic, out);
        let input = match input {
            Input::Request { id, body } => match body.into_released() {
                Ok(body) => Input::Request { id, body },
                Err(request) => return self.on_request(id, request, now, out),
            },
            Input::Message { from, body } => Input::Message { from, body },
            Input::Timer => Input::Timer,
            Input::Durable(count) => Input::Durable(count),
            Input::Ended { node } => Input::Ended { node },
        };
        forward(out, |out| self.node.handle(now, input, out));
    }

    fn on_disk_replaced(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        forward(out, |out| self.node.on_disk_replaced(now, out));
    }

    fn flush(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        self.reconcile(now.monotonic, out);
        forward(out, |out| self.node.flush(now, out));
        self.reply_to_waiters(now.monotonic, out);
    }

    fn deadline(&self) -> Option<Timestamp> {
        let waiters = self.waiters.values().map(|waiter| waiter.until);
        waiters.chain(self.node.term_expiry()).chain(self.node.deadline()).min()
    }

    fn standing(&self, now: Now) -> Standing {
        self.node.standing(now)
    }

    fn gauges(&self) -> Vec<(&'static str, u64)> {
        let mut gauges = self.node.gauges();
        gauges.push((
            cluster::NEEDS_NO_LEADER,
            u64::from(self.waiters.is_empty() && self.term.is_none()),
        ));
        gauges
    }

    fn problem(&self) -> Option<String> {
        self.node.problem()
    }

    fn handover_request() -> Option<(Self::Request, Duration)> {
        Bully::handover_request().map(|(request, timeout)| (request.into(), timeout))
    }

    fn access(request: &Self::Request) -> Access {
        match request {
            Extended::Released(request) => Bully::access(request),
            Extended::Extension(CandidateRequest::Observe) => Access::Read,
            _ => Access::Write,
        }
    }

    fn redirect(response: &Self::Response) -> Option<Redirect> {
        let Extended::Released(response) = response else { return None };
        Bully::redirect(response)
    }
}

impl Elector {
    /// Forgets the candidates that have gone silent, and makes the node abstain if none remains.
    fn reconcile(&mut self, now: Timestamp, out: &mut EffectsOf<Self>) {
        self.waiters.retain(|_, waiter| waiter.request.is_some() || waiter.until > now);
        forward(out, |out| {
            if self.node.term_expiry().is_some_and(|expiry| expiry <= now) {
                self.node.end_term(now, out);
            }
            self.term.take_if(|_| self.node.term_expiry().is_none());
            self.node.set_abstaining(self.term.is_none() && self.waiters.is_empty(), now, out);
        });
    }

    /// Replies to the `Campaign` requests that are due, or to all of them if a term is available.
    ///
    /// A delayed reply never grants the term, because a candidate measures its lease from the time of its request.
    fn reply_to_waiters(&mut self, now: Timestamp, out: &mut EffectsOf<Self>) {
        let is_available = self.term.is_none() && self.node.renewable_epoch(now).is_some();
        for waiter in self.waiters.values_mut() {
            if let Some(request) = waiter.request.take_if(|_| is_available || waiter.until <= now) {
                out.respond_now(request, Extended::Extension(CandidateReply::Waiting));
                waiter.until = now + self.node.config().timeout();
            }
        }
    }

    fn on_request(
        &mut self,
        id: RequestId,
        request: CandidateRequest,
        now: Now,
        out: &mut EffectsOf<Self>,
    ) {
        let Standing { role, leader, .. } = self.node.standing(now);
        let now = now.monotonic;
        let reply = match request {
            CandidateRequest::Campaign { value, .. }
            | CandidateRequest::Renew { value: Some(value), .. }
                if value.len() > VALUE_MAX =>
            {
                CandidateReply::ValueTooLong
            }
            CandidateRequest::Campaign { ticket, value, wait } => {
                self.remove_waiter(ticket, out);
                match self.claim(ticket, value, now) {
                    Some(leading) => leading,
                    None if self.waiters.len() >= CANDIDATES_MAX => {
                        CandidateReply::TooManyCandidates
                    }
                    None => return self.add_waiter(ticket, id, wait, now),
                }
            }
            CandidateRequest::Renew { ticket, epoch, value } => {
                self.renew(ticket, epoch, value, now).unwrap_or(CandidateReply::Ended)
            }
            CandidateRequest::Resign { ticket } => {
                self.remove_waiter(ticket, out);
                if self.term.take_if(|term| term.ticket == ticket).is_some() {
                    forward(out, |out| self.node.end_term(now, out));
                }
                CandidateReply::Ended
            }
            CandidateRequest::Observe if role == Role::Leader => {
                CandidateReply::Observed(self.term.clone().map(|term| (term.epoch, term.value)))
            }
            CandidateRequest::Observe => {
                return out.respond_now(id, Err(Error::NotLeader { leader }).into());
            }
        };
        out.respond_now(id, Extended::Extension(reply));
    }

    /// Assigns the current epoch to `ticket`, unless another ticket has it.
    fn claim(&mut self, ticket: u64, value: String, now: Timestamp) -> Option<CandidateReply> {
        let epoch = self.node.renewable_epoch(now)?;
        self.term.get_or_insert(Term { ticket, epoch, value });
        self.renew(ticket, epoch, None, now)
    }

    fn renew(
        &mut self,
        ticket: u64,
        epoch: Epoch,
        value: Option<String>,
        now: Timestamp,
    ) -> Option<CandidateReply> {
        let term =
            self.term.as_mut().filter(|term| (term.ticket, term.epoch) == (ticket, epoch))?;
        let lead = self.node.extend_term(now)?;
        if let Some(value) = value {
            term.value = value;
        }
        // The margin gives the candidate time to stop its work.
        let valid_for = lead.saturating_sub(self.node.config().lease() / 10);
        Some(CandidateReply::Leading { epoch, valid_for })
    }

    fn add_waiter(&mut self, ticket: u64, request: RequestId, wait: Duration, now: Timestamp) {
        let until = now + wait.min(self.node.config().timeout());
        self.waiters.insert(ticket, Waiter { request: Some(request), until });
    }

    fn remove_waiter(&mut self, ticket: u64, out: &mut EffectsOf<Self>) {
        if let Some(Waiter { request: Some(request), .. }) = self.waiters.remove(&ticket) {
            out.respond_now(request, Extended::Extension(CandidateReply::Waiting));
        }
    }
}

/// Runs a step of the inner node, and appends its effects to `out` in order.
fn forward<T>(out: &mut EffectsOf<Elector>, step: impl FnOnce(&mut EffectsOf<Bully>) -> T) -> T {
    let mut inner = Effects::new();
    inner.resume(out);
    let output = step(&mut inner);
    out.forward(&mut inner);
    output
}
