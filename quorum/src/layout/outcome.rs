//! Agrees on how a [layout change](super::change) ends: it completes, or it is aborted.
//!
//! One node may see that all new nodes are filled while an operator asks another to abort. The outcome is therefore the
//! value of a [cell](crate::Key::cell) that is written once. The value is the layout to use from then on: the next layout,
//! or the current one under the next number. Only the current layout's replicas vote on it, so a change can be aborted
//! when all joining nodes are down.
//!
//! An abort loses nothing. During a change every write reaches a quorum of the current layout, and no node uses the next
//! layout alone before the outcome is agreed.

use cluster::{Now, RequestId};

use super::{Layout, Layouts};
use crate::keyspace::cell::{Change, Condition};
use crate::mutants::Mutant;
use crate::node::{Out, Replica};
use crate::version::{Key, Value};

impl Layout {
    /// Returns the change that writes this layout to a cell that is still empty.
    pub(super) fn write_once(&self) -> Change {
        let (value, condition) = (Some(Value::encoded(self)), Some(Condition::Absent));
        Change::Write { value, condition, time_to_live: None }
    }
}

impl Replica {
    /// Proposes an outcome if an operator waits for an abort, or if all nodes of the next layout are filled.
    pub(super) fn settle(&mut self, now: Now, out: &mut Out) {
        let Some(next) = &self.layouts.next else { return };
        let is_abort = |layout: &&Layout| layout.number == next.number && *layout != next;
        let abort = self.relayout.waiting.iter().map(|(_, layout)| layout).find(is_abort);
        let is_complete =
            || self.unfilled(next).is_empty() || self.config.planted.is(Mutant::SettlesUnfilled);
        let Some(outcome) = abort.or_else(|| is_complete().then_some(next)) else { return };
        if self.is_named() {
            let (key, change) = (Key::of_outcome(next.number), outcome.write_once());
            // `on_decided` receives the result and responds to no request, so any id will do.
            self.begin_own_change(now, RequestId::new(0, 0), key, change, out);
        }
    }

    /// Begins or ends a change, if this node's own proposal has revealed a decision.
    pub(crate) fn begin_decided(&mut self, now: Now, out: &mut Out) {
        let following = self.layouts.current.number + 1;
        if let Some(current) = self.relayout.outcome.take().filter(|it| it.number == following) {
            self.go_by(now, Layouts { current, next: None }, out);
        }
        let Some(next) = self.relayout.decided.take() else { return };
        let current = self.layouts.current.clone();
        let is_next = self.layouts.next.is_none() && next.number == current.number + 1;
        if is_next && !self.relayout.is_tidying() {
            self.go_by(now, Layouts { current, next: Some(next) }, out);
        }
    }
}
