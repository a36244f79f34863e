//! The `quorum` program. Its code is in the library, so that a simulation can run it too.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    quorum::program::main()
}
