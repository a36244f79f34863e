//! Refuses a start whose [configured voters](crate::Node::configured_voters) omit a majority of the previous ones.
//!
//! The peers refuse a node with other voters, but a node that lists only itself needs no peer. The file `voters`
//! therefore has the ids of the previous start, separated by spaces.

use std::path::Path;
use std::str::FromStr;

use super::data_dir::{self, DataDirError};
use crate::{Members, NodeId};

const FILE: &str = "voters";
/// The read limit for the file, in bytes.
const LENGTH_MAX: u64 = 1 << 16;

struct Stored(Members);

impl FromStr for Stored {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let words = text.trim_start_matches('\u{feff}').split_whitespace();
        let ids =
            words.map(|it| it.parse().map(NodeId::new).map_err(|_| format!("{it:?} is no id")));
        Members::new(ids.collect::<Result<Vec<_>, _>>()?).map(Self).map_err(|it| it.to_string())
    }
}

/// Records `voters` for the next start.
///
/// # Errors
/// Fails if the omitted voters that are not forgotten could form a majority. If this node has met none of them, they may
/// stem from a typing error, and do not count.
pub(crate) fn replace(
    directory: &Path,
    voters: &Members,
    is_forgotten: impl Fn(NodeId) -> bool,
    has_met: impl Fn(NodeId) -> bool,
) -> Result<(), DataDirError> {
    if let Some(Stored(previous)) = data_dir::parse(directory, FILE, LENGTH_MAX)? {
        if previous == *voters {
            return Ok(());
        }
        let omitted =
            Vec::from_iter(previous.iter().filter(|&it| !voters.contains(it) && !is_forgotten(it)));
        if omitted.len() >= previous.majority() && omitted.iter().copied().any(has_met) {
            let found = format!("a cluster with the voters {:?}", previous.as_slice());
            let expected = format!(
                "these ids among the nodes, because {omitted:?} could elect their own leader: correct the options of \
                 this node. If those nodes are gone for good, delete {} instead",
                directory.join(FILE).display()
            );
            return Err(DataDirError::Foreign { path: directory.to_owned(), found, expected });
        }
    }
    let ids = Vec::from_iter(voters.iter().map(|it| it.get().to_string()));
    data_dir::replace(directory, FILE, &(ids.join(" ") + "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_is_refused_only_if_it_omits_a_majority_that_may_be_running() {
        let members = |count| Members::first(count).unwrap();
        for (previous, next, forgotten, met, is_accepted) in [
            (3, 1, 0, 2, false),
            (5, 2, 0, 5, false),
            (3, 2, 0, 3, true),
            (2, 1, 0, 2, true),
            (3, 1, 3, 2, true),
            (7, 3, 0, 2, true),
            (1, 3, 0, 0, true),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let start = |count| {
                replace(
                    directory.path(),
                    &members(count),
                    |it| it.get() == forgotten,
                    |it| it.get() == met,
                )
            };
            start(previous).unwrap();
            for _ in 0..2 {
                assert_eq!(start(next).is_ok(), is_accepted, "from {previous} to {next} voters");
            }
            std::fs::remove_file(directory.path().join(FILE)).unwrap();
            start(next).unwrap();
        }
    }

    #[test]
    fn malformed_file_is_named() {
        let directory = tempfile::tempdir().unwrap();
        for text in ["", "1 x", "1 1"] {
            std::fs::write(directory.path().join(FILE), text).unwrap();
            let error = replace(directory.path(), &Members::first(1).unwrap(), |_| false, |_| true);
            assert!(error.unwrap_err().to_string().contains(FILE), "{text:?}");
        }
    }
}
