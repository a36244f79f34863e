//! The commands of `cargo xtask` that check and package the workspace.

mod api;
mod ci;
mod metadata;
mod package;

use std::process::ExitCode;

/// A command and its arguments.
#[derive(clap::Subcommand)]
#[non_exhaustive]
pub enum Command {
    /// Package the crates into a directory from which they can be installed without this repository.
    Package(package::Args),
    /// Compare the public API of the libraries with that of the last release.
    Api(api::Args),
    /// Run the checks that a change must pass: formatting, lints, tests, conformance and compatibility.
    Ci(ci::Args),
}

impl Command {
    /// Runs the command.
    ///
    /// # Errors
    ///
    /// Fails if the command cannot be executed or one of its steps fails.
    pub fn run(&self) -> anyhow::Result<ExitCode> {
        match self {
            Self::Package(args) => package::run(args),
            Self::Api(args) => api::run(args),
            Self::Ci(args) => ci::run(args),
        }
    }
}
