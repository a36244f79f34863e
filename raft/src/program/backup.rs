//! The `backup`, `verify` and `restore` subcommands.

use std::path::PathBuf;

use anyhow::Context;
use cluster::cli::{BackupTarget, ClusterArgs, node, say};
use cluster::net::lineage::Lineage;
use cluster::{Members, NodeId};
use raft::backup::{Reader, Restore, download_from};
use raft::{Config, Service};

use crate::program::map::Map;

/// The kind of service in the manifest of a backup.
const KIND: &str = "raft";

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Back up the map to a file while the cluster is running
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
    /// On the first node: the other voters that are witnesses
    #[arg(long, value_delimiter = ',', value_name = "ID,…", value_parser = node)]
    witnesses: Vec<NodeId>,
    /// On the other nodes: the lineage that the first node printed. Never use this to replace a lost disk
    #[arg(long, conflicts_with_all = ["file", "voters", "witnesses"])]
    lineage: Option<Lineage>,
    /// On the first node: the backup, or - for standard input
    #[arg(required_unless_present = "lineage")]
    file: Option<PathBuf>,
}

impl Command {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Backup { cluster, target } => {
                let caller = cluster.caller::<Service<Map>>()?;
                let summary = target.write(|to| download_from(&caller, cluster.timeout, to));
                Ok(target.report(summary.with_context(|| target.failure())?)?)
            }
            Self::Verify { file } => {
                let summary = Reader::open_as(&file, &[KIND, crate::durable::BACKUP_KIND])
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
        let config = Config::new(Map::default()).with_witnesses(self.witnesses);
        let Some(file) = self.file else {
            lineage.create_directory_for::<Service<Map>>(
                self.data,
                id,
                restore.other(&config, id),
            )?;
            return Ok(say!("{id} is ready, and will receive the data from the first node")?);
        };
        let members = Members::new(self.voters)?;
        let records = Reader::open(&file, KIND)
            .and_then(|backup| restore.first(&config, &members, id, backup))
            .with_context(|| file.display().to_string())?;
        lineage.create_directory_for::<Service<Map>>(self.data, id, records)?;
        say!("{id} is restored")?;
        for other in members.iter().filter(|&other| other != id) {
            say!(
                "on {other}, run: raft restore --data DIR --id {} --lineage {lineage}",
                other.get()
            )?;
        }
        Ok(())
    }
}
