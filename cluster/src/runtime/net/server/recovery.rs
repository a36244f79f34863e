//! Keeps a recovered node paused until the other survivors [confirm its recovery](crate::net::identity::succession).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use super::state::ServerState;
use crate::NodeId;
use crate::net::client::roster_client::RosterClient;
use crate::net::identity::data_dir::{self, DataDirError};
use crate::net::identity::succession::{Log, Succession};
use crate::net::logging;
use crate::net::transport::context::NetContext;
use crate::runtime::store::OpenError;
use crate::runtime::threads::Refusal;
use crate::runtime::threads::mailbox::Control;

/// The file that exists while a recovery is pending.
const FILE: &str = "succession";
/// The read limit for the file, in bytes.
const LENGTH_MAX: u64 = 1 << 16;
/// The time that a round waits for replies. It allows for a slow lookup, followed by an address that drops packets.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A recovery that was pending when the server started.
pub(crate) struct Recovery {
    directory: PathBuf,
    succession: Succession,
    net: Arc<NetContext>,
    rounds: AtomicU64,
    is_pending: AtomicBool,
}

impl Recovery {
    /// Returns the pending recovery of `directory`, if any. `net` returns the context of a client.
    pub(crate) fn load(
        directory: &Path,
        net: impl FnOnce() -> Arc<NetContext>,
    ) -> Result<Option<Self>, DataDirError> {
        Ok(read_succession(directory)?.map(|succession| Self {
            directory: directory.to_owned(),
            succession,
            net: net(),
            rounds: AtomicU64::new(0),
            is_pending: AtomicBool::new(true),
        }))
    }

    pub(crate) fn survivors(&self) -> Vec<NodeId> {
        self.succession.survivors.clone()
    }

    /// Returns the gauges that stand in for those of the paused node.
    pub(crate) fn gauges(&self) -> Option<Vec<(&'static str, u64)>> {
        self.is_pending.load(Ordering::Relaxed).then(|| self.succession.gauges())
    }

    /// Asks the other survivors once. Returns `true` if this has resumed the node or has taken it down.
    pub(crate) fn settle(&self, server: &ServerState) -> bool {
        let logs = match self.fetch_logs(server) {
            Ok(logs) => logs,
            Err(survivor) => {
                if self.rounds.fetch_add(1, Ordering::Relaxed).is_power_of_two() {
                    logging::recovery_waits(server.here, survivor);
                }
                return false;
            }
        };
        let confirmed =
            self.succession.check(server.here, &logs).map_err(conflict).and_then(|()| {
                data_dir::remove(&self.directory, FILE)
                    .map_err(|error| format!("{error}: check the disk"))
            });
        let Err(problem) = confirmed else {
            self.is_pending.store(false, Ordering::Relaxed);
            server.inbox.control(Control::Resume);
            return true;
        };
        let error = OpenError::Corrupt { place: self.directory.display().to_string(), problem };
        server.inbox.control(Control::Refuse(Refusal::Closed(error)));
        true
    }

    /// Returns the logs of the other survivors, or a survivor that is unlisted or has not reported its log.
    fn fetch_logs(&self, server: &ServerState) -> Result<BTreeMap<NodeId, Log>, NodeId> {
        let (here, peers) = (server.here, server.peers.latest());
        let others = self.succession.survivors.iter().copied().filter(|&id| id != here);
        let address = |id| peers.roster.address(id).cloned().ok_or(id);
        let addresses = others.clone().map(address).collect::<Result<Vec<_>, _>>()?;
        let client = RosterClient::connect(&self.net, Some(here), &addresses, TIMEOUT);
        let replies = client.map(RosterClient::fetch_gauges).unwrap_or_default();
        let log = |(index, id)| {
            Ok((id, replies.get(&index).and_then(|it| Log::from_gauges(it)).ok_or(id)?))
        };
        others.enumerate().map(log).collect()
    }
}

/// Returns the refusal of a recovery, given the survivor with the latest log.
fn conflict(best: NodeId) -> String {
    format!(
        "another survivor has a later log or its own recovery: unless the others serve, stop all survivors, run \
         `recover --survivors {}` on {best}, and start only that node; once the cluster serves, start each stopped \
         survivor with an empty directory and `--join`",
        best.get()
    )
}

/// Reads the pending recovery of `directory`.
pub(crate) fn read_succession(directory: &Path) -> Result<Option<Succession>, DataDirError> {
    data_dir::parse(directory, FILE, LENGTH_MAX)
}

/// Stores the recovery that is about to run in `directory`.
#[cfg(feature = "cli")]
pub(crate) fn store_succession(directory: &Path, new: &Succession) -> Result<(), DataDirError> {
    data_dir::replace(directory, FILE, &format!("{new}\n"))
}
