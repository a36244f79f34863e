//! The `bully` program. Its code is in the library, so that a simulation can run it too.

fn main() -> std::process::ExitCode {
    bully::program::main()
}
