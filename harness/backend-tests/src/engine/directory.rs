//! The directory of the `file:` backend.

use std::fs::File;

use anyhow::Result;
use failures::processes::Relays;
use tempfile::TempDir;

use super::Engine;
use crate::child::Host;

pub(crate) fn start(_: &mut Relays) -> Result<Box<dyn Engine>> {
    Ok(Box::new(TempDir::new()?))
}

impl Engine for TempDir {
    fn servers(&mut self) -> Vec<&mut dyn Host> {
        Vec::new()
    }

    fn url(&self, _: &mut Relays, _: usize) -> Result<String> {
        Ok(format!("file:{}", self.path().display()))
    }

    fn leader(&self) -> Option<usize> {
        None
    }

    /// A client that is paused during a request blocks the directory, so no other client could take its lock.
    fn pause_gate(&self) -> Result<Option<File>> {
        let directory = File::open(self)?;
        directory.lock()?;
        Ok(Some(directory))
    }
}
