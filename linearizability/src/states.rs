//! Interns states as small integers and memoizes the transitions between them.

use std::collections::HashMap;

use rustc_hash::FxHashMap;

use super::part::Part;
use super::{Lookahead, Model, Operation};

/// The states of a single key's object that the search has encountered.
pub(super) struct States<'a, M: Model> {
    model: &'a M,
    operations: &'a [Operation<M::Op>],
    met: Vec<M::State>,
    /// The number of distinct states, once merging is enabled. The next state number represents all other states.
    apart: Option<usize>,
    number_of: HashMap<M::State, u32>,
    /// Maps a state and an operation kind to the next state.
    after: FxHashMap<u64, Option<u32>>,
    /// Maps a state and an operation kind to whether the state permanently rules out the operation.
    ruled_out: FxHashMap<u64, bool>,
}

impl<'a, M: Model> States<'a, M> {
    /// The number of the initial state.
    pub(super) const INIT: u32 = 0;

    /// Creates a set that contains only the initial state.
    pub(super) fn new(model: &'a M, operations: &'a [Operation<M::Op>]) -> Self {
        let met = vec![model.init()];
        let number_of = HashMap::from([(model.init(), Self::INIT)]);
        let (after, ruled_out) = (FxHashMap::default(), FxHashMap::default());
        Self { model, operations, met, apart: None, number_of, after, ruled_out }
    }

    /// Returns the state after an operation of `kind` in `state`, or `None` if the operation is not allowed there.
    pub(super) fn step(&mut self, part: &Part, state: u32, kind: u32) -> Option<u32> {
        let at = u64::from(state) << 32 | u64::from(kind);
        if let Some(&known) = self.after.get(&at) {
            return known;
        }
        let op = &self.operations[part.example[kind as usize] as usize].op;
        let next = self.model.step(&self.met[state as usize], op).map(|next| self.number(next));
        debug_assert!(!part.observes[kind as usize] || next.is_none_or(|next| next == state));
        self.after.insert(at, next);
        next
    }

    /// Returns `true` if `state` permanently rules out the given operation.
    pub(super) fn rules_out(
        &mut self,
        part: &Part,
        state: u32,
        number: u32,
        lookahead: &dyn Lookahead<M::State, M::Op>,
    ) -> bool {
        let kind = part.kind[number as usize];
        let op = &self.operations[part.example[kind as usize] as usize].op;
        *self
            .ruled_out
            .entry(u64::from(state) << 32 | u64::from(kind))
            .or_insert_with(|| lookahead.rules_out(&self.met[state as usize], op))
    }

    /// Merges all states that have not been encountered yet into a single state. The caller must ensure that no result
    /// distinguishes these states or their successors.
    pub(super) fn merge_others(&mut self) {
        self.apart = Some(self.met.len());
    }

    /// Returns `true` if `state` is the merged state.
    pub(super) fn is_merged(&self, state: u32) -> bool {
        self.apart == Some(state as usize)
    }

    fn number(&mut self, state: M::State) -> u32 {
        if let Some(merged) = self.apart.filter(|&apart| apart < self.met.len()) {
            return self.number_of.get(&state).copied().unwrap_or(super::part::number(merged));
        }
        let met = &mut self.met;
        *self.number_of.entry(state).or_insert_with_key(|state| {
            met.push(state.clone());
            super::part::number(met.len() - 1)
        })
    }

    /// Returns the state with the given number.
    pub(super) fn get(&self, state: u32) -> &M::State {
        &self.met[state as usize]
    }
}

/// Mixes `number` into `hash`.
pub(super) fn mix(hash: u64, number: u64) -> u64 {
    let wide = u128::from(hash ^ number ^ 0x9E37_79B9_7F4A_7C15) * 0xD6E8_FEB8_6659_FD93;
    (wide >> 64) as u64 ^ wide as u64
}
