//! A leaderless key-value store with one process per node. `quorum dev` starts a local cluster for experiments, and
//! `quorum run` starts one node of a deployment. The other commands are clients, and can choose their own quorums.

mod backup;
mod client_commands;
mod consistency;
mod frontend;
mod in_flight;
mod keyspace;
mod layout;
mod members;
mod names;
mod run;
mod usage;
mod window;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use cluster::cli::{Dev, EXIT_CODES, Logging, Manual, MembersArgs, Trial, fail, print};
use quorum::tables::tables_in;

use self::run::Engine;

/// A leaderless key-value store. Each key has N replicas; a read needs R of them and a write needs W.
#[derive(Parser)]
#[command(name = "quorum", version, propagate_version = true, after_long_help = EXIT_CODES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    logging: Logging,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Run one node of a cluster, until SIGTERM, SIGHUP or Ctrl-C
    Run(Box<run::Run>),
    /// Run a local cluster for experiments in this terminal, with one process per node
    Dev(Dev),
    /// Show the status of each node; fails unless some node has a quorum for all keys
    Status(client_commands::Status),
    /// Print the value of a key and the consistency guarantee of the read
    Get(client_commands::Get),
    /// Write a value
    Put(client_commands::Put),
    /// Delete a key
    Del(client_commands::Del),
    /// List the keys that have a value, one per line
    Keys(client_commands::Keys),
    /// Show the number and total size of the keys in each keyspace
    Usage(usage::Usage),
    /// Add, move or remove machines while the store is running
    Members(MembersArgs),
    /// Show which nodes hold the data, or move the data to other nodes while the store is running
    Layout(layout::Layout),
    /// Back up all keys to a file while the store is running
    Backup(backup::Backup),
    /// Restore a backup into the store
    Restore(backup::restore::Restore),
    /// Check that a backup is complete and undamaged; needs no cluster
    Verify(backup::restore::Verify),
    #[command(flatten)]
    Manual(Manual),
}

/// Runs the command in the arguments of the process.
pub fn main() -> ExitCode {
    main_with(|config, directory, memory| config.with_tables(tables_in(directory, memory)))
}

/// Like [`main`], but `--disk-storage` uses `engine`. The default engine cannot run on simulated machines.
pub fn main_with(engine: Engine) -> ExitCode {
    let Arguments { command, logging } = cluster::cli::arguments();
    let begun = logging.begin(matches!(command, Command::Run(_))).map_err(anyhow::Error::from);
    quorum::tables::capture_table_errors();
    let done = begun.and_then(|()| command.carry_out(engine));
    let failed = |error| fail("quorum", &error, client_commands::exit(&error).into());
    done.map_or_else(failed, |()| ExitCode::SUCCESS)
}

impl Command {
    fn carry_out(self, engine: Engine) -> anyhow::Result<()> {
        match self {
            Self::Run(run) => run.run(engine),
            Self::Dev(dev) => Ok(dev.run(Some("--redis"), hints)?),
            Self::Status(status) => status.run(),
            Self::Get(get) => get.run(),
            Self::Put(put) => put.run(),
            Self::Del(del) => del.run(),
            Self::Keys(keys) => keys.run(),
            Self::Usage(usage) => usage.run(),
            Self::Members(args) => members::run(&args),
            Self::Layout(layout) => layout.run(),
            Self::Backup(backup) => backup.run(),
            Self::Restore(restore) => restore.run(),
            Self::Verify(verify) => verify.run(),
            Self::Manual(manual) => Ok(print(manual.text(Arguments::command())?)?),
        }
    }
}

/// Returns example commands to try on a cluster that `dev` has just started.
fn hints(Trial { program, whom, fronts }: &Trial) -> Vec<String> {
    let (first, last) = (fronts[0], fronts[fronts.len() - 1]);
    vec![
        format!("redis-cli -p {first} set sky blue"),
        format!("redis-cli -p {last} get sky"),
        // Both commands must use one connection, because a new connection starts with the store's default levels.
        format!("printf 'consistency one\\nget sky\\n' | redis-cli -p {last}"),
        format!("{program} get {whom} --quorum 1 sky"),
        format!("{program} status {whom}"),
    ]
}
