//! The member list, which holds the nodes that this node can address.
//!
//! The list does not determine a majority. A voter that is missing from the list counts as a voter that is down, so a
//! node accepts entries and snapshots that name such a voter. Nodes may therefore learn of a new list in any order.
//!
//! The state for each peer is stored by member index. A new list moves that state to the new indexes, so that
//! replication needs no further lookup.

use cluster::{Members, NodeId};

use crate::membership::catch_up::Ongoing;
use crate::mutants::Bug;
use crate::node::{Raft, RoleState};
use crate::replication::leadership::Goal;
use crate::replication::progress::Progress;
use crate::{Error, Identity, StateMachine};

impl<S: StateMachine> Raft<S> {
    /// Replaces the list of nodes that this node can address. An embedding node calls this method from
    /// [`Node::on_members_changed`](cluster::Node::on_members_changed).
    ///
    /// The voters and the node's role stay the same. Use [`change`](Raft::change) to let a new node vote. A change that
    /// is waiting for a node outside the new list fails with [`Error::NoSuchMember`].
    ///
    /// # Panics
    /// Panics if `members` lacks this node.
    pub fn set_members(&mut self, members: &Members) {
        let old = self.members.clone();
        for (place, _) in old.iter().enumerate().filter(|&(_, node)| !members.contains(node)) {
            self.fail_joining(place, Error::NoSuchMember);
        }
        self.place = members.index_of(self.id).expect("the member list contains this node");
        self.members = members.clone();
        self.log.set_members(members);

        let moves = Moves { old: &old, new: members };
        moves.rearrange(&mut self.identities.peers, |_| Identity::default());
        moves.rearrange(&mut self.identities.bootstrap.confirmed, |_| false);
        match &mut self.role {
            RoleState::Follower => {}
            RoleState::PreCandidate(pre_vote) => moves.rearrange(&mut pre_vote.votes, |_| None),
            RoleState::Candidate(campaign) => moves.rearrange(&mut campaign.votes, |_| None),
            RoleState::Leader(_) => self.move_followers(&moves),
        }
    }

    fn move_followers(&mut self, moves: &Moves<'_>) {
        let RoleState::Leader(leadership) = &mut self.role else { return };
        let (effective, last) = (self.log.effective(), self.log.last_index());
        let unknown = |node| Progress::unknown(last, effective.configuration.kind(node));
        if self.config.planted.has(Bug::KeepsProgressByIndex) {
            leadership.followers.resize(moves.new.count(), unknown(self.id));
        } else {
            moves.rearrange(&mut leadership.followers, unknown);
        }
        let (index, since) = (leadership.term_start, leadership.began);
        moves.rearrange(&mut leadership.heard, |_| since);
        moves.rearrange(&mut leadership.goals, |_| Goal { index, since });
        leadership.leaving.retain_mut(|leaving| moves.update(&mut leaving.place));
        if let Some(Ongoing::CatchUp(catch_up)) = &mut leadership.change {
            for newcomer in catch_up.joining.iter_mut().chain(&mut catch_up.learner) {
                moves.update(&mut newcomer.place);
            }
        }
        leadership.retarget(&effective.everyone);
    }

    /// Returns the nodes of the latest configuration that this node cannot address. A removed node has none, because it
    /// receives no further configurations.
    pub(crate) fn unlisted_members(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self.configuration().nodes();
        let is_member = nodes.contains(&self.id);
        nodes.into_iter().filter(move |&it| is_member && !self.members.contains(it))
    }

    /// Describes one of the [unlisted members](Self::unlisted_members), if there is one.
    pub(crate) fn unlisted_member(&self) -> Option<String> {
        let node = self.unlisted_members().next()?;
        let listed = self.members.as_slice();
        Some(format!(
            "{node} is in the configuration, but not in this node's list {listed:?}: add it or forget it"
        ))
    }
}

/// The mapping between the indexes of two member lists.
struct Moves<'a> {
    old: &'a Members,
    new: &'a Members,
}

impl Moves<'_> {
    /// Moves each value to the new index of its node. `added` returns the value for a new node.
    fn rearrange<T: Clone>(&self, values: &mut Vec<T>, added: impl Fn(NodeId) -> T) {
        let value = |node| match self.old.index_of(node) {
            Some(place) => values[place].clone(),
            None => added(node),
        };
        *values = self.new.iter().map(value).collect();
    }

    /// Converts `place` to an index of the new list. Returns `false` if the node is not in that list.
    fn update(&self, place: &mut usize) -> bool {
        let Some(new) = self.new.index_of(self.old.as_slice()[*place]) else { return false };
        *place = new;
        true
    }
}
