//! The `dlock` program with all backends, for the benchmark.

// Only the benchmark uses these crates, but Cargo has no optional dev-dependencies.
#[cfg(feature = "rivals")]
use {distributed_lock as _, rslock as _};

fn main() -> std::process::ExitCode {
    dlock::program::main()
}
