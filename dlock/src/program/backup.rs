//! The `backup`, `verify` and `restore` subcommands.

use std::path::PathBuf;

use anyhow::Context;
use cluster::cli::{BackupTarget, ClusterArgs, node, say};
use cluster::net::lineage::Lineage;
use cluster::{Members, NodeId};
use dlock::backup::{Reader, Restore, download_from};
use dlock::{Config, ServiceNode};

/// The kind of service in the manifest of a backup.
const KIND: &str = "dlock";

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Back up the locks to a file while the cluster is running
    Backup {
        #[command(flatten)]
        cluster: ClusterArgs,
        #[command(flatten)]
        target: BackupTarget,
    },
    /// Check that a backup is complete and undamaged
    Verify {
        /// The backup, or - for standard input
        file: PathBuf,
    },
    /// Create the data directory for one node of a new cluster from a backup
    ///
    /// Run this with the file and --voters on one node. Then run it with the printed --lineage on each other voter.
    Restore(RestoreArgs),
}

#[derive(clap::Args)]
pub(crate) struct RestoreArgs {
    /// Data directory of the node, which must be empty or absent
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Id of the node
    #[arg(long, value_parser = node)]
    id: NodeId,
    /// On the first node: all voters of the new cluster
    #[arg(long, value_delimiter = ',', value_name = "ID,…", value_parser = node, required_unless_present = "lineage")]
    voters: Vec<NodeId>,
    /// On the other nodes: the lineage that the first node printed. Never use this to replace a lost disk
    #[arg(long, conflicts_with_all = ["file", "voters"])]
    lineage: Option<Lineage>,
    /// On the first node: the backup, or - for standard input
    #[arg(required_unless_present = "lineage")]
    file: Option<PathBuf>,
}

impl Command {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Backup { cluster, target } => {
                let caller = cluster.caller::<ServiceNode>()?;
                let summary = target.write(|to| download_from(&caller, cluster.timeout, to));
                Ok(target.report(summary.with_context(|| target.failure())?)?)
            }
            Self::Verify { file } => {
                let summary = Reader::open(&file, KIND)
                    .and_then(Reader::verify)
                    .with_context(|| file.display().to_string())?;
                Ok(say!("{summary}")?)
            }
            Self::Restore(restore) => restore.run(),
        }
    }
}

impl RestoreArgs {
    fn run(self) -> anyhow::Result<()> {
        let (id, lineage) = (self.id, self.lineage.unwrap_or_else(Lineage::random));
        let restore = Restore::new(lineage.get(), platform::wall_clock());
        let config = Config::default();
        let Some(file) = self.file else {
            lineage.create_directory_for::<ServiceNode>(
                self.data,
                id,
                ServiceNode::restore_other(&restore, &config, id),
            )?;
            return Ok(say!("{id} is ready, and will receive the data from the first node")?);
        };
        let members = Members::new(self.voters)?;
        let records = Reader::open(&file, KIND)
            .and_then(|backup| ServiceNode::restore_first(&restore, &config, &members, id, backup))
            .with_context(|| file.display().to_string())?;
        lineage.create_directory_for::<ServiceNode>(self.data, id, records)?;
        say!("{id} is restored")?;
        say!("start the nodes only after the old cluster has been down for the longest TTL")?;
        for other in members.iter().filter(|&other| other != id) {
            say!(
                "on {other}, run: dlock restore --data DIR --id {} --lineage {lineage}",
                other.get()
            )?;
        }
        Ok(())
    }
}
