//! The writes that a batch of scripts adds to the log.
//!
//! The map executes them later than the scripts ran. They must then have the effect that the scripts have observed, so
//! none of them may depend on the time in between.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::program::map::{ExpireIf, Lifetime, Map, Millis, Outcome, When, Write};

#[derive(Default)]
pub(super) struct Effects {
    writes: Vec<Write>,
    /// The number of leading `writes` that belong to completed scripts.
    kept: usize,
    /// The future timestamps that the scripts have given as expiry times.
    timestamps: BTreeSet<Millis>,
    /// The keys that expire at one of these timestamps. They get it after all other writes. Otherwise, a key could
    /// expire between two writes, and the second write could create it again without an expiry time.
    postponed: BTreeMap<Bytes, Millis>,
}

impl Effects {
    /// Adds a write of the running script, which had `outcome` at the time `now`.
    pub(super) fn push(&mut self, mut write: Write, outcome: &Outcome, now: Millis) {
        if let Write::Expire { when, .. } = &mut write {
            // A condition may compare a duration with a timestamp.
            if *outcome == Outcome::Count(0) {
                return;
            }
            *when = ExpireIf::Always;
        }
        self.postpone(&mut write, now);
        self.writes.push(write);
    }

    fn postpone(&mut self, write: &mut Write, now: Millis) {
        match write {
            Write::Store { lifetime, .. } | Write::Expire { lifetime, .. } => {
                if let Lifetime::Until(until) = *lifetime
                    && until > now
                {
                    self.timestamps.insert(until);
                    *lifetime = Lifetime::Forever;
                }
            }
            Write::Atomic { writes, .. } => writes.iter_mut().for_each(|it| self.postpone(it, now)),
            _ => {}
        }
    }

    /// Keeps the writes of the running script, whose results are in `view`.
    pub(super) fn keep(&mut self, view: &Map) {
        let new = &self.writes[std::mem::replace(&mut self.kept, self.writes.len())..];
        if self.timestamps.is_empty() {
            return;
        }
        for key in new.iter().flat_map(Write::keys) {
            match view.expiry(&key).filter(|until| self.timestamps.contains(until)) {
                Some(until) => self.postponed.insert(key, until),
                None => self.postponed.remove(&key),
            };
        }
    }

    /// Returns `true` if a script has writes that were not kept.
    pub(super) fn has_discarded(&self) -> bool {
        self.writes.len() > self.kept
    }

    /// Returns the writes of the completed scripts.
    pub(super) fn into_writes(mut self) -> Vec<Write> {
        self.writes.truncate(self.kept);
        if !self.postponed.is_empty() {
            self.merge_postponed();
        }
        self.writes.extend(self.postponed.into_iter().map(|(key, until)| Write::Expire {
            key,
            lifetime: Lifetime::Until(until),
            when: ExpireIf::Always,
        }));
        self.writes
    }

    /// Moves postponed timestamps into the last writes of their keys where possible, which keeps the entry small.
    fn merge_postponed(&mut self) {
        let mut written_later = BTreeSet::new();
        for write in self.writes.iter_mut().rev() {
            let keys = write.keys();
            if let Write::Store { when: When::Always, lifetime, .. }
            | Write::Expire { lifetime, .. } = write
                && !written_later.contains(&keys[0])
                && let Some(until) = self.postponed.remove(&keys[0])
            {
                *lifetime = Lifetime::Until(until);
            }
            written_later.extend(keys);
        }
    }
}
