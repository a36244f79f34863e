//! Guarantees, client histories, and the checkers that test a history against the guarantees. The
//! checkers for registers come from the [`linearizability`] crate.

pub mod guarantee;
pub mod history;
pub mod judge;
pub(crate) mod wording;
