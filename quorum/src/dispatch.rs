//! Routes requests, messages and timer events to the parts of a node.

use std::hash::Hash;
use std::time::Duration;

use cluster::explore::{Fingerprint, Frame};
use cluster::{Access, Input, Members, NodeId, RequestId, Timestamp, WallTime};

use crate::config::Guarantee;
use crate::coordinator::Coordinator;
use crate::coordinator::proposer::Proposer;
use crate::env::{Common, Env};
use crate::error::Error;
use crate::keyspace::Keyspace;
use crate::keyspace::cell::Change;
use crate::keyspace::siblings::{Addition, Context};
use crate::layout::Layouts;
use crate::layout::change::LayoutManager;
use crate::layout::operator::Motion;
use crate::layout::placement::Placement;
use crate::level::Level;
use crate::message::{Class, Message};
use crate::mutants::{Bug, Mutant};
use crate::repair::Repairer;
use crate::repair::rebuild::Rebuilder;
use crate::replica::LocalReplica;
use crate::replica::scan::FetchedPage;
use crate::request::{Reply, Request, Status};
use crate::storage::rewrite::Compaction;
use crate::storage::spill::Spilled;
use crate::usage::Usage;
use crate::version::{Expiry, Key, Value};

/// The maximum number of keys per probe interval whose previous entry is looked up in on-disk storage.
const SETTLED: usize = 256;

/// The parts of a node. Each part keeps its state private, and the router sequences the steps that involve several.
#[derive(Clone, Debug)]
pub(crate) struct Router {
    pub(crate) coordinator: Coordinator,
    pub(crate) replica: LocalReplica,
    pub(crate) layout: LayoutManager,
    pub(crate) rebuilder: Rebuilder,
    repair: Repairer,
    compaction: Compaction,
    /// The requests and messages that arrived before the node was ready.
    early: Vec<Early>,
    pub(crate) next_probe: Timestamp,
}

/// An input that is deferred until the node is ready.
#[derive(Clone, Debug, Hash)]
enum Early {
    Request(RequestId, Request),
    Message(NodeId, Message),
}

impl Router {
    pub(crate) fn new(env: &Common, next_probe: Timestamp) -> Self {
        let coordinator = Coordinator::new(&env.config);
        let replica = LocalReplica::new(env.config.planted);
        let layout = LayoutManager::new(&env.layouts);
        let (rebuilder, repair, compaction, early) = Default::default();
        Self { coordinator, replica, layout, rebuilder, repair, compaction, early, next_probe }
    }

    fn proposer(&mut self) -> Proposer<'_> {
        self.coordinator.proposer(&self.replica, &mut self.layout)
    }

    /// Returns `true` if the node can serve requests: its incarnation is durable, and it knows whether the store is
    /// new.
    fn is_ready(&self, env: &Common) -> bool {
        env.is_named() && !self.rebuilder.may_be_new()
    }

    pub(crate) fn handle(&mut self, env: &mut Env, input: Input<Message, Request>) {
        // Do not continue compaction on a sync notification. Syncs would follow each other until compaction ends, and
        // no message would be handled in the meantime.
        let writes = !matches!(input, Input::Durable(_));
        match input {
            Input::Request { id, body } if self.is_ready(env) => self.request(env, id, body),
            Input::Request { id, .. } if self.early.len() >= env.config.operations_max() => {
                env.out.respond_now(id, Err(Error::Overloaded { operations: self.early.len() }));
            }
            Input::Request { id, body } => self.early.push(Early::Request(id, body)),
            Input::Message { from, body } => self.receive_from_peer(env, from, body),
            // Liveness is determined by probes, which also detect a machine that disappears without notice.
            Input::Ended { .. } => {}
            Input::Timer => self.timer(env),
            Input::Durable(count) => {
                env.durable = env.durable.max(count);
                self.rebuilder.end_rebuild(env);
            }
        }
        if let Some(layouts) = self.layout.take_outcome(env) {
            self.adopt(env, layouts);
        }
        if let Some(layouts) = self.layout.take_decided(env) {
            self.adopt(env, layouts);
        }
        if env.has_stale_ids && env.is_named() {
            env.has_stale_ids = false;
            self.coordinator.restart(env, &self.replica, &mut self.layout, None);
        }
        if !self.early.is_empty() && self.is_ready(env) {
            for early in std::mem::take(&mut self.early) {
                match early {
                    Early::Request(id, body) => self.request(env, id, body),
                    Early::Message(from, body) => self.receive(env, from, body),
                }
            }
        }
        self.receive_own(env);
        let hints = self.coordinator.hints();
        self.compaction.advance(env, &mut self.replica, hints, &self.rebuilder, writes);
    }

    pub(crate) fn flush(&mut self, env: &mut Env) {
        self.replica.storage().spilled().into_iter().for_each(Spilled::check);
        self.coordinator.begin_batches(env);
        self.receive_own(env);
    }

    /// Switches all parts to a new member list.
    pub(crate) fn set_members(&mut self, env: &mut Env, members: &Members) {
        env.members = members.clone();
        self.update_peers(env);
        // A collection must wait for every coordinator, including the new ones.
        self.repair.stop();
        self.rebuilder.on_members_changed(env);
        self.layout.on_members_changed(env);
    }

    /// Recomputes the peers and their datacentres.
    fn update_peers(&mut self, env: &mut Common) {
        env.config = env.config.clone().with_datacentres(env.topology.datacentres(&env.layouts));
        env.peers.update(&env.members, &env.config);
        self.coordinator.hints_mut().update_datacentres(&env.config);
    }

    fn request(&mut self, env: &mut Env, id: RequestId, body: Request) {
        let reads_keys =
            matches!(body, Request::Get { .. } | Request::Read { .. } | Request::List { .. });
        if (reads_keys || body.access() == Access::Write) && env.is_excluded() {
            return env.out.respond_now(id, Err(Error::EXCLUDED));
        }
        if let Some(limit) = env.config.key_bytes_max
            && let Some(bytes) = body.stored_key_bytes().filter(|&bytes| bytes > limit)
        {
            let limit = limit.min(env.config.entry_bytes_max());
            return env.out.respond_now(id, Err(Error::TooLarge { bytes, limit }));
        }
        let write = |value| Change::Write { value, condition: None, time_to_live: None };
        let level = |quorum: Option<usize>| quorum.map(Level::Replicas);
        let now = env.now;
        let lasting = |value: Option<Value>, span: Option<Duration>| {
            value.map(|value| value.lasting(span.map(|span| Expiry::after(now, span))))
        };
        let (key, change, level) = match body {
            Request::Get { key, read_quorum } => (key, Change::Read, level(read_quorum)),
            Request::Read { key, level } => (key, Change::Read, Some(level)),
            Request::Put { key, value, write_quorum } => {
                (key, write(Some(value)), level(write_quorum))
            }
            Request::Delete { key, write_quorum } => (key, write(None), level(write_quorum)),
            Request::Write { key, value, level, time_to_live, condition } => {
                let key = if condition.is_some() { Key::cell(key.as_str()) } else { key };
                (key, Change::Write { value, condition, time_to_live }, level)
            }
            Request::Replace { key, value, context, level, time_to_live } => {
                let addition = Addition { value: lasting(value, time_to_live), replaces: context };
                let key = Key::siblings(key.as_str());
                return self.coordinator.begin_addition(env, (id, key), addition, level);
            }
            Request::List { prefix, after, max } => {
                return self.coordinator.begin_list(env, id, (prefix, after), max);
            }
            Request::Status => return env.out.respond_now(id, Ok(Reply::Status(self.status(env)))),
            Request::Usage => {
                let reply = Reply::encoded(&self.usage(env), Guarantee::Convergent);
                return env.out.respond_now(id, Ok(reply));
            }
            Request::Layout { change, weights, is_preview } => {
                match self.layout.on_layout_request(env, id, (change, &weights), is_preview) {
                    Some(Motion::Begin(key, it)) => {
                        self.proposer().begin_change(env, id, key, it, None);
                    }
                    Some(Motion::Abort) => self.propose_outcome(env),
                    None => {}
                }
                return;
            }
        };
        // The keyspace selects the protocol.
        match (key.keyspace(), change) {
            // Keys that store layouts are reserved for internal use.
            (Keyspace::Cell, _) if key.layout_number().is_some() => {
                env.out.respond_now(id, Err(Error::RESERVED_KEY));
            }
            (Keyspace::Cell, change) => self.proposer().begin_change(env, id, key, change, level),
            (keyspace, Change::Read) => self.coordinator.begin_get(env, id, (keyspace, key), level),
            (Keyspace::Siblings, Change::Write { value, time_to_live, .. }) => {
                let replaces = if value.is_none() { Context::all() } else { Context::default() };
                let addition = Addition { value: lasting(value, time_to_live), replaces };
                self.coordinator.begin_addition(env, (id, key), addition, level);
            }
            (keyspace, Change::Write { value, time_to_live, .. }) => {
                let span =
                    time_to_live.filter(|_| !env.config.planted.is(Mutant::IgnoresTimeToLive));
                self.coordinator.begin_put(env, id, (keyspace, key), lasting(value, span), level);
            }
        }
    }

    fn status(&self, env: &Common) -> Status {
        Status {
            node: env.id,
            incarnation: env.incarnation,
            keys: self.replica.storage().keys(),
            tombstones: self.replica.storage().tombstones(),
            hints: self.coordinator.hints().count(),
            hints_dropped: env.counts.hints_dropped,
            live: env.members.iter().map(|node| (node, env.counts_on(node))).collect(),
            guarantee: env.config.guarantee(),
        }
    }

    pub(crate) fn usage(&self, env: &Common) -> Usage {
        let (storage, share) = (self.replica.storage(), env.placement.current().share(env.id));
        let keyspaces = Keyspace::ALL.iter().map(|&it| (it, storage.size_of(it))).collect();
        Usage { share, keyspaces, large: storage.large_entries() }
    }

    /// Delivers the messages that this node sent to itself, except those that still wait for a sync.
    fn receive_own(&mut self, env: &mut Env) {
        while let Some(message) = env.next_own_message() {
            self.receive(env, env.id, message);
        }
    }

    fn receive_from_peer(&mut self, env: &mut Env, from: NodeId, message: Message) {
        match from != env.id && env.members.contains(from) {
            true => {
                env.record_write_level();
                self.receive(env, from, message);
            }
            false => env.counts.dropped += 1,
        }
    }

    fn receive(&mut self, env: &mut Env, from: NodeId, message: Message) {
        let is_introduction = matches!(message, Message::Layouts { .. } | Message::Emptied { .. });
        if self.layout.conflicts_with(from) && !is_introduction {
            env.counts.dropped += 1;
            return;
        }
        let is_behind = |op| {
            self.layout.may_be_behind(env, from, op)
                && !env.config.planted.is(Mutant::AnswersOldLayout)
        };
        match message.class() {
            Class::Read(_) | Class::Write(_) if self.rebuilder.may_be_new() => {
                // If the queue is full, drop the message. The sender will resend it.
                if self.early.len() < env.config.operations_max() {
                    self.early.push(Early::Message(from, message));
                }
                return;
            }
            Class::Read(op) | Class::Write(op) | Class::Poll(op) if is_behind(op) => {
                return self.layout.send_layouts(env, from, true);
            }
            // A rebuilding node does not reply, because it could report an older state than it acknowledged before.
            Class::Read(_) if !env.is_whole() => return,
            Class::Reply => env.note_answer(from),
            Class::Read(_) | Class::Write(_) | Class::Poll(_) | Class::Other => {}
        }
        self.deliver(env, from, message);
    }

    fn deliver(&mut self, env: &mut Env, from: NodeId, message: Message) {
        let Self { coordinator, replica, layout, rebuilder, repair, .. } = self;
        match message {
            Message::Store { .. }
            | Message::StoreMany { .. }
            | Message::Hint { .. }
            | Message::Fetch { .. }
                if env.awaits_table => {}

            Message::Ping if env.is_whole() || rebuilder.may_be_new() => {
                env.post(from, Message::Pong);
            }
            Message::Ping => env.post(from, Message::Rebuilding),
            Message::Pong => env.peers.set_rebuilding(from, false),
            Message::Rebuilding => env.peers.set_rebuilding(from, true),
            Message::Outlived { incarnation } => env.on_outlived(incarnation),
            Message::ReadClock { op } => {
                env.post(from, Message::Time { op, nanos: env.now.wall.as_nanos() });
            }

            // Requests to the replica.
            Message::Read { op, key } => replica.on_read(env, from, op, &key),
            Message::ReadMany { op, keys } => replica.on_read_many(env, from, op, &keys),
            Message::Query { op, key } => replica.on_query(env, from, op, &key),
            Message::QueryMany { op, keys } => replica.on_query_many(env, from, op, &keys),
            Message::Store { op, key, entry } => replica.on_write(env, from, op, key, entry),
            Message::StoreMany { op, entries } => replica.on_store_many(env, from, op, entries),
            Message::Hint { key, entry } => replica.on_hint(env, from, key, entry),
            Message::Collect { tombstones, fences } => replica.on_collect(env, tombstones, fences),
            Message::Prepare { op, key, ballot, tries } => {
                replica.on_prepare(env, from, op, key, (ballot, tries));
            }
            Message::List { op, prefix, after, max } => {
                replica.on_list(env, from, op, (&prefix, after.as_ref()), max);
            }
            Message::Forward { op, entries, others } => {
                for node in env.common.members.others(env.id).filter(|node| others.contains(node)) {
                    let mut entries = entries.clone();
                    if env.config.planted.has(Bug::ForwardsFirstOfBatch) {
                        entries.truncate(1);
                    }
                    env.out.send_now(node, Message::Forwarded { coordinator: from, op, entries });
                }
                self.receive_from_peer(env, from, Message::StoreMany { op, entries });
            }
            Message::Forwarded { coordinator, op, entries } => {
                let is_misled = env.config.planted.is(Mutant::AnswersForwarder);
                let coordinator = if is_misled { from } else { coordinator };
                self.receive_from_peer(env, coordinator, Message::StoreMany { op, entries });
            }

            // Replies to the coordinator.
            Message::Promised { op, ballot, entry, is_copy } => {
                self.proposer().on_promised(env, from, (op, ballot), (entry, is_copy));
            }
            Message::Refused { op, ballot, promised } => {
                self.proposer().on_refused(env, from, op, (ballot, promised));
            }
            Message::Stored { op, version } | Message::Kept { op, version }
                if coordinator.proposer(replica, layout).is_proposal(env, op) =>
            {
                let counts = matches!(message, Message::Stored { .. });
                self.proposer().on_accepted(env, from, op, version, counts);
            }
            Message::Stored { op, version } => coordinator.on_stored(env, from, op, version, None),
            Message::Superseded { op, version, counter } => {
                coordinator.on_stored(env, from, op, version, Some(counter));
            }
            Message::Kept { op, version } => coordinator.on_kept(env, from, op, version),
            Message::Held { op, entry } => coordinator.on_held(env, from, op, entry),
            Message::HeldMany { op, entries } => coordinator.on_held_many(env, from, op, entries),
            Message::Tag { op, version } => coordinator.on_tag(env, from, op, version),
            Message::Listed { op, keys, is_last } => {
                coordinator.on_keys(env, from, op, keys, is_last);
            }
            Message::HintStored { key, version } => {
                coordinator.hints_mut().on_hint_stored(env, from, &key, version);
            }
            Message::Time { op, nanos } if repair.horizon().is_poll(op) => {
                repair.horizon().on_time(from, WallTime::from_nanos(nanos));
            }
            Message::Time { op, nanos } => {
                env.note_answer(from);
                coordinator.on_time(env, from, op, WallTime::from_nanos(nanos));
            }

            // Anti-entropy and tombstone collection.
            Message::Compare { .. } if !env.is_whole() || layout.is_layout_changing(env) => {}
            Message::Compare { op, after, parts } => {
                replica.on_compare(env, from, op, after.as_ref(), &parts);
            }
            Message::Compared { op, parts } => {
                let (cells, is_over) =
                    repair.anti_entropy().on_compared(env, replica, from, op, &parts);
                cells.into_iter().for_each(|key| self.proposer().repair_cell(env, key));
                if is_over {
                    self.repair.end_step(env, &self.replica);
                }
            }
            // During a layout change, a node may be fetching an old value that the tombstone must suppress.
            Message::Pending { .. } if env.layouts.next.is_some() => {}
            // A rebuilding node may not know yet which operation ids its lost disk has used.
            Message::Pending { .. } if !env.is_whole() => {}
            // The next boot would start the same incarnation again, below the fence.
            Message::Pending { .. } if !env.is_named() => {}
            Message::Pending { op } => {
                let (next, scan) = (env.next_op(), repair.anti_entropy().op());
                let oldest = coordinator.oldest_op(env).into_iter().chain(scan).min();
                env.post(from, Message::UnderWay { op, next, oldest: oldest.unwrap_or(next) });
            }
            Message::UnderWay { op, next, oldest } => {
                repair.collector().on_under_way(env, from, op, (next, oldest));
            }

            // Rebuilds and layout changes.
            Message::Emptied { incarnation } => {
                layout.forget_conflict(from);
                let is_news = env.peers.emptied(from, incarnation);
                if is_news && !env.config.planted.is(Mutant::CountsLostDisks) {
                    coordinator.restart(env, replica, layout, Some(from));
                }
                rebuilder.on_emptied(env, replica, from, incarnation, is_news);
            }
            Message::Noted { heard, .. } if heard > env.incarnation => env.on_outlived(heard),
            Message::Noted { layouts, .. }
                if rebuilder.note_dissent(env, from, layouts.as_deref()) => {}
            // The peer may hold keys that have moved away and been deleted. It is asked again at the next probe.
            Message::Noted { is_whole: true, layouts: Some(theirs), .. }
                if !theirs.is_tentative()
                    && theirs.current.number() < env.layouts.current.number() => {}
            Message::Noted { incarnation, is_whole, layouts, .. } => {
                let is_news = |it: &Layouts| match env.is_recorded {
                    true => it.stage() > env.layouts.stage(),
                    false => !it.is_tentative(),
                };
                if let Some(layouts) = layouts.filter(|it| is_news(it) && !env.is_whole()) {
                    self.adopt(env, *layouts);
                }
                self.rebuilder.on_noted(env, &self.replica, from, incarnation, is_whole);
            }
            Message::Fetch { op, after, layout: number } => {
                layout.on_fetch(env, replica, from, op, (after.as_ref(), number));
            }
            Message::Page { op, entries, is_last, collected } => {
                let page = FetchedPage { entries, is_last, collected };
                match rebuilder.is_fetching(from, op) {
                    true => rebuilder.on_page(env, replica, from, page),
                    false => layout.on_gained_page(env, replica, from, op, page),
                }
            }
            Message::Layouts { layouts, asks, .. } if layouts.is_tentative() => {
                env.on_location(from, layouts.current, asks);
                self.update_peers(env);
            }
            Message::Layouts { layouts, asks, .. } if layout.rejects(env, from, &layouts, asks) => {
            }
            Message::Layouts { incarnation, layouts, is_filled, asks } => {
                let newer =
                    layout.on_layouts(env, (from, incarnation), *layouts, (is_filled, asks));
                newer.into_iter().for_each(|layouts| self.adopt(env, layouts));
                self.propose_outcome(env);
            }
        }
    }

    fn timer(&mut self, env: &mut Env) {
        if env.now.monotonic >= self.next_probe {
            self.next_probe = env.now.monotonic + env.config.probe_interval();
            env.probe();
            env.request_locations();
            self.coordinator.tick(env);
            self.rebuilder.tick(env, &self.replica);
            if env.is_recorded {
                self.tick_layout(env);
            }
            let (hints, are_moving) =
                (self.coordinator.hints(), self.layout.is_layout_changing(env));
            self.repair.tick(env, &mut self.replica, hints, are_moving);
            env.log.time_passes(self.replica.needed(hints));
            self.replica.storage_mut().settle_rows(platform::limit("settled rows", SETTLED, 1..=8));
        }
        self.coordinator.wake_due(env);
        self.proposer().wake_due(env);
    }

    /// Drives a layout change forward. Called once per probe interval.
    fn tick_layout(&mut self, env: &mut Env) {
        // The proposer may have crashed while it alone knew the decision. Reading the cell recovers the decision.
        let cell = Key::of_layout(env.layouts.current.number() + 1);
        if env.layouts.next.is_none() && self.replica.shown(&cell).value.is_some() {
            self.proposer().repair_cell(env, cell);
        }
        self.layout.tick(env, &mut self.replica);
        if env.layouts.newest() > 1 {
            self.propose_outcome(env);
            self.layout.poll_peers(env);
        }
    }

    fn propose_outcome(&mut self, env: &mut Env) {
        if let Some((key, change)) = self.layout.due_outcome(env) {
            // `on_decided` receives the result and responds to no request, so any id will do.
            self.proposer().begin_own_change(env, RequestId::new(0, 0), key, change);
        }
    }

    /// Switches all parts to `layouts`, and restarts the operations in progress.
    fn adopt(&mut self, env: &mut Env, layouts: Layouts) {
        let checked = layouts.check(&env.members, &env.config).ok();
        let Some(placement) = checked.and_then(|()| Placement::new(&layouts).ok()) else {
            env.counts.dropped += 1;
            return;
        };
        // Store hints for the stragglers while the old placement still identifies them.
        self.coordinator.end_answered(env, &self.replica, &mut self.layout);
        self.proposer().cancel(&Key::of_outcome(env.layouts.newest()));
        let over = env.layouts.current.number() + 1..=layouts.current.number();
        if !over.is_empty() {
            self.rebuilder.start_over(env);
        }
        let persisted = env.use_layouts(layouts, placement);
        self.update_peers(env);
        for key in over.flat_map(|number| [Key::of_layout(number), Key::of_outcome(number)]) {
            self.replica.storage_mut().remove(&key, persisted);
        }
        self.forget_moved(env);
        self.repair.stop();
        // Announce the layout before sending requests that use it.
        self.layout.on_adopted(env);
        self.coordinator.restart(env, &self.replica, &mut self.layout, None);
        self.coordinator.regroup_batches(env);
        self.layout.answer_waiting(env);
        self.layout.fill(env);
    }

    /// Removes the hints and the promises for the keys that have moved to other nodes.
    pub(crate) fn forget_moved(&mut self, env: &mut Env) {
        self.coordinator.hints_mut().forget_moved(env);
        self.replica.drop_moved_promises(env);
    }

    /// Hashes the state for the model checker.
    pub(crate) fn fingerprint(&self, env: &Common, frame: &Frame<'_>, into: &mut Fingerprint) {
        (self.is_ready(env), frame.until(self.next_probe)).hash(into);
        (&self.early, &self.rebuilder, &self.layout).hash(into);
        self.coordinator.fingerprint(frame, into);
        self.replica.fingerprint(env, frame, into);
        self.repair.fingerprint(frame, into);
    }
}
