//! The `members` command, which changes the nodes that a layout can use.

use cluster::NodeId;
use cluster::cli::{MemberCommand, MembersArgs, complain};
use quorum::Replica;

use crate::client_commands;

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
    let remove = |node| {
        let layout = client_commands::store(cluster)?.layout().wait()?;
        anyhow::ensure!(!layout.is_changing, "a layout change is in progress; nothing was done");
        anyhow::ensure!(
            !layout.nodes.iter().any(|holder| holder.node == node && holder.holds > 0.0),
            "{node} holds data: run `quorum layout` without it first; nothing was done"
        );
        Ok(())
    };
    args.run::<Replica, _>(add, remove)
}
