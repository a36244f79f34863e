//! The commands that query or reconfigure a running cluster.

use std::sync::Arc;

use anyhow::Context;
use cluster::call::Caller;
use cluster::cli::status::{self, NodeStatus};
use cluster::cli::{
    ClusterArgs, Exit, MembersArgs, NewMember, NextVoters, Unhealthy, complain, node, print, say,
    table,
};
use cluster::{NodeId, Port};
use dlock::protocol::{Error, Request};
use dlock::reentrant::LockNode;

use crate::program::leader;

#[derive(clap::Args)]
pub(crate) struct Status {
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl Status {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let remote = self.cluster.connect::<LockNode>()?;
        let caller = Caller::over(Arc::clone(&remote) as Arc<dyn Port<LockNode>>);
        let anything = Request::IsLocked { resource: "status".into() };
        let ask = |id| caller.call(id, anything.clone(), self.cluster.timeout);
        let nodes = status::ask_each(&remote, self.cluster.timeout, ask);
        let (mut health, mut rows) = (Vec::new(), Vec::new());
        for node @ NodeStatus { id, address, reply, gauges, .. } in &nodes {
            health.push(reply.as_ref().map(Result::is_ok).map_err(Exit::of_call));
            let said = match reply {
                Ok(Ok(_)) => "leads".to_owned(),
                Ok(Err(Error::NotLeader { leader: Some(leader) })) => format!("follows {leader}"),
                Ok(Err(Error::NotLeader { leader: None })) => "knows no leader".to_owned(),
                Ok(Err(error)) => error.to_string(),
                Err(error) => error.to_string(),
            };
            if health.last() == Some(&Ok(true)) && gauges.as_deref().is_some_and(has_unlisted) {
                complain!(
                    "warning: a member has no address, see the log of {id}: use `members add` or `members forget`"
                );
            }
            let counts = node.gauge(LockNode::COUNTS);
            let counts = counts.map_or("", |counts| if counts == 1 { "yes" } else { "no" });
            rows.push([id.to_string(), address.to_string(), said, counts.to_owned()]);
        }
        print(table(["node", "address", "says", "counts"], &rows))?;
        status::warn_of_problems(&nodes);
        Unhealthy::check(&health).inspect_err(|it| it.suggest_recovery()).context("no node leads")
    }
}

/// The arguments of the commands that readmit or remove a voting member.
#[derive(clap::Args)]
pub(crate) struct Member {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// The id of the node
    #[arg(value_parser = node)]
    node: NodeId,
}

impl Member {
    pub(crate) fn readmit(&self) -> anyhow::Result<()> {
        let node = NewMember::from(self.node);
        let is_relisted = node.relist::<LockNode>(&self.cluster)?;
        self.admit(true).inspect_err(|_| node.report_unfinished(is_relisted))
    }

    /// `checks_id` is `false` if the node has just been listed, so that some servers may not know it yet.
    fn admit(&self, checks_id: bool) -> anyhow::Result<()> {
        let node = self.node;
        let remedy = format!("{node} and a majority of the voters must respond (see `status`)");
        self.change(&Request::Readmit { node }, checks_id, remedy)?;
        Ok(say!("{node} counts")?)
    }

    pub(crate) fn remove(&self) -> anyhow::Result<()> {
        let remedy = "another voter must remain; start or remove the stopped voters, and readmit the replaced ones first (see `status`)";
        self.change(&Request::Remove { node: self.node }, true, remedy.to_owned())?;
        Ok(say!("{} does not count any more", self.node)?)
    }

    /// Commits `request`. The leader has one error for all causes, so this identifies an unknown id, or adds `remedy`.
    fn change(&self, request: &Request, checks_id: bool, remedy: String) -> anyhow::Result<()> {
        let attempt = || {
            let result = self.commit(request.clone());
            if checks_id && result.as_ref().is_err_and(is_declined) {
                self.cluster.check_known::<LockNode>(self.node)?;
            }
            result
        };
        // The leader may not have received a new address yet, or another change may be in progress.
        let result = self.cluster.retry(attempt, is_declined);
        result.map_err(|error| if is_declined(&error) { error.context(remedy) } else { error })
    }

    fn commit(&self, request: Request) -> anyhow::Result<()> {
        let (caller, begun) = (self.cluster.caller::<LockNode>()?, platform::now());
        let leader = leader::find(&caller, self.cluster.timeout)?;
        let left = match request {
            Request::Remove { node } => {
                self.cluster.check_successors::<LockNode>(&NextVoters::Without(node), begun)?
            }
            _ => self.cluster.timeout.saturating_sub(platform::since(begun)),
        };
        caller.starting_at(leader).ask(request, left).wait()??;
        Ok(())
    }

    /// Like [`remove`](Self::remove), but succeeds if the leader does not know the node.
    fn remove_unlisted(&self) -> anyhow::Result<()> {
        let (remote, timeout) = (self.cluster.connect::<LockNode>()?, self.cluster.timeout);
        let caller = Caller::over(Arc::clone(&remote) as Arc<dyn Port<LockNode>>);
        let attempt = || {
            let leader = leader::find(&caller, timeout)?;
            let is_listed = |nodes: &[(NodeId, _)]| nodes.iter().any(|it| it.0 == self.node);
            match remote.nodes_of(leader, timeout).zip(remote.gauges(leader, timeout)) {
                Some((nodes, gauges)) if !is_listed(&nodes) && !has_unlisted(&gauges) => Ok(()),
                _ => self.commit(Request::Remove { node: self.node }),
            }
        };
        self.cluster.retry(attempt, is_declined)
    }
}

/// Returns `true` if a node's gauges show a member that is not on its roster.
fn has_unlisted(gauges: &[(String, u64)]) -> bool {
    gauges.iter().any(|(name, count)| name == cluster::UNLISTED_NODES && *count > 0)
}

fn is_declined(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Error::NotReadmitted | Error::NotRemoved))
}

/// Runs the `members` command.
pub(crate) fn members(args: &MembersArgs) -> anyhow::Result<()> {
    let member = |node| Member { cluster: args.cluster.clone(), node };
    args.execute::<LockNode, _>(
        |node| member(node).admit(false),
        |node, is_listed| match is_listed {
            true => member(node).remove(),
            false => member(node).remove_unlisted(),
        },
    )
}
