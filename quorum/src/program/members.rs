//! The `members` command, which changes the nodes that a layout can use.

use anyhow::Context;
use cluster::NodeId;
use cluster::cli::{ClusterArgs, MemberCommand, MembersArgs, complain};
use quorum::Replica;
use quorum::admin::LayoutStatus;

use crate::program::{client_commands, layout};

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
    args.execute::<Replica, _>(add, |node, _| check_unused(cluster, node))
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
    Err(error).context("no majority of the nodes reports the layout")
}
