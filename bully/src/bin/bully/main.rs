//! Leader election, each node a process of its own: `bully dev` starts a whole cluster to try out, `bully
//! run` one node to deploy, and the other commands ask a cluster who leads.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use bully::{Belief, Bully, Config, Election, ElectionError, Leader, hand_over};
use clap::{CommandFactory, Parser};
use cluster::NodeId;
use cluster::call::CallError;
use cluster::cli::{
    ClusterArgs, Dev, EXIT_CODES, Exit, Logging, Manual, Serving, Trial, Unhealthy, fail, node,
    print, say, span, table,
};

/// Leader election: the highest live node that a majority hears leads.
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
    /// Run one node of a cluster, until SIGTERM or Ctrl-C; it resigns first if it leads
    Run(Run),
    /// Run a whole cluster in this terminal, a process a node, to try it out
    Dev(Dev),
    /// Show what each node believes; fails unless one leads
    Status(ClusterArgs),
    /// Print who leads, and its epoch, as the leader itself says
    Leader(ClusterArgs),
    /// Print who leads whenever that changes, until it is ended
    ///
    /// If it has reached none that leads for as long as --timeout, it prints that, and which nodes it cannot reach, and
    /// why.
    Watch(Watch),
    /// Let a node that leads leave it to others for a while
    Resign(Resign),
    #[command(flatten)]
    Manual(Manual),
}

#[derive(clap::Args)]
struct Run {
    #[command(flatten)]
    serving: Serving,
    /// How long a leader may be silent. The same for all nodes
    #[arg(long, value_name = "SPAN", default_value = "300ms", value_parser = span)]
    timeout: Duration,
    /// How often it is heard of. The same for all nodes
    #[arg(long, value_name = "SPAN", default_value = "50ms", value_parser = span)]
    heartbeat: Duration,
}

#[derive(clap::Args)]
struct Watch {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// How often to ask
    #[arg(long, value_name = "SPAN", default_value = "250ms", value_parser = span)]
    every: Duration,
}

#[derive(clap::Args)]
struct Resign {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Which node
    #[arg(value_parser = node)]
    node: NodeId,
}

fn main() -> ExitCode {
    let Arguments { command, logging } = cluster::cli::arguments();
    let begun = logging.begin(matches!(command, Command::Run(_))).map_err(anyhow::Error::from);
    let done = begun.and_then(|()| command.carry_out());
    done.map_or_else(|error| fail("bully", &error, exit(&error).into()), |()| ExitCode::SUCCESS)
}

fn exit(error: &anyhow::Error) -> Exit {
    match error.downcast_ref() {
        Some(ElectionError::Refused(_)) => Exit::No,
        // All that were asked who leads have said that they know no leader.
        Some(ElectionError::NoAnswer(CallError::Unavailable { obstacles, .. }))
            if obstacles.lack_leader() =>
        {
            Exit::No
        }
        Some(ElectionError::NoAnswer(error)) => Exit::of_call(error),
        Some(ElectionError::Mismatch) => Exit::Unknown,
        None => Exit::of(error.as_ref()),
    }
}

impl Command {
    fn carry_out(self) -> anyhow::Result<()> {
        match self {
            Self::Run(run) => run.run(),
            Self::Dev(dev) => Ok(dev.run(None, hints)?),
            Self::Status(cluster) => status(&cluster),
            Self::Leader(cluster) => leader(&cluster),
            Self::Watch(watch) => watch.run(),
            Self::Resign(resign) => resign.run(),
            Self::Manual(manual) => Ok(print(manual.text(Arguments::command())?)?),
        }
    }
}

impl Run {
    fn run(&self) -> anyhow::Result<()> {
        // The other spans keep the proportions that they have among the defaults.
        let config = Config::default()
            .with_timeout(self.timeout)
            .with_heartbeat(self.heartbeat)
            .with_answer_wait(self.timeout / 4)
            .with_settle(self.timeout);
        Ok(self.serving.start::<Bully>(config)?.until_told(hand_over)?)
    }
}

fn election(cluster: &ClusterArgs) -> anyhow::Result<Election> {
    Ok(Election::new(cluster.caller()?, cluster.timeout))
}

fn status(cluster: &ClusterArgs) -> anyhow::Result<()> {
    let election = election(cluster)?;
    // All at once: a node that is silent holds up no other's answer.
    let asked: Vec<_> =
        cluster.peers.nodes().map(|(id, at)| (id, at, election.belief(id))).collect();
    let (mut health, mut rows) = (Vec::new(), Vec::new());
    for (id, at, call) in asked {
        let belief = call.wait().map_err(anyhow::Error::from);
        let leads = belief.as_ref().map(|belief| belief.leader == Some(id));
        health.push(leads.map_err(exit));
        let [says, epoch] = match belief {
            Ok(Belief { leader, epoch }) => [believes(id, leader), epoch.get().to_string()],
            Err(error) => [error.to_string(), String::new()],
        };
        rows.push([id.to_string(), at.to_string(), says, epoch]);
    }
    print(table(["node", "address", "says", "epoch"], &rows))?;
    Unhealthy::check(&health).context("no node leads")
}

fn leader(cluster: &ClusterArgs) -> anyhow::Result<()> {
    let leader = election(cluster)?.leader().wait().context("no node leads")?;
    say!("{}", told(leader))?;
    Ok(())
}

impl Watch {
    fn run(&self) -> anyhow::Result<()> {
        let election = election(&self.cluster)?;
        let mut known = String::new();
        loop {
            let now = acting(&election)?;
            if known != now {
                say!("{now}")?;
                known = now;
            }
            std::thread::sleep(self.every);
        }
    }
}

impl Resign {
    fn run(&self) -> anyhow::Result<()> {
        self.cluster.peers.check_member(self.node)?;
        election(&self.cluster)?.resign(self.node).wait()?;
        say!("{} leads no more", self.node)?;
        Ok(())
    }
}

/// The leader, as it says itself; or, if no node has claimed to lead by the timeout, the reason.
fn acting(election: &Election) -> anyhow::Result<String> {
    let why = match election.leader().wait() {
        Ok(leader) => return Ok(told(leader)),
        // Without how long it took, which is another time each time.
        Err(ElectionError::NoAnswer(
            CallError::Unavailable { obstacles, .. } | CallError::Unknown { obstacles, .. },
        )) => obstacles.to_string(),
        Err(error @ (ElectionError::Refused(_) | ElectionError::NoAnswer(_))) => {
            format!("; {error}")
        }
        Err(error @ ElectionError::Mismatch) => return Err(error.into()),
    };
    Ok(format!("no node that leads was reached{why}"))
}

fn told(Leader { node, epoch }: Leader) -> String {
    format!("{node} leads, epoch {}", epoch.get())
}

fn believes(id: NodeId, leader: Option<NodeId>) -> String {
    match leader {
        Some(leader) if leader == id => "leads".to_owned(),
        Some(leader) => format!("follows {leader}"),
        None => "knows no leader".to_owned(),
    }
}

/// What to try in a cluster that was just started.
fn hints(Trial { program, whom: cluster, fronts }: &Trial) -> Vec<String> {
    vec![
        format!("{program} watch {cluster}"),
        // The highest: it leads.
        format!("{program} resign {cluster} {}", fronts.len()),
        format!("{program} status {cluster}"),
    ]
}
