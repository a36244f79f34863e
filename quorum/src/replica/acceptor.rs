//! The CASPaxos acceptor: a replica's handling of cells.

use std::time::Duration;

use cluster::NodeId;

use crate::env::{Common, Env, Safe};
use crate::keyspace::cell::Cell;
use crate::message::Message;
use crate::mutants::Mutant;
use crate::replica::LocalReplica;
use crate::replica::promises::Promise;
use crate::storage::record::Record;
use crate::version::{Entry, Key, OpId, Version};

impl LocalReplica {
    /// Handles `Prepare`: promises to accept no lower ballot, and replies with the stored entry. Ballot zero only reads
    /// the entry.
    pub(crate) fn on_prepare(
        &mut self,
        env: &mut Env,
        from: NodeId,
        op: OpId,
        key: Key,
        (ballot, tries): (Version, u32),
    ) {
        if !key.is_cell() || !(ballot.is_zero() || ballot.is_credible()) {
            env.counts.dropped += 1;
            return;
        }
        let Some((held, mut safe)) = self.held(env, &key) else { return };
        let promised = self.promises.by_key.get(&key).copied();
        let is_inherited = self.promises.is_inherited(&key);
        if !ballot.is_zero() {
            let greatest = promised.map_or(held, |promise| promise.ballot);
            let is_others_turn = promised.is_some_and(|promise| {
                promise.ballot.writer() != ballot.writer()
                    && env.now.monotonic < promise.turn_ends
                    && tries <= promise.tries
            });
            // Allow the promised ballot itself, because the proposer resends `Prepare` if the reply was lost.
            if ballot < greatest || ballot == held || is_others_turn {
                let promised = greatest;
                return env.post(from, Message::Refused { op, ballot, promised });
            }
            let persisted = match promised.filter(|promise| promise.ballot == ballot) {
                Some(promise) => promise.persisted,
                None => env.write(Record::Promised { key: key.clone(), ballot }),
            };
            let turn_ends = env.now.monotonic + self.turn(env);
            let promise = Promise { ballot, persisted, turn_ends, tries, is_inherited };
            self.promises.by_key.insert(key.clone(), promise);
            if persisted > env.durable && !env.config.planted.is(Mutant::PromisesBeforeDurable) {
                safe = Safe::No;
            }
        }
        let entry = self.raw_entry(&key);
        let is_copy = is_inherited && !held.is_zero();
        env.answer(from, Message::Promised { op, ballot, entry, is_copy }, safe);
    }

    /// Adopts the ballot `promised` by the node from which `key` was fetched, unless the stored entry has at least that
    /// ballot.
    pub(super) fn inherit_promise(&mut self, env: &mut Env, key: Key, promised: Version) {
        let is_kept = promised.is_credible() && !env.config.planted.is(Mutant::FetchesNoPromises);
        let own = self.promises.promise(&key);
        let ballot = if is_kept { own.max(promised) } else { own };
        let is_known = ballot == own && self.promises.is_inherited(&key);
        if !is_known && ballot > self.storage.version(&key) {
            let persisted = env.write(Record::Inherited { key: key.clone(), ballot });
            self.promises.inherit(key, ballot, persisted);
        }
    }

    /// Returns the highest ballot that this replica has promised or accepted for `key`.
    pub(crate) fn highest_ballot(&self, key: &Key) -> Version {
        self.promises.by_key.get(key).map_or(self.storage.version(key), |promise| promise.ballot)
    }

    /// Returns the length of a proposer's turn, which keeps proposers from preempting each other. Returns zero if the
    /// request timeout leaves no time for a retry.
    fn turn(&self, env: &Common) -> Duration {
        let turn = env.round_time();
        if turn < env.config.timeout() { turn } else { Duration::ZERO }
    }

    /// Accepts `entry` and replies with `ack` once the entry is durable. If the ballot is too low, replies to an
    /// operation with [`Message::Refused`], and to a hint (`op` is `None`) with `ack`.
    pub(super) fn on_accept(
        &mut self,
        env: &mut Env,
        from: NodeId,
        op: Option<OpId>,
        (key, entry): (Key, Entry),
        ack: Message,
    ) {
        if !entry.version.is_credible() {
            env.counts.dropped += 1;
            return;
        }
        let Some((held, safe)) = self.held(env, &key) else { return };
        let ballot = entry.version;
        let promised = self.promises.by_key.get(&key).map_or(held, |promise| promise.ballot);
        let forgets = env.config.planted.is(Mutant::AcceptsBelowPromise);
        if ballot == held && !self.promises.is_inherited(&key) {
            return env.answer(from, ack, safe);
        }
        if ballot < held || (ballot < promised && !forgets) {
            match op {
                Some(op) => {
                    env.post(from, Message::Refused { op, ballot, promised });
                }
                // Discard the hint. The proposer with the higher ballot will send a newer value, or a read will repair
                // the difference.
                None => env.answer(from, ack, safe),
            }
            return;
        }
        self.hold(env, key, entry);
        env.answer(from, ack, Safe::No);
    }

    /// Returns this replica's entry for `key`, as clients see it.
    pub(crate) fn shown(&self, key: &Key) -> Entry {
        let entry = self.raw_entry(key);
        if key.is_cell() { Cell::of(&entry).shown() } else { entry }
    }

    /// Returns `true` if this replica has made a promise to another node whose turn has not ended.
    pub(crate) fn is_others_turn(&self, env: &Env, key: &Key) -> bool {
        let promise = self.promises.by_key.get(key);
        promise.is_some_and(|it| it.ballot.writer() != env.id && env.now.monotonic < it.turn_ends)
    }
}
