//! The thread that saves a node's [identity](crate::net::identity::marks) and announces its marks and its lineage. It
//! also drives a pending [`Recovery`], records [`Provisional`] voters, and warns of connections that work in only one direction.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{RecvTimeoutError, Sender};
use platform::thread::JoinHandle;

use super::one_way::OneWay;
use super::recovery::Recovery;
use super::state::ServerState;
use crate::net::identity::data_dir::DataDirError;
use crate::net::identity::disk::Disk;
use crate::net::identity::voters::Provisional;
use crate::net::logging;
use crate::runtime::spawn_thread;
use crate::runtime::threads::mailbox::Control;
use crate::{NodeState, Role};

/// How often the identity is saved. A copy of a running node's directory is recognised once it is about this old.
const INTERVAL: Duration = Duration::from_secs(1);

/// Saves the identity periodically, and a last time when it is stopped.
pub(crate) struct Ticker {
    /// The thread stops when this is dropped.
    recoveries: Sender<Arc<Recovery>>,
    thread: JoinHandle<()>,
}

impl Ticker {
    pub(crate) fn start(
        disk: Arc<Disk>,
        mut voters: Option<Provisional>,
        server: Arc<ServerState>,
    ) -> io::Result<Self> {
        let node = server.here;
        let (recoveries, received) = crossbeam_channel::bounded::<Arc<Recovery>>(1);
        let run = move || {
            let (mut has_failed, mut recovery, mut one_way) = (false, None, OneWay::default());
            loop {
                let event = platform::sync::receive(&received, INTERVAL);
                let saved = tick(&disk, &server).and_then(|()| settle(&mut voters, &server));
                if let Some(error) = saved.as_ref().err().filter(|_| !has_failed) {
                    logging::identity_unsaved(node, error);
                }
                has_failed = saved.is_err();
                if matches!(event, Err(RecvTimeoutError::Disconnected)) {
                    return;
                }
                one_way.tick(&server);
                recovery = event.ok().or(recovery).filter(|it| !it.settle(&server));
            }
        };
        let thread = spawn_thread(&format!("identity {node}"), Box::new(run))?;
        Ok(Self { recoveries, thread })
    }

    /// Makes the thread try to settle `recovery` at once, and then at each tick.
    pub(crate) fn settle(&self, recovery: Arc<Recovery>) {
        let _ = self.recoveries.send(recovery);
    }

    /// Signals the thread to save once more and exit, and returns the thread's handle.
    pub(crate) fn stop(self) -> JoinHandle<()> {
        drop(self.recoveries);
        self.thread
    }
}

fn settle(voters: &mut Option<Provisional>, server: &ServerState) -> Result<(), DataDirError> {
    let Some(list) = voters else { return Ok(()) };
    let standing = server.question(Control::State).and_then(NodeState::standing);
    // A node with several groups reports no leader.
    let is_led = standing.is_some_and(|it| it.leader.is_some() || it.role == Role::Replica);
    if is_led && list.settle(|id| id == server.here || server.peers().any(|it| it == id))? {
        *voters = None;
    }
    Ok(())
}

fn tick(disk: &Disk, server: &ServerState) -> Result<(), DataDirError> {
    if let Some(mark) = disk.save()? {
        server.peers.latest().links().for_each(|(_, link)| link.announce(mark));
    }
    server.assign_lineage().and(disk.retry_markers())
}
