//! The subhistory of a single key, preprocessed for the search.

use std::collections::HashMap;

use super::{Model, Operation};

/// The operations of a single key, identified by small integers.
///
/// Completed operations are numbered by their *rank*, which is the order of their responses. Operations without a
/// response follow in invocation order. Read-only operations without a response are omitted, because they neither
/// affect the state nor have a result to explain.
pub(super) struct Part {
    /// The number of completed operations.
    pub(super) answered: usize,
    /// The number of retained operations without a response.
    pub(super) unanswered: usize,
    /// The index of each operation in the history.
    pub(super) source: Vec<u32>,
    /// The kind of each operation. Equal operations have the same kind, and kinds are numbered from zero.
    pub(super) kind: Vec<u32>,
    /// For each kind, the history index of a representative operation.
    pub(super) example: Vec<u32>,
    /// For each kind, whether it is read-only.
    pub(super) observes: Vec<bool>,
    /// For each completed operation, a bit position that no concurrent operation shares.
    pub(super) slot: Vec<u32>,
    /// The number of slots.
    pub(super) slots: usize,
    /// For each rank, the completed operations that are open (invoked but not returned) at that response. Each list is
    /// sorted by rank, so the responding operation comes first.
    open: Vec<u32>,
    open_from: Vec<usize>,
    /// For each rank, the number of operations without a response that were invoked before that response.
    pub(super) called: Vec<u32>,
}

impl Part {
    /// Builds the part for the operations at `indexes`. If `last` is given, the history is truncated at the response of
    /// that operation, so later responses and invocations are ignored.
    ///
    /// Returns `None` if the lists of open operations would need more than `most` entries.
    pub(super) fn new<M: Model>(
        model: &M,
        operations: &[Operation<M::Op>],
        indexes: &[usize],
        last: Option<usize>,
        most: usize,
    ) -> Option<Self> {
        let answer_of = |index: usize| {
            let operation = &operations[index];
            operation.ret.map(|ret| (ret, operation.call, index))
        };
        let last = last.and_then(answer_of).unwrap_or((u64::MAX, u64::MAX, usize::MAX));
        let (mut answered, mut unanswered) = (Vec::new(), Vec::new());
        for &index in indexes {
            let operation = &operations[index];
            match answer_of(index).filter(|answer| *answer <= last) {
                Some(answer) => answered.push(answer),
                None if model.observes(&operation.op) || operation.call > last.0 => {}
                None => unanswered.push((operation.call, index)),
            }
        }
        answered.sort_unstable();
        unanswered.sort_unstable();
        let source = || answered.iter().map(|it| it.2).chain(unanswered.iter().map(|it| it.1));
        let mut part = Self {
            answered: answered.len(),
            unanswered: unanswered.len(),
            source: source().map(number).collect(),
            kind: Vec::with_capacity(indexes.len()),
            example: Vec::new(),
            observes: Vec::new(),
            slot: vec![0; answered.len()],
            slots: 0,
            open: Vec::new(),
            open_from: vec![0],
            called: Vec::with_capacity(answered.len()),
        };
        part.sort_into_kinds(model, operations);
        for (ret, ..) in &answered {
            let called = unanswered.partition_point(|(call, _)| call <= ret);
            part.called.push(number(called));
        }
        part.find_open(&answered, most)?;
        Some(part)
    }

    fn sort_into_kinds<M: Model>(&mut self, model: &M, operations: &[Operation<M::Op>]) {
        let mut kinds: HashMap<&M::Op, u32> = HashMap::new();
        for &source in &self.source {
            let op = &operations[source as usize].op;
            let kind = *kinds.entry(op).or_insert_with(|| {
                self.example.push(source);
                self.observes.push(model.observes(op));
                number(self.example.len() - 1)
            });
            self.kind.push(kind);
        }
    }

    /// Sweeps through the history in time order and records the operations that are open at each response.
    fn find_open(&mut self, answered: &[(u64, u64, usize)], most: usize) -> Option<()> {
        let mut by_call: Vec<u32> = (0..number(answered.len())).collect();
        by_call.sort_by_key(|&rank| answered[rank as usize].1);
        let mut calls = by_call.into_iter().peekable();
        let mut free: Vec<u32> = Vec::new();
        let mut open: Vec<u32> = Vec::new();
        for (rank, &(ret, ..)) in answered.iter().enumerate() {
            while let Some(called) = calls.next_if(|&it| answered[it as usize].1 <= ret) {
                let slot = free.pop().unwrap_or_else(|| {
                    self.slots += 1;
                    number(self.slots - 1)
                });
                self.slot[called as usize] = slot;
                open.push(called);
            }
            if self.open.len() + open.len() > most {
                return None;
            }
            open.sort_unstable();
            self.open.extend_from_slice(&open);
            self.open_from.push(self.open.len());
            let first = open.remove(0);
            assert_eq!(first as usize, rank, "the next response has the lowest open rank");
            free.push(self.slot[rank]);
        }
        Some(())
    }

    /// Returns the completed operations that are open at the response with the given rank, sorted by rank.
    pub(super) fn open(&self, rank: usize) -> &[u32] {
        &self.open[self.open_from[rank]..self.open_from[rank + 1]]
    }
}

/// Converts a count or an index to `u32`.
pub(super) fn number(index: usize) -> u32 {
    u32::try_from(index).expect("a history has less than 2^32 operations")
}
