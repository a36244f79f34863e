//! The failure suite and its companion crates under one name. This package also holds their integration tests and the
//! benchmarks.
//!
//! | crate | purpose | path in this crate |
//! |---|---|---|
//! | [`failures`] | runs implementations through failure scenarios; start at [`suite`] | most modules |
//! | [`linearizability`] | checks a history against a sequential model | [`checkers::linear`] |
//! | [`teaching`] | the playground and the exercises | [`play`], [`practice`] |
//! | `rivals` | adapters for other libraries | `rivals`, with the feature of the same name |
//!
//! A program that needs only one of these crates builds faster if it depends on that crate directly.

mod compat;

#[cfg(not(target_family = "wasm"))]
pub use failures::drills;
#[cfg(feature = "mutants")]
pub use failures::mutants;
pub use failures::{
    implementation, implementations, measure, native, operations, run, search, settings, shrink,
    sometimes, suite,
};
pub use teaching::play;
#[cfg(not(target_family = "wasm"))]
pub use teaching::practice;

pub use compat::*;
// Only a benchmark uses this crate, but Cargo has no optional dev-dependencies.
#[cfg(feature = "rivals")]
use omnipaxos_storage as _;

/// Adapters for third-party reference implementations. See the [`rivals`](::rivals) crate.
#[cfg(feature = "rivals")]
pub mod rivals {
    pub use ::rivals::*;
}

/// Compiles and runs the examples in the README and the manual.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
#[doc = include_str!("../../docs/clients.md")]
#[doc = include_str!("../../docs/own-cluster.md")]
struct Manual;
