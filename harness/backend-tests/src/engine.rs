//! The servers behind each backend.

pub(crate) mod directory;
pub(crate) mod discovered;
pub(crate) mod etcd;
pub(crate) mod native;
pub(crate) mod standby;

use std::fs::File;

use anyhow::Result;
use cluster::Cuts;
use failures::processes::Relays;

use crate::child::Host;

/// Starts an engine whose servers reach each other through relays.
pub(crate) type Start = fn(&mut Relays) -> Result<Box<dyn Engine>>;

pub(crate) trait Engine {
    fn servers(&mut self) -> Vec<&mut dyn Host>;

    /// Returns a URL at which `client` reaches the engine through relays.
    fn url(&self, relays: &mut Relays, client: usize) -> Result<String>;

    /// Returns the index of the server that orders the writes, if it is known.
    fn leader(&self) -> Option<usize>;

    /// Acts as the failover manager of an engine that cannot elect a leader. Called after every fault.
    fn supervise(&mut self, _cuts: &Cuts) -> Result<()> {
        Ok(())
    }

    /// Returns a file lock to hold while a client is being paused.
    fn pause_gate(&self) -> Result<Option<File>> {
        Ok(None)
    }
}
