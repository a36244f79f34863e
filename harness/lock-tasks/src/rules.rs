//! The guarantees of the lock client, as checks of a history.

use std::time::Duration;

use dlock::client::Mode;
use serde::{Deserialize, Serialize};

use crate::calls::{Force, Hold};

/// The time within which a request joins its queue on a reliable network.
const QUEUED_WITHIN: Duration = Duration::from_secs(1);

/// A guarantee of the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Rule {
    /// A grant respects the leases, minimum hold times and lock delays of others.
    Exclusion,
    /// Tokens increase.
    Tokens,
    /// A holder learns of the loss of any of its locks.
    Notice,
    /// An observer sees the leaders in order, each with its own value.
    Observation,
    /// A fault causes only transient errors.
    Errors,
    /// A healthy holder keeps its lock.
    Stability,
    /// Waiters are served in order.
    Fairness,
}

impl Rule {
    /// Describes a violation of the rule.
    pub fn headline(self) -> &'static str {
        match self {
            Self::Exclusion => "holders overlap",
            Self::Tokens => "a token does not increase",
            Self::Notice => "a holder misses its loss",
            Self::Observation => "an observer is misled",
            Self::Errors => "a call fails",
            Self::Stability => "a lock was lost without a fault",
            Self::Fairness => "a waiter was overtaken",
        }
    }
}

/// A violation of a rule.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Breach {
    /// The rule.
    pub rule: Rule,
    /// The evidence.
    pub detail: String,
}

impl Breach {
    pub(crate) fn new(rule: Rule, detail: String) -> Self {
        Self { rule, detail }
    }
}

/// `holds` are in the order of their grants.
pub(crate) fn check(holds: &[&Hold], forces: &[&Force], is_reliable: bool) -> Result<(), Breach> {
    for (index, hold) in holds.iter().enumerate() {
        for name in &hold.terms.names {
            let earlier = holds[..index].iter().copied().filter(|it| it.terms.names.contains(name));
            let forces = Vec::from_iter(forces.iter().copied().filter(|force| force.name == *name));
            let lock = Lock { name, earlier: earlier.collect(), forces };
            lock.excludes(hold)?;
            lock.increases_tokens(hold)?;
            lock.reports_eviction(hold)?;
            if is_reliable {
                lock.is_fair(hold)?;
            }
        }
        let is_forced =
            |force: &Force| hold.terms.names.contains(&force.name) && may_evict(force, hold);
        if is_reliable && hold.is_lost && !forces.iter().copied().any(is_forced) {
            return Err(Breach::new(Rule::Stability, hold.to_string()));
        }
    }
    Ok(())
}

fn may_evict(force: &Force, hold: &Hold) -> bool {
    hold.asked <= force.returned && force.victims.as_ref().is_none_or(|it| it.contains(&hold.token))
}

/// One lock at the time of a grant.
struct Lock<'a> {
    name: &'a str,
    earlier: Vec<&'a Hold>,
    forces: Vec<&'a Force>,
}

impl Lock<'_> {
    fn refuse(&self, rule: Rule, hold: &Hold, other: Option<&&Hold>) -> Result<(), Breach> {
        other.map_or(Ok(()), |other| {
            Err(Breach::new(rule, format!("{}: {hold}, after {other}", self.name)))
        })
    }

    /// Returns `true` if a forced release may have ended `hold` before `time`.
    fn is_forced(&self, hold: &Hold, time: Duration) -> bool {
        self.forces.iter().any(|force| force.started <= time && may_evict(force, hold))
    }

    /// Returns `true` if the lease, the minimum hold time or the lock delay of `hold` lasts beyond `time`.
    fn occupies(&self, hold: &Hold, time: Duration) -> bool {
        let delayed = hold.released.unwrap_or(hold.valid_until + hold.terms.lock_delay);
        let is_cleared =
            self.forces.iter().any(|it| it.started <= time && hold.asked <= it.returned);
        let is_reserved = time < delayed.max(hold.asked + hold.terms.min_hold) && !is_cleared;
        is_reserved
            || time < hold.released.unwrap_or(hold.valid_until) && !self.is_forced(hold, time)
    }

    fn excludes(&self, hold: &Hold) -> Result<(), Breach> {
        // The reply to a grant can arrive after a forced release.
        if self.is_forced(hold, hold.granted) {
            return Ok(());
        }
        let others =
            Vec::from_iter(self.earlier.iter().filter(|it| self.occupies(it, hold.granted)));
        let conflict = others.iter().find(|other| match (hold.terms.mode, other.terms.mode) {
            (Mode::Shared, Mode::Shared) => false,
            (Mode::Permit(ours), Mode::Permit(theirs)) => others.len() >= ours.min(theirs) as usize,
            _ => true,
        });
        self.refuse(Rule::Exclusion, hold, conflict.copied())
    }

    fn increases_tokens(&self, hold: &Hold) -> Result<(), Breach> {
        let is_ordered = hold.terms.mode == Mode::Exclusive && !self.is_forced(hold, hold.granted);
        let offends = |it: &&&Hold| {
            it.token == hold.token
                || it.token > hold.token && (is_ordered || it.granted < hold.asked)
        };
        self.refuse(Rule::Tokens, hold, self.earlier.iter().find(offends))
    }

    /// No renewal that starts after an eviction may prolong the lease.
    fn reports_eviction(&self, hold: &Hold) -> Result<(), Breach> {
        let mut evictions =
            self.forces.iter().filter(|it| it.victims.is_some() && may_evict(it, hold));
        match evictions.any(|it| hold.valid_until > it.returned.max(hold.granted) + hold.terms.ttl)
        {
            true => Err(Breach::new(Rule::Notice, format!("{}: {hold}", self.name))),
            false => Ok(()),
        }
    }

    fn is_fair(&self, hold: &Hold) -> Result<(), Breach> {
        let is_ordered = hold.terms.mode == Mode::Exclusive && !self.is_forced(hold, hold.granted);
        let overtook = |it: &&&Hold| is_ordered && it.asked > hold.asked + QUEUED_WITHIN;
        self.refuse(Rule::Fairness, hold, self.earlier.iter().find(overtook))
    }
}
