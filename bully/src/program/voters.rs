//! The commands that show and change the voters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use bully::{Reconfigurable, VoterReply, VoterRequest};
use cluster::call::{Call, CallError, Caller};
use cluster::cli::{ClusterArgs, Exit, MembersArgs, Unhealthy, print, say, table};
use cluster::net::{NetNode, Remote};
use cluster::{Extended, Members, NodeId};

/// The delay between the steps of a change.
const POLL: Duration = Duration::from_millis(50);

/// A client for the voter requests of nodes of type `N`.
pub(crate) struct Voters<N: NetNode> {
    pub(crate) remote: Arc<Remote<N>>,
    pub(crate) timeout: Duration,
}

impl<N, Q, P> Voters<N>
where
    N: NetNode<Request = Request<Q>, Response = Response<P>>,
    P: Send + 'static,
{
    /// Repeats `change`, which concerns `node`, until it is complete. Returns the new voters.
    pub(crate) fn change(
        &self,
        change: fn(NodeId) -> VoterRequest,
        node: NodeId,
    ) -> anyhow::Result<Vec<NodeId>> {
        self.check_support(node)?;
        let (caller, begun) = (Caller::<N>::over(self.remote.clone()), platform::now());
        loop {
            let response = caller.ask(change(node).into_request(), self.timeout).wait()?;
            match VoterReply::from_response(response) {
                Some(VoterReply::Voters { voters, .. }) => return Ok(voters),
                Some(VoterReply::InvalidCount) => {
                    bail!("a cluster needs between 1 and {} voters", Members::MAX)
                }
                _ if platform::since(begun) < self.timeout => platform::thread::sleep(POLL),
                Some(VoterReply::Unreachable(nodes)) => {
                    bail!(
                        "the voters are unchanged, because the leader cannot reach {}",
                        list(&nodes)
                    )
                }
                _ => return Err(Incomplete.into()),
            }
        }
    }

    /// Checks that the voters have changed before, or that all nodes except `changed` support a change.
    fn check_support(&self, changed: NodeId) -> anyhow::Result<()> {
        let mut verdict = Ok(());
        for (node, call) in self.views().into_iter().filter(|&(node, _)| node != changed) {
            match call.wait().map(VoterReply::from_response) {
                Ok(Some(VoterReply::Voters { is_initial: false, .. })) => return Ok(()),
                Ok(_) => {}
                Err(error) => {
                    let rule = "must be up and upgraded for the first change of the voters";
                    verdict = Err(match Exit::of_call(&error) {
                        Exit::Refused => error.into(),
                        _ => anyhow!("nothing was changed: {node} {rule} ({error})"),
                    });
                }
            }
        }
        verdict
    }

    /// Queries all listed nodes concurrently.
    fn views(&self) -> BTreeMap<NodeId, Call<Result<Response<P>, CallError>>> {
        let caller = Caller::<N>::over(self.remote.clone());
        let ask =
            |(node, _)| (node, caller.call(node, VoterRequest::Show.into_request(), self.timeout));
        self.remote.nodes(self.timeout).into_iter().map(ask).collect()
    }
}

/// The requests of a reconfigurable node whose inner node also serves `Q`.
pub(crate) type Request<Q> = Extended<bully::Request, Extended<Q, VoterRequest>>;
pub(crate) type Response<P> = Extended<bully::Response, Extended<P, VoterReply>>;

#[derive(Debug, thiserror::Error)]
#[error("the change is not complete: run the command again")]
pub(crate) struct Incomplete;

fn connect(cluster: &ClusterArgs) -> anyhow::Result<Voters<Reconfigurable>> {
    Ok(Voters { remote: cluster.connect()?, timeout: cluster.timeout })
}

pub(crate) fn members(arguments: &MembersArgs) -> anyhow::Result<()> {
    let run = |change, node, prints| {
        let voters = connect(&arguments.cluster)?.change(change, node)?;
        if prints {
            say!("the voters are {}", list(&voters))?;
        }
        Ok(())
    };
    let [add, remove] = [VoterRequest::Add, VoterRequest::Remove];
    arguments.execute::<Reconfigurable, _>(
        |node| run(add, node, true),
        |node, is_listed| run(remove, node, is_listed),
    )
}

pub(crate) fn show(cluster: &ClusterArgs) -> anyhow::Result<()> {
    let (mut health, mut rows) = (Vec::new(), Vec::new());
    for (node, call) in connect(cluster)?.views() {
        let reply = call.wait().map(VoterReply::from_response);
        health.push(reply.as_ref().map(|_| true).map_err(Exit::of_call));
        let view = match reply {
            Ok(Some(VoterReply::Voters { voters, .. })) if !voters.is_empty() => list(&voters),
            Ok(_) => "not known yet".to_owned(),
            Err(error) => error.to_string(),
        };
        rows.push([node.to_string(), view]);
    }
    print(table(["node", "voters"], &rows))?;
    Ok(Unhealthy::check(&health)?)
}

pub(crate) fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
