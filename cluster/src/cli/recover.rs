//! Arguments of `recover`: the surviving node when a majority is lost for good.

use std::path::{Path, PathBuf};

use super::{Failure, node};
use crate::net::{accept_old_copy, owner_of};
use crate::{InvalidConfig, Members, NodeId};

/// A surviving node, which does not run, and the nodes that are to go on with its data.
#[derive(Clone, Debug, clap::Args)]
pub struct RecoverArgs {
    /// The directory of a surviving node, which must not run
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// The id of that node
    #[arg(long, value_parser = node)]
    id: NodeId,
    /// All nodes that the cluster was started with
    #[arg(long, required = true, value_delimiter = ',', value_name = "ID,…", value_parser = node)]
    nodes: Vec<NodeId>,
    /// The nodes that go on with this node's log. Writes that only the other nodes hold are lost. Without this, the
    /// members are only shown
    #[arg(long, value_delimiter = ',', value_name = "ID,…", value_parser = node)]
    go_on_with: Vec<NodeId>,
}

impl RecoverArgs {
    /// Its directory, which node it is, and all members. With `--go-on-with`, this also
    /// [accepts the directory](accept_old_copy) if it is an old copy.
    ///
    /// # Errors
    /// [`Failure::Invalid`], when the directory is another node's, or the members are none;
    /// [`Failure::Directory`].
    pub fn node(&self) -> Result<(&Path, NodeId, Members), Failure> {
        let Self { data, id, nodes, .. } = self;
        if let Some(owner) = owner_of(data)?.filter(|owner| owner != id) {
            let (found, expected) = (format!("that of {owner}"), format!("that of {id}"));
            return Err(InvalidConfig::new("data", found, expected).into());
        }
        let members = Members::new(nodes.iter().copied())?;
        if !self.go_on_with.is_empty() {
            // The operator has chosen this directory's data, even if it is a backup.
            accept_old_copy(data)?;
        }
        Ok((data, *id, members))
    }

    /// The nodes that are to go on; none, if the command only shows what is there.
    pub fn go_on_with(&self) -> &[NodeId] {
        &self.go_on_with
    }
}
