//! The cargo commands behind `cargo xtask`. The launcher and the programs that it starts share them.

pub mod demos;
mod plan;
mod shell;
pub mod test;

pub use plan::{Plan, operators, xtask};
pub use shell::{as_from_a_shell, cargo, root, step};
