//! Listing keys, in their order, a page at a time.
//!
//! No node has all keys, and a replica may have missed some. So the node that is asked has every other list its own, and
//! waits until a read quorum of each key's replicas has answered, whatever the key:
//!
//! ```text
//!  n1: a c f…   n2: a b d…   n3: b c d f      each as many as fit: "…" says that there are more
//!  ─────────────────────────────────────
//!  a b c d                                    up to where the first page ends, nothing is missing
//! ```
//! Of each key the greatest version counts, so one that was deleted is not listed because one replica has not heard.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use cluster::explore::{Fingerprint, Frame};
use cluster::{NodeId, Now, RequestId, Timestamp, encoding};
use serde::{Deserialize, Serialize};

use crate::config::Guarantee;
use crate::coordinator::operation::Tally;
use crate::error::Error;
use crate::expiry::has_value;
use crate::keyspace::Keyspace;
use crate::keyspace::cell::shown;
use crate::keyspace::siblings;
use crate::level::Needed;
use crate::message::Message;
use crate::mutants::{Bug, Mutant, Planted};
use crate::node::{Out, Replica};
use crate::request::Reply;
use crate::storage::found::Found;
use crate::version::{Key, OpId, Value, Version};

/// The most keys in a page, and about how many bytes they have.
const PAGE_KEYS: usize = 10_000;
const PAGE_BYTES: usize = 1 << 20;

/// Some keys of a store, in their order: what [`Request::List`](crate::Request::List) is answered.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Keys {
    /// Which. There may be none, and more to come.
    pub keys: Vec<Key>,
    /// After which one to ask for more; none if there are no more.
    pub next: Option<Key>,
}

impl TryFrom<&Value> for Keys {
    /// What is wrong with it.
    type Error = String;

    fn try_from(value: &Value) -> Result<Self, String> {
        encoding::read(value.as_bytes())
    }
}

impl From<Keys> for Value {
    fn from(keys: Keys) -> Self {
        Self::encoded(&keys)
    }
}

/// Which keys are wanted.
#[derive(Clone, Debug, Hash)]
struct Wanted {
    prefix: Key,
    after: Option<Key>,
    max: usize,
}

/// What a node answered: its keys in their order, each with its version and whether it has a value.
#[derive(Clone, Debug, Hash)]
struct Page {
    keys: Vec<(Key, Version, bool)>,
    is_last: bool,
}

/// A request for keys, until it is answered.
#[derive(Clone, Debug)]
pub(crate) struct Listing {
    request: RequestId,
    wanted: Wanted,
    pages: BTreeMap<NodeId, Page>,
    deadline: Timestamp,
}

// The node that is asked.
impl Replica {
    pub(crate) fn begin_list(
        &mut self,
        now: Now,
        request: RequestId,
        (prefix, after): (Key, Option<Key>),
        max: usize,
        out: &mut Out,
    ) {
        let operations = self.operations.len() + self.listings.len();
        if operations >= self.config.operations_max() {
            return out.respond_now(request, Err(Error::Overloaded { operations }));
        }
        let live: BTreeSet<NodeId> =
            self.members.iter().filter(|&node| self.counts_on(node)).collect();
        if let Some((live, needed)) = self.missing(&live) {
            self.counts.unavailable += 1;
            return out.respond_now(request, Err(Error::Unavailable { live, needed }));
        }
        let wanted = Wanted { prefix, after, max: max.clamp(1, PAGE_KEYS) };
        let deadline = now.monotonic + self.config.timeout();
        let listing = Listing { request, wanted, pages: BTreeMap::new(), deadline };
        self.ask_for_keys(listing, out);
    }

    /// Asks every node that may have to answer, by an operation of its own.
    fn ask_for_keys(&mut self, listing: Listing, out: &mut Out) {
        self.op_count += 1;
        let count = self.op_count;
        for node in self.members.iter().collect::<Vec<_>>() {
            self.ask_for_page(count, &listing.wanted, node, out);
        }
        self.listings.insert(count, listing);
    }

    fn ask_for_page(&mut self, count: u64, wanted: &Wanted, node: NodeId, out: &mut Out) {
        let is_local = matches!(self.quorums.read, Needed::Local { .. });
        if is_local && self.peers.is_far(node) {
            return;
        }
        let op = OpId { incarnation: self.incarnation, count };
        let Wanted { prefix, after, max } = wanted.clone();
        self.post(node, Message::List { op, prefix, after, max }, out);
    }

    /// Of which key the `answered` nodes are too few, if there may be one: how many they are, and how many it needs.
    fn missing(&self, answered: &BTreeSet<NodeId>) -> Option<(usize, usize)> {
        let progress = self.placement.places().map(|(place, replicas)| {
            let mut tally = Tally::default();
            let slots = replicas.iter().enumerate().filter(|(_, node)| answered.contains(node));
            slots.for_each(|(slot, _)| tally.add(slot));
            self.progress(place, tally, self.quorums.read)
        });
        let needed = match self.config.planted.is(Mutant::ListsOneReplica) {
            true => |(has, _): &(usize, usize)| *has < 1,
            false => |(has, needs): &(usize, usize)| has < needs,
        };
        progress.filter(needed).min()
    }

    pub(crate) fn on_keys(
        &mut self,
        from: NodeId,
        op: OpId,
        keys: Vec<(Key, Version, bool)>,
        is_last: bool,
        out: &mut Out,
    ) {
        let is_own = op.incarnation == self.incarnation;
        let Some(mut listing) = is_own.then(|| self.listings.remove(&op.count)).flatten() else {
            self.counts.late += 1;
            return;
        };
        if keys.is_empty() && !is_last {
            self.counts.dropped += 1;
        } else {
            listing.pages.insert(from, Page { keys, is_last });
        }
        if self.missing(&listing.pages.keys().copied().collect()).is_some() {
            self.listings.insert(op.count, listing);
            return;
        }
        let keys = merge(listing.pages.into_values(), listing.wanted.max, self.config.planted);
        let best = self.quorums.best_of(listing.wanted.prefix.keyspace());
        let guarantee = self.config.guarantee().min(best).min(Guarantee::Regular);
        let reply = Reply::Value { value: Some(keys.into()), version: Version::ZERO, guarantee };
        out.respond_now(listing.request, Ok(reply));
    }

    /// With every probe: asks the nodes again that have not answered, and ends what is overdue.
    pub(crate) fn listings_go_on(&mut self, now: Now, out: &mut Out) {
        for (count, listing) in std::mem::take(&mut self.listings) {
            if now.monotonic >= listing.deadline {
                self.counts.timeouts += 1;
                let answered = listing.pages.keys().copied().collect();
                let (replied, needed) = self.missing(&answered).unwrap_or_default();
                out.respond_now(listing.request, Err(Error::TimedOut { replied, needed }));
                continue;
            }
            let silent = self.members.iter().filter(|node| !listing.pages.contains_key(node));
            for node in silent.collect::<Vec<_>>() {
                if self.peers.is_live(node) {
                    self.ask_for_page(count, &listing.wanted, node, out);
                }
            }
            self.listings.insert(count, listing);
        }
    }

    /// Asks anew for all that is not answered: a node has lost the disk that its answers stood for.
    pub(crate) fn list_anew(&mut self, out: &mut Out) {
        for mut listing in std::mem::take(&mut self.listings).into_values() {
            listing.pages.clear();
            self.ask_for_keys(listing, out);
        }
    }
}

impl Listing {
    /// What makes its state, for the search of every schedule.
    pub(crate) fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        self.request.hash(into);
        self.wanted.hash(into);
        self.pages.hash(into);
        into.write_u64(frame.until(self.deadline));
    }
}

/// Up to where every page goes: the keys that have a value, and the last of all if there may be more.
fn merge(pages: impl Iterator<Item = Page>, max: usize, planted: Planted) -> Keys {
    let mut newest: BTreeMap<Key, (Version, bool)> = BTreeMap::new();
    let mut upto: Option<Key> = None;
    for Page { keys, is_last } in pages {
        if let Some((last, ..)) = keys.last().filter(|_| !is_last)
            && upto.as_ref().is_none_or(|upto| last < upto)
        {
            upto = Some(last.clone());
        }
        for (key, version, has_value) in keys {
            // Of siblings, the greater version need not know of the other's values.
            let has_siblings = key.has_siblings();
            let held = newest.entry(key).or_insert((version, has_value));
            if has_siblings {
                held.1 |= has_value;
            } else if version > held.0 {
                *held = (version, has_value);
            }
        }
    }
    if let Some(upto) = &upto {
        newest.retain(|key, _| key <= upto);
    }
    // Several pages together may have more than were wanted.
    if newest.len() > max && !planted.has(Bug::ListingSkipsOverflow) {
        upto = newest.keys().nth(max - 1).cloned();
    }
    let keys = newest.into_iter().take(max).filter(|(_, (_, has_value))| *has_value);
    Keys { keys: keys.map(|(key, _)| key).collect(), next: upto }
}

// The others.
impl Replica {
    /// Answers with the next keys of its own.
    pub(crate) fn on_list(
        &mut self,
        now: Now,
        from: NodeId,
        op: OpId,
        (prefix, after): (&Key, Option<&Key>),
        max: usize,
        out: &mut Out,
    ) {
        let (mut keys, mut bytes, mut is_last) = (Vec::new(), 0, true);
        let fits = |(key, _): &(Key, _)| key.as_str().starts_with(prefix.as_str());
        // What was lost by a change of the layout is out of date.
        let has_lost = self.layouts.newest() > 1;
        let is_current =
            |(key, _): &(Key, _)| key.layout_number().is_none() && (!has_lost || self.keeps(key));
        for (key, found) in self.of_keyspace(prefix, after).take_while(fits).filter(is_current) {
            if self.config.planted.has(Bug::ListsOnlyMemory)
                && self.storage.spilled().is_some()
                && found.revision == 0
            {
                continue;
            }
            bytes += key.as_str().len();
            if keys.len() >= max.min(PAGE_KEYS) || (bytes > PAGE_BYTES && !keys.is_empty()) {
                is_last = false;
                break;
            }
            let header = found.header;
            // What a crash may undo is listed all the same: its write is not over.
            let has_value = match key.keyspace() {
                Keyspace::Register | Keyspace::Latest => {
                    !header.is_tombstone() && header.expiry.is_none_or(|it| !it.is_over(now.wall))
                }
                // Only the value tells, so a page of large ones ends sooner.
                keyspace @ (Keyspace::Siblings | Keyspace::Cell) => {
                    bytes += found.unread_bytes();
                    let entry = self.storage.entry(&key, found);
                    match keyspace {
                        Keyspace::Cell => has_value(&shown(&entry), now),
                        _ => siblings::has_any(&entry, now),
                    }
                }
            };
            keys.push((key, header.version, has_value));
        }
        self.post(from, Message::Listed { op, keys, is_last }, out);
    }

    /// The entries in the keyspace of `first`, from that key on and `after` that one. Registers lie around the other
    /// keyspaces, which may be large: it jumps over them.
    fn of_keyspace<'a>(
        &'a self,
        first: &Key,
        after: Option<&Key>,
    ) -> impl Iterator<Item = (Key, Found<'a>)> + use<'a> {
        let (keyspace, mut entries) = (first.keyspace(), self.storage.between(first, after));
        std::iter::from_fn(move || {
            loop {
                let (key, found) = entries.next()?;
                if key.keyspace() == keyspace {
                    return Some((key, found));
                }
                let mark = key.keyspace().mark().filter(|_| keyspace == Keyspace::Register)?;
                let behind = char::from_u32(u32::from(mark) + 1)?;
                entries = self.storage.between(&behind.to_string().into(), None);
            }
        })
    }
}
