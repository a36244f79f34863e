//! The simulator, the model checker and other tools for tests. No other part of the crate imports this module.

pub mod conformance;
pub mod explore;
pub mod sim;
pub mod testing;
