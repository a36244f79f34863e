//! `cargo xtask test`: runs the tests of the workspace.

use std::process::ExitCode;

use launcher::test::Scope;

/// Run the tests of the workspace.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run only the tests whose name contains this text, even if they are slow.
    filter: Option<String>,
    /// Include the lock backends on PostgreSQL, Redis, etcd and Kubernetes, as CI does.
    #[arg(long)]
    engines: bool,
    /// Include all tests that take minutes to build or run. This is the default if this command was built
    /// with the `rivals` feature.
    #[arg(long, alias = "rivals", default_value_t = cfg!(feature = "rivals"))]
    all: bool,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let scope = match args {
        Args { all: true, .. } => Scope::All,
        Args { engines: true, .. } => Scope::Engines,
        _ => Scope::Default,
    };
    Ok(launcher::test::run(args.filter.as_deref(), scope)?)
}
