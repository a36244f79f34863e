//! A lock service, each node a process of its own: `dlock dev` starts a whole cluster to try out,
//! `dlock run` one node to deploy, `dlock lock` runs a command while a lock is held.

mod ask;
mod command;
mod job;
mod leader;
mod lock;
mod recover;
mod signals;
mod tree;
mod watchdog;

use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory, Parser};
use cluster::TooLong;
use cluster::cli::{
    Dev, EXIT_CODES, Exit, Logging, Manual, RecoverArgs, Serving, Trial, fail, print, span,
};
use dlock::{Config, Error, LockError, LockNode, hand_over};

/// What `dlock` ends with where other programs do with 1, which may be the command's own: a temporary failure
/// (`sysexits.h`).
const FAILED: u8 = 75;

/// Locks with fencing tokens, kept by a cluster.
#[derive(Parser)]
#[command(version, propagate_version = true, after_long_help = exit_codes())]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    logging: Logging,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Run one node of a cluster, until SIGTERM or Ctrl-C; it hands over first if it leads
    Run(Run),
    /// Run a whole cluster in this terminal, a process a node, to try it out
    Dev(Dev),
    /// Show how each node is; fails unless one leads
    Status(ask::Status),
    /// Show all locks that are held
    Locks(ask::Locks),
    /// Count a node that is new, or has come back on another disk than it had, or on an empty one
    Readmit(ask::Member),
    /// Count a node no more, so that it may be stopped for good
    Remove(ask::Member),
    /// Go on with the nodes that are left when a majority is lost for good: by hand, offline
    Recover(RecoverArgs),
    /// Run a command while a lock is held, and end as it does
    Lock(lock::Lock),
    /// End the command of a `dlock lock` that cannot do so itself
    #[command(hide = true)]
    Watchdog { job: Option<String> },
    /// Wait for a `dlock lock`, and then become its command
    #[command(hide = true)]
    Start(command::Start),
    #[command(flatten)]
    Manual(Manual),
}

#[derive(clap::Args)]
struct Run {
    #[command(flatten)]
    serving: Serving,
    /// How long a follower hears nothing before it stands for election; up to twice that, by chance. The
    /// same for all nodes
    #[arg(long, value_name = "SPAN", default_value = "150ms", value_parser = span)]
    election_timeout: Duration,
    /// How long a lease lasts that was asked for without saying so. The same for all nodes
    #[arg(long, value_name = "SPAN", default_value = "30s", value_parser = span)]
    ttl_default: Duration,
}

impl Run {
    fn run(&self) -> anyhow::Result<()> {
        let timeout = self.election_timeout;
        let config = Config::default()
            .with_election_timeout(timeout..=timeout.saturating_mul(2))
            .with_heartbeat(timeout / 5)
            .with_ttl_default(self.ttl_default);
        let settings = cluster::Settings::new()
            .with("election-timeout", format_args!("{timeout:?}"))
            .with("ttl-default", format_args!("{:?}", self.ttl_default));
        Ok(self.serving.start_with::<LockNode>(config, settings)?.until_told(hand_over)?)
    }
}

fn main() -> ExitCode {
    let Arguments { command, logging } = cluster::cli::arguments();
    let begun = logging.begin(matches!(command, Command::Run(_))).map_err(anyhow::Error::from);
    let done = begun.and_then(|()| command.carry_out());
    done.unwrap_or_else(|error| {
        let exit = exit(&error);
        fail("dlock", error, if exit == Exit::No { FAILED } else { exit.into() })
    })
}

fn exit(error: &anyhow::Error) -> Exit {
    let refused = match error.downcast_ref::<LockError>() {
        Some(LockError::Refused(error)) => Some(error),
        Some(LockError::Unavailable { obstacles, .. }) => return Exit::of_obstacles(obstacles),
        Some(LockError::Unknown { .. } | LockError::Mismatch) => return Exit::Unknown,
        Some(LockError::TooLong(TooLong::Request { .. })) => return Exit::Usage,
        Some(LockError::TooLong(TooLong::Answer { .. })) => return Exit::No,
        None => error.downcast_ref::<Error>(),
    };
    match refused {
        Some(Error::InvalidTtl { .. } | Error::TooLarge { .. }) => Exit::Usage,
        Some(Error::Unknown) => Exit::Unknown,
        Some(_) => Exit::No,
        None => Exit::of(error.as_ref()),
    }
}

fn exit_codes() -> String {
    format!(
        "{EXIT_CODES}\n\
        \x20  75  instead of 1, which may be the command's: another has the lock, for one\n\
        \x20  76  the lock was lost while the command ran\n\
        \x20 126  the command cannot be started; 127: there is none; 128 and more: a signal ended it"
    )
}

impl Command {
    fn carry_out(self) -> anyhow::Result<ExitCode> {
        match self {
            Self::Run(run) => run.run()?,
            Self::Dev(dev) => dev.run(None, hints)?,
            Self::Status(status) => status.run()?,
            Self::Locks(locks) => locks.run()?,
            Self::Readmit(readmit) => readmit.readmit()?,
            Self::Remove(remove) => remove.remove()?,
            Self::Recover(left) => recover::run(&left)?,
            Self::Lock(lock) => return lock.run(),
            Self::Manual(manual) => print(manual.text(Arguments::command())?)?,
            Self::Watchdog { job } => watchdog::run(job.as_deref())?,
            Self::Start(start) => return start.run(),
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// What to try in a cluster that was just started.
fn hints(Trial { program, whom: cluster, .. }: &Trial) -> Vec<String> {
    vec![
        format!("{program} lock {cluster} sky -- sh -c 'echo token $DLOCK_TOKEN; sleep 10'"),
        format!("{program} locks {cluster}"),
        format!("{program} status {cluster}"),
    ]
}
