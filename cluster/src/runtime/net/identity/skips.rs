//! Keeps nodes apart whose logs differ because an operator has deleted an entry on only some of them.
//!
//! A deleted entry keeps its term and its index, so the protocol cannot see the difference. Nodes therefore compare a
//! [`Summary`] of their deletions when they connect. The file `skipped` has one item per line:
//!
//! ```text
//! inherited 2 1500   the summary that the node took from a peer while it was empty
//! deleted 1101       the index of a deleted entry
//! lacking 1200       the log ended before this index, so the node's next peer determines whether the entry is deleted
//! unfinished 1300    the deletion was interrupted
//! ```

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use super::data_dir::{self, DataDirError};

const FILE: &str = "skipped";
/// The read limit for the file, in bytes.
const LENGTH_MAX: u64 = 1 << 20;

/// The number of deleted entries, and the sum of their indexes. Unlike a list, this always fits into a handshake.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    count: u64,
    sum: u64,
}

impl Summary {
    fn with(self, indexes: &BTreeSet<u64>) -> Self {
        indexes.iter().fold(self, |Self { count, sum }, &index| Self {
            count: count.wrapping_add(1),
            sum: sum.wrapping_add(index),
        })
    }

    /// Returns the text for a handshake or the file, or `None` if no entry is deleted.
    pub(crate) fn encode(self) -> Option<String> {
        (self.count > 0).then(|| format!("{} {}", self.count, self.sum))
    }

    pub(crate) fn decode(text: &str) -> Option<Self> {
        let (count, sum) = text.split_once(' ')?;
        Some(Self { count: count.parse().ok()?, sum: sum.parse().ok()? })
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self { count: 0, .. } => f.write_str("none"),
            Self { count: 1, sum } => write!(f, "i{sum}"),
            Self { count, sum } => write!(f, "{count} entries whose indexes add up to {sum}"),
        }
    }
}

/// The deletions from a node's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Skips {
    inherited: Summary,
    pub(crate) deleted: BTreeSet<u64>,
    pub(crate) lacking: BTreeSet<u64>,
    pub(crate) unfinished: BTreeSet<u64>,
}

impl Skips {
    /// Returns the deletions of an empty node that receives its log from a peer with `summary`.
    pub(crate) fn inheriting(summary: Summary) -> Self {
        match summary {
            Summary { count: 1, sum } => Self { deleted: [sum].into(), ..Self::default() },
            _ => Self { inherited: summary, ..Self::default() },
        }
    }

    pub(crate) fn summary(&self) -> Summary {
        self.inherited.with(&(&self.deleted | &self.lacking))
    }

    /// Returns this node's deletions after it has accepted a peer with `theirs`, or `None` if it must refuse the peer.
    pub(crate) fn meet(&self, theirs: Summary) -> Option<Self> {
        // One of the lacking indexes may have been mistyped.
        let all_but_one = self.lacking.iter().map(|&it| &self.lacking - &[it].into());
        [self.lacking.clone(), BTreeSet::new()]
            .into_iter()
            .chain(all_but_one)
            .map(|it| Self {
                inherited: self.inherited,
                deleted: &self.deleted | &it,
                ..Self::default()
            })
            .find(|it| it.summary() == theirs)
    }

    pub(crate) fn read(directory: &Path) -> Result<Self, DataDirError> {
        Ok(data_dir::parse(directory, FILE, LENGTH_MAX)?.unwrap_or_default())
    }

    pub(crate) fn write(&self, directory: &Path) -> Result<(), DataDirError> {
        match self.to_string() {
            text if text.is_empty() => data_dir::remove(directory, FILE),
            text => data_dir::replace(directory, FILE, &text),
        }
    }

    fn read_line(&mut self, line: &str) -> Option<()> {
        match line.split_once(' ')? {
            ("inherited", summary) => self.inherited = Summary::decode(summary)?,
            ("deleted", index) => _ = self.deleted.insert(index.parse().ok()?),
            ("lacking", index) => _ = self.lacking.insert(index.parse().ok()?),
            ("unfinished", index) => _ = self.unfinished.insert(index.parse().ok()?),
            _ => return None,
        }
        Some(())
    }
}

impl fmt::Display for Skips {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { inherited, deleted, lacking, unfinished } = self;
        inherited.encode().iter().try_for_each(|it| writeln!(f, "inherited {it}"))?;
        [("deleted", deleted), ("lacking", lacking), ("unfinished", unfinished)]
            .into_iter()
            .try_for_each(|(kind, all)| all.iter().try_for_each(|it| writeln!(f, "{kind} {it}")))
    }
}

impl FromStr for Skips {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut skips = Self::default();
        let lines = (1..).zip(text.lines().map(str::trim));
        for (number, line) in lines.filter(|it| !it.1.is_empty()) {
            skips.read_line(line).ok_or_else(|| format!("line {number} is malformed"))?;
        }
        Ok(skips)
    }
}

/// Checks that no deletion in `directory` was interrupted.
pub(crate) fn check_finished(directory: &Path) -> Result<(), DataDirError> {
    let Some(index) = Skips::read(directory)?.unfinished.pop_first() else { return Ok(()) };
    Err(DataDirError::Foreign {
        path: directory.to_owned(),
        found: format!("a `recover --skip {index}` that did not finish"),
        expected: "a complete one: run that command again".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn skips(text: &str) -> Skips {
        text.parse().unwrap()
    }

    #[test]
    fn only_a_lacking_entry_follows_the_peer() {
        for (own, theirs, expected) in [
            ("", "", Some("")),
            ("", "deleted 7", None),
            ("deleted 7", "", None),
            ("deleted 7", "deleted 8", None),
            ("deleted 7", "deleted 3\ndeleted 4", None),
            ("lacking 7", "lacking 7", Some("deleted 7")),
            ("lacking 7\nlacking 70", "deleted 7", Some("deleted 7")),
            ("lacking 7", "", Some("")),
            ("lacking 7", "deleted 6", None),
            ("deleted 7\nlacking 70", "inherited 1 7", Some("deleted 7")),
            ("inherited 1 3\nlacking 4", "deleted 3\ndeleted 4", Some("inherited 1 3\ndeleted 4")),
        ] {
            let met = skips(own).meet(skips(theirs).summary());
            assert_eq!(met, expected.map(skips), "{own:?} meets {theirs:?}");
        }
    }

    #[test]
    fn file_survives_an_editor() {
        let text = "inherited 2 9\ndeleted 11\ndeleted 12\nlacking 13\nunfinished 14\n";
        assert_eq!(skips(&format!("{}\r\n", text.replace('\n', " \r\n"))).to_string(), text);
        assert_eq!("\ndeleted x".parse::<Skips>().unwrap_err(), "line 2 is malformed");
    }
}
