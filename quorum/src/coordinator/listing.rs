//! Paginated listing of keys in sorted order.
//!
//! No node holds all keys, and a replica may have missed some writes. The coordinator therefore requests a page from
//! every node, and waits until the nodes that replied form a read quorum for every possible key:
//!
//! ```text
//!  n1: a c f…   n2: a b d…   n3: b c d f      one page per node; "…" means that more keys follow
//!  ─────────────────────────────────────
//!  a b c d                                    complete up to the earliest end of a truncated page
//! ```
//!
//! The highest version of each key wins, so a deleted key is not listed even if one replica missed the deletion.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{NodeId, RequestId};

use crate::config::Guarantee;
use crate::coordinator::Coordinator;
use crate::coordinator::pending::{Listing, Page, Wanted};
use crate::env::{Common, Env};
use crate::error::Error;
use crate::level::{Needed, Tally};
use crate::message::Message;
use crate::mutants::{Bug, Mutant, Planted};
use crate::replica::scan::{PAGE_KEYS, page_bytes_max};
use crate::request::{Keys, Reply};
use crate::version::{Key, OpId, Version};

impl Coordinator {
    pub(crate) fn begin_list(
        &mut self,
        env: &mut Env,
        request: RequestId,
        (prefix, after): (Key, Option<Key>),
        max: usize,
    ) {
        let operations = self.load();
        if operations >= env.config.operations_max() {
            return env.out.respond_now(request, Err(Error::Overloaded { operations }));
        }
        let live = env.members.iter().filter(|&node| env.counts_on(node)).collect();
        if let Some((live, needed)) = missing(env, &prefix, &live) {
            env.counts.unavailable += 1;
            return env.out.respond_now(request, Err(Error::Unavailable { live, needed }));
        }
        let wanted = Wanted { prefix, after, max: max.clamp(1, PAGE_KEYS) };
        let deadline = env.now.monotonic + env.config.timeout();
        let listing = Listing { request, wanted, pages: BTreeMap::new(), deadline };
        self.ask_for_keys(env, listing);
    }

    /// Requests a page from every relevant node, under a new operation id.
    fn ask_for_keys(&mut self, env: &mut Env, listing: Listing) {
        let count = env.new_op().count;
        for node in env.members.iter().collect::<Vec<_>>() {
            self.ask_for_page(env, count, &listing.wanted, node);
        }
        self.listings.insert(count, listing);
    }

    fn ask_for_page(&mut self, env: &mut Env, count: u64, wanted: &Wanted, node: NodeId) {
        let is_local = matches!(needed(env, &wanted.prefix), Needed::Local { .. });
        if is_local && env.peers.is_far(node) {
            return;
        }
        let op = env.op_id(count);
        let Wanted { prefix, after, max } = wanted.clone();
        env.post(node, Message::List { op, prefix, after, max });
    }

    pub(crate) fn on_keys(
        &mut self,
        env: &mut Env,
        from: NodeId,
        op: OpId,
        keys: Vec<(Key, Version, bool)>,
        is_last: bool,
    ) {
        let is_own = op.incarnation == env.incarnation;
        let Some(mut listing) = is_own.then(|| self.listings.remove(&op.count)).flatten() else {
            env.counts.late += 1;
            return;
        };
        if keys.is_empty() && !is_last {
            env.counts.dropped += 1;
        } else {
            listing.pages.insert(from, Page { keys, is_last });
        }
        if missing(env, &listing.wanted.prefix, &listing.pages.keys().copied().collect()).is_some()
        {
            self.listings.insert(op.count, listing);
            return;
        }
        let keys = merge(listing.pages.into_values(), listing.wanted.max, env.config.planted);
        let best = env.quorums.best_of(listing.wanted.prefix.keyspace());
        let guarantee = env.config.guarantee().min(best).min(Guarantee::Regular);
        env.out.respond_now(listing.request, Ok(Reply::encoded(&keys, guarantee)));
    }

    /// Resends requests to the nodes that have not replied, and fails the listings that have timed out. Called once per
    /// probe interval.
    pub(super) fn tick_listings(&mut self, env: &mut Env) {
        for (count, listing) in std::mem::take(&mut self.listings) {
            if env.now.monotonic >= listing.deadline {
                env.counts.timeouts += 1;
                let answered = listing.pages.keys().copied().collect();
                let (replied, needed) =
                    missing(env, &listing.wanted.prefix, &answered).unwrap_or_default();
                env.out.respond_now(listing.request, Err(Error::TimedOut { replied, needed }));
                continue;
            }
            let silent = env.members.iter().filter(|node| !listing.pages.contains_key(node));
            for node in silent.collect::<Vec<_>>() {
                if env.peers.is_live(node) {
                    self.ask_for_page(env, count, &listing.wanted, node);
                }
            }
            self.listings.insert(count, listing);
        }
    }

    /// Restarts all pending listings, because a wiped disk or a layout change has invalidated the replies received so
    /// far.
    pub(super) fn restart_listings(&mut self, env: &mut Env) {
        for mut listing in std::mem::take(&mut self.listings).into_values() {
            listing.pages.clear();
            self.ask_for_keys(env, listing);
        }
    }
}

/// Returns the quorum that intersects the writes of the keys with `prefix`. Cells are written to a majority, whatever W is.
fn needed(env: &Common, prefix: &Key) -> Needed {
    if prefix.is_cell() { env.majority() } else { env.quorums.read }
}

/// Returns `None` if the `answered` nodes form the quorum at every ring position. Otherwise returns the number
/// of replies and the number required at the position with the fewest replies.
fn missing(env: &Common, prefix: &Key, answered: &BTreeSet<NodeId>) -> Option<(usize, usize)> {
    let needed = needed(env, prefix);
    let progress = env.placement.places().map(|(place, replicas)| {
        let tally = Tally::matching(replicas, |node| answered.contains(&node));
        env.progress(place, tally, needed)
    });
    if env.config.planted.is(Mutant::ListsOneReplica) {
        return progress.filter(|&(has, _)| has < 1).min();
    }
    progress.filter(|(has, needs)| has < needs).min()
}

/// Merges the nodes' pages over the key range that all pages cover. Returns the keys that have a value, and the end of
/// that range if more keys may follow.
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
            // With siblings, the state with the higher version may not include the values of the other state.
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
    // Together, the pages may have too many keys, or too many bytes for a reply.
    let (bytes_max, mut bytes) = (page_bytes_max(), 0);
    let fitting = newest.keys().take(max).take_while(|key| {
        bytes += key.as_str().len();
        bytes <= bytes_max
    });
    let max = fitting.count().max(1);
    if newest.len() > max && !planted.has(Bug::ListingSkipsOverflow) {
        upto = newest.keys().nth(max - 1).cloned();
    }
    let keys = newest.into_iter().take(max).filter(|(_, (_, has_value))| *has_value);
    Keys { keys: keys.map(|(key, _)| key).collect(), next: upto }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_page_is_no_larger_than_the_page_of_a_node() {
        for (length, expected) in [(1, 9), (300_000, 3), (2 << 20, 1)] {
            let key = |node: u8| Key::from(node.to_string().repeat(length));
            let page = |node| Page { keys: vec![(key(node), Version::ZERO, true)], is_last: true };
            let Keys { keys, next } = merge((1..=9).map(page), PAGE_KEYS, Planted::default());
            assert!(keys == Vec::from_iter((1..=expected).map(key)), "{} keys", keys.len());
            assert!(next == (expected < 9).then(|| key(expected)), "keys of {length} bytes");
        }
    }
}
