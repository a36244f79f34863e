//! A native `bully` client that requests leadership leases and makes leaders resign.

pub(crate) mod candidates;
pub(crate) mod voters;

use std::collections::BTreeMap;

use ::bully::{Answer, Request};
use cluster::sim::Sim;
use cluster::{Cluster, Epoch, NodeId, Rng, Timestamp};

use super::{Ended, NativeClient, Question, broken};
use crate::checkers::guarantee::{Guarantee, Violation};
use crate::implementations::bully::electing::Electing;

/// Sends every kind of request to random nodes.
#[derive(Default)]
pub(crate) struct ElectionClient {
    number: u64,
    finishing: bool,
    /// For each node, the end of the latest leadership lease that it granted.
    leads: BTreeMap<NodeId, Timestamp>,
    /// The leader of each epoch, as reported by the nodes.
    leaders: BTreeMap<Epoch, NodeId>,
}

impl ElectionClient {
    fn lead(&mut self, node: NodeId, now: Timestamp, until: Timestamp) -> Result<(), Violation> {
        let mut others = self.leads.iter().filter(|(other, _)| **other != node);
        if let Some((other, before)) = others.find(|(_, before)| **before > now && until > now) {
            let what = format!(
                "at {now:?} a client held a lease from {node}, and a lease from {other} until {before:?}",
            );
            return broken(Guarantee::LeaseExclusion, what);
        }
        let last = self.leads.entry(node).or_default();
        *last = until.max(*last);
        Ok(())
    }

    fn leads_in(&mut self, epoch: Epoch, leader: NodeId) -> Result<(), Violation> {
        let first = *self.leaders.entry(epoch).or_insert(leader);
        if first == leader {
            return Ok(());
        }
        let what = format!("nodes name {first} and {leader} as the leader of {epoch}");
        broken(Guarantee::ElectionSafety, what)
    }
}

impl<N: Electing> NativeClient<N> for ElectionClient {
    fn next(&mut self, _sim: &Sim<N>, rng: &mut Rng) -> Option<Question<N::Request>> {
        if self.finishing {
            return None;
        }
        self.number += 1;
        let request = match rng.below(100) {
            0..60 => Request::Lead,
            60..97 => Request::Leader,
            _ => Request::Resign,
        };
        let insists = rng.chance(500_000);
        Some(Question { insists, ..Question::new(self.number, request.into()) })
    }

    fn heard(&mut self, sim: &Sim<N>, end: Ended<N::Response>) -> Result<(), Violation> {
        let Ended { node, asked, response: Some(Ok(answer)), .. } = end.and_then(N::response)
        else {
            return Ok(());
        };
        let now = sim.now();
        match answer {
            Answer::Leading { epoch, valid_for } => {
                self.leads_in(epoch, node)?;
                self.lead(node, now, asked + valid_for)
            }
            Answer::Leader { leader: Some(leader), epoch } => self.leads_in(epoch, leader),
            Answer::Leader { leader: None, .. } => Ok(()),
            Answer::Resigned => match self.leads.get(&node).filter(|until| **until > now) {
                Some(until) => {
                    let what = format!(
                        "{node} had resigned at {now:?}, but had granted a lease until {until:?}"
                    );
                    broken(Guarantee::LeaseExclusion, what)
                }
                None => Ok(()),
            },
        }
    }

    fn finish(&mut self) {
        self.finishing = true;
    }

    fn finished(&self) -> bool {
        self.finishing
    }
}
