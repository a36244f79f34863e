//! The node, which is a replica of its own keys and a coordinator of client requests.

use cluster::{
    AVAILABLE_PERCENT, Access, Boot, CorruptRecords, DISK_REPLACED, Epoch, InputOf, InvalidConfig,
    Members, Node, NodeId, Now, Role, Settings, Standing, Timestamp,
};

use crate::config::Config;
use crate::coordinator::hints::Hints;
use crate::dispatch::Router;
use crate::env::{Common, Env, Out};
use crate::error::EXCLUDED;
use crate::layout::Layouts;
use crate::layout::ring::Ring;
use crate::message::Message;
use crate::request::{Event, Request, Response};
use crate::storage::Storage;
use crate::storage::record::Record;
use crate::usage::Usage;
use crate::version::{ENTRY_HEAD, Entry, Incarnation, Key};

/// One node of a store.
///
/// As a replica, the node stores the highest version of each of its keys, and returns or acknowledges an entry only
/// once the entry is durable. As a coordinator, it executes requests for any key by sending messages to the key's
/// replicas. If the coordinator is one of those replicas, it sends itself the same messages, bypassing the network.
#[derive(Clone, Debug)]
pub struct Replica {
    pub(crate) common: Common,
    pub(crate) parts: Router,
}

impl Replica {
    /// Returns the id of this node.
    pub fn id(&self) -> NodeId {
        self.common.id
    }

    /// Returns the node's incarnation, which increases at every boot.
    pub fn incarnation(&self) -> Incarnation {
        self.common.incarnation
    }

    /// Returns the ring of the current layout.
    pub fn ring(&self) -> &Ring {
        self.common.placement.current()
    }

    /// Returns the layouts that this node currently uses.
    pub fn layouts(&self) -> &Layouts {
        &self.common.layouts
    }

    /// Returns this node's entry for `key`, or [`Entry::NEVER`] if there is none.
    pub fn entry(&self, key: &Key) -> Entry {
        self.parts.replica.shown(key)
    }

    /// Returns the entries in memory, including tombstones, in key order. Without [on-disk storage](crate::Table),
    /// these are all of the node's entries.
    ///
    /// Cells are returned in their stored form: the version is a ballot, and the value includes metadata. Use
    /// [`entry`](Self::entry) to get the value that clients see.
    pub fn entries(&self) -> impl Iterator<Item = (&Key, &Entry)> {
        let own = self.storage().in_memory().filter(|(key, _)| self.is_shown(key));
        own.map(|(key, slot)| (key, &slot.entry))
    }

    /// Returns `true` if `key` is a client key that belongs on this node.
    fn is_shown(&self, key: &Key) -> bool {
        key.layout_number().is_none()
            && (self.common.layouts.newest() == 1 || self.common.keeps(key))
    }

    /// Returns the number of changes to the node's entries since boot.
    pub fn revision(&self) -> u64 {
        self.storage().revision()
    }

    /// Returns the amount of data that this node holds in each keyspace.
    pub fn usage(&self) -> Usage {
        self.parts.usage(&self.common)
    }

    pub(crate) fn storage(&self) -> &Storage {
        self.parts.replica.storage()
    }

    pub(crate) fn hints(&self) -> &Hints {
        self.parts.coordinator.hints()
    }

    /// Returns the number of hints that this node stores for other nodes.
    pub fn hint_count(&self) -> usize {
        self.hints().count()
    }

    /// Returns `true` if this node believes that `node` is live. A node always believes itself live.
    #[inline]
    pub fn believes_live(&self, node: NodeId) -> bool {
        self.common.peers.is_live(node)
    }

    /// Returns `true` if the node has all its data. A node whose disk was wiped counts towards no quorum until it has
    /// been rebuilt.
    pub fn is_whole(&self) -> bool {
        self.common.is_whole()
    }
}

impl Node for Replica {
    const PATTERN: &'static str = "quorum";
    const IGNORES_DUPLICATES: bool = true;
    const CHANGES_MEMBERS: bool = true;

    type Config = Config;
    type Request = Request;
    type Response = Response;
    type Message = Message;
    type Record = Record;
    type Event = Event;

    fn validate(config: &Config, members: &Members) -> Result<(), InvalidConfig> {
        config.check(members)
    }

    fn validate_changed(config: &Config, members: &Members) -> Result<(), InvalidConfig> {
        config.check_changed(members)
    }

    fn joining(mut config: Config) -> Config {
        (config.joins, config.trusts_disks) = (true, false);
        config
    }

    fn access(request: &Request) -> Access {
        request.access()
    }

    fn message_size(message: &Message) -> usize {
        cluster::encoding::encoded_size(message)
    }

    fn message_max(config: &Config) -> usize {
        config.entry_bytes_max().saturating_add(ENTRY_HEAD)
    }

    fn holds_only_copies(config: &Config) -> bool {
        config.replication() == 1
    }

    fn settings(config: &Config, _members: &Members) -> Settings {
        config.settings()
    }

    fn boot(config: &Config, boot: Boot<Record>, out: &mut Out) -> Result<Self, CorruptRecords> {
        let (common, parts) = Router::boot(config, boot, out)?;
        Ok(Self { common, parts })
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut Out) {
        self.parts.handle(&mut Env { common: &mut self.common, now, out }, input);
    }

    fn on_refused(&mut self, _: Now, peer: NodeId, is_excluded: bool, _: &mut Out) {
        self.common.peers.on_refused(peer, is_excluded);
        self.parts.rebuilder.on_refused(peer);
    }

    fn on_members_changed(&mut self, now: Now, members: &Members, out: &mut Out) {
        self.parts.set_members(&mut Env { common: &mut self.common, now, out }, members);
    }

    fn flush(&mut self, now: Now, out: &mut Out) {
        self.parts.flush(&mut Env { common: &mut self.common, now, out });
    }

    fn deadline(&self) -> Option<Timestamp> {
        self.parts.coordinator.next_wake().into_iter().chain([self.parts.next_probe]).min()
    }

    fn standing(&self, _now: Now) -> Standing {
        Standing { role: Role::Replica, epoch: Epoch::ZERO, leader: None }
    }

    fn is_founding(&self) -> bool {
        !self.common.is_recorded
    }

    fn problem(&self) -> Option<String> {
        let conflict = self.parts.layout.layout_conflict(&self.common);
        conflict
            .or_else(|| self.parts.rebuilder.rebuild_obstacle(&self.common))
            .or_else(|| self.common.is_excluded().then(|| EXCLUDED.to_owned()))
            .or_else(|| self.common.describe_misplacement())
    }

    fn gauges(&self) -> Vec<(&'static str, u64)> {
        let (counts, may_be_new) = (&self.common.counts, self.parts.rebuilder.may_be_new());
        let suspected =
            self.common.members.iter().filter(|&node| !self.common.peers.is_live(node)).count();
        vec![
            ("keys", self.storage().keys() as u64),
            ("tombstones", self.storage().tombstones() as u64),
            ("log-bytes", self.common.log.bytes as u64),
            ("hints", self.hints().count() as u64),
            ("hints-dropped", counts.hints_dropped),
            ("hints-replayed", counts.hints_replayed),
            ("repairs", counts.repairs),
            ("collected", counts.collected),
            ("write-backs", counts.write_backs),
            ("speculations", counts.speculations),
            ("bytes", self.storage().size().bytes as u64),
            ("restamps", counts.restamps),
            ("clock-refusals", counts.clock_refusals),
            ("operations", self.parts.coordinator.in_progress() as u64),
            ("suspected", suspected as u64),
            ("layout", self.common.layouts.current.number()),
            ("layout-changes", u64::from(self.parts.layout.is_layout_changing(&self.common))),
            (DISK_REPLACED, u64::from(!self.is_whole() && !may_be_new)),
            (AVAILABLE_PERCENT, if may_be_new { 0 } else { self.common.available_percent() }),
            ("unavailable", counts.unavailable),
            ("timeouts", counts.timeouts),
            ("resends", counts.resends),
            ("late", counts.late),
            ("dropped", counts.dropped),
        ]
    }
}
