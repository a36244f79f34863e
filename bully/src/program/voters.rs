//! The commands that show and change the voters.

use bully::protocol::{Reconfigurable, VoterReply, VoterRequest};
use cluster::call::Caller;
use cluster::cli::{ClusterArgs, Exit, MembersArgs, Unhealthy, print, say, table};

use crate::voters::{ChangeError, Voters, list};

fn connect(cluster: &ClusterArgs) -> anyhow::Result<Voters<Reconfigurable>> {
    let (remote, timeout) = (cluster.connect()?, cluster.timeout);
    let nodes = remote.nodes(timeout).into_iter().map(|(id, _)| id).collect();
    Ok(Voters { caller: Caller::over(remote), nodes, timeout })
}

/// Returns the failed call itself if it determines the exit code.
fn cause(error: ChangeError) -> anyhow::Error {
    match error {
        ChangeError::Call(error) => error.into(),
        ChangeError::Unsupported(_, error) if Exit::of_call(&error) == Exit::Refused => {
            error.into()
        }
        error => error.into(),
    }
}

pub(crate) fn members(arguments: &MembersArgs) -> anyhow::Result<()> {
    let run = |change, node, prints| {
        let voters = connect(&arguments.cluster)?.change(change, node).map_err(cause)?;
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
