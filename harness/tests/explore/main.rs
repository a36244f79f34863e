//! Explores every schedule of small clusters of each pattern. Invariants must hold in all schedules, and each expected
//! violation must be found with a shortest counterexample.

#![allow(clippy::print_stdout)]

mod audit;
mod runs;

/// A fast allocator, because the search clones a state at each step.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
