//! Forwards `cargo xtask exhaustive` to a build with the `search` feature.

#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Args {
    /// See `cargo xtask exhaustive --help`
    #[arg(allow_hyphen_values = true)]
    options: Vec<String>,
}

pub(crate) fn run(_: &Args) -> anyhow::Result<std::process::ExitCode> {
    crate::rebuild::again_with("search")
}
