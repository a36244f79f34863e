//! The subcommands that send requests to a running cluster.

use std::sync::Arc;

use anyhow::Context;
use cluster::cli::status::{self, NodeStatus};
use cluster::cli::{
    ClusterArgs, Exit, Named, NewMember, NextVoters, Unhealthy, node, print, say, table,
};
use cluster::net::RosterChange;
use cluster::{NodeId, Role};
use raft::protocol::{Kind, Raft};
use raft::{Call, CallError, Change, Client, Configuration, WitnessRefusal};

use crate::program::map::Map;

pub(crate) fn exit(error: &anyhow::Error) -> Exit {
    match error.downcast_ref() {
        Some(CallError::Unavailable { obstacles, .. }) => Exit::of_obstacles(obstacles),
        Some(CallError::Overloaded) => Exit::Unavailable,
        Some(CallError::Unknown { .. }) => Exit::Unknown,
        Some(CallError::TooLarge { .. }) => Exit::Usage,
        Some(_) => Exit::No,
        None => Exit::of(error.as_ref()),
    }
}

fn client(whom: &ClusterArgs) -> anyhow::Result<Client<Map>> {
    Ok(Client::over(whom.connect()?).with_timeout(whom.timeout))
}

#[derive(clap::Args)]
pub(crate) struct Status {
    #[command(flatten)]
    whom: ClusterArgs,
}

impl Status {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let remote = self.whom.connect()?;
        let client = Client::<Map>::over(remote.clone()).with_timeout(self.whom.timeout);
        let nodes = status::ask_each(&remote, self.whom.timeout, |id| client.status(id));
        let replies = nodes.iter().map(|it| it.reply.as_ref());
        let leads = |status: &raft::Status| status.role == Role::Leader;
        let code = |error: &CallError| exit(&error.clone().into());
        let health = Vec::from_iter(replies.clone().map(|it| it.map(leads).map_err(code)));
        let leaders = replies.flatten().filter(|it| leads(it));
        let members = leaders.max_by_key(|it| it.term).map(|it| it.configuration.nodes());
        let row = |NodeStatus { id, address, reply, .. }: &NodeStatus<raft::Status, CallError>| {
            let mut row: [String; 7] = Default::default();
            row[0] = id.to_string();
            row[1] = address.to_string();
            match reply {
                Ok(status) => {
                    row[2] = format!("{:?}", status.role).to_lowercase();
                    row[3] = status.term.to_string();
                    row[4] = status.commit.to_string();
                    row[5] = status.applied.to_string();
                    row[6] = format!("{:?}", status.recognition).to_lowercase();
                    // A removed node may not have received its removal.
                    if members.as_ref().is_some_and(|it| !it.contains(id)) {
                        "guest, spare".clone_into(&mut row[6]);
                    } else if status.configuration.contains(*id) && !status.configuration.votes(*id)
                    {
                        row[6].push_str(", learner");
                    }
                    if status.kind == Kind::Witness {
                        row[6].push_str(", witness");
                    }
                }
                Err(error) => row[2] = error.to_string(),
            }
            row
        };
        let rows = Vec::from_iter(nodes.iter().map(row));
        let unlisted = members.into_iter().flatten().find(|id| nodes.iter().all(|it| it.id != *id));
        let head = ["node", "address", "role", "term", "commit", "applied", "known as"];
        print(table(head, &rows))?;
        status::warn_of_problems(&nodes);
        if let Some(node) = unlisted {
            cluster::cli::complain!(
                "warning: the member {node} has no address: use `members add` or `members forget`"
            );
        }
        Unhealthy::check(&health).inspect_err(|it| it.suggest_recovery()).context("no node leads")
    }
}

#[derive(clap::Args)]
pub(crate) struct Transfer {
    #[command(flatten)]
    whom: ClusterArgs,
    /// The new leader; by default, the most up-to-date follower
    #[arg(long, value_name = "ID", value_parser = node)]
    to: Option<NodeId>,
}

impl Transfer {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let leader = client(&self.whom)?.transfer(self.to).wait().map_err(|error| match error {
            CallError::Unknown { .. } => anyhow::Error::new(error)
                .context("the new leader may be down or behind (see `status`)"),
            _ => error.into(),
        })?;
        say!("{leader} leads")?;
        Ok(())
    }
}

#[derive(clap::Args)]
pub(crate) struct Members {
    #[command(flatten)]
    whom: ClusterArgs,
    #[command(subcommand)]
    wish: Wish,
}

#[derive(clap::Subcommand)]
enum Wish {
    /// Make a spare or a learner a voter, after it has caught up. Give the address of a new machine
    Add {
        #[arg(value_name = "ID[=HOST:PORT]")]
        node: NewMember,
    },
    /// Add a node as a witness, which votes but stores no data, after it has caught up
    AddWitness {
        #[arg(value_name = "ID[=HOST:PORT]")]
        node: NewMember,
    },
    /// Add a node as a learner, which receives the log but does not vote
    AddLearner {
        #[arg(value_name = "ID[=HOST:PORT]")]
        node: NewMember,
    },
    /// Promote a learner to a voter
    Promote {
        #[arg(value_parser = node)]
        node: NodeId,
    },
    /// Demote a voter to a learner
    Demote {
        #[arg(value_parser = node)]
        node: NodeId,
    },
    /// Remove a node from the configuration, but keep it listed as a spare
    Remove {
        #[arg(value_parser = node)]
        node: NodeId,
    },
    /// Remove a node and its address, so that nodes and clients stop connecting to it
    Forget {
        #[arg(value_parser = node)]
        node: NodeId,
    },
    /// Change the address of a node
    Move {
        #[arg(value_name = "ID=HOST:PORT")]
        node: Named,
    },
    /// Replace a voter with another node
    Replace {
        #[arg(value_parser = node)]
        old: NodeId,
        #[arg(value_name = "NEW[=HOST:PORT]")]
        new: NewMember,
    },
    /// Let a voter that has lost its disk vote again with its new disk
    Renew {
        #[arg(value_parser = node)]
        node: NodeId,
    },
    /// Make exactly these nodes the voters
    Voters {
        #[arg(required = true, value_delimiter = ',', value_parser = node)]
        nodes: Vec<NodeId>,
    },
}

impl Members {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        match &self.wish {
            Wish::Add { node } => self.add(node, Change::AddVoter),
            Wish::AddWitness { node } => self.add(node, Change::AddWitness),
            Wish::AddLearner { node } => self.add(node, Change::AddLearner),
            Wish::Replace { old, new } => {
                // If `new` votes, the leader cannot tell a mistyped id from a completed replacement.
                self.whom.check_known::<Raft<Map>>(*old)?;
                self.add(new, |new| Change::Replace { old: *old, new })
            }
            Wish::Promote { node } => self.change(Change::Promote(*node)),
            Wish::Demote { node } => self.change(Change::Demote(*node)),
            Wish::Remove { node } => self.change(Change::Remove(*node)),
            Wish::Renew { node } => self.change(Change::Renew(*node)),
            Wish::Voters { nodes } => self.change(Change::Voters(nodes.iter().copied().collect())),
            Wish::Forget { node } => {
                self.whom.remove_member::<Raft<Map>, _>(*node, |node, is_listed| {
                    match self.commit(Change::Remove(node)) {
                        Err(error)
                            if !is_listed
                                && error.downcast_ref() == Some(&CallError::NoSuchMember) =>
                        {
                            Ok(())
                        }
                        Ok(configuration) if is_listed => Ok(say!("{configuration}")?),
                        removed => removed.map(drop),
                    }
                })
            }
            Wish::Move { node } => {
                let change = RosterChange::Move(node.id, node.address.clone());
                Ok(self.whom.change_roster::<Raft<Map>>(&change)?)
            }
        }
    }

    fn add(&self, node: &NewMember, change: impl Fn(NodeId) -> Change) -> anyhow::Result<()> {
        let is_relisted = node.relist::<Raft<Map>>(&self.whom)?;
        let is_new = is_relisted || node.address.is_some();
        let id = node.list::<Raft<Map>>(&self.whom)?;
        // The leader may not have received the address yet, or may still be connecting to the node.
        let is_transient = |error: &anyhow::Error| {
            is_new
                && matches!(
                    error.downcast_ref(),
                    Some(CallError::NoSuchMember | CallError::NotCaughtUp)
                )
        };
        self.whom
            .retry(|| self.change(change(id)), is_transient)
            .inspect_err(|_| node.report_unfinished(is_relisted))
    }

    /// Commits `change`, and renews the voters that it names if they run with a new disk.
    fn change(&self, change: Change) -> anyhow::Result<()> {
        let voters = match &change {
            Change::AddVoter(node)
            | Change::AddWitness(node)
            | Change::Promote(node)
            | Change::Replace { new: node, .. } => vec![*node],
            Change::Voters(nodes) => Vec::from_iter(nodes.iter().copied()),
            Change::AddLearner(_) | Change::Demote(_) | Change::Remove(_) | Change::Renew(_) => {
                Vec::new()
            }
        };
        let (mut configuration, client) = (self.commit(change)?, client(&self.whom)?);
        // A node may still be starting.
        let survey = || {
            let calls = Vec::from_iter(voters.iter().map(|&node| client.status(node)));
            let replies = Vec::from_iter(calls.into_iter().map(Call::wait));
            if replies.iter().all(Result::is_ok) { Ok(replies) } else { Err(replies) }
        };
        let (Ok(replies) | Err(replies)) = self.whom.retry(survey, |_| true);
        for (&node, reply) in voters.iter().zip(replies) {
            match reply {
                Ok(status) if configuration.votes_on(node, status.disk) => {}
                Ok(_) => configuration = self.commit(Change::Renew(node))?,
                Err(_) => cluster::cli::complain!(
                    "warning: {node} does not respond: if it has lost its disk, start it and use `members renew`"
                ),
            }
        }
        Ok(say!("{configuration}")?)
    }

    fn commit(&self, change: Change) -> anyhow::Result<Arc<Configuration>> {
        let left = match next_voters(&change) {
            Some(next) => self.whom.check_successors::<Raft<Map>>(&next, platform::now())?,
            None => self.whom.timeout,
        };
        client(&self.whom)?.with_timeout(left).change(change.clone()).wait().map_err(|error| {
            match explain(&change, &error) {
                Some(explanation) => anyhow::Error::new(error).context(explanation),
                None => error.into(),
            }
        })
    }
}

/// Returns the voters after `change`, if it may take a vote away.
fn next_voters(change: &Change) -> Option<NextVoters> {
    match *change {
        Change::Demote(node) | Change::Remove(node) => Some(NextVoters::Without(node)),
        Change::Replace { old, new } => Some(NextVoters::Replacing { old, new }),
        Change::Voters(ref nodes) => Some(NextVoters::Exactly(nodes.clone())),
        Change::AddLearner(_)
        | Change::AddVoter(_)
        | Change::AddWitness(_)
        | Change::Promote(_)
        | Change::Renew(_) => None,
    }
}

/// Names the node and the remedy for a refusal of `change`. The leader's errors contain neither.
fn explain(change: &Change, error: &CallError) -> Option<String> {
    use CallError::{NoSuchMember, NotCaughtUp, UnfitMember};
    Some(match (change, error) {
        (Change::Promote(node), NoSuchMember) => {
            format!("{node} is not a learner (use `members add`)")
        }
        (Change::AddLearner(node), UnfitMember) => {
            format!("{node} is a voter (use `members demote`)")
        }
        (Change::Replace { old, new }, UnfitMember) => {
            format!("{old} must be a voter other than {new}")
        }
        (
            Change::AddWitness(_) | Change::Replace { .. },
            CallError::Witness(WitnessRefusal::OtherKind { node }),
        ) => {
            format!(
                "{node} cannot take that role (a new witness must start with `--nodes`, not `--join`)"
            )
        }
        (Change::Renew(node), UnfitMember) => format!("{node} is not a voter (use `members add`)"),
        (
            Change::AddVoter(node)
            | Change::AddWitness(node)
            | Change::Promote(node)
            | Change::Renew(node)
            | Change::Replace { new: node, .. },
            NotCaughtUp,
        ) => format!("{node} and a majority of the voters must respond (see `status`)"),
        (_, NotCaughtUp) => {
            "start or remove the stopped voters, and renew the replaced ones first (see `status`)"
                .to_owned()
        }
        _ => return None,
    })
}
