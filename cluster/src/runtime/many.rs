//! Multiplexes many replication groups of a protocol onto a single node per machine.
//!
//! Sharding data over many independently replicated groups scales beyond a single leader. However, a separate process,
//! disk and set of connections for each group would be too expensive, because the cost is dominated by syncs, messages
//! and wakeups rather than by the protocol. Here each group keeps its own state machine and shares everything else.
//!
//! ```text
//!            ┌───────────────── Many<N> on n1 ─────────────────┐
//!  requests ─┤  g1 ▸ N     g2 ▸ N     g3 ▸ N     …     g900 ▸ N │
//!  bundles  ─┤  only groups with an input, or with a deadline  ├─▶ records of all, one sync
//!  timer    ─┤  that has come, are handled and flushed         ├─▶ one bundle a peer
//!            └──────────────────────────────────────────────────┘
//! ```
//! [`Many<N>`] is a [`Node`] that consists of nodes of type `N`, so it runs unchanged in every runtime. Requests,
//! records and events are tagged with their group. The messages of all groups to the same peer are sent as a single
//! [`Bundle`]. A runtime syncs once per batch, so all groups share that sync.
//!
//! # Behaviour within a group
//! A group receives the same inputs as a standalone node: its own requests and messages, [`Input::Timer`] at its own
//! deadline, and [`Input::Durable`] with its own record count. The full contract of [`Node`] applies, with these
//! specifics:
//!
//! - **Gates.** A gated effect depends on the records of its own group. If those are durable, the effect is released
//!   immediately, regardless of writes by other groups.
//! - **Deadlines** are delayed by up to a [tick](Config::with_tick), so that the heartbeats of many groups become due
//!   together and share a bundle.
//! - **Order.** The messages from a group to a peer stay in order, except that an ungated message may overtake a gated
//!   message, as in every runtime.
//!
//! # The shared disk
//! The records of all groups are stored in a single log, in write order. The log can only drop a prefix, which ends at
//! the oldest record that *any* group needs. An idle group would therefore retain everything that other groups have
//! written since.
//!
//! To prevent this, a group whose oldest record is too far back is **copied**: its live records are appended again, and
//! the originals can be dropped once the copies are durable. As in a log-structured store, a record is too far back
//! when the log from that record onwards is longer than twice the number of live records plus a
//! [margin](Config::with_spare). At most about half of all writes are therefore copies. A boot that finds an incomplete
//! set of copies uses the originals.
//!
//! For copying, a node keeps every live record in memory. (The protocols in this workspace hold their records in memory
//! anyway, and share them.) A group that never discards records uses as much memory as disk space. A group is copied in
//! a single batch, regardless of its size.
//!
//! # Limitations
//! - The set of groups is fixed by the configuration and must be the same on all nodes. To add groups, restart all
//!   nodes with a larger set. A node fails to boot if it has records of a group that is not configured.
//! - There is no fairness. The groups of a node share its thread, inbox and disk. A stalled group does not block other
//!   groups, but a busy group slows them down.
//! - There is no isolation. A panic in a group takes down the whole node, including all other groups.

mod bundles;
mod config;
mod id;
mod ledger;
mod mutants;
mod port;

use std::collections::BTreeSet;
use std::task::Waker;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    Access, Boot, CorruptRecords, Effect, EffectsOf, Epoch, Gate, Input, InputOf, InvalidConfig,
    Members, Node, Now, Redirect, Rng, Role, Standing, Timestamp,
};

pub use bundles::Bundle;
pub use config::Config;
pub use id::GroupId;
#[cfg(feature = "mutants")]
pub use mutants::Mutant;
#[cfg(not(feature = "mutants"))]
use mutants::Mutant;
pub use port::GroupPort;

use bundles::Outgoing;
use ledger::Ledger;
use mutants::Planted;

/// A value tagged with its group.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Tagged<T> {
    /// The group that the value belongs to.
    pub group: GroupId,
    /// The value.
    pub body: T,
}

/// A record in the shared log.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Record<R> {
    /// A record written by a group.
    Own(Tagged<R>),
    /// A copy of a group's live record. A complete set of copies replaces all earlier records of that group.
    Copy {
        /// The copied record and its group.
        record: Tagged<R>,
        /// The position of this copy in the set, starting at 1.
        part: u32,
        /// The number of copies in the set.
        of: u32,
    },
}

/// The error returned for a request to an unknown group. The request had no effect, and never will.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error, Serialize, Deserialize)]
#[error("there is no group {group} here; nothing was done")]
pub struct NoSuchGroup {
    /// The unknown group.
    pub group: GroupId,
}

/// A node that hosts the nodes of many groups. See the [module documentation](self).
///
/// Guarantees:
/// 1. A batch does not run a group that has received no input and whose deadline has not passed.
/// 2. A flush sends at most two [`Bundle`]s to each peer, gated and ungated, unless the messages exceed the [bundle
///    limit](Config::with_bundle_max).
/// 3. A record is never dropped while a group needs it.
pub struct Many<N: Node> {
    members: Members,
    tick: Duration,
    spare: u64,
    /// The groups in ascending order. Internally, a group is identified by its index in this list.
    slots: Vec<Slot<N>>,
    /// The groups that have received an input since the last flush, in order of their first input.
    touched: Vec<usize>,
    /// The groups' timers. Invariant: contains exactly the `alarm` of each slot.
    alarms: BTreeSet<(Timestamp, usize)>,
    ledger: Ledger<N::Record>,
    outgoing: Outgoing<N::Message>,
    /// The number of messages received for unknown groups.
    strays: u64,
    planted: Planted,
}

/// The state of a single group.
struct Slot<N: Node> {
    group: GroupId,
    node: N,
    /// The group's effects since the last flush. The persist count covers only this group's records.
    out: EffectsOf<N>,
    /// The time of the group's next timer input.
    alarm: Option<Timestamp>,
    /// Whether the group is in `Many::touched`.
    touched: bool,
}

// Accessors.
impl<N: Node> Many<N> {
    /// Returns the groups in ascending order.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = GroupId> + '_ {
        self.slots.iter().map(|slot| slot.group)
    }

    /// Returns the node of `group`, if the group exists.
    pub fn group(&self, group: GroupId) -> Option<&N> {
        self.place_of(group).map(|place| &self.slots[place].node)
    }

    fn place_of(&self, group: GroupId) -> Option<usize> {
        self.slots.binary_search_by_key(&group, |slot| slot.group).ok()
    }
}

// Batches.
impl<N: Node> Many<N> {
    /// Returns the group at index `place`, and includes it in the next flush.
    fn touch(&mut self, place: usize) -> &mut Slot<N> {
        let slot = &mut self.slots[place];
        if !std::mem::replace(&mut slot.touched, true) {
            self.touched.push(place);
        }
        slot
    }

    /// Passes `input` to the group at index `place`.
    fn hand(&mut self, place: usize, now: Now, input: InputOf<N>) {
        let slot = self.touch(place);
        slot.node.handle(now, input, &mut slot.out);
    }

    fn notify(&mut self, now: Now) {
        while let Some(&(at, place)) = self.alarms.first()
            && at <= now.monotonic
        {
            self.alarms.pop_first();
            self.slots[place].alarm = None;
            self.hand(place, now, Input::Timer);
        }
    }

    fn receive(&mut self, now: Now, from: crate::NodeId, bundle: Bundle<N::Message>) {
        let first = bundle.0.first().map(|message| message.group);
        for Tagged { group, body } in bundle.0 {
            let mixed = first.filter(|_| self.planted.is(Mutant::MixesGroups));
            match self.place_of(mixed.unwrap_or(group)) {
                Some(place) => self.hand(place, now, Input::Message { from, body }),
                None => self.strays += 1,
            }
        }
    }

    /// Converts the effects of the group at index `place` into effects of this node, and queues its messages for
    /// bundling.
    fn translate(&mut self, place: usize, out: &mut EffectsOf<Self>) {
        let Self { slots, ledger, outgoing, members, planted, .. } = self;
        let slot = &mut slots[place];
        let group = slot.group;
        for effect in slot.out.drain() {
            match effect {
                Effect::Persist(record) => {
                    ledger.wrote(place, record.clone());
                    out.persist(Record::Own(Tagged { group, body: record }));
                }
                Effect::Send { to, message, gate } => {
                    let Some(to) = members.index_of(to) else { continue };
                    let open = planted.is(Mutant::BundlesOpen) || ledger.is_settled(place);
                    let gate = if open { Gate::Open } else { gate };
                    outgoing.add(to, gate, Tagged { group, body: message });
                }
                Effect::Respond { request, response, gate } => match gate {
                    Gate::Durable if !ledger.is_settled(place) => {
                        out.respond(request, Ok(response));
                    }
                    Gate::Durable | Gate::Open => out.respond_now(request, Ok(response)),
                },
                Effect::Emit(event) => out.emit(Tagged { group, body: event }),
                Effect::Forget { before } => ledger.forget(place, before),
            }
        }
    }

    /// Updates the timer of the group at index `place` from the group's deadline.
    fn set_alarm(&mut self, place: usize, now: Now) {
        let slot = &mut self.slots[place];
        let deadline = slot.node.deadline().filter(|&at| at != Timestamp::MAX);
        let alarm = deadline.map(|at| {
            // Do not round up a deadline that has already passed.
            if at <= now.monotonic { at } else { round_up(at, self.tick) }
        });
        if alarm != slot.alarm {
            if let Some(old) = slot.alarm {
                self.alarms.remove(&(old, place));
            }
            self.alarms.extend(alarm.map(|at| (at, place)));
            slot.alarm = alarm;
        }
    }
}

/// Returns the value that all of `values` have.
fn common<T: PartialEq>(mut values: impl Iterator<Item = T>) -> Option<T> {
    values.next().filter(|first| values.all(|other| other == *first))
}

#[warn(clippy::missing_trait_methods, reason = "a default would hide the method of the groups")]
impl<N: Node> Node for Many<N> {
    const PATTERN: &'static str = "many";
    const TRACKS_DISKS: bool = N::TRACKS_DISKS;
    const CHANGES_MEMBERS: bool = N::CHANGES_MEMBERS;
    const IGNORES_DUPLICATES: bool = N::IGNORES_DUPLICATES;

    type Config = Config<N::Config>;
    type Request = Tagged<N::Request>;
    type Response = Result<N::Response, NoSuchGroup>;
    type Message = Bundle<N::Message>;
    type Record = Record<N::Record>;
    type Event = Tagged<N::Event>;

    fn validate(config: &Self::Config, members: &Members) -> Result<(), InvalidConfig> {
        validate_groups(config, |its| N::validate(its, members))
    }

    fn validate_changed(config: &Self::Config, members: &Members) -> Result<(), InvalidConfig> {
        validate_groups(config, |its| N::validate_changed(its, members))
    }

    fn joining(mut config: Self::Config) -> Self::Config {
        config.groups.values_mut().for_each(|its| *its = N::joining(its.clone()));
        config
    }

    /// Returns the groups' settings if they are equal for all groups, and empty settings otherwise.
    fn settings(config: &Self::Config, members: &Members) -> crate::Settings {
        common(config.groups.values().map(|its| N::settings(its, members))).unwrap_or_default()
    }

    /// Returns the groups' founders if they are equal for all groups, because a late founder joins every group.
    fn founders(config: &Self::Config) -> Option<Members> {
        common(config.groups.values().map(N::founders)).flatten()
    }

    fn holds_only_copies(config: &Self::Config) -> bool {
        config.groups.values().any(N::holds_only_copies)
    }

    fn configured_voters(config: &Self::Config, members: &Members) -> Option<Members> {
        config.groups.values().find_map(|its| N::configured_voters(its, members))
    }

    fn has_stored_voters(&self) -> bool {
        !self.slots.is_empty() && self.slots.iter().all(|slot| slot.node.has_stored_voters())
    }

    fn is_founding(&self) -> bool {
        self.slots.iter().any(|slot| slot.node.is_founding())
    }

    fn message_max(config: &Self::Config) -> usize {
        let largest = config.groups.values().map(N::message_max).max().unwrap_or(0);
        largest.max(config.bundle_max())
    }

    fn boot(
        config: &Self::Config,
        boot: Boot<Self::Record>,
        _: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords> {
        let Boot { id, members, now, seed, records } = boot;
        let ledger = Ledger::recover(config.groups.keys().copied(), records, config.planted);
        let ledger =
            ledger.map_err(|(position, problem)| CorruptRecords { node: id, position, problem })?;
        let mut slots = Vec::with_capacity(config.groups.len());
        for (place, (&group, its)) in config.groups.iter().enumerate() {
            let boot = Boot {
                id,
                members: members.clone(),
                now,
                // A per-group seed that does not depend on the other groups.
                seed: Rng::from_seed(seed).fork(u64::from(group.get())).next(),
                records: ledger.needed_by(place).cloned().collect(),
            };
            let mut out = EffectsOf::<N>::new();
            let node = N::boot(its, boot, &mut out).map_err(|refusal| CorruptRecords {
                node: id,
                position: ledger.position(place, refusal.position),
                problem: format!("{group}: {}", refusal.problem),
            })?;
            slots.push(Slot { group, node, out, alarm: None, touched: true });
        }
        Ok(Self {
            tick: config.tick,
            spare: config.spare,
            // Flush every group once after the boot, which collects the effects of booting.
            touched: (0..slots.len()).collect(),
            slots,
            alarms: BTreeSet::new(),
            ledger,
            outgoing: Outgoing::new(members.count(), config.limits),
            members,
            strays: 0,
            planted: config.planted,
        })
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        match input {
            Input::Request { id, body: Tagged { group, body } } => match self.place_of(group) {
                Some(place) => self.hand(place, now, Input::Request { id, body }),
                None => out.respond_now(id, Err(NoSuchGroup { group })),
            },
            Input::Message { from, body } => self.receive(now, from, body),
            Input::Ended { node } => {
                for place in 0..self.slots.len() {
                    self.hand(place, now, Input::Ended { node });
                }
            }
            Input::Timer => self.notify(now),
            Input::Durable(upto) => {
                for place in self.ledger.synced(upto) {
                    let own = self.ledger.durable(place);
                    let shared = self.planted.is(Mutant::TellsSharedCounts);
                    let told = if shared { upto } else { own };
                    self.hand(place, now, Input::Durable(told));
                }
            }
        }
    }

    fn on_disk_replaced(&mut self, now: Now, _: &mut EffectsOf<Self>) {
        for place in 0..self.slots.len() {
            let slot = self.touch(place);
            slot.node.on_disk_replaced(now, &mut slot.out);
        }
    }

    fn on_refused(
        &mut self,
        now: Now,
        peer: crate::NodeId,
        is_excluded: bool,
        _: &mut EffectsOf<Self>,
    ) {
        for place in 0..self.slots.len() {
            let slot = self.touch(place);
            slot.node.on_refused(now, peer, is_excluded, &mut slot.out);
        }
    }

    fn on_receiving(&mut self, now: Now, peer: crate::NodeId, _: &mut EffectsOf<Self>) {
        for place in 0..self.slots.len() {
            let slot = self.touch(place);
            slot.node.on_receiving(now, peer, &mut slot.out);
        }
    }

    /// Gives the groups no waker, because each would start its own thread.
    fn set_waker(&mut self, _: Waker) {}

    fn on_members_changed(&mut self, now: Now, members: &Members, _: &mut EffectsOf<Self>) {
        self.members = members.clone();
        self.outgoing.resize(members.count());
        for place in 0..self.slots.len() {
            let slot = self.touch(place);
            slot.node.on_members_changed(now, members, &mut slot.out);
        }
    }

    fn flush(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        let mut touched = std::mem::take(&mut self.touched);
        // Divide the time budget evenly among the groups.
        let groups = u32::try_from(touched.len()).unwrap_or(u32::MAX);
        let patience = out.patience().map(|patience| patience / groups.max(1));
        for place in touched.drain(..) {
            let slot = &mut self.slots[place];
            slot.touched = false;
            if let Some(patience) = patience {
                slot.out.set_patience(patience);
            }
            slot.node.flush(now, &mut slot.out);
            self.translate(place, out);
            self.set_alarm(place, now);
        }
        // Reuse the allocation.
        self.touched = touched;
        self.ledger.copy_stragglers(self.spare, |copy| {
            out.persist(copy);
        });
        self.outgoing.leave(&self.members, N::message_size, out);
        if let Some(before) = self.ledger.release() {
            out.forget(before);
        }
    }

    fn deadline(&self) -> Option<Timestamp> {
        self.alarms.first().map(|&(at, _)| at)
    }

    /// Always reports a replica, because leadership is per group. Use [`group`](Many::group) to query a group.
    fn standing(&self, _: Now) -> Standing {
        Standing { role: Role::Replica, epoch: Epoch::ZERO, leader: None }
    }

    /// Returns this node's own gauges, followed by the gauges of all groups summed by name. The availability is their mean.
    fn gauges(&self) -> Vec<(&'static str, u64)> {
        let mut sums: Vec<(&'static str, u64)> = vec![
            ("groups", self.slots.len() as u64),
            ("records needed", self.ledger.needed()),
            ("records copied", self.ledger.copied()),
            ("bundles sent", self.outgoing.bundles_sent),
            ("messages bundled", self.outgoing.messages_sent),
            ("messages for no group", self.strays),
        ];
        let own = sums.len();
        for slot in &self.slots {
            for (name, value) in slot.node.gauges() {
                match sums[own..].iter_mut().find(|(known, _)| *known == name) {
                    Some((_, sum)) => *sum = sum.saturating_add(value),
                    None => sums.push((name, value)),
                }
            }
        }
        if let Some((_, sum)) = sums.iter_mut().find(|(name, _)| *name == crate::AVAILABLE_PERCENT)
        {
            *sum /= self.slots.len() as u64;
        }
        sums
    }

    /// Returns the problem of the first group that has one.
    fn problem(&self) -> Option<String> {
        self.slots.iter().find_map(|slot| Some(format!("{}: {}", slot.group, slot.node.problem()?)))
    }

    /// Returns `None`, because a request addresses only one group.
    fn handover_request() -> Option<(Self::Request, Duration)> {
        None
    }

    fn message_size(Bundle(messages): &Self::Message) -> usize {
        messages.iter().map(|message| N::message_size(&message.body)).sum()
    }

    fn access(request: &Self::Request) -> Access {
        N::access(&request.body)
    }

    fn redirect(response: &Self::Response) -> Option<Redirect> {
        response.as_ref().ok().and_then(N::redirect)
    }
}

/// Checks the shared settings, and calls `validate` on the configuration of each group.
fn validate_groups<C>(
    config: &Config<C>,
    validate: impl Fn(&C) -> Result<(), InvalidConfig>,
) -> Result<(), InvalidConfig> {
    config.validate()?;
    config.groups.iter().try_for_each(|(group, its)| {
        validate(its).map_err(|error| InvalidConfig {
            value: format!("{} in {group}", error.value),
            ..error
        })
    })
}

/// Rounds `at` up to a multiple of `tick`. Returns `at` unchanged if `tick` is zero.
fn round_up(at: Timestamp, tick: Duration) -> Timestamp {
    let tick = u64::try_from(tick.as_nanos()).unwrap_or(u64::MAX);
    match at.as_nanos().checked_div(tick) {
        Some(_) => Timestamp::from_nanos(at.as_nanos().div_ceil(tick).saturating_mul(tick)),
        None => at,
    }
}
