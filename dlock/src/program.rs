//! The `dlock` program: a lock service with one process per node. `dlock dev` starts a local cluster for experiments,
//! `dlock run` starts a single node for deployment, and `dlock lock` runs a command while holding a lock.

mod backup;
mod client_commands;
mod command;
mod doctor;
mod hold;
mod inspect;
mod job;
mod leader;
mod lock;
mod recover;
mod signals;
mod target;
mod tree;
mod watchdog;

use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory, Parser, Subcommand};
use cluster::TooLong;
use cluster::call::Caller;
use cluster::cli::{
    Dev, EXIT_CODES, Exit, Logging, Manual, MembersArgs, RecoverArgs, Serving, Trial, fail, print,
    span,
};
use dlock::client::ErrorKind;
use dlock::protocol::{Error, Request};
use dlock::reentrant::LockError;
use dlock::{Config, ServiceNode};

/// The generic failure code, `EX_TEMPFAIL` from `sysexits.h`. It replaces 1, which the user's command may also return.
const FAILED: u8 = 75;
/// The timeout for one attempt of a joining node to become a voter.
const READMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which followers beyond the majority receive entries. It spans several syncs of a local disk.
const SPARE_INTERVAL: Duration = Duration::from_millis(5);

/// Locks and leader election with fencing tokens.
#[derive(Parser)]
#[command(name = "dlock", version, propagate_version = true, after_long_help = exit_codes())]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    logging: Logging,
}

#[derive(Subcommand)]
enum Command {
    /// Run one node of a cluster until SIGTERM, SIGHUP or Ctrl-C; a leader transfers its leadership before it exits
    Run(Run),
    /// Run a local cluster for experiments in this terminal, with one process per node
    Dev(Dev),
    /// Show the state of each node; fails if there is no leader
    Status(client_commands::Status),
    /// List all held locks
    Locks(target::Target),
    /// Show the holders, waiters and history of a lock
    Inspect(inspect::OneLock),
    /// Take a lock away from its holders, which may still be running
    ForceRelease(inspect::OneLock),
    /// Check the permissions, durability, eviction, pooling and TLS of a backend, without taking a lock
    Doctor(target::Target),
    /// Add, move or remove machines while the cluster runs
    Members(MembersArgs),
    /// Make a node a voter, if it is new or its disk was replaced or wiped
    Readmit(client_commands::Member),
    /// Remove a node from the voters, but keep it listed as a spare. To retire a machine, use `members forget`
    Remove(client_commands::Member),
    /// Rebuild the cluster offline from the surviving nodes after a majority is permanently lost
    Recover(RecoverArgs),
    #[command(flatten)]
    Backup(backup::Command),
    /// Run a command while holding a lock, and exit with the command's exit code
    Lock(lock::Lock),
    /// Wait to become the leader, and then run a command. If the leadership is lost, kill the command and exit with 76
    Elect(lock::Exec),
    #[command(flatten)]
    Manual(Manual),
}

/// The internal commands. Each job starts both, so they avoid the cost of the full parser.
#[derive(Parser)]
enum Internal {
    /// Kill the job of a `dlock lock` process that has died or is stopped
    Watchdog { job: Option<String> },
    /// Wait for the start signal from `dlock lock`, and then execute its command
    Start(command::Start),
}

#[derive(clap::Args)]
struct Run {
    #[command(flatten)]
    serving: Serving,
    /// Time without a heartbeat after which a follower starts an election, randomized up to twice this value. Must be
    /// the same on all nodes
    #[arg(long, value_name = "SPAN", default_value = "150ms", value_parser = span)]
    election_timeout: Duration,
    /// Lease duration for requests that specify no TTL. Must be the same on all nodes
    #[arg(long, value_name = "SPAN", default_value = "30s", value_parser = span)]
    ttl_default: Duration,
}

impl Run {
    fn run(&self) -> anyhow::Result<()> {
        let timeout = self.election_timeout;
        let config = Config::default()
            .with_election_timeout(timeout..=timeout.saturating_mul(2))
            .with_heartbeat(timeout / 5)
            .with_spare_interval(SPARE_INTERVAL.min(timeout / 10))
            .with_ttl_default(self.ttl_default);
        let settings = cluster::Settings::new()
            .with("election-timeout", format_args!("{timeout:?}"))
            .with("ttl-default", format_args!("{:?}", self.ttl_default));
        let running = self.serving.start_with::<ServiceNode>(config, settings)?;
        if self.serving.founders().is_none() {
            let (caller, node) = (Caller::over(running.server().port()?), self.serving.id());
            running.server().complete_join(move || {
                let response =
                    caller.ask(Request::Readmit { node }.into(), READMIT_TIMEOUT).wait()?;
                anyhow::Ok(response.into_released().map_err(|_| LockError::Mismatch)??)
            })?;
        }
        Ok(running.until_told(cluster::net::Server::<ServiceNode>::hand_over)?)
    }
}

/// Runs the command in the arguments of the process.
pub fn main() -> ExitCode {
    run().unwrap_or_else(|error| {
        let exit = exit(&error);
        fail("dlock", error, if exit == Exit::No { FAILED } else { exit.into() })
    })
}

fn run() -> anyhow::Result<ExitCode> {
    let words = platform::process::arguments();
    if words.get(1).and_then(|it| it.to_str()).is_some_and(Internal::has_subcommand) {
        return match Internal::parse_from(words) {
            Internal::Watchdog { job } => watchdog::run(job.as_deref()).map(|()| ExitCode::SUCCESS),
            Internal::Start(start) => start.run(),
        };
    }
    let Arguments { command, logging } = cluster::cli::arguments();
    logging.begin(matches!(command, Command::Run(_)))?;
    command.carry_out()
}

fn exit(error: &anyhow::Error) -> Exit {
    if let Some(error) = error.downcast_ref::<dlock::client::Error>() {
        return match error.kind() {
            ErrorKind::Invalid | ErrorKind::Unsupported => Exit::Usage,
            // A cron job may ignore the code for a busy lock, so a broken backend must not use that code.
            ErrorKind::Unavailable | ErrorKind::Engine => Exit::Unavailable,
            ErrorKind::Denied => Exit::Refused,
            _ => Exit::No,
        };
    }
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
        \x20  75  replaces 1, which the command may return; for example, the lock is held\n\
        \x20  76  the lock was lost while the command ran\n\
        \x20 126  the command cannot be executed; 127: not found; 128+N: killed by signal N"
    )
}

impl Command {
    fn carry_out(self) -> anyhow::Result<ExitCode> {
        match self {
            Self::Run(run) => run.run()?,
            Self::Dev(dev) => dev.run(None, hints)?,
            Self::Status(status) => status.run()?,
            Self::Locks(target) => inspect::list(&target)?,
            Self::Inspect(lock) => lock.inspect()?,
            Self::ForceRelease(lock) => lock.force_release()?,
            Self::Doctor(target) => doctor::run(&target)?,
            Self::Members(args) => client_commands::members(&args)?,
            Self::Readmit(readmit) => readmit.readmit()?,
            Self::Remove(remove) => remove.remove()?,
            Self::Backup(command) => command.run()?,
            Self::Recover(left) => recover::run(&left)?,
            Self::Lock(lock) => return lock.run(),
            Self::Elect(exec) => return lock::Lock::election(exec).run(),
            Self::Manual(manual) => print(manual.text(Arguments::command())?)?,
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Returns example commands to try on a newly started cluster.
fn hints(Trial { program, whom: cluster, .. }: &Trial) -> Vec<String> {
    // The options end with the node list, and a URL names the development cluster by default.
    let url = format!("--url dlock://{}", cluster.rsplit(' ').next().unwrap_or_default());
    vec![
        format!(
            "{program} lock --end-when-lost {url} sky -- sh -c 'echo token $DLOCK_TOKEN; sleep 10'"
        ),
        format!("{program} locks {url}"),
        format!("{program} status {cluster}"),
    ]
}
