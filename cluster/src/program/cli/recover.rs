//! The arguments of `recover`, which restores a cluster from a surviving node after the permanent loss of a majority.

use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser as _};

use super::{Failure, node};
use crate::runtime::net::{
    DataDirError, Skips, Succession, accept_old_copy, check_pattern, check_unused, forget_lost,
    is_log, owner_of, read_succession, store_succession,
};
use crate::{InvalidConfig, Members, Node, NodeId};

/// A stopped surviving node, and the nodes that will continue with its data.
#[derive(Clone, Debug, clap::Args)]
pub struct RecoverArgs {
    /// Data directory of a surviving node, which must be stopped
    #[arg(long, value_name = "DIR", value_parser = PathBufValueParser::new().try_map(data_directory))]
    data: PathBuf,
    /// Id of the surviving node
    #[arg(long, value_parser = node)]
    id: NodeId,
    /// All nodes of the cluster, including those that joined later
    #[arg(long, required = true, value_delimiter = ',', value_name = "ID,…", value_parser = node)]
    nodes: Vec<NodeId>,
    /// Nodes that continue with the surviving node's log. Writes that only other nodes hold are lost. Without this
    /// option, the command only shows the members
    #[arg(long, value_delimiter = ',', value_name = "ID,…", value_parser = node, alias = "go-on-with")]
    survivors: Vec<NodeId>,
}

/// Returns the data directory if `path` is the journal in it, and `path` otherwise.
fn data_directory(path: PathBuf) -> Result<PathBuf, &'static str> {
    // The name of the journal may be hidden behind `.` or a link.
    let real = if platform::is_simulated() { None } else { path.canonicalize().ok() };
    let mut spellings = [Some(path.clone()), real].into_iter().flatten();
    let journal = spellings.find(|it| it.ends_with("journal") && is_log(it).unwrap_or(false));
    let Some(directory) = journal.as_deref().map(platform::fs::parent) else { return Ok(path) };
    match owner_of(directory) {
        // The node's directory has a link to this journal, and cannot be found from here.
        Ok(None) => Err("this is a journal, expected the directory that `run --data` names"),
        _ => Ok(directory.to_owned()),
    }
}

/// The result of an attempt to delete an entry from a node's log.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SkipOutcome {
    /// The node's state lacks the effect of the entry.
    Deleted,
    /// The log ends before the entry, or has no commands.
    Lacking,
    /// The node's state keeps the effect of the entry.
    Kept,
    /// The attempt has failed before it changed anything.
    Failed,
    /// The attempt has failed, and may have changed the log.
    Interrupted,
}

impl RecoverArgs {
    /// Returns the surviving node's directory and id, and all members.
    ///
    /// # Errors
    /// Returns [`Failure::Invalid`] if the directory belongs to another node or the member list is invalid, and
    /// [`Failure::Directory`] if the directory cannot be used or belongs to another protocol than that of `N`.
    pub fn node_of<N: Node>(&self) -> Result<(&Path, NodeId, Members), Failure> {
        check_pattern(&self.data, N::PATTERN)?;
        self.checked_node()
    }

    /// Like [`node_of`](Self::node_of), but accepts the directory of any protocol. With `--survivors`, this also
    /// [accepts the directory](accept_old_copy) if it is an old copy.
    ///
    /// # Errors
    /// Fails like [`node_of`](Self::node_of).
    #[deprecated = "use `node_of`, which also refuses the directory of another protocol"]
    pub fn node(&self) -> Result<(&Path, NodeId, Members), Failure> {
        let node = self.checked_node()?;
        if !self.survivors.is_empty() {
            accept_old_copy(&self.data)?;
        }
        Ok(node)
    }

    fn checked_node(&self) -> Result<(&Path, NodeId, Members), Failure> {
        let Self { data, id, nodes, .. } = self;
        if let Some(owner) = owner_of(data)?.filter(|owner| owner != id) {
            let (found, expected) = (format!("that of {owner}"), format!("that of {id}"));
            return Err(InvalidConfig::new("data", found, expected).into());
        }
        let members = Members::new(nodes.iter().copied())?;
        if !members.contains(*id) {
            let listed = Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", ");
            let expected = format!("the ids of all nodes, including {id}");
            return Err(InvalidConfig::new("nodes", listed, expected).into());
        }
        check_unused(data)?;
        Ok((data, *id, members))
    }

    /// Makes the node [forget](forget_lost) all nodes except the [survivors](Self::go_on_with), and calls `commit`, which
    /// writes a validated recovery. `known` has the nodes that the protocol knows of. `base` is the
    /// [end of the log](Self::log_end), and `term` is the term of the recovery.
    ///
    /// The node then waits for all survivors, and goes down if one has a later log or its own recovery. This also
    /// [accepts the directory](accept_old_copy) if it is an old copy.
    ///
    /// # Errors
    /// Fails like [`forget_lost`].
    pub fn recover<T, E: From<DataDirError>>(
        &self,
        known: impl IntoIterator<Item = NodeId>,
        base: (u64, u64),
        term: u64,
        commit: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        let Self { data, nodes, survivors, .. } = self;
        if self.is_journal()? {
            return commit();
        }
        let nodes = Vec::from_iter(nodes.iter().copied().chain(known));
        forget_lost(data, &nodes, survivors, || {
            // This precedes the commit, whose entry outranks every log and hides the former end of this one.
            store_succession(data, &Succession { base, term, survivors: survivors.clone() })?;
            let output = commit()?;
            accept_old_copy(data)?;
            Ok(output)
        })
    }

    /// Returns `true` if the directory is the journal of a node without a server. A journal tolerates no further files.
    fn is_journal(&self) -> Result<bool, DataDirError> {
        is_log(&self.data)
    }

    /// Returns the term and the index by which the log ranks among the survivors, given those of its `last` entry. A
    /// recovery that the other survivors have not confirmed does not count.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub fn log_end(&self, last: (u64, u64)) -> Result<(u64, u64), DataDirError> {
        // An earlier release continues the log without removing the file.
        Ok(read_succession(&self.data)?.filter(|it| last.0 <= it.term).map_or(last, |it| it.base))
    }

    /// Calls `delete`, which deletes the entry at `index`, and records its outcome. The node then refuses peers with
    /// other deletions.
    ///
    /// # Errors
    /// Fails if the directory cannot be read or written.
    #[doc(hidden)]
    pub fn skip<T>(
        &self,
        index: u64,
        delete: impl FnOnce() -> (SkipOutcome, T),
    ) -> Result<T, DataDirError> {
        if owner_of(&self.data)?.is_none() {
            // No server has used the directory, which may be a journal or a mistyped path.
            return Ok(delete().1);
        }
        let mut skips = Skips::read(&self.data)?;
        let is_first_attempt = skips.unfinished.insert(index);
        skips.write(&self.data)?;
        let (outcome, output) = delete();
        match outcome {
            SkipOutcome::Deleted => _ = skips.deleted.insert(index),
            SkipOutcome::Lacking => _ = skips.lacking.insert(index),
            SkipOutcome::Kept => {}
            SkipOutcome::Failed if is_first_attempt => {}
            SkipOutcome::Failed | SkipOutcome::Interrupted => return Ok(output),
        }
        skips.unfinished.remove(&index);
        skips.write(&self.data).map(|()| output)
    }

    /// Returns the nodes that will continue. Empty if the command only shows the current state.
    pub fn go_on_with(&self) -> &[NodeId] {
        &self.survivors
    }
}
