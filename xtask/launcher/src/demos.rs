//! `cargo xtask demos`: runs each pattern's demo and the example programs of the guide.

use std::io;
use std::process::ExitCode;

use crate::shell::{cargo, step};

/// The examples of the package `demos`, in the order in which they run.
const DEMOS: [&str; 9] = [
    "bully-demo",
    "raft-demo",
    "dlock-demo",
    "quorum-demo",
    "raft-primary",
    "dlock-jobs",
    "quorum-datacentres",
    "dlock-leader",
    "bully-from-memory",
];

/// Builds all demos, and then runs them in sequence.
///
/// # Errors
///
/// Fails if cargo cannot be started or a demo fails.
pub fn run() -> io::Result<ExitCode> {
    step("building the demos", &mut cargo(&["build", "--package", "demos", "--examples"]))?;
    for demo in DEMOS {
        step(demo, &mut cargo(&["run", "--quiet", "--package", "demos", "--example", demo]))?;
    }
    Ok(ExitCode::SUCCESS)
}
