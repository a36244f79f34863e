//! The `bully` program: leader election with one process per node. `bully dev` starts a local cluster for experiments,
//! `bully run` starts a single node for deployment, and the other commands are clients of a running cluster.

mod voters;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use bully::protocol::{Bully, Elector, Reconfigurable, ReconfigurableConfig};
use bully::{Belief, Config, Election, ElectionError, Leader};
use clap::{CommandFactory, Parser};
use cluster::call::{CallError, Caller};
use cluster::cli::status::{self, NodeStatus};
use cluster::cli::{
    ClusterArgs, Dev, EXIT_CODES, Exit, Logging, Manual, MembersArgs, Running, Serving, Trial,
    Unhealthy, fail, node, print, say, span, table,
};
use cluster::net::{NetNode, Server};
use cluster::{InvalidConfig, Members, NodeId};

use crate::voters::{ChangeError, Request, Response, Voters, list};

/// Leader election: the live node with the highest id that can reach a majority becomes the leader.
#[derive(Parser)]
#[command(name = "bully", version, propagate_version = true, after_long_help = EXIT_CODES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    logging: Logging,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Run one node of a cluster until SIGTERM, SIGHUP or Ctrl-C; a leader resigns before it exits
    Run(Box<Run>),
    /// Run a local cluster for experiments in this terminal, with one process per node
    Dev(Dev),
    /// Show each node's view of the leader; fails if there is no leader
    Status(ClusterArgs),
    /// Print the current leader and its epoch, as confirmed by the leader itself
    Leader(ClusterArgs),
    /// Print the leader whenever it changes, until interrupted
    ///
    /// If no leader is found within --timeout, this is printed too, with the connection error of each unreachable node.
    Watch(Watch),
    /// Make the leader step down and stay out of elections for a while
    Resign(Resign),
    /// Add, move or remove a node while the cluster runs
    Members(MembersArgs),
    /// Show each node's view of the voters
    Voters(ClusterArgs),
    #[command(flatten)]
    Manual(Manual),
}

#[derive(clap::Args)]
struct Run {
    #[command(flatten)]
    serving: Serving,
    /// Time without a heartbeat after which the leader is considered failed. Must be the same on all nodes
    #[arg(long, value_name = "SPAN", default_value = "300ms", value_parser = span)]
    timeout: Duration,
    /// Interval between the leader's heartbeats. Should be the same on all nodes
    #[arg(long, value_name = "SPAN", default_value = "50ms", value_parser = span)]
    heartbeat: Duration,
    /// The nodes' priorities, such as 1=10,2=5. The highest priority leads, ids break ties, and the default is 0. Should
    /// be the same on all nodes
    #[arg(long, value_name = "ID=PRIORITY,...", value_parser = priorities)]
    priorities: Option<BTreeMap<NodeId, u32>>,
    /// Keep a healthy leader when a higher node returns
    #[arg(long)]
    no_preemption: bool,
    /// Lead only on behalf of an application that campaigns through this node with `bully::Candidate`
    #[arg(long)]
    candidates: bool,
}

#[derive(clap::Args)]
struct Watch {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Polling interval
    #[arg(long, value_name = "SPAN", default_value = "250ms", value_parser = span)]
    every: Duration,
}

#[derive(clap::Args)]
struct Resign {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// The id of the current leader
    #[arg(value_parser = node)]
    node: NodeId,
}

/// Runs the command in the arguments of the process.
pub fn main() -> ExitCode {
    let Arguments { command, logging } = cluster::cli::arguments();
    let begun = logging.begin(matches!(command, Command::Run(_))).map_err(anyhow::Error::from);
    let done = begun.and_then(|()| command.carry_out());
    done.map_or_else(|error| fail("bully", &error, exit(&error).into()), |()| ExitCode::SUCCESS)
}

fn exit(error: &anyhow::Error) -> Exit {
    match error.downcast_ref() {
        Some(ElectionError::Refused(_)) => Exit::No,
        // The nodes that replied know no leader.
        Some(ElectionError::NoAnswer(CallError::Unavailable { obstacles, .. }))
            if obstacles.lack_leader() =>
        {
            Exit::No
        }
        Some(ElectionError::NoAnswer(error)) => Exit::of_call(error),
        Some(ElectionError::Mismatch) => Exit::Unknown,
        None if matches!(error.downcast_ref(), Some(ChangeError::Incomplete)) => Exit::Unknown,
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
            Self::Members(arguments) => voters::members(&arguments),
            Self::Voters(cluster) => voters::show(&cluster),
            Self::Manual(manual) => Ok(print(manual.text(Arguments::command())?)?),
        }
    }
}

impl Run {
    fn run(&self) -> anyhow::Result<()> {
        // Scale the other durations with the timeout, in the same proportions as the defaults.
        let config = Config::default()
            .with_timeout(self.timeout)
            .with_heartbeat(self.heartbeat)
            .with_answer_wait(self.timeout / 4)
            .with_settle(self.timeout)
            .with_priorities(self.priorities.clone().unwrap_or_default())
            .with_preemption(!self.no_preemption)
            .with_fast_handover(true);
        // The server drops the initial voters if the node is new to the cluster.
        let config = match self.serving.listed() {
            listed if listed.is_empty() => ReconfigurableConfig::joining(config),
            listed => ReconfigurableConfig::new(config, Members::new(listed)?),
        };
        if self.candidates {
            self.serve(self.serving.start::<Reconfigurable<Elector>>(config)?)
        } else {
            self.serve(self.serving.start::<Reconfigurable<Bully>>(config)?)
        }
    }

    fn serve<N, Q, P>(&self, running: Running<N>) -> anyhow::Result<()>
    where
        N: NetNode<Request = Request<Q>, Response = Response<P>>,
        Q: Send + 'static,
        P: Send + 'static,
    {
        if self.serving.founders().is_none() {
            let (port, id) = (running.server().port()?, self.serving.id());
            running.server().complete_join(move || Voters::promote(port.clone(), id))?;
        }
        Ok(running.until_told(Server::hand_over)?)
    }
}

/// Parses a list such as `1=10,2=5`.
fn priorities(text: &str) -> Result<BTreeMap<NodeId, u32>, String> {
    let mut priorities = BTreeMap::new();
    for entry in text.split(',').map(str::trim) {
        let invalid =
            || format!("{entry:?} is not ID=PRIORITY with a priority from 0 to {}", u32::MAX);
        let (id, priority) = entry.split_once('=').ok_or_else(invalid)?;
        let id = node(id)?;
        if priorities.insert(id, priority.parse().map_err(|_| invalid())?).is_some() {
            return Err(format!("{id} is listed twice"));
        }
    }
    Ok(priorities)
}

fn election(cluster: &ClusterArgs) -> anyhow::Result<Election> {
    Ok(Election::new(cluster.caller()?, cluster.timeout))
}

fn status(cluster: &ClusterArgs) -> anyhow::Result<()> {
    let remote = cluster.connect::<Bully>()?;
    let election = Election::new(Caller::over(remote.clone()), cluster.timeout);
    let nodes = status::ask_each(&remote, cluster.timeout, |id| election.belief(id));
    let (mut health, mut rows) = (Vec::new(), Vec::new());
    for NodeStatus { id, address, reply, .. } in &nodes {
        let leads = reply.as_ref().map(|belief| belief.leader == Some(*id));
        health.push(leads.map_err(|error| exit(&error.clone().into())));
        let [says, epoch] = match reply {
            Ok(Belief { leader, epoch }) => [believes(*id, *leader), epoch.get().to_string()],
            Err(error) => [error.to_string(), String::new()],
        };
        rows.push([id.to_string(), address.to_string(), says, epoch]);
    }
    print(table(["node", "address", "says", "epoch"], &rows))?;
    status::warn_of_problems(&nodes);
    anyhow::ensure!(
        health.iter().filter(|it| **it == Ok(true)).count() < 2,
        "several nodes lead: unless the leader has just changed, compare their options and `voters`"
    );
    Unhealthy::check(&health).context("no node leads")
}

fn leader(cluster: &ClusterArgs) -> anyhow::Result<()> {
    let leader = election(cluster)?.leader().wait().context("cannot find the leader")?;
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
            platform::thread::sleep(self.every);
        }
    }
}

impl Resign {
    fn run(&self) -> anyhow::Result<()> {
        let (remote, timeout) = (self.cluster.connect::<Bully>()?, self.cluster.timeout);
        let nodes = Vec::from_iter(remote.nodes(timeout).into_iter().map(|(id, _)| id));
        if !nodes.contains(&self.node) {
            let expected = format!("one of {}", list(&nodes));
            return Err(InvalidConfig::new("node", self.node, expected).into());
        }
        Election::new(Caller::over(remote), timeout).resign(self.node).wait()?;
        say!("{} leads no more", self.node)?;
        Ok(())
    }
}

/// Returns the line that `watch` prints: the confirmed leader, or the reason why no leader was found in time.
fn acting(election: &Election) -> anyhow::Result<String> {
    let why = match election.leader().wait() {
        Ok(leader) => return Ok(told(leader)),
        // Omit the elapsed time, which would make the line differ on every poll.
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

/// Returns example commands to try on a newly started cluster.
fn hints(Trial { program, whom: cluster, fronts }: &Trial) -> Vec<String> {
    vec![
        format!("{program} watch {cluster}"),
        // The node with the highest id is the leader.
        format!("{program} resign {cluster} {}", fronts.len()),
        format!("{program} status {cluster}"),
    ]
}
