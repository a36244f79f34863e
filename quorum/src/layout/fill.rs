//! Fetches the keys that a node gains in a [layout change](super::change).

use std::collections::BTreeMap;

use cluster::NodeId;

use crate::env::{Common, Env};
use crate::layout::Layout;
use crate::layout::change::{Filling, LayoutManager};
use crate::level::Level;
use crate::message::Message;
use crate::mutants::Bug;
use crate::repair::rebuild::Source;
use crate::replica::LocalReplica;
use crate::replica::scan::FetchedPage;
use crate::version::{Key, OpId};

impl LayoutManager {
    /// Returns the progress with each node that is being fetched from.
    pub(crate) fn sources(&self) -> impl Iterator<Item = (NodeId, &Source)> {
        let sources = if let Filling::Some(sources) = &self.filling { Some(sources) } else { None };
        sources.into_iter().flatten().map(|(&node, source)| (node, source))
    }

    /// Returns the nodes that are being fetched from, if a fetch is in progress.
    pub(super) fn sources_mut(&mut self) -> Option<&mut BTreeMap<NodeId, Source>> {
        match &mut self.filling {
            Filling::Some(sources) => Some(sources),
            Filling::None | Filling::All(_) => None,
        }
    }

    pub(super) fn is_filled(&self, env: &Common) -> bool {
        matches!(self.filling, Filling::All(last) if last <= env.durable)
    }

    /// Requests the next pages of gained keys from the nodes of the current layout.
    pub(crate) fn fill(&mut self, env: &mut Env) {
        let Some(next) = env.layouts.next.as_ref().filter(|next| next.contains(env.id)) else {
            return;
        };
        if !env.is_whole() {
            return;
        }
        let layout = Some(next.number);
        if matches!(self.filling, Filling::None) {
            let old = env.layouts.current.nodes().into_iter();
            let old = old.filter(|&node| node != env.id && env.members.contains(node));
            self.filling = Filling::Some(old.map(|it| (it, Source::new())).collect());
            self.end_filling(env);
        }
        for (&node, source) in self.sources_mut().into_iter().flatten() {
            if let Some((op, after)) = source.next_page(env) {
                env.out.send(node, Message::Fetch { op, after, layout });
            }
        }
    }

    /// Adapts to a new member list. A replica that is listed again becomes a source, because it would otherwise count
    /// as having sent its keys.
    pub(crate) fn on_members_changed(&mut self, env: &mut Env) {
        self.conflicts.retain(|&node, _| env.members.contains(node));
        let Some(sources) = self.sources_mut() else { return };
        sources.retain(|&node, _| env.members.contains(node));
        if !env.config.planted.has(Bug::SkipsRelistedReplicas) {
            for node in env.members.others(env.id).filter(|&it| env.layouts.current.contains(it)) {
                sources.entry(node).or_insert_with(Source::new);
            }
        }
        self.end_filling(env);
    }

    /// Handles the reply to the page request `op`.
    pub(crate) fn on_gained_page(
        &mut self,
        env: &mut Env,
        replica: &mut LocalReplica,
        from: NodeId,
        op: OpId,
        page: FetchedPage,
    ) {
        let source = self.sources_mut().and_then(|sources| sources.get_mut(&from));
        let Some(source) = source.filter(|source| source.outstanding() == Some(op)) else {
            env.counts.late += 1;
            return;
        };
        let Some(upto) = replica.store_page(env, page) else { return };
        source.advance(upto);
        self.end_filling(env);
        self.fill(env);
    }

    /// Ends the fetch once the replicas that have not sent all their keys cannot form a quorum of any key.
    fn end_filling(&mut self, env: &mut Env) {
        let Filling::Some(sources) = &self.filling else { return };
        let is_pending = |node| sources.get(&node).is_some_and(|source| !source.is_done());
        // An unlisted replica is never queried, but it may hold a copy of an acknowledged write.
        let is_unheard = |node| {
            if env.config.planted.has(Bug::CountsUnlistedReplicas) {
                return is_pending(node);
            }
            is_pending(node) || !env.members.contains(node)
        };
        let may_miss_writes = |replicas: &[NodeId]| {
            env.is_quorum(replicas, env.config.write_level(), is_unheard)
                || env.is_quorum(replicas, Level::Quorum, is_unheard)
        };
        // These replicas may not know of the change, and may still serve reads by the current layout alone.
        let may_serve_reads =
            |replicas: &[NodeId]| env.is_quorum(replicas, env.config.read_level(), is_pending);
        let mut lists = env.placement.current().lists();
        if !lists.any(|replicas| may_miss_writes(replicas) || may_serve_reads(replicas)) {
            self.filling = Filling::All(env.out.persisted());
        }
    }

    /// Replies with the next page of the entries for which `from` is a replica. If `layout` is set, the page contains
    /// only the keys that `from` gains in that layout.
    pub(crate) fn on_fetch(
        &mut self,
        env: &mut Env,
        replica: &LocalReplica,
        from: NodeId,
        op: OpId,
        (after, layout): (Option<&Key>, Option<u64>),
    ) {
        if layout.is_none() && !self.has_caught_up(env, from, op) {
            // This node may have dropped keys that the sender still expects from it.
            return self.send_layouts(env, from, true);
        }
        let is_next = layout.is_some() && layout == env.layouts.next.as_ref().map(Layout::number);
        let (entries, is_last) = match layout {
            None if env.is_whole() => {
                replica.page(env, after, |key| env.keeps(key) && env.places(key, from))
            }
            None => (Vec::new(), false),
            Some(_) if is_next && env.is_whole() => replica.page(env, after, |key| {
                let is_held = env.placement.current().replicas(key).contains(&env.id);
                is_held && env.placement.gains(from, key)
            }),
            // This node is at a different layout stage or is rebuilding, so its data may be incomplete.
            Some(_) => return self.send_layouts(env, from, true),
        };
        let collected = replica.collected().clone();
        // The fetching node relies on this node to remember the change after a power loss.
        env.post(from, Message::Page { op, entries, is_last, collected });
    }
}
