//! A replicated map that serves Redis clients, with one process per node. `raft dev` starts a local cluster for
//! experiments, and `raft run` starts a single node for deployment.

mod backup;
mod client_commands;
mod entries;
mod frontend;
mod map;
mod recover;
mod run;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use cluster::cli::{Dev, EXIT_CODES, Logging, Manual, Trial, fail, print};

pub use self::entries::Entries;

/// A replicated map that serves Redis clients.
#[derive(Parser)]
#[command(name = "raft", version, propagate_version = true, after_long_help = EXIT_CODES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    logging: Logging,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Run one node of a cluster until SIGTERM, SIGHUP or Ctrl-C; a leader transfers leadership before it exits
    Run(Box<run::Run>),
    /// Run a local test cluster in this terminal, with one process per node
    Dev(Dev),
    /// Show the status of each node; fails if there is no leader
    Status(client_commands::Status),
    /// Transfer leadership to another node
    Transfer(client_commands::Transfer),
    /// Add, remove, move or change members while the cluster runs
    Members(client_commands::Members),
    /// Continue with the surviving nodes after a majority is permanently lost; stop all nodes first
    Recover(recover::Recover),
    #[command(flatten)]
    Backup(backup::Command),
    /// Run Lua scripts for the node that started this process
    #[command(name = frontend::script::SUBCOMMAND, hide = true)]
    ScriptWorker,
    #[command(flatten)]
    Manual(Manual),
}

/// Runs the command in the arguments of the process.
pub fn main() -> ExitCode {
    let Arguments { command, logging } = cluster::cli::arguments();
    let begun = logging.begin(matches!(command, Command::Run(_))).map_err(anyhow::Error::from);
    let done = begun.and_then(|()| command.carry_out());
    let failed = |error| fail("raft", &error, client_commands::exit(&error).into());
    done.map_or_else(failed, |()| ExitCode::SUCCESS)
}

impl Command {
    fn carry_out(self) -> anyhow::Result<()> {
        match self {
            Self::Run(run) => run.run(),
            Self::Dev(dev) => Ok(dev.run(Some("--redis"), hints)?),
            Self::Status(status) => status.run(),
            Self::Transfer(transfer) => transfer.run(),
            Self::Members(members) => members.run(),
            Self::Backup(command) => command.run(),
            Self::Recover(recover) => recover::run(&recover),
            Self::ScriptWorker => frontend::script::serve(),
            Self::Manual(manual) => Ok(print(manual.text(Arguments::command())?)?),
        }
    }
}

/// Returns example commands to try on a newly started cluster.
fn hints(Trial { program, whom, fronts }: &Trial) -> Vec<String> {
    let (first, last) = (fronts[0], fronts[fronts.len() - 1]);
    vec![
        format!("redis-cli -p {first} set sky blue"),
        format!("redis-cli -p {last} get sky"),
        format!("redis-cli -p {first} info"),
        format!("{program} status {whom}"),
    ]
}
