//! A native `quorum` client that chooses a consistency level for each request.

mod expiry;
mod listing;
mod siblings;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use ::quorum::{
    Condition, Error, Guarantee as Promise, Key, Keys, LayoutStatus, Level, Record, Replica, Reply,
    Request, Response, Usage, Value, Version,
};
use cluster::sim::Sim;
use cluster::{Cluster, NodeId, Rng};

use super::{Ended, NativeClient, Question};
use crate::checkers::guarantee::{Guarantee, Violation};
use crate::datacentres::{nodes_of_datacentres, replicas_each};
use expiry::Expiring;
use listing::Directory;
use siblings::Cart;
use values::Values;

/// The number of registers that only this client uses. It also uses one last-write-wins key.
const KEYS: u64 = 2;
/// The default replication factor in a single datacentre.
const REPLICAS: usize = 3;
/// The levels that the client uses with several datacentres.
const LEVELS: [Level; 6] =
    [Level::One, Level::LocalOne, Level::LocalQuorum, Level::Quorum, Level::EachQuorum, Level::All];
/// The prefix of the client's keys.
const PREFIX: &str = "native ";
/// The maximum number of pending requests per datacentre.
const OPEN_MAX: usize = 6;
/// With distant datacentres, some request would always be in flight. After healing, the client therefore sends requests
/// only in the first part of each second, so that the replicas can become idle.
const ROUND: u64 = 1_000_000_000;
const ROUND_ASKS: u64 = 200_000_000;

/// Reads, writes and deletes at every consistency level, and checks the guarantees of each level.
#[derive(Default)]
pub(crate) struct StoreClient {
    topology: Topology,
    /// Whether a lost disk or a layout change may have dropped acknowledged copies. The guarantee that a reply states
    /// must hold even then.
    has_lost_copies: bool,
    /// Whether versions are timestamps.
    has_wall_clocks: bool,
    number: u64,
    finishing: bool,
    asked: BTreeMap<u64, Asked>,
    keys: BTreeMap<Key, Known>,
    /// The values whose writes were rejected as having no effect.
    unwritten: BTreeSet<Value>,
    /// The values that were read.
    read: BTreeSet<Value>,
    /// The deletions that may have taken effect, each with its key and, if known, its version.
    deletions: BTreeMap<u64, (Key, Option<Version>)>,
    /// The last version returned for each CAS register (cell).
    cells: BTreeMap<Key, Version>,
    /// For each cell version that a successful compare-and-set expected, the version that it wrote.
    followed: BTreeMap<(Key, Version), Version>,
    cart: Cart,
    directory: Directory,
    expiring: Expiring,
    values: Values,
    /// Whether most requests use keys with siblings.
    prefers_siblings: bool,
}

/// A pending request, and the client's knowledge of the key when it was sent.
struct Asked {
    request: Request,
    /// The consistency level, if the request specifies one.
    level: Option<Level>,
    known: Known,
}

/// The distribution of nodes and replicas over datacentres.
#[derive(Default)]
struct Topology {
    /// Whether there are several datacentres.
    are_apart: bool,
    /// The nodes of each datacentre. Empty until `learn` is called.
    nodes: Vec<Vec<NodeId>>,
    /// The number of replicas of a key in each datacentre.
    replicas: Vec<usize>,
}

impl Topology {
    fn learn(&mut self, sim: &Sim<Replica>) {
        let members = sim.members();
        let node = members.iter().find_map(|&node| sim.node(node));
        let replicas = node.map_or(REPLICAS, |node| node.ring().replicas(&PREFIX.into()).len());
        (self.nodes, self.replicas) = match self.are_apart {
            true => {
                let nodes = nodes_of_datacentres(members.len());
                let replicas = vec![replicas_each(members.len()); nodes.len()];
                (nodes, replicas)
            }
            false => (vec![members.to_vec()], vec![replicas.min(members.len())]),
        };
    }

    /// Returns the total number of replicas of a key.
    fn all(&self) -> usize {
        self.replicas.iter().sum()
    }

    /// Returns the replica counts that `level` requires when `node` coordinates the request.
    fn count(&self, level: Level, node: NodeId) -> Count {
        let majority = |count: usize| count / 2 + 1;
        let here = self.nodes.iter().position(|nodes| nodes.contains(&node)).unwrap_or(0);
        let anywhere = |total| Count { total, local: vec![0; self.nodes.len()] };
        let mut local = vec![0; self.nodes.len()];
        match level {
            Level::Replicas(count) => return anywhere(count),
            Level::One => return anywhere(1),
            Level::Quorum => return anywhere(majority(self.all())),
            Level::All => return anywhere(self.all()),
            Level::LocalOne => local[here] = 1,
            Level::LocalQuorum => local[here] = majority(self.replicas[here]),
            Level::EachQuorum => local = self.replicas.iter().copied().map(majority).collect(),
        }
        Count { total: local.iter().sum(), local }
    }

    /// Returns `true` if every replica set that satisfies `one` intersects every set that satisfies `other`.
    fn meet(&self, one: &Count, other: &Count) -> bool {
        let locals = one.local.iter().zip(&other.local).zip(&self.replicas);
        one.total + other.total > self.all()
            || locals.into_iter().any(|((one, other), all)| one + other > *all)
    }
}

/// A minimum number of replicas.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Count {
    total: usize,
    /// The minimum in each datacentre.
    local: Vec<usize>,
}

/// The versions of a key that replies have confirmed.
#[derive(Clone, Debug)]
struct Known {
    /// For each replica count requested so far, the greatest version stored on that many replicas.
    stored: BTreeMap<Count, Version>,
    /// The greatest version of a write that every regular read must see.
    regular: Version,
    /// The greatest version that every linearizable read must see.
    linearizable: Version,
}

impl Default for Known {
    fn default() -> Self {
        Self { stored: BTreeMap::new(), regular: Version::ZERO, linearizable: Version::ZERO }
    }
}

impl Known {
    /// Returns the lowest version that a read with the given replica count and guarantee may return.
    fn least(&self, topology: &Topology, read: Option<Count>, promise: Promise) -> Version {
        let is_met = |stored: &Count| read.as_ref().is_some_and(|read| topology.meet(read, stored));
        let stored = self.stored.iter().filter(|(stored, _)| is_met(stored)).map(|(_, it)| *it);
        let promised = match promise {
            Promise::Convergent => Version::ZERO,
            Promise::Regular => self.regular,
            Promise::Linearizable => self.regular.max(self.linearizable),
        };
        stored.fold(promised, Version::max)
    }
}

fn broken(what: String) -> Result<(), Violation> {
    Err(Violation::new(Guarantee::VersionSafety, what))
}

/// Returns the named level that is equivalent to a replica count in a single datacentre, or else `level` itself.
fn named(level: Level) -> Level {
    match level {
        Level::Replicas(1) => Level::LocalOne,
        Level::Replicas(2) => Level::EachQuorum,
        Level::Replicas(REPLICAS) => Level::All,
        other => other,
    }
}

/// Returns the value that the request `number` writes. Later requests write lower values.
fn value_of(number: u64) -> Value {
    Value::from((u64::MAX - number).to_be_bytes().as_slice())
}

/// The inverse of [`value_of`].
fn number_of(value: &Value) -> Option<u64> {
    Some(u64::MAX - u64::from_be_bytes(value.as_bytes().try_into().ok()?))
}

/// Returns `true` if `node` stores `key` at `version` or later. For a node that is down, inspects its durable records.
fn holds(sim: &Sim<Replica>, node: NodeId, key: &Key, version: Version) -> bool {
    let is_it = |record: &Record| matches!(record, Record::Stored { key: other, entry } if other == key && entry.version >= version);
    // The on-disk storage engine of a node that is down cannot be inspected, so assume that it has the version.
    let has_table = |record: &Record| matches!(record, Record::Spilled { .. });
    match sim.node(node) {
        Some(replica) => replica.entry(key).version >= version,
        None => sim.durable(node).iter().any(|record| is_it(record) || has_table(record)),
    }
}

impl StoreClient {
    /// Creates a client for a store in several datacentres.
    pub(crate) fn of_datacentres() -> Self {
        Self { topology: Topology { are_apart: true, ..Topology::default() }, ..Self::default() }
    }

    /// Creates a client for a store whose versions are timestamps.
    pub(crate) fn of_wall_clocks() -> Self {
        Self { has_wall_clocks: true, ..Self::default() }
    }

    /// Creates a client that mostly uses keys with siblings.
    pub(crate) fn of_siblings() -> Self {
        Self { prefers_siblings: true, ..Self::default() }
    }

    fn check_write(
        &mut self,
        sim: &Sim<Replica>,
        asked: &Asked,
        count: Option<Count>,
        version: Version,
        promise: Promise,
    ) -> Result<(), Violation> {
        let Asked { request, level, known: before } = asked;
        let (Request::Put { key, .. } | Request::Delete { key, .. }) = request else {
            return broken(format!("{request:?} was answered as a write"));
        };
        if promise >= Promise::Regular && version <= before.regular {
            return broken(format!(
                "{request:?} was written as {version:?}, {promise:?}, and is lost to the earlier {:?}",
                before.regular
            ));
        }
        let known = self.keys.entry(key.clone()).or_default();
        if let Some(count) = count {
            let holders =
                self.topology.nodes.iter().map(|nodes| {
                    nodes.iter().filter(|&&node| holds(sim, node, key, version)).count()
                });
            let holders: Vec<usize> = holders.collect();
            let is_enough = holders.iter().sum::<usize>() >= count.total
                && holders.iter().zip(&count.local).all(|(held, needed)| held >= needed);
            if !is_enough {
                return broken(format!(
                    "{request:?} at {level:?} was done, and {holders:?} replicas have it"
                ));
            }
            let stored = known.stored.entry(count).or_insert(version);
            *stored = version.max(*stored);
        }
        if promise >= Promise::Regular {
            known.regular = known.regular.max(version);
        }
        Ok(())
    }

    fn check_read(
        &mut self,
        asked: &Asked,
        count: Option<Count>,
        value: Option<Value>,
        version: Version,
        promise: Promise,
    ) -> Result<(), Violation> {
        let Asked { request, level, known } = asked;
        let Request::Get { key, .. } = request else {
            return broken(format!("{request:?} was answered as a read"));
        };
        let least = known.least(&self.topology, count, promise);
        if version < least && !self.may_replace(key, least, (version, value.as_ref())) {
            return broken(format!(
                "{request:?} at {level:?} returned {version:?}, {promise:?}, though {least:?} was stored before the request"
            ));
        }
        if promise == Promise::Linearizable {
            let known = self.keys.entry(key.clone()).or_default();
            known.linearizable = known.linearizable.max(version);
        }
        if let Some(value) = value {
            if self.unwritten.contains(&value) {
                return broken(format!("{key} holds {value:?}, whose write was rejected"));
            }
            self.read.insert(value);
        }
        Ok(())
    }

    /// Returns `true` if a read of `key` may return the lower `version` with `value`, although `stored` was written.
    ///
    /// Replicas eventually drop the tombstone of a later deletion, and then have no entry. With wall clocks, a request
    /// after that deletion may also write a lower version.
    fn may_replace(
        &self,
        key: &Key,
        stored: Version,
        (version, value): (Version, Option<&Value>),
    ) -> bool {
        let deletions = self.deletions.iter().filter(|(_, it)| it.0 == *key);
        let mut later = deletions.clone().filter(|(_, it)| it.1.is_none_or(|it| it >= stored));
        let Some((&deletion, _)) = later.next() else { return false };
        let mut same = deletions.filter(|(_, it)| it.1.is_none_or(|it| it == version));
        let request = value.map_or_else(|| same.next_back().map(|it| *it.0), number_of);
        version == Version::ZERO || self.has_wall_clocks && request > Some(deletion)
    }

    /// Checks the response to a compare-and-set on a cell. At most one write that expects a given version may succeed.
    fn check_cas(&mut self, asked: &Asked, response: &Response) -> Result<(), Violation> {
        let Asked { request, known, .. } = asked;
        let Request::Write { key, value, condition: Some(Condition::Version(base)), .. } = request
        else {
            return broken(format!("{request:?} was never sent"));
        };
        let version = match *response {
            Ok(Reply::Written { version, .. } | Reply::Value { version, .. }) => version,
            Ok(Reply::Status(_)) => {
                return broken(format!("{request:?} got a reply of the wrong type"));
            }
            Err(_) => return Ok(()),
        };
        if version < known.linearizable {
            let earlier = known.linearizable;
            return broken(format!("{request:?} was answered {response:?}, after {earlier:?}"));
        }
        let known = self.keys.entry(key.clone()).or_default();
        known.linearizable = known.linearizable.max(version);
        let is_written = matches!(response, Ok(Reply::Written { .. }));
        if !is_written && version == *base {
            return broken(format!("{request:?} was refused, and {version:?} is the last version"));
        }
        if matches!(response, Ok(Reply::Value { value: found, .. }) if found == value) {
            return broken(format!("{request:?} was refused, but has taken effect"));
        }
        self.cells.insert(key.clone(), version);
        if is_written && let Some(other) = self.followed.insert((key.clone(), *base), version) {
            return broken(format!("{version:?} and {other:?} of {key} both follow {base:?}"));
        }
        Ok(())
    }

    fn check_error(
        &mut self,
        Asked { request, level, .. }: &Asked,
        node: NodeId,
        error: Error,
    ) -> Result<(), Violation> {
        let count = level.map(|level| self.topology.count(level, node).total);
        // A write first queries the greatest version at the store's default quorum, so it may need more replicas.
        let is_obeyed = match (count, error) {
            (Some(count), Error::InvalidQuorum { .. }) => {
                !(1..=self.topology.all()).contains(&count)
            }
            (None, Error::InvalidQuorum { .. }) => false,
            (Some(count), Error::Unknown { needed, .. }) => needed == count,
            (Some(count), Error::Unavailable { needed, .. }) => needed >= count,
            _ => true,
        };
        if !is_obeyed {
            return broken(format!("{request:?} at {level:?} was refused: {error}"));
        }
        if let Request::Put { key, value, .. } = request
            && error.is_without_effect()
        {
            if self.read.contains(value) {
                return broken(format!("{value:?} was read of {key}, and then refused: {error}"));
            }
            self.unwritten.insert(value.clone());
        }
        Ok(())
    }
}

impl NativeClient<Replica> for StoreClient {
    fn next(&mut self, sim: &Sim<Replica>, rng: &mut Rng) -> Option<Question<Request>> {
        if self.topology.nodes.is_empty() {
            self.topology.learn(sim);
        }
        let datacentres = self.topology.nodes.len();
        let rests = self.finishing && datacentres > 1 && sim.now().as_nanos() % ROUND >= ROUND_ASKS;
        if rests || self.asked.len() + self.cart.open() >= OPEN_MAX * datacentres {
            return None;
        }
        self.number += 1;
        if rng.chance(if self.prefers_siblings { 800_000 } else { 150_000 }) {
            return Some(self.cart.ask(self.number, rng));
        }
        if datacentres == 1 && !self.prefers_siblings && !self.finishing && rng.chance(400_000) {
            let request = match rng.chance(700_000) {
                true => self.directory.ask(self.number, rng),
                false => self.expiring.ask(sim, self.number, rng),
            };
            return Some(Question::new(self.number, request).once());
        }
        let key = match rng.below(KEYS + 1) {
            KEYS => Key::latest(PREFIX),
            nth => Key::from(format!("{PREFIX}{nth}")),
        };
        let all = self.topology.all();
        let level = match rng.below(20) {
            0..4 => None,
            4 => Some(Level::Replicas(if rng.chance(500_000) { 0 } else { all + 1 })),
            _ if datacentres > 1 => rng.pick(&LEVELS).copied(),
            _ => Some(Level::Replicas(1 + rng.index(all))),
        };
        let value = value_of(self.number);
        let request = match rng.below(20) {
            // Keep reading every key, so that read repair reaches its replicas.
            _ if self.finishing && self.number.is_multiple_of(2) => {
                Request::get(Key::cell(key.name()))
            }
            _ if self.finishing => Request::get(key),
            0..9 => Request::put(key, value),
            9..17 => Request::get(key),
            17 => Request::delete(key),
            18 => {
                let key = Key::cell(key.name());
                // Every third condition is out of date on purpose.
                let last = self.cells.get(&key).filter(|_| !self.number.is_multiple_of(3));
                let last = last.copied().unwrap_or(Version::ZERO);
                Request::put(key, value).only_if(Condition::Version(last))
            }
            _ if self.number.is_multiple_of(4) => Request::Status,
            _ if self.number.is_multiple_of(2) => Request::layout(None),
            _ if self.number % 4 == 1 => Request::Usage,
            _ => Request::List { prefix: PREFIX.into(), after: None, max: KEYS as usize / 2 },
        };
        let known = values::subject(&request).and_then(|(key, _)| self.keys.get(key));
        let known = known.cloned().unwrap_or_default();
        let is_plain = match request {
            Request::Get { .. } => !self.finishing,
            Request::Put { .. } | Request::Delete { .. } => true,
            _ => false,
        };
        let level = level.filter(|_| is_plain);
        let sent = match level {
            Some(level)
                if self.topology.replicas == [REPLICAS] && self.number.is_multiple_of(2) =>
            {
                request.clone().at(named(level))
            }
            Some(level) => request.clone().at(level),
            None => request.clone(),
        };
        if let Request::Delete { key, .. } = &request {
            self.deletions.insert(self.number, (key.clone(), None));
        }
        self.values.note_sent(&request);
        self.asked.insert(self.number, Asked { request, level, known });
        Some(Question::new(self.number, sent).once())
    }

    fn heard(&mut self, sim: &Sim<Replica>, end: Ended<Response>) -> Result<(), Violation> {
        self.directory.heard(&end)?;
        self.expiring.heard(sim, &end)?;
        if self.cart.awaits(end.number) {
            return self.cart.heard(&end);
        }
        let Some(asked) = self.asked.remove(&end.number) else { return Ok(()) };
        let Some(response) = end.response else { return Ok(()) };
        if let Ok(reply) = &response {
            self.values.judge(&asked.request, reply)?;
        }
        if matches!(asked.request, Request::Write { .. }) {
            return self.check_cas(&asked, &response);
        }
        let count = asked.level.map(|level| self.topology.count(level, end.node));
        if let (Some(count), Ok(reply)) = (&count, &response)
            && !(1..=self.topology.all()).contains(&count.total)
        {
            let Asked { request, level, .. } = &asked;
            return broken(format!("{request:?} at {level:?} was answered: {reply:?}"));
        }
        // A layout change moves data using the store's default quorums, so a value on fewer replicas may be lost.
        let has_moved = |&node| {
            sim.node(node)
                .is_some_and(|it| it.layouts().next.is_some() || it.layouts().current.number() > 1)
        };
        self.has_lost_copies |= sim.members().iter().any(has_moved);
        let count = count.filter(|_| !self.has_lost_copies);
        match (&response, self.deletions.get_mut(&end.number)) {
            (Ok(Reply::Written { version, .. }), Some((_, known))) => *known = Some(*version),
            (Err(error), Some(_)) if error.is_without_effect() => {
                self.deletions.remove(&end.number);
            }
            _ => {}
        }
        match response {
            Ok(Reply::Written { version, guarantee }) => {
                self.check_write(sim, &asked, count, version, guarantee)
            }
            Ok(Reply::Value { value, .. }) if matches!(asked.request, Request::List { .. }) => {
                let listed = value.and_then(|value| Keys::try_from(&value).ok());
                let is_sound = |Keys { keys, .. }: &Keys| {
                    keys.is_sorted() && keys.iter().all(|key| key.as_str().starts_with(PREFIX))
                };
                match listed.filter(is_sound) {
                    Some(_) => Ok(()),
                    None => broken(format!("{:?} got an invalid reply", asked.request)),
                }
            }
            Ok(Reply::Value { value, .. }) if matches!(asked.request, Request::Layout { .. }) => {
                let status = value.and_then(|value| LayoutStatus::try_from(&value).ok());
                match status.filter(|status| !status.nodes.is_empty()) {
                    Some(_) => Ok(()),
                    None => broken(format!("{:?} got an invalid reply", asked.request)),
                }
            }
            Ok(Reply::Value { value, .. }) if asked.request == Request::Usage => {
                match value.and_then(|value| Usage::try_from(&value).ok()) {
                    Some(usage) if (0.0..=1.0).contains(&usage.share) => Ok(()),
                    usage => broken(format!("{:?} was answered: {usage:?}", asked.request)),
                }
            }
            Ok(Reply::Value { value, version, guarantee }) => {
                self.check_read(&asked, count, value, version, guarantee)
            }
            Ok(Reply::Status(status)) if status.node == end.node => Ok(()),
            Ok(Reply::Status(status)) => {
                broken(format!("{} answered as {}", end.node, status.node))
            }
            Err(error) => self.check_error(&asked, end.node, error),
        }
    }

    fn note_lost_disk(&mut self) {
        self.has_lost_copies = true;
    }

    fn finish(&mut self) {
        self.finishing = true;
        self.cart.finish();
    }

    fn finished(&self) -> bool {
        self.finishing
    }
}
