//! Executes the opening, the fixed steps that run before the search starts.

use std::sync::Arc;

use super::{Choice, InFlight, State, World};
use crate::NodeId;
use crate::simulation::explore::host::Host;
use crate::simulation::explore::{Broken, Explorable, OpeningStep, Space};

impl<'a, N: Explorable> World<'a, N> {
    fn perform(&self, state: &mut State<'a, N>, choice: Choice) -> Result<(), Broken> {
        *state = self.take(state, &choice)?;
        Ok(())
    }

    /// Executes a step of the opening. A sync or delivery with nothing pending is skipped.
    pub(super) fn perform_step(
        &self,
        state: &mut State<'a, N>,
        step: OpeningStep,
    ) -> Result<(), Broken> {
        let place = |node: NodeId| self.model.members.index_of(node).expect("checked by explore");
        match step {
            OpeningStep::Ask(request, node) => {
                self.perform(state, Choice::Ask { request, host: place(node) })
            }
            OpeningStep::Fire(node) => {
                if let (true, Some(due)) = (self.is_timed(), state.hosts[place(node)].deadline()) {
                    self.advance(state, due);
                }
                self.perform(state, Choice::Fire(place(node)))
            }
            OpeningStep::Sync(node) if state.hosts[place(node)].unsynced() == 0 => Ok(()),
            OpeningStep::Sync(node) => self.perform(state, Choice::Sync(place(node))),
            OpeningStep::Deliver { from, to } => {
                let link = (place(from), place(to));
                let count = state.flight.len();
                for _ in 0..count {
                    let on_link =
                        |(envelope, _): &InFlight<N>| (envelope.from, envelope.to) == link;
                    let Some(at) = state.flight.iter().position(on_link) else { break };
                    self.perform(state, Choice::Deliver(at))?;
                }
                Ok(())
            }
            OpeningStep::Lose { from, to } => {
                let link = (place(from), place(to));
                state.flight.retain(|(envelope, _)| (envelope.from, envelope.to) != link);
                Ok(())
            }
            OpeningStep::Crash(node) => {
                self.perform(state, Choice::Crash { host: place(node), lucky: 0 })
            }
            OpeningStep::Restart(node) => self.perform(state, Choice::Restart(place(node))),
            OpeningStep::Settle => self.settle(state),
        }
    }

    /// Syncs every disk and delivers every message until the cluster is quiescent.
    fn settle(&self, state: &mut State<'a, N>) -> Result<(), Broken> {
        const PATIENCE: usize = 10_000;
        for _ in 0..PATIENCE {
            let unsynced = |host: &Arc<Host<N>>| host.node().is_some() && host.unsynced() > 0;
            let arrives = |(envelope, _): &InFlight<N>| state.hosts[envelope.to].node().is_some();
            let choice = if let Some(place) = state.hosts.iter().position(unsynced) {
                Choice::Sync(place)
            } else if let Some(place) = state.flight.iter().position(arrives) {
                Choice::Deliver(place)
            } else {
                return Ok(());
            };
            self.perform(state, choice)?;
        }
        panic!("the opening does not settle: the nodes never become idle");
    }
}
