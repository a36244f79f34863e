//! Agrees on the outcome of a [layout change](super::change): the change either completes or is aborted.
//!
//! One node may see that all new nodes are filled while another node receives an abort request. The outcome is
//! therefore stored in a write-once [cell](crate::Key::cell). The value is the layout to use from then on: the next
//! layout, or the current layout under the next number. Only the current layout's replicas vote on the outcome, so a
//! change can be aborted when all joining nodes are down.
//!
//! An abort loses no data. During a change every write reaches a quorum of the current layout, and no node uses the
//! next layout alone before the outcome is agreed.

use crate::env::Common;
use crate::keyspace::cell::{Change, Condition};
use crate::layout::change::LayoutManager;
use crate::layout::{Layout, Layouts};
use crate::mutants::Mutant;
use crate::version::{Key, Value};

impl Layout {
    /// Returns the change that writes this layout to a cell that is still empty.
    pub(super) fn write_once(&self) -> Change {
        let (value, condition) = (Some(Value::encoded(self)), Some(Condition::Absent));
        Change::Write { value, condition, time_to_live: None }
    }
}

impl LayoutManager {
    /// Returns the outcome to propose if an operator waits for an abort, or if all nodes of the next layout are filled.
    pub(crate) fn due_outcome(&self, env: &Common) -> Option<(Key, Change)> {
        let next = env.layouts.next.as_ref()?;
        let is_abort = |layout: &&Layout| layout.number == next.number && *layout != next;
        let abort = self.waiting.iter().map(|(_, layout)| layout).find(is_abort);
        let is_complete = || {
            self.unfilled(env, next).is_empty() || env.config.planted.is(Mutant::SettlesUnfilled)
        };
        let outcome = abort.or_else(|| is_complete().then_some(next))?;
        env.is_named().then(|| (Key::of_outcome(next.number), outcome.write_once()))
    }

    /// Returns the layouts that end the change, if this node's own proposal has revealed the outcome.
    pub(crate) fn take_outcome(&mut self, env: &Common) -> Option<Layouts> {
        let current = self.outcome.take()?;
        (current.number == env.layouts.current.number + 1)
            .then_some(Layouts { current, next: None })
    }

    /// Returns the layouts that begin a change, if this node's own proposal has revealed the decision.
    pub(crate) fn take_decided(&mut self, env: &Common) -> Option<Layouts> {
        let (next, current) = (self.decided.take()?, env.layouts.current.clone());
        let is_next = env.layouts.next.is_none() && next.number == current.number + 1;
        (is_next && !self.is_tidying()).then_some(Layouts { current, next: Some(next) })
    }
}
