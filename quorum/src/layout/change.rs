//! Online layout changes.
//!
//! ```text
//!       layout 1              both layouts               layout 2
//!  ────────────────────┬─────────────────────────┬──────────────────────▶
//!   quorums of 1       │  quorums of 1 and of 2  │  quorums of 2
//!                   decided               outcome agreed
//! ```
//!
//! 1. *The change is decided.* The next layout is stored in a write-once [cell](crate::Key::cell). Two operators
//!    therefore cannot start different changes, and a change continues even if the node that started it fails.
//! 2. *Both layouts apply.* A node that learns of the change writes it to disk. From then on the node's requests,
//!    including those in progress, need quorums in both layouts. The node does not serve a peer that uses only the old
//!    layout, and sends that peer the new layout instead.
//! 3. *The new nodes are filled.* Each node fetches the keys that it gains from enough old nodes that the remaining old
//!    nodes cannot form a quorum.
//! 4. *Only the new layout applies* once all its nodes are filled and the [outcome](super::outcome) is agreed. Nodes
//!    drop the keys that have moved away before they take part in the next change.
//!
//! # Correctness
//! Quorums at adjacent stages intersect: a joint quorum intersects every quorum of layout 1 and every quorum of
//! layout 2. The protocol must only prevent one node from using layout 1 alone while another uses layout 2 alone. The first
//! node would need a quorum of old nodes that do not know of the change, and the second node has waited until no such
//! quorum exists.
//!
//! A write that completed under layout 1 alone was durable on a write quorum before those replicas learned of the
//! change. A filled node has fetched from at least one of those replicas since then. The same argument covers a ballot
//! that a majority has promised for a cell.
//!
//! A change begins only after all nodes of the new layout have completed the last one. Otherwise, such a node could
//! confirm a write for a key that it held before the last change, and then drop that key.

use std::collections::BTreeMap;

use cluster::{NodeId, PersistCount, RequestId};

use crate::env::{Common, Env};
use crate::layout::{Layout, Layouts, Stage};
use crate::message::Message;
use crate::repair::rebuild::Source;
use crate::replica::LocalReplica;
use crate::version::{Incarnation, Key, OpId};

/// Returns the number of keys per probe interval that a node scans to drop the keys that have moved away.
fn tidied_max() -> usize {
    platform::limit("tidied keys", 8192, 16..=128)
}

/// The layout role: the progress of a layout change, and the layouts that the peers have reported.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct LayoutManager {
    /// The progress that each peer last reported.
    told: BTreeMap<NodeId, Told>,
    pub(super) filling: Filling,
    tidying: Tidying,
    /// The next layout, once this node has learned the decision.
    pub(super) decided: Option<Layout>,
    /// The layout that ends the current change, once it is agreed.
    pub(super) outcome: Option<Layout>,
    /// The requests that are answered when the change ends, each with the requested layout.
    pub(super) waiting: Vec<(RequestId, Layout)>,
    /// The peers that have a different layout under this node's layout number.
    pub(super) conflicts: BTreeMap<NodeId, Layout>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
struct Told {
    /// The peer's incarnation at the time of the report. A later incarnation may have a different disk.
    incarnation: Incarnation,
    stage: Stage,
    is_filled: bool,
}

/// A node's progress in fetching the keys that it gains.
#[derive(Clone, Debug, Default, Hash)]
pub(super) enum Filling {
    #[default]
    None,
    /// The fetch is in progress from these nodes of the current layout.
    Some(BTreeMap<NodeId, Source>),
    /// The fetch is complete once this record is durable.
    All(PersistCount),
}

/// The progress of dropping the keys that have moved to other nodes.
#[derive(Clone, Debug, Default, Hash)]
enum Tidying {
    #[default]
    Done,
    /// The scan continues after this key, or from the start if the key is `None`.
    After(Option<Key>),
}

impl Tidying {
    /// Returns the initial state for a node that has just adopted `layouts`.
    fn begun(layouts: &Layouts) -> Self {
        match layouts.next.is_none() && layouts.newest() > 1 {
            true => Self::After(None),
            false => Self::Done,
        }
    }
}

impl LayoutManager {
    pub(crate) fn new(layouts: &Layouts) -> Self {
        // The log and the on-disk storage may still contain keys that have moved away.
        Self { tidying: Tidying::begun(layouts), ..Self::default() }
    }

    /// Returns `true` if the node is still dropping keys that have moved away.
    pub(super) fn is_tidying(&self) -> bool {
        matches!(self.tidying, Tidying::After(_))
    }
}

// Adopting a layout.
impl LayoutManager {
    /// Returns `true` if a change is in progress, or if the node is still dropping keys from the last change.
    pub(crate) fn is_layout_changing(&self, env: &Common) -> bool {
        env.layouts.next.is_some() || self.is_tidying()
    }

    /// Resets the progress of the change after the node has adopted new layouts, and announces them.
    pub(crate) fn on_adopted(&mut self, env: &mut Env) {
        self.filling = Filling::None;
        self.tidying = Tidying::begun(&env.layouts);
        self.broadcast_layouts(env);
    }

    /// Sends this node's layouts to all peers. A node does this at boot, because peers do not serve it until they know
    /// its layouts.
    pub(crate) fn broadcast_layouts(&self, env: &mut Env) {
        for node in env.members.others(env.id).collect::<Vec<_>>() {
            self.send_layouts(env, node, false);
        }
    }
}

// Exchanging layouts with peers.
impl LayoutManager {
    /// Returns `true` if `node` may have started `op` under an older layout alone. Such an operation must not get a
    /// reply that counts towards its quorum.
    #[inline]
    pub(crate) fn may_be_behind(&self, env: &Common, node: NodeId, op: OpId) -> bool {
        let newest = env.layouts.newest();
        newest > 1 && node != env.id && {
            let told = self.told.get(&node);
            let is_ahead =
                |told: &Told| told.stage.newest() >= newest && told.incarnation == op.incarnation;
            !told.is_some_and(is_ahead)
        }
    }

    /// Returns `true` if `node` has reported this node's stage, or a later stage, in the incarnation that began `op`.
    pub(super) fn has_caught_up(&self, env: &Common, node: NodeId, op: OpId) -> bool {
        let is_current =
            |told: &Told| told.stage >= env.layouts.stage() && told.incarnation == op.incarnation;
        env.layouts.newest() == 1 || self.told.get(&node).is_some_and(is_current)
    }

    /// Returns `true` if `node` has reported its layouts since this node booted.
    pub(super) fn has_told(&self, node: NodeId) -> bool {
        self.told.contains_key(&node)
    }

    /// Returns `true` if `node` is known to have reached this node's stage.
    pub(super) fn has_reached_stage(&self, env: &Common, node: NodeId) -> bool {
        let has_told = self.told.get(&node).is_some_and(|told| told.stage >= env.layouts.stage());
        has_told || node == env.id || env.layouts.newest() == 1
    }

    /// Sends this node's layouts and fill status to `node`, once they are durable. If `asks` is set, `node` replies
    /// with its own.
    pub(crate) fn send_layouts(&self, env: &mut Env, node: NodeId, asks: bool) {
        let (incarnation, is_filled) = (env.incarnation, self.is_filled(env));
        let layouts = Box::new(env.layouts.clone());
        env.out.send(node, Message::Layouts { incarnation, layouts, is_filled, asks });
    }

    /// Returns `true` if the `layouts` of `from` must be ignored, because this node has no stored layout or a
    /// conflicting one. Replies with this node's layouts if the conflicting peer `asks` for them.
    pub(crate) fn rejects(
        &mut self,
        env: &mut Env,
        from: NodeId,
        layouts: &Layouts,
        asks: bool,
    ) -> bool {
        let is_conflict = env.is_recorded && self.note_conflict(env, from, layouts);
        if is_conflict && asks {
            self.send_layouts(env, from, false);
        }
        is_conflict || !env.is_recorded
    }

    /// Records a peer's progress, and returns the layouts to adopt if the peer is ahead. If the peer has completed one
    /// change and started another, the result only completes the first change.
    pub(crate) fn on_layouts(
        &mut self,
        env: &mut Env,
        (from, incarnation): (NodeId, Incarnation),
        layouts: Layouts,
        (is_filled, asks): (bool, bool),
    ) -> Option<Layouts> {
        let (theirs, own) = (layouts.stage(), env.layouts.stage());
        self.told.insert(from, Told { incarnation, stage: theirs, is_filled });
        if theirs <= own {
            if theirs < own || asks {
                self.send_layouts(env, from, false);
            }
            return None;
        }
        if layouts.current.number > env.layouts.current.number {
            return Some(Layouts { next: None, ..layouts });
        }
        (!self.is_tidying()).then_some(layouts)
    }

    /// Compares layouts, drops keys that have moved away and fetches gained keys. Called once per probe interval.
    pub(crate) fn tick(&mut self, env: &mut Env, replica: &mut LocalReplica) {
        self.compare_layouts(env);
        self.tidy(env, replica);
        if let Some(sources) = self.sources_mut() {
            sources.values_mut().for_each(Source::time_passes);
        }
        self.fill(env);
    }

    /// Requests the layouts of the peers that are behind or not yet filled.
    pub(crate) fn poll_peers(&self, env: &mut Env) {
        let unfilled = env.layouts.next.as_ref().map(|next| self.unfilled(env, next));
        let is_asked = |&node: &NodeId| {
            let told = self.told.get(&node);
            told.is_none_or(|told| told.stage < env.layouts.stage())
                || unfilled.iter().flatten().any(|&it| it == node)
        };
        for node in env.members.others(env.id).filter(is_asked).collect::<Vec<_>>() {
            self.send_layouts(env, node, true);
        }
    }

    /// Returns the nodes of `next` that are not known to have fetched all their data.
    pub(super) fn unfilled(&self, env: &Common, next: &Layout) -> Vec<NodeId> {
        let stage = env.layouts.stage();
        let is_filled = |node: &NodeId| match *node == env.id {
            true => self.is_filled(env),
            false => {
                let told = self.told.get(node);
                told.is_some_and(|told| told.stage == stage && told.is_filled)
            }
        };
        next.nodes().into_iter().filter(|node| !is_filled(node)).collect()
    }
}

// Dropping keys that moved to other nodes.
impl LayoutManager {
    /// Drops a batch of the keys that have moved to other nodes. Called once per probe interval. The local copies soon
    /// become stale, and must be gone before a later change moves the keys back.
    fn tidy(&mut self, env: &mut Env, replica: &mut LocalReplica) {
        let Tidying::After(last) = &self.tidying else { return };
        let some = replica.storage().after(last.as_ref()).take(tidied_max());
        let some: Vec<Key> = some.map(|(key, _)| key).collect();
        let lost: Vec<Key> = some.iter().filter(|key| !env.keeps(key)).cloned().collect();
        self.tidying = match some.len() < tidied_max() {
            true => Tidying::Done,
            false => Tidying::After(some.last().cloned()),
        };
        replica.drop_lost(env, lost);
    }
}
