//! Rebuilding an empty disk from the other nodes.
//!
//! A node that boots with an empty disk may have lost writes that it acknowledged earlier. Suppose that this node and a
//! second replica acknowledged a write, and the third replica missed it. If the empty node counted towards quorums, it
//! could form a read quorum with the third replica that misses the write. The node therefore first runs this protocol
//! with every peer:
//!
//! ```text
//!  n1 (empty)               each other node
//!     │ ── Emptied ──────▶   restarts the operations that involve n1, and discards n1's earlier replies
//!     │ ◀────── Noted ──
//!     │                     once all peers have replied:
//!     │ ── Fetch ────────▶
//!     │ ◀─────── Page ──    the next page of n1's keys, repeated until the last page
//!     ▼
//!  n1 is rebuilt and counts towards quorums
//! ```
//!
//! Until the rebuild completes, the node does not reply to reads or version queries. It stores incoming writes, but its
//! acknowledgements count towards no quorum.
//!
//! # Bootstrapping a new store
//! In a new store all disks are empty. The nodes report this to each other and count towards quorums immediately. If a
//! node is unresponsive, the others rely on the fault model: at any time, fewer than W replicas of a key lack their
//! data because they lost their disks or have not started yet. If W replicas are empty, the store has therefore never
//! held data. A node that refuses the connection is running, so the others wait for it.
//!
//! Each empty node derives the first layout from its own member list, and sends it with `Noted`. A node ignores the
//! reply of an empty node with a different layout, so nodes with different lists do not bootstrap a store together.
//! A later change of the list does not change that layout. A node that is configured to join never bootstraps a store.
//!
//! # A lost table
//! A node that has lost only its on-disk table waits while W replicas of a key lack data. The lost table may then hold
//! the only copy of a write, so the log must stay valid for that table until the rebuild can fetch. The waiting node:
//!
//! - Does not log the rebuild. Each boot detects the loss again, unless an operator has put the table back.
//! - Does not compact its log, which would drop records that the lost table lacks.
//! - Stores no writes and no new hints. This bounds its memory and its log. It also keeps a delayed write from hiding a
//!   newer entry of the lost table.
//! - Does not reply to `Fetch`, because the sender would complete its own rebuild without the lost entries.
//!
//! # Correctness
//! Suppose that the quorum of a write included the lost disk. Then another replica, which still has its data, also
//! acknowledged the write, and the coordinator counted both acknowledgements. If the coordinator had counted both
//! before it handled `Emptied`, the other replica had the write before the first `Fetch`, so one of its pages contains
//! the write. Otherwise the coordinator restarted the operation, and counted no acknowledgement from the lost disk.
//!
//! That replica may lose its disk later. Once a peer has reported data, a rebuild therefore skips W − 1 replicas of a key
//! only if each of them reports twice that it lacks data, so that they lacked it at the same time. The write may also move
//! in a layout change. A rebuild therefore starts over with each layout, and waits for the peers to adopt that layout.

mod source;

use std::collections::BTreeMap;

use cluster::{Members, NodeId, PersistCount};

use self::source::Next;
pub(crate) use self::source::Source;
use crate::env::{Common, Env};
use crate::layout::ring::Ring;
use crate::layout::{Layout, Layouts, list};
use crate::level::Tally;
use crate::message::Message;
use crate::mutants::Bug;
use crate::replica::LocalReplica;
use crate::replica::scan::FetchedPage;
use crate::storage::record::Record;
use crate::version::{Incarnation, Key, OpId};

/// The node's rebuild after a disk wipe.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Rebuilder {
    /// The rebuild in progress, or `None` if the node has all its data.
    rebuild: Option<Rebuild>,
}

/// The progress of a rebuild after a disk wipe.
#[derive(Clone, Debug, Hash)]
struct Rebuild {
    /// The progress with each peer.
    sources: BTreeMap<NodeId, Source>,
    /// Whether the store may be new, according to the replies so far.
    may_be_new: bool,
    /// Whether the node has lost its on-disk storage but kept its log. In that case the store is known to have had
    /// data.
    replaces_table: bool,
    /// Whether the peers that lack data have been [asked again](Rebuild::recheck).
    has_rechecked: bool,
    /// The log position of the record that completes the rebuild, once that record is written.
    last: Option<PersistCount>,
    /// An empty node that would bootstrap the store with a different layout.
    dissenter: Option<(NodeId, Layout)>,
}

impl Rebuild {
    pub(crate) fn new(own: NodeId, members: &Members) -> Self {
        let sources = members.others(own).map(|node| (node, Source::unnoted())).collect();
        Self {
            sources,
            may_be_new: true,
            replaces_table: false,
            has_rechecked: false,
            last: None,
            dissenter: None,
        }
    }

    /// Restores progress from the log: the entries of `from` have been fetched up to the key `upto`, or completely if
    /// `upto` is `None`.
    pub(crate) fn restore(&mut self, from: NodeId, upto: Option<Key>) {
        // Fetching had started, so all peers had acknowledged `Emptied`.
        for source in self.sources.values_mut().filter(|source| source.next == Next::Note) {
            source.next = Next::Page { after: None, asked: None };
        }
        if let Some(source) = self.sources.get_mut(&from) {
            source.next = match upto {
                Some(key) => Next::Page { after: Some(key), asked: None },
                None => Next::Done,
            };
        }
    }

    /// Returns the log records from which the rebuild can resume at its current progress.
    pub(crate) fn records(&self) -> Vec<Record> {
        let noted = self.sources.iter().filter(|_| self.is_noted());
        let fetched = noted.filter_map(|(&from, source)| match &source.next {
            Next::Note | Next::Lacks | Next::Page { after: None, .. } => None,
            Next::Page { after, .. } => Some(Record::Fetched { from, upto: after.clone() }),
            Next::Done => Some(Record::Fetched { from, upto: None }),
        });
        let last = self.last.map(|_| Record::Whole);
        std::iter::once(Record::Emptied).chain(fetched).chain(last).collect()
    }

    /// Returns `true` if the store is new: W replicas of each of this node's keys are known to be empty, and no peer
    /// has reported data. `has_write` returns whether a set of replicas is a write quorum for every coordinator.
    fn is_of_new_store(&self, ring: &Ring, own: NodeId, has_write: impl Fn(Tally) -> bool) -> bool {
        let is_empty =
            |node| node == own || self.sources.get(&node).is_some_and(|it| it.next == Next::Lacks);
        let knows_more = |source: &Source| matches!(source.next, Next::Page { .. } | Next::Done);
        let lists = ring.lists().filter(|replicas| replicas.contains(&own));
        let mut empty = lists.map(|replicas| Tally::matching(replicas, is_empty)).peekable();
        // A node without keys has no evidence. It may have keys in a later layout.
        !self.sources.values().any(knows_more) && empty.peek().is_some() && empty.all(has_write)
    }

    /// Fetches from the peers that lacked data, if they may be the only other holders of a write. They may have lacked
    /// it one after the other, so that one of them has it again.
    fn recheck(&mut self, env: &Common) {
        let lacks = |node| self.sources.get(&node).is_some_and(|it| it.next == Next::Lacks);
        let may_hide_write = |replicas: &[NodeId]| {
            replicas.contains(&env.id)
                && replicas.iter().filter(|&&node| lacks(node)).count() > 1
                && env.is_quorum(replicas, env.config.write_level(), |it| it == env.id || lacks(it))
        };
        let has_data = !self.may_be_new || self.sources.values().any(Source::is_done);
        if has_data && !self.has_rechecked && env.placement.current().lists().any(may_hide_write) {
            self.has_rechecked = true;
            let lacking = self.sources.values_mut().filter(|it| it.next == Next::Lacks);
            lacking.for_each(|source| *source = Source::new());
        }
    }

    /// Returns `true` if all peers have acknowledged `Emptied`.
    pub(crate) fn is_noted(&self) -> bool {
        self.sources.values().all(Source::is_noted)
    }

    /// Returns `true` if this node [must wait](Rebuilder::must_wait_for) for a peer that also lacks data.
    fn is_blocked(&self) -> bool {
        self.sources.values().any(|source| source.is_awaited)
    }

    /// Names the peers that are down and that the rebuild needs, once a peer has reported data.
    fn describe_wait(&self, env: &Common) -> Option<String> {
        let has_data = |source: &Source| matches!(source.next, Next::Page { .. } | Next::Done);
        let needed =
            self.sources.iter().filter(|it| !matches!(it.1.next, Next::Done | Next::Lacks));
        let down = Vec::from_iter(needed.map(|it| *it.0).filter(|&node| !env.peers.is_live(node)));
        (self.sources.values().any(has_data) && !down.is_empty()).then(|| {
            format!(
                "the rebuild waits for {}, which may hold the only copies of acknowledged writes: \
                 start each of them or, if its disk is lost, its replacement; a spare can be forgotten instead",
                list(&down)
            )
        })
    }

    /// Names the peers whose loss of data keeps this node from replacing its lost table.
    fn describe_loss(&self) -> Option<String> {
        let lacking = self.sources.iter().filter(|it| it.1.is_awaited || it.1.next == Next::Lacks);
        self.is_blocked().then(|| {
            format!(
                "this node has lost its on-disk storage, which may hold the only copies of acknowledged writes, and \
                 data is also missing on {}: put the intact storage back, or see \"Damaged on-disk storage\" in the manual",
                list(&Vec::from_iter(lacking.map(|it| *it.0)))
            )
        })
    }

    fn describe_refusal(&self) -> Option<String> {
        let (node, _) =
            self.sources.iter().find(|it| it.1.has_refused && it.1.next == Next::Note)?;
        Some(format!(
            "this empty node waits for {node}, which has refused it: run `members add`, or correct the options and \
             restart this node"
        ))
    }

    /// Returns `true` if the record that completes the rebuild is durable.
    fn is_over(&self, durable: PersistCount) -> bool {
        self.last.is_some_and(|last| last <= durable)
    }
}

// The rebuilding node's side.
impl Rebuilder {
    /// Replays a log record, if the record belongs to a rebuild.
    pub(crate) fn replay(&mut self, env: &Common, record: Record) {
        match (record, &mut self.rebuild) {
            (Record::Emptied, _) => self.rebuild = Some(Rebuild::new(env.id, &env.members)),
            (Record::Fetched { from, upto }, Some(rebuild)) => rebuild.restore(from, upto),
            (Record::Whole, _) => self.rebuild = None,
            _ => {}
        }
    }

    /// Logs that the disk is empty, and starts a rebuild.
    pub(crate) fn start(&mut self, env: &mut Env) {
        env.write(Record::Emptied);
        self.replay(env, Record::Emptied);
    }

    /// Discards the progress of an unfinished rebuild before the node adopts another current layout. The keys may have
    /// moved from a peer that has not sent them to a peer that is done.
    pub(crate) fn start_over(&mut self, env: &mut Env) {
        let Some(rebuild) = self.rebuild.as_mut().filter(|it| it.last.is_none()) else { return };
        if rebuild.sources.values().any(Source::is_noted) && !env.awaits_table {
            env.write(Record::Emptied);
        }
        rebuild.has_rechecked = false;
        let noted = rebuild.sources.values_mut().filter(|it| it.is_noted());
        noted.for_each(|source| *source = Source::unnoted());
    }

    /// Makes the peers of a new member list the sources of an unfinished rebuild.
    pub(crate) fn on_members_changed(&mut self, env: &Common) {
        let Some(rebuild) = self.rebuild.as_mut().filter(|it| it.last.is_none()) else { return };
        rebuild.dissenter.take_if(|(node, _)| !env.members.contains(*node));
        rebuild.sources.retain(|&node, _| env.members.contains(node));
        for node in env.members.others(env.id) {
            rebuild.sources.entry(node).or_insert_with(Source::unnoted);
        }
    }

    /// Keeps this node from bootstrapping a store without `peer`.
    pub(crate) fn on_refused(&mut self, peer: NodeId) {
        if let Some(source) = self.rebuild.as_mut().and_then(|it| it.sources.get_mut(&peer)) {
            source.has_refused = true;
        }
    }

    /// Returns the log records from which a rebuild in progress can resume.
    pub(crate) fn records(&self) -> Option<Vec<Record>> {
        self.rebuild.as_ref().map(Rebuild::records)
    }

    /// Returns the progress with each peer, if a rebuild is in progress.
    pub(crate) fn sources(&self) -> impl Iterator<Item = (NodeId, &Source)> {
        self.rebuild.iter().flat_map(|it| &it.sources).map(|(&node, source)| (node, source))
    }

    /// Returns `true` unless a rebuild is waiting for a peer to acknowledge `Emptied`.
    pub(crate) fn is_noted(&self) -> bool {
        self.rebuild.as_ref().is_none_or(Rebuild::is_noted)
    }

    /// Returns `true` if `op` is the rebuild's outstanding page request to `from`.
    pub(crate) fn is_fetching(&self, from: NodeId, op: OpId) -> bool {
        self.rebuild.as_ref().and_then(|it| it.sources.get(&from)?.outstanding()) == Some(op)
    }

    /// Returns `true` while the node does not know whether the store is new. Requests are deferred during this time,
    /// which is short if all nodes are up.
    pub(crate) fn may_be_new(&self) -> bool {
        self.rebuild.as_ref().is_some_and(|rebuild| rebuild.may_be_new)
    }

    /// Resends overdue requests, and decides whether the store is new. Called once per probe interval.
    pub(crate) fn tick(&mut self, env: &mut Env, replica: &LocalReplica) {
        let Some(rebuild) = &mut self.rebuild else { return };
        let mut is_met = true;
        for (&node, source) in &mut rebuild.sources {
            source.time_passes();
            match source.next {
                Next::Done | Next::Lacks => {}
                Next::Note if env.peers.is_live(node) || source.has_refused => is_met = false,
                Next::Note if env.config.planted.has(Bug::RebuildWaitsForever) => {
                    source.due_in = u32::MAX;
                }
                Next::Note => {}
                // The peer has all its data and has not finished sending it, so the store is not new.
                Next::Page { .. } => rebuild.may_be_new = false,
            }
        }
        if rebuild.replaces_table {
            return self.go_on(env, replica);
        }
        if is_met && rebuild.last.is_none() {
            let has_write = |tally| {
                let spread = &env.quorums.spread;
                spread.everywhere(env.config.write_level()).all(|write| spread.is_met(tally, write))
            };
            let ring = env.placement.current();
            rebuild.may_be_new =
                !env.config.joins && rebuild.is_of_new_store(ring, env.id, has_write);
            if rebuild.may_be_new {
                self.write_last(env);
            }
        }
        self.go_on(env, replica);
    }

    /// Returns the reason why the rebuild cannot finish without an operator, if there is such a reason.
    pub(crate) fn rebuild_obstacle(&self, env: &Common) -> Option<String> {
        let rebuild = self.rebuild.as_ref()?;
        match rebuild.dissenter.as_ref().filter(|_| !env.is_recorded && !env.config.joins) {
            Some((node, theirs)) => Some(env.describe_conflict(*node, theirs)),
            None => env
                .check_unlisted(Some(env.id))
                .err()
                .or_else(|| rebuild.describe_wait(env))
                .or_else(|| rebuild.describe_loss())
                .or_else(|| rebuild.describe_refusal()),
        }
    }

    /// Writes the record that completes the rebuild, unless unlisted replicas may hold missing writes.
    fn write_last(&mut self, env: &mut Env) {
        if env.check_unlisted(Some(env.id)).is_err() {
            return;
        }
        if !env.is_recorded {
            env.record_layouts();
        }
        let last = env.write(Record::Whole);
        if let Some(rebuild) = &mut self.rebuild {
            rebuild.last = Some(last);
        }
    }

    /// Sends the next request to each peer, unless an earlier request is outstanding and has not timed out.
    pub(crate) fn ask_sources(&mut self, env: &mut Env) {
        let Some(rebuild) = &mut self.rebuild else { return };
        let (incarnation, may_fetch) = (env.incarnation, rebuild.is_noted() && !env.awaits_table);
        let is_blocked = rebuild.is_blocked();
        for (&node, source) in &mut rebuild.sources {
            if source.must_note(is_blocked) && source.due_in == 0 {
                source.due_in = source.patience;
                env.out.send(node, Message::Emptied { incarnation });
            }
            if may_fetch && let Some((op, after)) = source.next_page(env) {
                // `send` waits until the previous page is durable, so pages arrive no faster than the disk can store
                // them.
                env.out.send(node, Message::Fetch { op, after, layout: None });
            }
        }
    }

    /// Records whether the empty node `from` would bootstrap the store with other `layouts`. Returns `true` if so.
    pub(crate) fn note_dissent(
        &mut self,
        env: &Common,
        from: NodeId,
        layouts: Option<&Layouts>,
    ) -> bool {
        let Some(rebuild) = self.rebuild.as_mut().filter(|_| !env.is_recorded) else {
            return false;
        };
        rebuild.dissenter.take_if(|(node, _)| *node == from);
        let dissents = |it: &&Layouts| {
            it.is_tentative() && (env.config.joins || !it.current.places_like(&env.layouts.current))
        };
        let theirs = layouts.filter(|_| !env.config.planted.has(Bug::FoundsDifferentLayouts));
        let Some(theirs) = theirs.filter(dissents) else { return false };
        rebuild.dissenter = Some((from, theirs.current.clone()));
        true
    }

    pub(crate) fn on_noted(
        &mut self,
        env: &mut Env,
        replica: &LocalReplica,
        from: NodeId,
        incarnation: Incarnation,
        is_whole: bool,
    ) {
        let must_wait = !is_whole && self.must_wait_for(env, from);
        let is_blocked = self.rebuild.as_ref().is_some_and(Rebuild::is_blocked);
        let source = self.rebuild.as_mut().and_then(|rebuild| rebuild.sources.get_mut(&from));
        match source {
            Some(source) if must_wait => source.is_awaited = source.next == Next::Note,
            Some(source) if !is_whole && source.next == Next::Lacks && is_blocked => {}
            Some(source) if source.must_note(is_blocked) && incarnation == env.incarnation => {
                source.answered(match is_whole {
                    true => Next::Page { after: None, asked: None },
                    false => Next::Lacks,
                });
                self.go_on(env, replica);
            }
            Some(_) | None => env.counts.late += 1,
        }
    }

    /// Returns `true` if this node has lost its on-disk storage and must wait for `other`, which also lacks data. The
    /// node must wait if a write may have been acknowledged only by nodes that lack data, because the rebuild would
    /// complete without that write.
    fn must_wait_for(&self, env: &Common, other: NodeId) -> bool {
        let Some(rebuild) = self.rebuild.as_ref().filter(|it| it.replaces_table) else {
            return false;
        };
        let both = [env.id, other];
        let lacks = |node| {
            both.contains(&node)
                || rebuild.sources.get(&node).is_some_and(|it| it.next == Next::Lacks)
        };
        let lists = env.placement.current().lists();
        let mut shared = lists.filter(|replicas| both.iter().all(|node| replicas.contains(node)));
        shared.any(|replicas| env.is_quorum(replicas, env.config.write_level(), lacks))
    }

    pub(crate) fn on_page(
        &mut self,
        env: &mut Env,
        replica: &mut LocalReplica,
        from: NodeId,
        page: FetchedPage,
    ) {
        let is_empty = page.entries.is_empty();
        if is_empty && !page.is_last {
            let source = self.rebuild.as_mut().and_then(|it| it.sources.get_mut(&from));
            source.into_iter().for_each(|source| source.answered(Next::Lacks));
            return self.go_on(env, replica);
        }
        if env.config.planted.has(Bug::RebuildNeverFinishes) && !is_empty {
            return;
        }
        let Some(upto) = replica.store_page(env, page) else { return };
        env.write(Record::Fetched { from, upto: upto.clone() });
        let Some(rebuild) = &mut self.rebuild else { return };
        rebuild.may_be_new &= is_empty;
        if let Some(source) = rebuild.sources.get_mut(&from) {
            source.advance(upto);
        }
        self.go_on(env, replica);
    }

    /// Completes the rebuild if all peers are done, and otherwise sends the next requests.
    fn go_on(&mut self, env: &mut Env, replica: &LocalReplica) {
        if env.awaits_table && self.is_noted() && env.check_unlisted(Some(env.id)).is_ok() {
            env.awaits_table = false;
            env.write(Record::Emptied);
        }
        let is_over = |source: &Source| matches!(source.next, Next::Done | Next::Lacks);
        if let Some(rebuild) = &mut self.rebuild
            && rebuild.last.is_none()
            && rebuild.sources.values().all(is_over)
        {
            rebuild.recheck(env);
        }
        let is_done = |rebuild: &Rebuild| {
            // Without a checkpoint, the next boot would treat the new on-disk storage as lost too.
            let waits = rebuild.replaces_table && replica.needs_checkpoint();
            !waits && rebuild.last.is_none() && rebuild.sources.values().all(is_over)
        };
        if self.rebuild.as_ref().is_some_and(is_done) {
            self.write_last(env);
        }
        self.ask_sources(env);
    }

    /// Ends the rebuild if its final record is durable. Called after each sync.
    pub(crate) fn end_rebuild(&mut self, env: &mut Common) {
        if self.rebuild.as_ref().is_some_and(|rebuild| rebuild.is_over(env.durable)) {
            self.rebuild = None;
            env.is_rebuilding = false;
        }
    }
}

// The peer's side.
impl Rebuilder {
    /// Replies to `Emptied` with `Noted`. `is_news` is `false` if the message is a duplicate.
    pub(crate) fn on_emptied(
        &mut self,
        env: &mut Env,
        replica: &LocalReplica,
        from: NodeId,
        incarnation: Incarnation,
        is_news: bool,
    ) {
        let (is_whole, heard) = (env.is_whole(), replica.heard(from));
        let layouts = Some(Box::new(match env.is_recorded {
            true => env.layouts.clone(),
            false => env.layouts.tentative(),
        }));
        env.out.send_now(from, Message::Noted { incarnation, is_whole, heard, layouts });
        // The peer has just booted and may have missed this node's own `Emptied`, so resend it. Two nodes that wait for
        // each other resend only once per probe interval.
        let waits = |rebuild: &Rebuild| rebuild.replaces_table || rebuild.dissenter.is_some();
        let rebuild = self.rebuild.as_mut().filter(|rebuild| is_news || !waits(rebuild));
        let source = rebuild.and_then(|rebuild| rebuild.sources.get_mut(&from));
        if let Some(source) = source.filter(|source| source.next == Next::Note) {
            source.due_in = 0;
            self.ask_sources(env);
        }
    }
}

impl Rebuilder {
    /// Starts a rebuild if the table `is_lost`, or resumes a rebuild that was started for a lost table. Called after
    /// the log has been replayed.
    pub(crate) fn rebuild_table(
        &mut self,
        env: &mut Common,
        replica: &LocalReplica,
        is_lost: bool,
    ) {
        if is_lost {
            self.rebuild = Some(Rebuild::new(env.id, &env.members));
        }
        env.awaits_table = is_lost;
        env.is_rebuilding = self.rebuild.is_some();
        if let (Some(rebuild), Some(spilled)) = (&mut self.rebuild, replica.storage().spilled())
            && spilled.head().is_replacement
        {
            (rebuild.replaces_table, rebuild.may_be_new) = (true, false);
        }
    }
}
