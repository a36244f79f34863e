//! The write operations of the map.

use bytes::{Bytes, BytesMut};
use raft::StateMachine;
use resp::{float, integer};

use super::item::{Held, Item};
use super::keys::Keys;
use super::pair::Pair;
use super::reservations::Ticket;
use super::touched::STRIPES;
use super::{Batch, ExpireIf, Lifetime, Map, Millis, Outcome, ReplySize, When, Write};

/// The number of significant decimal digits that survive a round trip through an `f64`.
const DIGITS: usize = 15;
/// The maximum value size for [`Write::Overwrite`]. Replaying old logs depends on this limit.
pub(super) const OVERWRITE_MAX: usize = 8 << 20;

impl Map {
    /// Executes `write` at the log index to which [`Touched`](super::touched::Touched) was last advanced. The outcome
    /// is `TooLong` if its values do not fit into the reply.
    pub(super) fn write(&mut self, write: &Write, size: &mut ReplySize) -> Outcome {
        let outcome = self.carry_out(write, size);
        let fits = match &outcome {
            Outcome::Old(value) => size.admits(value),
            Outcome::Found(values) => values.iter().all(|value| size.admits(value)),
            _ => true,
        };
        if fits { outcome } else { Outcome::TooLong }
    }

    fn carry_out(&mut self, write: &Write, size: &mut ReplySize) -> Outcome {
        match write {
            Write::Set { pair, when, until, returns_old } => {
                self.set(pair, *when, *until, *returns_old)
            }
            Write::SetFor { pair, when, span, returns_old } => {
                self.set(pair, *when, Some(self.now.saturating_add(*span)), *returns_old)
            }
            Write::SetAllIfAbsent(pairs) if pairs.iter().any(|it| self.get(it.key()).is_some()) => {
                Outcome::NotSet
            }
            Write::SetAll(pairs) | Write::SetAllIfAbsent(pairs) => {
                for pair in pairs {
                    self.put(pair.clone());
                }
                Outcome::Done
            }
            Write::Remove(keys) => {
                Outcome::Count(keys.iter().filter(|key| self.remove(key).is_some()).count() as i64)
            }
            Write::Add { key, by } => {
                self.add(key, *by, |value| std::str::from_utf8(value).ok()?.parse().ok())
            }
            Write::Increase { key, by } => self.add(key, *by, integer),
            // Earlier releases send this write and `Overwrite`, and must be able to decode the outcomes.
            Write::IncreaseFloat { key, by } => match self.add_float(key, by) {
                Outcome::NotFinite => Outcome::NoFloat,
                outcome => outcome,
            },
            Write::AddDecimal { key, by } => self.add_decimal(key, by),
            Write::Store { pair, when, lifetime, returns_old } => {
                let until = self.until(pair.key(), *lifetime);
                let outcome = self.set(pair, *when, until, *returns_old);
                self.drop_if_over(pair.key());
                outcome
            }
            Write::Overwrite { key, from, value } => {
                match self.overwrite(key, *from, value, OVERWRITE_MAX) {
                    Outcome::ValueTooLong => Outcome::TooLong,
                    outcome => outcome,
                }
            }
            Write::Splice { key, from: None, value, .. }
                if value.is_empty() && self.get(key).is_none() =>
            {
                self.put(Pair::new(key, value));
                Outcome::Count(0)
            }
            Write::Splice { key, from, value, max } => {
                self.overwrite(key, from.map(u64::from), value, *max as usize)
            }
            Write::Rewind { from, to } => {
                self.rewind(*from, *to);
                Outcome::Done
            }
            Write::StopIfFull => Outcome::Done,
            Write::Expire { key, lifetime, when } => self.expire_at(key, *lifetime, *when),
            Write::Rename { from, to, when } => self.rename(from, to, *when),
            Write::Flush if self.held.len() == 0 => Outcome::Done,
            Write::Clear | Write::Flush => {
                let keys = std::mem::take(&mut self.held);
                // With more keys than stripes, iterating would be slow and would touch most stripes anyway.
                if *write == Write::Flush && keys.len() <= STRIPES {
                    keys.names().for_each(|key| self.touched.touch(key));
                } else {
                    self.touched.touch_all();
                }
                let deadlines = std::mem::take(&mut self.deadlines);
                // The empty partitions of a small map take more memory than its keys.
                if keys.len() > super::DROPPED_MORE {
                    self.cleared.push((keys, deadlines));
                }
                Outcome::Done
            }
            Write::Look(wanted) => {
                Outcome::Found(wanted.iter().map(|wanted| self.found(wanted, self.now)).collect())
            }
            Write::Atomic { watched, writes } => {
                let is_touched = |(key, place): &(Bytes, u64)| {
                    self.is_over(key) || self.touched.is_after(*place, key)
                };
                let conflicts = watched.iter().any(is_touched);
                match Ticket::of(writes) {
                    Some(ticket) if conflicts => {
                        self.reservations.reserve(ticket, watched.iter().map(|(key, _)| key));
                    }
                    Some(ticket) => self.reservations.release(ticket),
                    None => {}
                }
                if conflicts {
                    return Outcome::Touched;
                }
                Outcome::Each(writes.iter().map(|write| self.write(write, size)).collect())
            }
        }
    }

    /// Returns the value and expiry time of `key`, unless the key is missing or has expired.
    pub(super) fn get(&self, key: &[u8]) -> Option<Held> {
        self.held.get(key).filter(|held| held.lasts_after(self.now))
    }

    /// Returns the length of the value of `key`, or 0 if there is none.
    pub(crate) fn length(&self, key: &[u8]) -> usize {
        self.get(key).map_or(0, |held| held.value.len())
    }

    /// Returns the expiry time of `key`, if the key exists and has one.
    pub(crate) fn expiry(&self, key: &[u8]) -> Option<Millis> {
        self.get(key)?.until
    }

    /// Returns `true` if `key` has expired, but has not been removed yet.
    pub(super) fn is_over(&self, key: &[u8]) -> bool {
        self.held.get(key).is_some_and(|held| !held.lasts_after(self.now))
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Bytes> {
        let held = self.held.remove(key)?;
        self.touched.touch(key);
        if let Some(until) = held.until {
            self.deadlines.remove(&(until, Bytes::copy_from_slice(key)));
        }
        held.lasts_after(self.now).then_some(held.value)
    }

    /// Stores `item` and returns the previous item of its key, unless that has expired.
    pub(super) fn put(&mut self, item: impl Into<Item>) -> Option<Item> {
        let item = item.into();
        self.touched.touch(item.key());
        let deadline = |item: &Item| Some((item.until()?, Bytes::copy_from_slice(item.key())));
        let new = deadline(&item);
        let old = self.held.insert(item);
        if let Some(old) = old.as_ref().and_then(deadline) {
            self.deadlines.remove(&old);
        }
        self.deadlines.extend(new);
        old.filter(|old| old.until().is_none_or(|until| until > self.now))
    }

    /// Frees some of the flushed keys, and more than `batch` can add. Freeing them all at once would take too long.
    pub(super) fn let_go(&mut self, batch: &Batch) {
        /// A lower bound on the size that a key adds to a batch, halved because the key may have a deadline.
        const BYTES_PER_ITEM: usize = 8;
        if self.cleared.is_empty() {
            return;
        }
        let mut left = super::DROPPED_MORE + Self::size_of(batch) / BYTES_PER_ITEM;
        while left > 0
            && let Some((keys, deadlines)) = self.cleared.last_mut()
        {
            if keys.pop_part(|_, _| left = left.saturating_sub(1)) {
                continue;
            }
            match deadlines.pop_first() {
                Some(_) => left -= 1,
                None => drop(self.cleared.pop()),
            }
        }
    }

    fn set(
        &mut self,
        pair: &Pair,
        when: When,
        until: Option<Millis>,
        returns_old: bool,
    ) -> Outcome {
        let sets = match when {
            When::Always => true,
            When::IfAbsent => self.get(pair.key()).is_none(),
            When::IfPresent => self.get(pair.key()).is_some(),
        };
        let old = if sets {
            self.put(pair.until_then(until)).filter(|_| returns_old).map(|old| old.held().value)
        } else {
            self.get(pair.key()).map(|held| held.value)
        };
        match (returns_old, sets) {
            (true, _) => Outcome::Old(old),
            (false, true) => Outcome::Done,
            (false, false) => Outcome::NotSet,
        }
    }

    /// Returns the expiry time that `key` gets if `lifetime` is applied at the map's current time.
    fn until(&self, key: &[u8], lifetime: Lifetime) -> Option<Millis> {
        match lifetime {
            Lifetime::Forever => None,
            Lifetime::Keep => self.expiry(key),
            Lifetime::For(span) => Some(self.now.saturating_add(span)),
            Lifetime::Until(until) => Some(until),
        }
    }

    /// Removes `key` immediately if its expiry time has already passed.
    fn drop_if_over(&mut self, key: &[u8]) {
        if self.is_over(key) {
            self.remove(key);
        }
    }

    fn expire_at(&mut self, key: &Bytes, lifetime: Lifetime, when: ExpireIf) -> Outcome {
        let Some(held) = self.get(key) else { return Outcome::Count(0) };
        let (value, before) = (held.value, held.until);
        let until = self.until(key, lifetime);
        // A key without an expiry time outlives every other key.
        let (new, old) = (until.unwrap_or(Millis::MAX), before.unwrap_or(Millis::MAX));
        let is_set = match when {
            ExpireIf::Always => true,
            ExpireIf::HasNone => before.is_none(),
            ExpireIf::HasOne => before.is_some(),
            ExpireIf::Later => new > old,
            ExpireIf::Sooner => new < old,
            ExpireIf::SoonerThanOne => before.is_some() && new < old,
        };
        if is_set {
            self.put(Item::new(key, Held { value, until }));
            self.drop_if_over(key);
        }
        Outcome::Count(i64::from(is_set))
    }

    fn rename(&mut self, from: &Bytes, to: &Bytes, when: When) -> Outcome {
        let Some(held) = self.get(from) else { return Outcome::NoKey };
        if when == When::IfAbsent && self.get(to).is_some() {
            return Outcome::NotSet;
        }
        self.remove(from);
        self.put(Item::new(to, held));
        Outcome::Done
    }

    /// Writes `value` into the value of `key` at offset `from`, or appends it if `from` is `None`. A gap is filled with
    /// zeros.
    fn overwrite(&mut self, key: &Bytes, from: Option<u64>, value: &Bytes, max: usize) -> Outcome {
        let (before, until) = (self.length(key), self.expiry(key));
        let from = from.map_or(before, |from| usize::try_from(from).unwrap_or(usize::MAX));
        let end = from.saturating_add(value.len());
        if value.is_empty() {
            return Outcome::Count(before as i64);
        }
        if end > max {
            return Outcome::ValueTooLong;
        }
        // The conversion copies the value only if the log, a snapshot or a reply still shares it.
        let mut bytes = BytesMut::from(self.remove(key).unwrap_or_default());
        let length = end.max(before);
        bytes.resize(length, 0);
        bytes[from..end].copy_from_slice(value);
        self.put(Item::new(key, Held { value: bytes.freeze(), until }));
        Outcome::Count(length as i64)
    }

    /// Adds `by` to the integer stored at `key`. The key keeps its expiry time.
    fn add(&mut self, key: &Bytes, by: i64, read: impl Fn(&[u8]) -> Option<i64>) -> Outcome {
        let held = self.get(key);
        let until = held.as_ref().and_then(|held| held.until);
        let Some(number) = held.map_or(Some(0), |held| read(&held.value)) else {
            return Outcome::NoNumber;
        };
        let Some(sum) = number.checked_add(by) else { return Outcome::Overflow };
        self.put(Pair::lasting(key, sum.to_string().as_bytes(), until));
        Outcome::Count(sum)
    }

    /// Numbers that are too large for exact arithmetic are added as floats.
    fn add_decimal(&mut self, key: &Bytes, by: &Bytes) -> Outcome {
        let (value, until) =
            self.get(key).map_or(("0".into(), None), |held| (held.value, held.until));
        let Some(sum) = super::decimal::add(&value, by) else { return self.add_float(key, by) };
        self.put(Pair::lasting(key, sum.as_bytes(), until));
        Outcome::Old(Some(sum.into()))
    }

    fn add_float(&mut self, key: &Bytes, by: &Bytes) -> Outcome {
        let held = self.get(key);
        let until = held.as_ref().and_then(|held| held.until);
        let number = held.map_or(Some(0.0), |held| float(&held.value));
        let Some((number, by)) = number.zip(float(by)) else { return Outcome::NoFloat };
        let sum = number + by;
        if !sum.is_finite() {
            return Outcome::NotFinite;
        }
        let rounded: f64 = format!("{sum:.*e}", DIGITS - 1).parse().unwrap_or(sum);
        // Adding 0.0 turns `-0` into `0`, because Redis never returns `-0`.
        let text = Bytes::from((rounded + 0.0).to_string());
        self.put(Pair::lasting(key, &text, until));
        Outcome::Old(Some(text))
    }
}

/// Flushed keys and their deadlines, which are freed incrementally.
pub(super) type Cleared = (Keys, std::collections::BTreeSet<(Millis, Bytes)>);

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn flushed_keys_are_freed_over_many_batches() {
        let mut map = Map::default();
        (0..60_000_u32).for_each(|it| _ = map.put(Pair::lasting(&it.to_le_bytes(), b"v", Some(5))));
        map.write(&Write::Flush, &mut ReplySize::default());
        let batches = (0..10_000).position(|_| {
            map.let_go(&Batch { now: 0, writes: Vec::new() });
            map.cleared.is_empty()
        });
        assert!(batches > Some(100), "{batches:?}");
    }

    #[test]
    fn frequent_flushes_do_not_accumulate() {
        for count in [0, 1, 2_000_u32] {
            let mut map = Map::default();
            let pairs = (0..count).map(|it| Pair::new(&it.to_le_bytes(), b"v")).collect();
            let pair = [Write::SetAll(pairs), Write::Flush];
            let batch = Batch { now: 0, writes: [pair.clone(), pair].concat() };
            (1..=10).for_each(|index| _ = map.apply(raft::LogIndex::new(index), &batch));
            assert!(map.cleared.len() <= 2, "{count} keys");
        }
    }

    #[test]
    fn key_with_a_past_expiry_time_is_freed_at_once() {
        let mut map = Map { now: 5, ..Map::default() };
        map.put(Pair::new(b"k", b"v"));
        map.expire_at(&"k".into(), Lifetime::Until(5), ExpireIf::Always);
        assert_eq!((map.held.len(), map.deadlines.len()), (0, 0));
    }

    #[test]
    fn short_commands_do_not_copy_a_large_value() {
        let (mut map, mut key, mut copies) = (Map::default(), Bytes::from("k"), 0);
        map.put(Pair::new(&key, &vec![7; 1 << 20]));
        let address = |map: &Map, key: &Bytes| map.get(key).expect("stored").value.as_ptr();
        for round in 1..=100 {
            let (mut last, to) = (address(&map, &key), Bytes::from(round.to_string()));
            let splice =
                |from| Write::Splice { key: key.clone(), from, value: "x".into(), max: u32::MAX };
            let lifetime = Lifetime::For(round);
            for write in [
                splice(None),
                splice(Some(1)),
                Write::Expire { key: key.clone(), lifetime, when: ExpireIf::Always },
                Write::Rename { from: key.clone(), to: to.clone(), when: When::Always },
            ] {
                map.write(&write, &mut ReplySize::default());
                let now = address(&map, write.keys().last().expect("each write has a key"));
                copies += usize::from(std::mem::replace(&mut last, now) != now);
            }
            key = to;
        }
        assert!(copies <= 2, "{copies} copies");
        let Held { value, until } = map.get(&key).expect("stored");
        assert_eq!((&value[..3], &value[1 << 20..]), (&b"\x07x\x07"[..], &[b'x'; 100][..]));
        assert_eq!((until, map.deadlines.len()), (Some(100), 1));
    }

    #[test]
    fn edit_of_a_large_value_does_not_change_a_snapshot() {
        let (mut map, key) = (Map::default(), Bytes::from("k"));
        map.overwrite(&key, Some(1 << 20), &"a".into(), usize::MAX);
        let snapshot = map.held.clone();
        map.overwrite(&key, Some(1 << 20), &"b".into(), usize::MAX);
        let last = |keys: &Keys| keys.get(&key).and_then(|held| held.value.last().copied());
        assert_eq!((last(&snapshot), last(&map.held)), (Some(b'a'), Some(b'b')));
    }
}
