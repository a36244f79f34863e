//! The `members` command, which changes the nodes that a layout can use.

use std::time::Duration;

use anyhow::Context;
use cluster::NodeId;
use cluster::call::Caller;
use cluster::cli::{ClusterArgs, MemberCommand, MembersArgs, complain};
use quorum::admin::LayoutStatus;
use quorum::{Replica, Status, Store};

use crate::program::{client_commands, layout};

/// The time that a leaving node has for reporting its hints.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn run(args: &MembersArgs) -> anyhow::Result<()> {
    let cluster = &args.cluster;
    let add = |node: NodeId| {
        let has_address =
            matches!(&args.command, MemberCommand::Add { node } if node.address.is_some());
        let is_listed =
            has_address || client_commands::store_of_all_nodes(cluster)?.members().contains(&node);
        anyhow::ensure!(is_listed, "{node} needs an address, as in {}=HOST:PORT", node.get());
        complain!("run `quorum layout` to move data to {node}");
        Ok(())
    };
    args.execute::<Replica, _>(add, |node, _| {
        check_unused(cluster, node)?;
        await_hints(cluster, node)
    })
}

/// Waits until `node` has delivered its hints, which may be the only copies of writes at the level `one`.
///
/// A node that is down or unlisted never delivers them. Neither does one that suspects a peer for the whole timeout.
fn await_hints(cluster: &ClusterArgs, node: NodeId) -> anyhow::Result<()> {
    let remote = cluster.connect()?;
    remote.nodes(cluster.timeout);
    let store = Store::new(Caller::over(remote), STATUS_TIMEOUT.min(cluster.timeout));
    let check = || store.status(node).wait().ok().filter(|it| it.hints > 0).map_or(Ok(()), Err);
    match cluster.retry(check, |_| true) {
        Err(Status { hints, live, .. }) if live.iter().all(|&(_, is_live)| is_live) => {
            anyhow::bail!(
                "{node} is still delivering {hints} hints: run the command again, or with a longer `--timeout`; nothing was done"
            )
        }
        _ => Ok(()),
    }
}

/// Checks that no layout gives data to `node`.
fn check_unused(cluster: &ClusterArgs, node: NodeId) -> anyhow::Result<()> {
    let layouts = layouts_of_majority(cluster, node)?;
    let number = layouts.iter().map(|layout| layout.number).max();
    for layout in layouts.iter().filter(|layout| Some(layout.number) == number) {
        anyhow::ensure!(
            !layout.is_changing,
            "a layout change is in progress: wait for it, or run `quorum layout --abort`; nothing was done"
        );
        anyhow::ensure!(
            !layout.nodes.iter().any(|holder| holder.node == node && holder.holds > 0.0),
            "{node} holds data: run `quorum layout` without it first; nothing was done"
        );
    }
    Ok(())
}

/// Returns the layouts of at least a majority of the nodes other than `except`. A single node may have missed a change.
fn layouts_of_majority(cluster: &ClusterArgs, except: NodeId) -> anyhow::Result<Vec<LayoutStatus>> {
    let (layouts, mut errors) = layout::survey(cluster, Some(except), cluster.timeout)?;
    if layouts.len() > errors.len() {
        return Ok(layouts);
    }
    let error = errors.pop().with_context(|| format!("{except} is the last node"))?;
    Err(error).context(format!(
        "no majority of the nodes other than {except} reports the layout (start the stopped nodes; a lost node or spare \
         can start empty, with all nodes listed)"
    ))
}
