//! The `usage` command, which reports the amount of data in a store.

use cluster::cli::{ClusterArgs, complain, print, table};
use quorum::Keyspace;

use crate::program::client_commands;

/// Show the number and total size of the keys in each keyspace.
///
/// Each key is counted once, regardless of its number of replicas. The numbers are estimates while a node is down or
/// lagging, or while data is moving.
#[derive(clap::Args)]
pub(crate) struct Usage {
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl Usage {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let store = client_commands::store_of_all_nodes(&self.cluster)?;
        let calls: Vec<_> = store.members().iter().map(|&node| (node, store.usage(node))).collect();
        let (mut nodes, mut failure) = (Vec::new(), None);
        for (node, call) in calls {
            match call.wait() {
                Ok(usage) => nodes.push(usage),
                Err(error) => {
                    complain!("without {node}: {error}");
                    failure = Some(error);
                }
            }
        }
        if let Some(error) = failure.filter(|_| nodes.iter().all(|node| node.share == 0.0)) {
            return Err(error.into());
        }
        let row = |&keyspace: &Keyspace| {
            let size = quorum::admin::Usage::of_store(&nodes, keyspace);
            let [keys, bytes, tombstones] =
                [size.keys, size.bytes, size.tombstones].map(|count| count.to_string());
            [keyspace.to_string(), keys, bytes, tombstones]
        };
        let rows: Vec<_> = Keyspace::ALL.iter().map(row).collect();
        Ok(print(table(["keyspace", "keys", "bytes", "tombstones"], &rows))?)
    }
}
