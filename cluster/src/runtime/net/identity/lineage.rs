//! Distinguishes a restored cluster from the cluster that was backed up.
//!
//! Each restore has a random [`Lineage`], which its nodes store in the file `lineage`. A cluster that was never restored
//! has none. Nodes compare lineages when they connect, and refuse each other if the lineages differ.
//!
//! A node that starts in an empty directory takes the lineage of the first peer that it meets. If that peer is empty too,
//! the two nodes are founding a cluster, which has no lineage. Two [joining](crate::net::Builder::join) nodes wait for a member
//! instead. A node that restarts or writes data before it has met a peer has no lineage.

use std::path::Path;
use std::str::FromStr;
use std::{fmt, io};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::data_dir::{self, DataDir, DataDirError, failed};
use crate::InvalidConfig;
use crate::runtime::jitter;
use crate::runtime::store::{Journal, NODE_LOCK, Store};

const FILE: &str = "lineage";
/// The read limit for the file, in bytes.
const LENGTH_MAX: u64 = 64;
/// The number of records per sync. It bounds the journal's buffer.
const BATCH: usize = 64;

/// The id of one restore of a cluster. Prints as 16 hexadecimal digits.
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
    /// Fails without effect if the directory is in use or not empty. After an I/O error, empty the directory before the
    /// next attempt.
    pub fn create_directory<R: Serialize + DeserializeOwned>(
        self,
        directory: impl AsRef<Path>,
        records: impl IntoIterator<Item = R>,
    ) -> Result<(), DataDirError> {
        let directory = directory.as_ref();
        let _lock = DataDir::enter(directory)?;
        check_empty(directory).map_err(failed("restore into", directory))?;
        // The lineage comes first, so that the records can never reach the old cluster.
        self.write(directory)?;
        let journal = directory.join("journal");
        write_journal(&journal, records).map_err(failed("write", &journal))
    }

    pub(crate) fn read(directory: &Path) -> Result<Option<Self>, DataDirError> {
        data_dir::parse(directory, FILE, LENGTH_MAX)
    }

    pub(crate) fn write(self, directory: &Path) -> Result<(), DataDirError> {
        data_dir::replace(directory, FILE, &format!("{self}\n"))
    }
}

fn check_empty(directory: &Path) -> io::Result<()> {
    for (name, _) in platform::fs::list(directory)? {
        if name != NODE_LOCK && name != "lost+found" {
            let problem = format!("it contains {name:?}, expected an empty directory");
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
        if count.is_multiple_of(BATCH) {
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

/// The origin of a node's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ancestry {
    /// The node has no data, and has met no peer.
    Undecided {
        is_joining: bool,
    },
    /// The cluster was never restored. This includes all nodes of earlier releases.
    Original,
    Restored(Lineage),
}

impl fmt::Display for Ancestry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Undecided { .. } | Self::Original => {
                f.write_str("none (not restored from a backup)")
            }
            Self::Restored(lineage) => write!(f, "{lineage} (restored from a backup)"),
        }
    }
}
