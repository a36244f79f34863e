//! Distinguishes a cluster from other clusters with the same name, such as an earlier one or the one that it was
//! restored from.
//!
//! Each cluster has a random [`Lineage`]. Nodes compare lineages when they connect, and refuse each other if the lineages
//! differ. A restore chooses the lineage of the restored cluster, which its nodes store in the file `lineage`. In any
//! other cluster, the lowest listed node chooses it within about a second of reaching a majority, once no peer runs an
//! earlier release. These nodes store it in the file `origin`, which earlier releases ignore.
//!
//! A node that starts in an empty directory takes the lineage of the first peer with data that it meets. Empty nodes
//! found a cluster only after they have tried all listed nodes. A [joining](crate::net::Builder::join) node never does.

use std::path::Path;
use std::str::FromStr;
use std::{fmt, io};

use platform::fs;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::data_dir::{self, DataDir, DataDirError, failed};
use crate::net::mutants::{Bug, Planted};
use crate::runtime::jitter;
use crate::runtime::store::{Journal, NODE_LOCK, Store};
use crate::{InvalidConfig, Node, NodeId};

const FILE: &str = "lineage";
/// An empty file that exists while a restore writes the directory.
const UNFINISHED: &str = "restoring";
/// The read limit for the file, in bytes.
const LENGTH_MAX: u64 = 64;
/// The number of records per sync. It bounds the journal's buffer.
const BATCH: usize = 64;

/// The id of a cluster. Prints as 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Lineage(u64);

impl Lineage {
    /// Returns a new lineage.
    pub fn random() -> Self {
        Self(jitter().next())
    }

    /// Returns the id as a number.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Creates the [directory](crate::net::Builder::directory) of a server of this lineage, with `records` in its journal.
    ///
    /// # Errors
    /// Fails without effect if the directory is in use or not empty. After an I/O error or a crash, no server starts in
    /// the directory until this method has been called again.
    pub fn create_directory<R: Serialize + DeserializeOwned>(
        self,
        directory: impl AsRef<Path>,
        records: impl IntoIterator<Item = R>,
    ) -> Result<(), DataDirError> {
        self.create(directory.as_ref(), None, records)
    }

    /// Like [`create_directory`](Self::create_directory), but only the node `id` of the protocol `N` can start in the
    /// directory.
    ///
    /// # Errors
    /// Fails like [`create_directory`](Self::create_directory).
    pub fn create_directory_for<N: Node>(
        self,
        directory: impl AsRef<Path>,
        id: NodeId,
        records: impl IntoIterator<Item = N::Record>,
    ) -> Result<(), DataDirError>
    where
        N::Record: Serialize + DeserializeOwned,
    {
        self.create(directory.as_ref(), Some((id, N::PATTERN)), records)
    }

    fn create<R: Serialize + DeserializeOwned>(
        self,
        directory: &Path,
        owner: Option<(NodeId, &str)>,
        records: impl IntoIterator<Item = R>,
    ) -> Result<(), DataDirError> {
        // The lock file would stay behind in a directory that has another purpose.
        if fs::is_dir(directory).map_err(failed("check", directory))?
            && !data_dir::has(directory, NODE_LOCK)?
            && !data_dir::has(directory, UNFINISHED)?
        {
            check_empty(directory).map_err(failed("restore into", directory))?;
        }
        let data_dir = DataDir::enter(directory)?;
        let journal = directory.join("journal");
        if !data_dir::has(directory, UNFINISHED)? {
            check_empty(directory).map_err(failed("restore into", directory))?;
            if !Planted::ambient().is(Bug::RestoresUnmarked) {
                data_dir::create_marker(directory, UNFINISHED)?;
            }
        } else if data_dir::has(directory, "journal")? {
            fs::remove_dir_all(&journal).map_err(failed("remove", &journal))?;
        }
        // The lineage comes first, so that an earlier release cannot bring the records to the old cluster.
        self.write(directory)?;
        owner.map(|(id, pattern)| data_dir.reserve(id, pattern)).transpose()?;
        write_journal(&journal, records).map_err(failed("write", &journal))?;
        data_dir::remove(directory, UNFINISHED)
    }

    pub(crate) fn read(directory: &Path) -> Result<Option<Self>, DataDirError> {
        data_dir::parse(directory, FILE, LENGTH_MAX)
    }

    pub(crate) fn write(self, directory: &Path) -> Result<(), DataDirError> {
        data_dir::replace(directory, FILE, &format!("{self}\n"))
    }
}

/// Checks that no restore into `directory` has failed halfway.
pub(crate) fn check_finished(directory: &Path) -> Result<(), DataDirError> {
    if !data_dir::has(directory, UNFINISHED)? {
        return Ok(());
    }
    let (found, expected) =
        ("a restore that did not finish", "a complete one: run the restore again");
    Err(DataDirError::Foreign {
        path: directory.to_owned(),
        found: found.into(),
        expected: expected.into(),
    })
}

fn check_empty(directory: &Path) -> io::Result<()> {
    for (name, _) in fs::list(directory)? {
        if name != NODE_LOCK && !fs::is_clutter(&name) {
            let mut problem = format!("it contains {name:?}, expected an empty directory");
            // A command that is killed after its last write has not printed the lineage.
            if let Ok(Some(lineage)) = Lineage::read(directory) {
                problem += &format!("; it has a node of the restore with `--lineage {lineage}`");
            }
            return Err(io::Error::new(io::ErrorKind::DirectoryNotEmpty, problem));
        }
    }
    Ok(())
}

fn write_journal<R: Serialize + DeserializeOwned>(
    path: &Path,
    records: impl IntoIterator<Item = R>,
) -> io::Result<()> {
    let (mut journal, _) = Journal::open(path).map_err(io::Error::other)?;
    for (count, record) in (1_usize..).zip(records) {
        journal.append(record).map_err(io::Error::other)?;
        if count.is_multiple_of(platform::limit("restored records", BATCH, 1..=4)) {
            journal.sync().map_err(io::Error::other)?;
        }
    }
    Box::new(journal).close().map_err(io::Error::other)
}

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for Lineage {
    type Err = InvalidConfig;

    fn from_str(text: &str) -> Result<Self, InvalidConfig> {
        let digits = text.trim_start_matches('\u{feff}').trim();
        match u64::from_str_radix(digits, 16) {
            Ok(id) if digits.len() == 16 => Ok(Self(id)),
            _ => Err(InvalidConfig::new(
                "lineage",
                format_args!("{digits:?}"),
                "16 hexadecimal digits",
            )),
        }
    }
}
