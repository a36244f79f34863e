//! The threads of a running server, and their shutdown.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use platform::thread::JoinHandle;

use super::hosted::Workers;
use super::roster_task::RosterTask;
use super::state::ServerState;
use super::ticker::Ticker;
use crate::contract::time::after;
use crate::net::id::Incarnation;
use crate::net::identity::data_dir::DataDir;
use crate::net::logging;
use crate::net::transport::reactor::{LINGER, Reactor};
use crate::runtime::threads::mailbox::Control;

/// The time allowed for the node to stop in a graceful shutdown. A hung final sync must not block the exit.
const LAST_SYNC: Duration = Duration::from_secs(5);

/// The parts of a [`Server`](crate::net::Server) that do not depend on the type of its node. Dropping this stops the
/// threads.
pub(crate) struct Running {
    pub(crate) state: Arc<ServerState>,
    pub(crate) addr: SocketAddr,
    pub(crate) incarnation: Incarnation,
    pub(crate) workers: Arc<dyn Workers>,
    pub(crate) host: Option<JoinHandle<()>>,
    pub(crate) reactor: Reactor,
    pub(crate) roster_tasks: Sender<RosterTask>,
    pub(crate) roster_keeper: Option<JoinHandle<()>>,
    pub(crate) ticker: Option<Ticker>,
    /// The data directory, if any. Declared last, so that it stays locked until the other fields have been dropped.
    pub(crate) data_dir: Option<DataDir>,
}

impl Running {
    /// Performs the steps of [`Server::retire`](crate::net::Server::retire) that follow the handover.
    pub(crate) fn retire(&mut self, patience: Duration) -> std::thread::Result<()> {
        let gate = self.state.inbox.gate();
        gate.shut();
        let deadline = after(platform::now(), patience);
        while gate.is_busy() && platform::now() < deadline {
            platform::thread::sleep(Duration::from_millis(1));
        }
        self.stop(Some(LAST_SYNC), Some(deadline))
    }

    /// Stops all threads. Waits for the node's thread for at most `patience`, or indefinitely if `patience` is `None`.
    /// Without `send_until`, connections are closed immediately.
    pub(crate) fn stop(
        &mut self,
        patience: Option<Duration>,
        send_until: Option<Instant>,
    ) -> std::thread::Result<()> {
        self.state.promotion.cancel();
        // Stop the node first, so that the connection thread can still write its last responses.
        self.state.inbox.control(Control::Stop);
        let until = patience.map(|patience| platform::now() + patience);
        let host = self.host.take().map_or(Ok(()), |host| self.join(host, until));
        let ticker = self.ticker.take().map_or(Ok(()), |ticker| self.join(ticker.stop(), until));
        let _ = self.roster_tasks.send(RosterTask::Stop);
        let keeper = self.roster_keeper.take().map_or(Ok(()), |keeper| self.join(keeper, until));
        let panic = self.workers.take_panic();
        let drain = send_until.map_or(Duration::ZERO, |until| {
            until.saturating_duration_since(platform::now()) + LINGER
        });
        host.and(ticker).and(keeper).and(panic.map_or(Ok(()), Err)).and(self.reactor.stop(drain))
    }

    /// Waits for a thread that writes to the directory. If it is still running at `until`, the directory stays locked.
    fn join(&mut self, thread: JoinHandle<()>, until: Option<Instant>) -> std::thread::Result<()> {
        while !thread.is_finished() && until.is_some_and(|until| platform::now() < until) {
            platform::thread::sleep(Duration::from_millis(1));
        }
        if until.is_none() || thread.is_finished() {
            return thread.join();
        }
        logging::left(self.state.here);
        std::mem::forget(self.data_dir.take());
        Ok(())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Panicking in `drop` could abort the process.
        let _ = self.stop(None, None);
    }
}
