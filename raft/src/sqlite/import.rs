//! Starts a cluster from an existing SQLite file.

use std::io::{self, Cursor, Read};
use std::path::Path;

use cluster::NodeId;
use rusqlite::Connection;
use rusqlite::backup::{Backup, StepResult};

use super::machine::SqliteMachine;
use super::storage::Sqlite;
use super::{connection, digest};
use crate::durable::MachineError;
use crate::{Config, Durable, LogIndex, Position, Term, backup};

impl<M: SqliteMachine> Config<Durable<Sqlite<M>>> {
    /// Like [`restore`](Self::restore), but the cluster starts with a copy of the SQLite database at `path`.
    ///
    /// The import needs space for a temporary copy next to the first directory.
    ///
    /// # Errors
    /// Fails like `restore`, or if the file is not an intact SQLite database.
    pub fn import(
        &self,
        path: impl AsRef<Path>,
        voters: &[(NodeId, impl AsRef<Path>)],
    ) -> Result<(), backup::Error> {
        let path = path.as_ref();
        let parent =
            platform::fs::parent(voters.first().map_or(path, |(_, directory)| directory.as_ref()));
        std::fs::create_dir_all(parent)?;
        let copy = tempfile::NamedTempFile::new_in(parent)?;
        copy_database(path, copy.path()).map_err(|error| {
            io::Error::other(format!("cannot import {}: {error}", path.display()))
        })?;
        let snapshot =
            Cursor::new(copy.as_file().metadata()?.len().to_le_bytes()).chain(copy.as_file());
        self.found((Position { term: Term::new(1), index: LogIndex::new(1) }, snapshot), voters)
    }
}

/// Copies one state of a database, including the transactions in its log.
fn copy_database(from: &Path, to: &Path) -> Result<(), MachineError> {
    let (source, mut target) = (connection::open(from, true)?, Connection::open(to)?);
    digest::check_structure(&source)?;
    if Backup::new(&source, &mut target)?.step(-1)? != StepResult::Done {
        return Err("another program has locked it".into());
    }
    Ok(target.close().map_err(|(_, error)| error)?)
}
