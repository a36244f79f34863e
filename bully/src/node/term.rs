//! The operations through which an `Elector` controls its node.
//!
//! A *term* is a lead with a single, known holder. Unlike other leads, it can therefore be returned before it expires.

use std::time::Duration;

use cluster::{EffectsOf, Epoch, Timestamp};

use super::Bully;
use crate::config::Config;

impl Bully {
    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Sets whether the node only votes. An abstaining node abandons its campaign and steps down.
    pub(crate) fn set_abstaining(
        &mut self,
        abstains: bool,
        now: Timestamp,
        out: &mut EffectsOf<Self>,
    ) {
        let volunteers = now < self.volunteers_until && self.leader.is_none();
        self.abstains = abstains && !volunteers;
        if self.abstains {
            self.drop_campaign(out);
            self.step_down(now, out);
        }
    }

    /// Returns the epoch in which this node acts as leader, unless it is stepping down.
    pub(crate) fn renewable_epoch(&self, now: Timestamp) -> Option<Epoch> {
        let leadership = self.leadership.as_ref()?;
        self.acting(now).filter(|_| leadership.exit.is_none())
    }

    /// Returns the time by which the term has expired on the slowest allowed clock, if there is a term.
    pub(crate) fn term_expiry(&self) -> Option<Timestamp> {
        self.leadership.as_ref()?.term_until
    }

    /// Starts or extends the term if the epoch is renewable, and returns its duration from `now`.
    pub(crate) fn extend_term(&mut self, now: Timestamp) -> Option<Duration> {
        self.renewable_epoch(now)?;
        let leadership = self.leadership.as_mut()?;
        let valid_for = leadership.lease.as_ref()?.grantable(now);
        let until = now + self.config.outlasts(valid_for);
        leadership.term_until = leadership.term_until.max(Some(until));
        Some(valid_for)
    }

    /// Ends the term, whose holder has stopped acting. The node steps down, so the next term has a later epoch.
    pub(crate) fn end_term(&mut self, now: Timestamp, out: &mut EffectsOf<Self>) {
        if let Some(leadership) = &mut self.leadership {
            leadership.term_until = None;
        }
        self.step_down(now, out);
    }
}
