//! A store without a leader, each node a process of its own: `quorum dev` starts a whole cluster to try
//! out, `quorum run` one node to deploy; the other commands read and write, with quorums of their own.

mod ask;
mod backup;
mod consistency;
mod front;
mod in_flight;
mod keyspace;
mod layout;
mod names;
mod run;
mod usage;
mod window;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use cluster::cli::{Dev, EXIT_CODES, Logging, Manual, Trial, fail, print};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A store that any node coordinates: N replicas a key, R to read, W to write.
#[derive(Parser)]
#[command(version, propagate_version = true, after_long_help = EXIT_CODES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    logging: Logging,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Run one node of a cluster, until SIGTERM or Ctrl-C
    Run(run::Run),
    /// Run a whole cluster in this terminal, a process a node, to try it out
    Dev(Dev),
    /// Show how each node is; fails if none answers
    Status(ask::Status),
    /// Print what a key holds, and what that is worth
    Get(ask::Get),
    /// Write a value
    Put(ask::Put),
    /// Delete what a key holds
    Del(ask::Del),
    /// Print the keys that hold something, a line each
    Keys(ask::Keys),
    /// Show how many keys each keyspace has, and how large they are
    Usage(usage::Usage),
    /// Show which nodes hold the data, or have others hold it while the store serves
    Layout(layout::Layout),
    /// Write all that the store holds to a file, while it serves
    Backup(backup::Backup),
    /// Write what a backup has to the store
    Restore(backup::Restore),
    /// Check that a backup is complete and undamaged; needs no cluster
    Verify(backup::Verify),
    #[command(flatten)]
    Manual(Manual),
}

fn main() -> ExitCode {
    let Arguments { command, logging } = cluster::cli::arguments();
    let begun = logging.begin(matches!(command, Command::Run(_))).map_err(anyhow::Error::from);
    quorum::capture_table_errors();
    let done = begun.and_then(|()| command.carry_out());
    let failed = |error| fail("quorum", &error, ask::exit(&error).into());
    done.map_or_else(failed, |()| ExitCode::SUCCESS)
}

impl Command {
    fn carry_out(self) -> anyhow::Result<()> {
        match self {
            Self::Run(run) => run.run(),
            Self::Dev(dev) => Ok(dev.run(Some("--redis"), hints)?),
            Self::Status(status) => status.run(),
            Self::Get(get) => get.run(),
            Self::Put(put) => put.run(),
            Self::Del(del) => del.run(),
            Self::Keys(keys) => keys.run(),
            Self::Usage(usage) => usage.run(),
            Self::Layout(layout) => layout.run(),
            Self::Backup(backup) => backup.run(),
            Self::Restore(restore) => restore.run(),
            Self::Verify(verify) => verify.run(),
            Self::Manual(manual) => Ok(print(manual.text(Arguments::command())?)?),
        }
    }
}

/// What to try in a cluster that was just started.
fn hints(Trial { program, whom, fronts }: &Trial) -> Vec<String> {
    let (first, last) = (fronts[0], fronts[fronts.len() - 1]);
    vec![
        format!("redis-cli -p {first} set sky blue"),
        format!("redis-cli -p {last} get sky"),
        // On one connection: the next one begins with the store's own.
        format!("printf 'consistency one\\nget sky\\n' | redis-cli -p {last}"),
        format!("{program} get {whom} --quorum 1 sky"),
        format!("{program} status {whom}"),
    ]
}
