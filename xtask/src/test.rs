//! `cargo xtask test`: runs every test of the workspace.

use std::process::ExitCode;

/// Run every test of the workspace.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run only the tests whose name contains this text.
    filter: Option<String>,
    /// Also test the adapters for the reference implementations, which are slow to build. This is the default if this
    /// command was built with the `rivals` feature.
    #[arg(long, default_value_t = cfg!(feature = "rivals"))]
    rivals: bool,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    Ok(launcher::test(args.filter.as_deref(), args.rivals)?)
}
