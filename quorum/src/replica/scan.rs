//! Pages of local keys, for listings, rebuilds and layout changes.

use cluster::NodeId;

use crate::env::{Common, Env};
use crate::expiry;
use crate::keyspace::{Keyspace, cell, siblings};
use crate::message::Message;
use crate::mutants::Bug;
use crate::replica::LocalReplica;
use crate::storage::found::Found;
use crate::storage::record::Collected;
use crate::version::{Entry, Key, OpId, Version};

/// The maximum number of keys in a page of a listing.
pub(crate) const PAGE_KEYS: usize = 10_000;

/// Returns the approximate maximum size of a page, so that a page does not delay the other messages of either node.
pub(crate) fn page_bytes_max() -> usize {
    platform::limit("page bytes", 1 << 20, 128..=4096)
}

/// The maximum number of entries scanned for one page. Most of them may belong to other nodes.
const LOOKED_AT: usize = 4096;
/// An upper bound on the size of an entry in a page, excluding the key and the value.
const HEAD: usize = 64;

/// The contents of a [`Message::Page`].
pub(crate) struct FetchedPage {
    pub(crate) entries: Vec<(Key, Entry, Version)>,
    pub(crate) is_last: bool,
    pub(crate) collected: Collected,
}

impl LocalReplica {
    /// Stores a fetched page. Returns the key after which the next page starts, if any, or `None` for an invalid page.
    pub(crate) fn store_page(&mut self, env: &mut Env, page: FetchedPage) -> Option<Option<Key>> {
        let FetchedPage { entries, is_last, collected } = page;
        if entries.is_empty() && !is_last || collected.counter > Version::COUNTER_MAX {
            env.counts.dropped += 1;
            return None;
        }
        let upto = entries.last().map(|(key, ..)| key.clone()).filter(|_| !is_last);
        if self.collected.inherit(&collected, &env.members) {
            env.write(self.collected.record(Vec::new()));
        }
        for (key, entry, promised) in entries {
            if env.keeps(&key) {
                self.keep_fetched(env, key, entry, promised);
            }
        }
        Some(upto)
    }

    fn keep_fetched(&mut self, env: &mut Env, key: Key, entry: Entry, promised: Version) {
        let cell = key.is_cell().then(|| key.clone());
        if entry.version.is_credible()
            && let Some(news) = self.news(env, &key, entry, self.storage.version(&key))
        {
            self.hold(env, key, news);
        }
        if let Some(key) = cell {
            self.inherit_promise(env, key, promised);
        }
    }

    /// Returns the next entries that satisfy `is_wanted`, and whether this is the last page. Any other page may end
    /// with an unwanted key without a value, which marks the end of the scanned range.
    pub(crate) fn page(
        &self,
        env: &Common,
        after: Option<&Key>,
        is_wanted: impl Fn(&Key) -> bool,
    ) -> (Vec<(Key, Entry, Version)>, bool) {
        let bytes_max = page_bytes_max().min(env.config.entry_bytes_max());
        let (mut entries, mut bytes, mut passed) = (Vec::new(), 0, None);
        for (looked_at, (key, found)) in self.known_after(after).enumerate() {
            // The next page begins after the last key of this one.
            debug_assert!(entries.last().is_none_or(|it: &(Key, _, _)| it.0 < key));
            let (is_wanted, promised) = (is_wanted(&key), self.promises.promise(&key));
            let found = found.filter(|_| is_wanted);
            let size = found.as_ref().map_or(key.as_str().len(), |it| it.header.row.bytes())
                + if promised.is_zero() { HEAD } else { 2 * HEAD };
            if looked_at == platform::limit("keys scanned for a page", LOOKED_AT, 4..=64)
                || (looked_at > 0 && bytes + size > bytes_max)
            {
                entries.extend(passed.map(|key| (key, Entry::NEVER, Version::ZERO)));
                return (entries, false);
            }
            passed = if is_wanted {
                bytes += size;
                let entry = found.map_or(Entry::NEVER, |found| self.storage.entry(&key, found));
                entries.push((key, entry, promised));
                None
            } else {
                Some(key)
            };
        }
        (entries, true)
    }

    /// Returns the keys after `after` that have an entry or a promise, in order.
    fn known_after<'a>(
        &'a self,
        after: Option<&'a Key>,
    ) -> impl Iterator<Item = (Key, Option<Found<'a>>)> {
        let mut stored = self.storage.after(after).peekable();
        let mut promised = self.promises.promised(after).peekable();
        std::iter::from_fn(move || {
            let is_first = |key: &&Key| stored.peek().is_none_or(|(other, _)| *key < other);
            if let Some(key) = promised.next_if(is_first) {
                return Some((key.clone(), None));
            }
            let (key, found) = stored.next()?;
            promised.next_if(|other| **other == key);
            Some((key, Some(found)))
        })
    }

    /// Replies with the next page of this node's keys.
    pub(crate) fn on_list(
        &mut self,
        env: &mut Env,
        from: NodeId,
        op: OpId,
        (prefix, after): (&Key, Option<&Key>),
        max: usize,
    ) {
        let (mut keys, mut bytes, mut is_last) = (Vec::new(), 0, true);
        let keys_max = platform::limit("page keys", PAGE_KEYS, 1..=50);
        let fits = |(key, _): &(Key, _)| key.as_str().starts_with(prefix.as_str());
        // Skip the keys that moved away in a layout change, because the local copies are stale.
        let has_lost = env.layouts.newest() > 1;
        let is_current =
            |(key, _): &(Key, _)| key.layout_number().is_none() && (!has_lost || env.keeps(key));
        for (key, found) in self.of_keyspace(prefix, after).take_while(fits).filter(is_current) {
            if env.config.planted.has(Bug::ListsOnlyMemory)
                && self.storage.spilled().is_some()
                && found.revision == 0
            {
                continue;
            }
            bytes += key.as_str().len();
            if keys.len() >= max.min(keys_max) || (bytes > page_bytes_max() && !keys.is_empty()) {
                is_last = false;
                break;
            }
            let header = found.header;
            // Entries that are not yet durable are listed too, because their writes are still concurrent with the
            // listing.
            let has_value = match key.keyspace() {
                Keyspace::Register | Keyspace::Latest => {
                    !header.is_tombstone()
                        && header.expiry.is_none_or(|it| !it.is_over(env.now.wall))
                }
                // These keyspaces require reading the value, so large values shorten the page.
                keyspace @ (Keyspace::Siblings | Keyspace::Cell) => {
                    bytes += found.unread_bytes();
                    let entry = self.storage.entry(&key, found);
                    match keyspace {
                        Keyspace::Cell => expiry::has_value(&cell::shown(&entry), env.now),
                        _ => siblings::has_any(&entry, env.now),
                    }
                }
            };
            keys.push((key, header.version, has_value));
        }
        env.post(from, Message::Listed { op, keys, is_last });
    }

    /// Returns the entries in the keyspace of `first`, starting at `first` and after `after`. Register keys sort both
    /// before and after the other keyspaces, which may be large, so the iterator seeks past those keyspaces.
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
