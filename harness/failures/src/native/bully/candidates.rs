//! A native `bully` client whose candidates campaign, publish values and resign.

use std::collections::BTreeMap;
use std::time::Duration;

use ::bully::{CandidateReply, CandidateRequest, Elector, Reconfigurable, Request, VALUE_MAX};
use cluster::{Cluster, Epoch, Extended, Node, NodeId, Rng, Timestamp};

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::native::{Ended, NativeClient, Question, broken};

type Sim = cluster::sim::Sim<Reconfigurable<Elector>>;
type AnyRequest = <Reconfigurable<Elector> as Node>::Request;
type Response = <Reconfigurable<Elector> as Node>::Response;

/// The ticket that the suite's generic clients share. Its value is empty.
pub(crate) const SHARED_TICKET: u64 = 0;

/// The number of turns before the first campaign. The generic clients are served only while no other ticket leads.
const IDLE_TURNS: u64 = 50;

/// Runs one candidate per node. Each value starts with its candidate's ticket.
#[derive(Default)]
pub(crate) struct CandidateClient {
    number: u64,
    candidates: BTreeMap<NodeId, Candidate>,
    /// The ticket of each pending request of a candidate.
    asked: BTreeMap<u64, u64>,
    /// The ticket of each epoch, as grants and observations have reported it.
    tickets: BTreeMap<Epoch, u64>,
    is_finished: bool,
}

struct Candidate {
    ticket: u64,
    /// The epoch that the candidate has won, and the time until which it may act.
    term: Option<(Epoch, Timestamp)>,
}

pub(crate) fn wrap(request: CandidateRequest) -> AnyRequest {
    Extended::Extension(Extended::Released(request))
}

pub(crate) fn unwrap(response: Response) -> Option<CandidateReply> {
    response.into_released().err()?.into_released().ok()
}

impl CandidateClient {
    fn random_request(&mut self, node: NodeId, rng: &mut Rng) -> Option<CandidateRequest> {
        let new = Candidate { ticket: self.number, term: None };
        let &mut Candidate { ticket, term } = self.candidates.entry(node).or_insert(new);
        if rng.chance(term.map_or(30_000, |_| 100_000)) {
            self.candidates.remove(&node);
            return Some(CandidateRequest::Resign { ticket });
        }
        if self.asked.values().any(|&other| other == ticket) {
            return None;
        }
        self.asked.insert(self.number, ticket);
        let width = if rng.chance(20_000) { VALUE_MAX + rng.index(2) } else { 0 };
        let value = format!("{ticket:<width$}");
        Some(match term {
            Some((epoch, _)) => CandidateRequest::Renew {
                ticket,
                epoch,
                value: rng.chance(500_000).then_some(value),
            },
            None => CandidateRequest::Campaign {
                ticket,
                value,
                wait: Duration::from_millis(rng.below(500)),
            },
        })
    }

    fn assign(&mut self, epoch: Epoch, ticket: u64) -> Result<(), Violation> {
        match *self.tickets.entry(epoch).or_insert(ticket) {
            first if first == ticket => Ok(()),
            first => broken(
                Guarantee::ElectionSafety,
                format!("the candidates {first} and {ticket} both have {epoch}"),
            ),
        }
    }

    /// Checks that no later epoch has begun while a candidate may still act.
    fn check_leases(&self, sim: &Sim) -> Result<(), Violation> {
        let leaders = sim.members().iter().map(|&node| sim.peek(node)).filter(|it| it.leads());
        let latest = leaders.filter_map(|it| Some(it.standing()?.epoch)).max().unwrap_or_default();
        let mut terms = self.candidates.values().filter_map(|it| it.term);
        match terms.find(|&(epoch, until)| epoch < latest && until > sim.now()) {
            Some((epoch, until)) => {
                let what = format!(
                    "a candidate may act in {epoch} until {until:?}, but {latest} has begun"
                );
                broken(Guarantee::LeaseExclusion, what)
            }
            None => Ok(()),
        }
    }
}

impl NativeClient<Reconfigurable<Elector>> for CandidateClient {
    fn next(&mut self, sim: &Sim, rng: &mut Rng) -> Option<Question<AnyRequest>> {
        self.number += 1;
        let leader = sim.members().iter().find(|&&node| sim.peek(node).leads());
        let node = *leader.filter(|_| rng.chance(600_000)).or_else(|| rng.pick(sim.members()))?;
        let request = match rng.below(100) {
            _ if self.is_finished || self.number < IDLE_TURNS => return None,
            // This also ends the term of the shared ticket.
            0..3 => Request::Resign.into(),
            3..20 => wrap(CandidateRequest::Observe),
            _ => wrap(self.random_request(node, rng)?),
        };
        Some(Question { node: Some(node), ..Question::new(self.number, request) })
    }

    fn heard(&mut self, sim: &Sim, end: Ended<Response>) -> Result<(), Violation> {
        let ticket = self.asked.remove(&end.number);
        let candidate = self.candidates.get_mut(&end.node).filter(|it| Some(it.ticket) == ticket);
        match (end.response.and_then(unwrap), candidate) {
            (Some(CandidateReply::Observed(Some((epoch, value)))), _) => {
                self.assign(epoch, value.trim().parse().unwrap_or(SHARED_TICKET))?;
            }
            (Some(CandidateReply::Leading { epoch, valid_for }), Some(candidate)) => {
                candidate.term = Some((epoch, end.asked + valid_for));
                let ticket = candidate.ticket;
                self.assign(epoch, ticket)?;
            }
            (Some(CandidateReply::Ended), Some(_)) => drop(self.candidates.remove(&end.node)),
            _ => {}
        }
        self.check_leases(sim)
    }

    fn finish(&mut self) {
        self.is_finished = true;
    }

    fn finished(&self) -> bool {
        self.is_finished
    }
}
