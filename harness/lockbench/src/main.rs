//! The `dlock` program with all backends, for the benchmark.

fn main() -> std::process::ExitCode {
    dlock::program::main()
}
