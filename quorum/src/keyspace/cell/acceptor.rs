//! Being a replica of a cell.

use std::time::Duration;

use cluster::{NodeId, Now};

use super::{Cell, Promise};
use crate::message::Message;
use crate::mutants::Mutant;
use crate::node::{Out, Replica};
use crate::replica::Safe;
use crate::storage::record::Record;
use crate::version::{Entry, Key, OpId, Version};

impl Replica {
    /// Promises to accept no ballot below this one, and tells what is held; only that for ballot zero.
    pub(crate) fn on_prepare(
        &mut self,
        now: Now,
        from: NodeId,
        op: OpId,
        key: Key,
        (ballot, tries): (Version, u32),
        out: &mut Out,
    ) {
        if !key.is_cell() || !(ballot.is_zero() || ballot.is_credible()) {
            self.counts.dropped += 1;
            return;
        }
        let Some((held, mut safe)) = self.held(&key) else { return };
        let promised = self.cells.promises.get(&key).copied();
        let is_inherited = self.cells.is_inherited(&key);
        if !ballot.is_zero() {
            let greatest = promised.map_or(held, |promise| promise.ballot);
            let is_others_turn = promised.is_some_and(|promise| {
                promise.ballot.writer() != ballot.writer()
                    && now.monotonic < promise.turn_ends
                    && tries <= promise.tries
            });
            // The same one is asked for again where the answer was lost.
            if ballot < greatest || ballot == held || is_others_turn {
                let promised = greatest;
                return self.answer_now(from, Message::Refused { op, ballot, promised }, out);
            }
            let persisted = match promised.filter(|promise| promise.ballot == ballot) {
                Some(promise) => promise.persisted,
                None => self.write(Record::Promised { key: key.clone(), ballot }, out),
            };
            let turn_ends = now.monotonic + self.turn();
            let promise = Promise { ballot, persisted, turn_ends, tries, is_inherited };
            self.cells.promises.insert(key.clone(), promise);
            if persisted > self.durable && !self.config.planted.is(Mutant::PromisesBeforeDurable) {
                safe = Safe::No;
            }
        }
        let entry = self.raw_entry(&key);
        let is_copy = is_inherited && !held.is_zero();
        self.answer(from, Message::Promised { op, ballot, entry, is_copy }, safe, out);
    }

    /// Keeps what the node that `key` was fetched from has `promised`, unless the entry that is held makes that needless.
    pub(crate) fn inherit_promise(&mut self, key: Key, promised: Version, out: &mut Out) {
        let is_kept = promised.is_credible() && !self.config.planted.is(Mutant::FetchesNoPromises);
        let own = self.cells.promise(&key);
        let ballot = if is_kept { own.max(promised) } else { own };
        let is_known = ballot == own && self.cells.is_inherited(&key);
        if !is_known && ballot > self.storage.version(&key) {
            let persisted = self.write(Record::Inherited { key: key.clone(), ballot }, out);
            self.cells.inherit(key, ballot, persisted);
        }
    }

    /// How long a proposer has for its change: while it lasts, others would only outbid each other. None where a request
    /// has no time for a second try.
    fn turn(&self) -> Duration {
        let turn = self.round_time();
        if turn < self.config.timeout() { turn } else { Duration::ZERO }
    }

    /// Accepts `entry`, and answers `ack` once it is durable; or refuses it by [`Message::Refused`], if it is asked by
    /// an operation.
    pub(crate) fn on_accept(
        &mut self,
        from: NodeId,
        op: Option<OpId>,
        (key, entry): (Key, Entry),
        ack: Message,
        out: &mut Out,
    ) {
        if !entry.version.is_credible() {
            self.counts.dropped += 1;
            return;
        }
        let Some((held, safe)) = self.held(&key) else { return };
        let ballot = entry.version;
        let promised = self.cells.promises.get(&key).map_or(held, |promise| promise.ballot);
        let forgets = self.config.planted.is(Mutant::AcceptsBelowPromise);
        if ballot == held && !self.cells.is_inherited(&key) {
            return self.answer(from, ack, safe, out);
        }
        if ballot < held || (ballot < promised && !forgets) {
            match op {
                Some(op) => {
                    self.answer_now(from, Message::Refused { op, ballot, promised }, out);
                }
                // The proposer that was promised more brings a newer value; or a read finds the difference.
                None => self.answer(from, ack, safe, out),
            }
            return;
        }
        self.hold(key, entry, out);
        self.answer(from, ack, Safe::No, out);
    }

    /// What this replica holds of `key`, as clients see it.
    pub(crate) fn shown(&self, key: &Key) -> Entry {
        let entry = self.raw_entry(key);
        if key.is_cell() { Cell::of(&entry).shown() } else { entry }
    }
}
