//! Every schedule of small clusters of all patterns: what must hold holds in all of them, and what must
//! break breaks in the shortest way.

#![allow(clippy::print_stdout)]

mod audit;
mod runs;

/// The search copies a state at each step.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
