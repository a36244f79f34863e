//! Batching of requests that arrive at a node together.
//!
//! Messages dominate the cost of a request. Writes in the same input batch that have the same replicas therefore share
//! their messages and form a single [operation](crate::coordinator::operation). Each write still gets its own version
//! and reply. Reads are batched in the same way, but a read leaves its batch once two replicas return different
//! versions for it.

use std::collections::BTreeSet;

use crate::coordinator::Coordinator;
use crate::coordinator::operation::{Phase, Replies, Shared};
use crate::coordinator::pending::{Batch, Needs, Terms};
use crate::env::{Common, Env};
use crate::layout::ring::Place;
use crate::version::ENTRY_HEAD;

/// The maximum number of keys in one message with on-disk storage. A replica may have to read each key from disk, and
/// would be suspected if that took too long.
const TABLE_KEYS_MAX: usize = 64;

impl Coordinator {
    /// Adds `request` to a compatible batch, which starts at the end of the current input batch.
    pub(super) fn begin_with_others(
        &mut self,
        env: &Common,
        place: Place,
        terms: Terms,
        request: Shared,
    ) {
        let bytes = request.entry.size(&request.key) + ENTRY_HEAD;
        let bytes_max = env.shared_bytes_max();
        let keys_max = env
            .config
            .tables()
            .map_or(usize::MAX, |_| platform::limit("keys per message", TABLE_KEYS_MAX, 1..=4));
        let fits = |batch: &&mut Batch| {
            batch.terms == terms
                && batch.requests.len() < keys_max
                && batch.bytes + bytes <= bytes_max
                && env.placement.are_alike(batch.place, place)
        };
        self.batches.count += 1;
        // Search backwards, because the most recent batches are the most likely to have room.
        match self.batches.waiting.iter_mut().rev().find(fits) {
            Some(batch) => {
                batch.bytes += bytes;
                batch.requests.push(request);
            }
            None => {
                self.batches.waiting.push(Batch { place, terms, requests: vec![request], bytes });
            }
        }
    }

    /// Regroups the waiting requests after a layout change, which may have changed their replicas.
    pub(crate) fn regroup_batches(&mut self, env: &Common) {
        for Batch { terms, requests, .. } in std::mem::take(&mut self.batches).waiting {
            for request in requests {
                self.begin_with_others(env, env.placement.place(&request.key), terms, request);
            }
        }
    }

    /// Starts an operation for each waiting batch. Called at the end of an input batch.
    pub(crate) fn begin_batches(&mut self, env: &mut Env) {
        self.batches.count = 0;
        for Batch { place, terms, mut requests, .. } in std::mem::take(&mut self.batches.waiting) {
            let Shared { request, key, entry } = requests[0].clone();
            let phase = match terms.needs {
                Needs::Write { query, store } => {
                    requests.remove(0);
                    let replied = env.unheard(place, query);
                    let value = entry.value;
                    Phase::Query { needed: query, replied, counter: 0, value, write_quorum: store }
                }
                Needs::Latest { store } => {
                    requests.remove(0);
                    let agreed = self.agreeing_clocks(env, place, store);
                    Phase::Clocks { needed: store, agreed, value: entry.value }
                }
                Needs::Read { needed, carriers_needed } => {
                    let (replied, reads) =
                        (env.unheard(place, needed), std::mem::take(&mut requests));
                    match reads.len() {
                        1 => {
                            let replies = Replies::new(env.placement.at(place).len(), replied);
                            Phase::Read { needed, carriers_needed, replies }
                        }
                        _ => {
                            let alone = BTreeSet::new();
                            Phase::ReadMany { needed, carriers_needed, replied, reads, alone }
                        }
                    }
                }
            };
            self.begin(env, (request, key, requests), terms.guarantee, phase);
        }
    }
}
