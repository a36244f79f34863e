//! Stands in for a command that this build omits, and forwards it to a build with the default features.

#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Args {
    /// Run the command with --help to list its options
    #[arg(allow_hyphen_values = true)]
    options: Vec<String>,
}

pub(crate) fn run(_: &Args) -> anyhow::Result<std::process::ExitCode> {
    crate::rebuild::again_with("default")
}
