//! The last step of a join, in which the protocol makes the node a full member.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::NodeId;
use crate::net::error::StartError;
use crate::net::identity::data_dir::{self, DataDirError, JOINING_FILE};
use crate::net::logging;
use crate::runtime::spawn_thread;

/// The delay after the first attempt. It grows with each attempt, because a failed call may log a warning.
const RETRY: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// The text of the marker if the node is to be promoted without a call of the application. Otherwise the marker is empty,
/// and stays if the application adds the node by other means, perhaps as a learner.
const AUTOMATIC: &str = "automatic\n";

/// Records that the node in `directory` begins by joining.
pub(crate) fn mark(directory: &Path, is_automatic: bool) -> Result<(), DataDirError> {
    match is_automatic {
        true => data_dir::replace(directory, JOINING_FILE, AUTOMATIC),
        false => data_dir::create_marker(directory, JOINING_FILE),
    }
}

/// Returns `true` if the node in `directory` awaits an automatic promotion.
pub(crate) fn is_automatic(directory: &Path) -> Result<bool, DataDirError> {
    Ok(data_dir::read(directory, JOINING_FILE, 64)?.as_deref() == Some(AUTOMATIC))
}

pub(crate) struct Promotion {
    node: NodeId,
    /// The file that exists until the promotion has succeeded.
    marker: Option<PathBuf>,
    is_pending: AtomicBool,
}

impl Promotion {
    /// `directory` is given if the node was started with a cluster to join.
    pub(crate) fn new(node: NodeId, directory: Option<&Path>) -> Arc<Self> {
        let marker = directory.map(|it| it.join(JOINING_FILE));
        Arc::new(Self { node, marker, is_pending: AtomicBool::new(false) })
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.is_pending.load(Ordering::Relaxed)
    }

    /// Repeats `add` on a thread until it succeeds, unless it has succeeded in an earlier start.
    pub(crate) fn start<T, E: fmt::Display>(
        self: &Arc<Self>,
        mut add: impl FnMut() -> Result<T, E> + Send + 'static,
    ) -> Result<(), StartError> {
        let Some(marker) = self.marker.clone() else { return Ok(()) };
        if !platform::fs::exists(&marker).map_err(data_dir::failed("check", &marker))? {
            return Ok(());
        }
        self.is_pending.store(true, Ordering::Relaxed);
        let this = Arc::clone(self);
        let run = move || {
            for attempt in (1u32..).take_while(|_| this.is_pending()) {
                let Err(error) = add() else { return this.finish(&marker) };
                if attempt.is_power_of_two() {
                    logging::not_promoted(this.node, &error);
                }
                platform::thread::sleep(RETRY_MAX.min(RETRY * attempt));
            }
        };
        spawn_thread("join", Box::new(run))
            .map(drop)
            .map_err(StartError::system("cannot start a thread"))
    }

    /// Ends the thread after its current attempt. The next start tries again.
    pub(crate) fn cancel(&self) {
        self.is_pending.store(false, Ordering::Relaxed);
    }

    fn finish(&self, marker: &Path) {
        // After a cancellation, the directory may belong to another server.
        if self.is_pending.swap(false, Ordering::Relaxed) {
            logging::promoted(self.node, marker, platform::fs::remove_file(marker));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_join_that_asked_for_it_is_completed_automatically() {
        let directory = tempfile::tempdir().unwrap();
        assert!(!is_automatic(directory.path()).unwrap());
        for expected in [false, true] {
            mark(directory.path(), expected).unwrap();
            assert_eq!(is_automatic(directory.path()).unwrap(), expected);
        }
    }
}
