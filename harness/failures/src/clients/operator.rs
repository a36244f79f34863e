//! A client that changes the set of voters.

use std::ops::RangeInclusive;
use std::time::Duration;

use cluster::{NodeId, Rng, Timestamp};

use crate::checkers::history::{Call, End};
use crate::operations::{Membership, Op};

use super::{Context, Generator, Next};

/// The delay between membership changes.
const CHANGE_INTERVAL: RangeInclusive<Duration> =
    Duration::from_millis(20)..=Duration::from_millis(500);

/// Removes a voter, swaps it for another node, or readmits a node with its current disk. After healing, it makes every
/// node a voter with its current disk.
///
/// At most one node is outside the configuration. Any set of nodes with one more than a majority of all nodes can
/// therefore serve requests at all times, even during a membership change.
#[derive(Debug)]
pub(crate) struct Operator {
    /// The nodes that the operator may remove.
    removable: Vec<NodeId>,
    /// Whether the operator only readmits nodes with their current disks.
    only_renews: bool,
    /// After healing, the remaining changes in reverse order.
    left: Option<Vec<Membership>>,
}

impl Operator {
    pub(crate) fn new(removable: Vec<NodeId>) -> Self {
        Self { removable, only_renews: false, left: None }
    }

    /// Creates an operator that only readmits nodes with their current disks.
    pub(crate) fn renewing() -> Self {
        Self { removable: Vec::new(), only_renews: true, left: None }
    }

    /// Returns a random change: all nodes vote, all nodes except one vote, or a node is readmitted with its current
    /// disk.
    fn drawn(&self, members: &[NodeId], rng: &mut Rng) -> Membership {
        let place = rng.index(members.len());
        let mut voters = members.to_vec();
        match rng.below(4) {
            _ if self.only_renews => return Membership::Renewed(members[place]),
            0 => return Membership::Renewed(members[place]),
            1 => {}
            _ if !self.removable.contains(&members[place]) => {}
            _ => drop(voters.remove(place)),
        }
        Membership::Voters(voters)
    }
}

/// Returns the changes to make after healing, in reverse order.
fn restored(members: &[NodeId], only_renews: bool) -> Vec<Membership> {
    let renewed = members.iter().map(|&node| Membership::Renewed(node));
    renewed.chain((!only_renews).then(|| Membership::Voters(members.to_vec()))).collect()
}

impl Generator for Operator {
    fn next(&mut self, context: &mut Context<'_>, rng: &mut Rng) -> Next {
        let members = context.members;
        if context.history.healed.is_none() {
            return Next::Call(Op::Change(self.drawn(members, rng)));
        }
        let left = self.left.get_or_insert_with(|| restored(members, self.only_renews));
        match left.last() {
            Some(next) => Next::Call(Op::Change(next.clone())),
            None => Next::Wait(Timestamp::MAX),
        }
    }

    fn ended(&mut self, context: &mut Context<'_>, rng: &mut Rng, call: &Call) -> Timestamp {
        if let Some(left) = &mut self.left
            && matches!(call.end, End::Done(_))
            && left.last().is_some_and(|next| call.op == Op::Change(next.clone()))
        {
            left.pop();
        }
        context.now() + rng.span(CHANGE_INTERVAL)
    }

    /// Does nothing, because the operator finishes only when all nodes are voters.
    fn finish(&mut self) {}

    fn finished(&self) -> bool {
        self.left.as_ref().is_some_and(Vec::is_empty)
    }
}
