//! Checks that an empty node without peers is not a member of a running cluster.
//!
//! Such a node has no peer to query. It stays paused for up to a second, so that a cluster that lists it can reconnect.
//! It founds a cluster only if no member connects in that time.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::NodeId;
use crate::net::identity::data_dir::{self, DataDirError};

/// Exists until the check has passed. It names the member that has connected, if any.
const FILE: &str = "founding";
/// The read limit for the file, in bytes.
const LENGTH_MAX: u64 = 64;

/// A check that has not passed yet.
pub(crate) struct Founding {
    directory: PathBuf,
}

impl Founding {
    /// Fails if an earlier start in `directory` was refused.
    pub(crate) fn check_not_refused(directory: &Path) -> Result<(), DataDirError> {
        let caller = data_dir::read(directory, FILE, LENGTH_MAX)?.filter(|it| !it.is_empty());
        caller.map_or(Ok(()), |caller| Err(refusal(directory, caller.trim())))
    }

    /// Fails if an earlier start in `directory` has ended during the check. Call this if the node has a journal and peers.
    /// The paused node has already stored that it is the only founder.
    pub(crate) fn check_not_interrupted(directory: &Path) -> Result<(), DataDirError> {
        if !data_dir::has(directory, FILE)? {
            return Ok(());
        }
        let found =
            "a node that began to found a cluster by itself, and has never served".to_owned();
        let expected = "a member of the listed cluster: empty it".to_owned();
        Err(DataDirError::Foreign { path: directory.to_owned(), found, expected })
    }

    /// Begins the check if the node is alone, and is empty or was interrupted in an earlier check.
    pub(crate) fn begin(
        directory: &Path,
        is_alone: bool,
        is_empty: bool,
    ) -> Result<Option<Self>, DataDirError> {
        let was_interrupted = data_dir::has(directory, FILE)?;
        if was_interrupted && !is_alone {
            data_dir::remove(directory, FILE)?;
        }
        if !is_alone || !(is_empty || was_interrupted) {
            return Ok(None);
        }
        data_dir::create_marker(directory, FILE)?;
        Ok(Some(Self { directory: directory.to_owned() }))
    }

    /// Completes the check, given the [unlisted nodes](super::unlisted) that have connected.
    pub(crate) fn finish(self, callers: &BTreeSet<NodeId>) -> Result<(), DataDirError> {
        let Some(caller) = callers.first().map(NodeId::to_string) else {
            return data_dir::remove(&self.directory, FILE);
        };
        // The refusal must last, or the service manager would start this node during the next partition.
        data_dir::replace(&self.directory, FILE, &caller)?;
        Err(refusal(&self.directory, &caller))
    }
}

fn refusal(directory: &Path, caller: &str) -> DataDirError {
    DataDirError::Foreign {
        path: directory.to_owned(),
        found: format!("an empty node that lists only itself ({caller} contacted it as a member of a running cluster)"),
        expected: "a single cluster: empty it, and then either start the node with `--join`, or stop that cluster \
            before you found a new one"
            .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_check_is_repeated_until_it_passes() {
        let directory = tempfile::tempdir().unwrap();
        let begin = |is_empty| Founding::begin(directory.path(), true, is_empty).unwrap();
        assert!(begin(false).is_none());
        assert!(begin(true).is_some());
        Founding::check_not_refused(directory.path()).unwrap();
        assert!(Founding::check_not_interrupted(directory.path()).is_err());
        begin(false).expect("the check was interrupted").finish(&BTreeSet::new()).unwrap();
        assert!(begin(false).is_none());
    }

    #[test]
    fn start_with_peers_cancels_an_interrupted_check() {
        let directory = tempfile::tempdir().unwrap();
        for (is_alone, is_empty, checks) in
            [(true, true, true), (false, true, false), (true, false, false)]
        {
            assert_eq!(
                Founding::begin(directory.path(), is_alone, is_empty).unwrap().is_some(),
                checks
            );
        }
    }
}
