//! The thread that saves a node's [identity](crate::net::identity::marks) and announces its marks.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{RecvTimeoutError, Sender};
use platform::thread::JoinHandle;

use super::peer_table::PeerTable;
use crate::NodeId;
use crate::net::identity::disk::Disk;
use crate::net::logging;
use crate::runtime::spawn_thread;

/// How often the identity is saved. A copy of a running node's directory is recognised once it is about this old.
const INTERVAL: Duration = Duration::from_secs(1);

/// Saves the identity periodically, and a last time when it is stopped.
pub(crate) struct Ticker {
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

impl Ticker {
    pub(crate) fn start(node: NodeId, disk: Arc<Disk>, peers: Arc<PeerTable>) -> io::Result<Self> {
        let (stop, stopped) = crossbeam_channel::bounded(1);
        let run = move || {
            let mut has_failed = false;
            loop {
                let is_last =
                    platform::sync::receive(&stopped, INTERVAL) != Err(RecvTimeoutError::Timeout);
                let saved = disk.save();
                match &saved {
                    Ok(Some(mark)) => {
                        peers.latest().links().for_each(|(_, link)| link.announce(*mark));
                    }
                    Err(error) if !has_failed => logging::identity_unsaved(node, error),
                    Ok(None) | Err(_) => {}
                }
                has_failed = saved.is_err();
                if is_last {
                    return;
                }
            }
        };
        let thread = spawn_thread(&format!("identity {node}"), Box::new(run))?;
        Ok(Self { stop, thread })
    }

    /// Signals the thread to save once more and exit, and returns the thread's handle.
    pub(crate) fn stop(self) -> JoinHandle<()> {
        drop(self.stop);
        self.thread
    }
}
