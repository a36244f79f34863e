//! Detects dead ends of the search early.

/// Model-specific knowledge about the results that a state makes impossible.
///
/// For example, if a string is not a prefix of the result of a get, no sequence of appends can produce that result.
/// Only a put can.
///
/// Implement this only for models in which every state-changing operation is allowed in every state.
pub trait Lookahead<S, Op> {
    /// Returns `true` if `op` overwrites the state: it is allowed in every state and always leads to the same state.
    fn forgets(&self, op: &Op) -> bool;

    /// Returns `true` if no state that allows `op` is reachable from `state`, except through an operation that
    /// [`forgets`](Lookahead::forgets) the state.
    fn rules_out(&self, state: &S, op: &Op) -> bool;

    /// Builds an index that traces the result of any other operation back to `changes`, the numbered state-changing
    /// operations.
    fn origins(&self, changes: &[(u32, &Op)]) -> Box<dyn Origins<Op>> {
        let _ = changes;
        Box::new(Unknown)
    }
}

/// An index from results to the operations that produced them.
pub trait Origins<Op> {
    /// Returns the operations that produced the result of `op`.
    fn of(&self, op: &Op) -> Origin;
}

/// The operations that produced a result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Origin {
    /// Exactly these operations, in this order. The sequence starts at the initial state or with an operation that
    /// [`forgets`](Lookahead::forgets) the state.
    Way(Vec<u32>),
    /// No sequence of operations produces the result.
    Nowhere,
    /// Several sequences may produce the result.
    Unclear,
}

/// The default index, which reports every origin as unclear.
struct Unknown;

impl<Op> Origins<Op> for Unknown {
    fn of(&self, _: &Op) -> Origin {
        Origin::Unclear
    }
}
