//! Refuses a directory whose data the nodes would overlook. They would otherwise start as an empty cluster.
//!
//! A cluster in one process has the logs `n1`, `n2` and so on. A server has the log `journal`, beside other files.

use std::path::{Path, PathBuf};

use wal::Wal;

use crate::{InvalidConfig, Members, NodeId};

/// Checks that `members` can run in `directory` as a cluster in one process.
pub(super) fn check_for_threads(directory: &Path, members: &Members) -> Result<(), InvalidConfig> {
    let own = of_nodes(directory).map(|it| it.1).chain([directory.to_owned()]);
    if let Some(log) = own.map(|it| it.join("journal")).find(|it| Wal::is_begun(it)) {
        return Err(other_method(directory, &log, "serve"));
    }
    let omitted =
        of_nodes(directory).filter(|(id, log)| !members.contains(*id) && Wal::is_begun(log));
    let Some((id, log)) = omitted.max() else { return Ok(()) };
    let expected = format!(
        "at least {}, because {} has data; delete it if {id} was removed",
        id.get(),
        log.display()
    );
    Err(InvalidConfig::new("count", members.count(), expected))
}

/// Checks that a server can run in `directory`.
#[cfg(feature = "net")]
pub(super) fn check_for_server(directory: &Path) -> Result<(), InvalidConfig> {
    let mut logs = of_nodes(directory).map(|it| it.1).chain([directory.to_owned()]);
    logs.find(|it| Wal::is_begun(it))
        .map_or(Ok(()), |log| Err(other_method(directory, &log, "start")))
}

/// Returns the entries of `directory` that are named after a node, such as `n1` or `1`.
fn of_nodes(directory: &Path) -> impl Iterator<Item = (NodeId, PathBuf)> {
    let entries = platform::fs::list(directory).into_iter().flatten();
    entries.filter_map(|(name, _)| Some((name.to_str()?.parse().ok()?, directory.join(name))))
}

fn other_method(directory: &Path, log: &Path, method: &str) -> InvalidConfig {
    let expected = format!(
        "another directory, because only `{method}` can open the data in {}",
        log.display()
    );
    InvalidConfig::new("directory", directory.display(), expected)
}
