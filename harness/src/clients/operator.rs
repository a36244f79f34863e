//! A client that changes who votes.

use std::ops::RangeInclusive;
use std::time::Duration;

use cluster::{NodeId, Rng, Timestamp};

use crate::checkers::history::Call;
use crate::operations::{Membership, Op};

use super::caller::done;
use super::{Context, Generator, Next};

/// How long it leaves a membership as it is.
const CONTENT: RangeInclusive<Duration> = Duration::from_millis(20)..=Duration::from_millis(500);

/// Takes one voter out at a time, puts it in another's place, or has one vote on the disk that it has;
/// once everything is repaired, it sees to it that all vote, each on its own disk.
///
/// Never more than one is out: so many nodes as a majority of all and one more serve at any moment,
/// between two memberships too.
#[derive(Debug)]
pub(crate) struct Operator {
    /// The nodes that it may take out.
    removable: Vec<NodeId>,
    /// Whether it only renews disks.
    only_renews: bool,
    /// What is left to do, the last first, since everything was repaired.
    left: Option<Vec<Membership>>,
}

impl Operator {
    pub(crate) fn new(removable: Vec<NodeId>) -> Self {
        Self { removable, only_renews: false, left: None }
    }

    /// An operator that only renews disks.
    pub(crate) fn renewing() -> Self {
        Self { removable: Vec::new(), only_renews: true, left: None }
    }

    /// All nodes vote, or all but one, or one on another disk.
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

/// What is left to do once everything is repaired, the last first.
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
            && done(call).is_some()
            && left.last().is_some_and(|next| call.op == Op::Change(next.clone()))
        {
            left.pop();
        }
        context.now() + rng.span(CONTENT)
    }

    /// It is not before all vote.
    fn finish(&mut self) {}

    fn finished(&self) -> bool {
        self.left.as_ref().is_some_and(Vec::is_empty)
    }
}
