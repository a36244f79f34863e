//! Refuses a directory whose data the nodes would overlook. They would otherwise start as an empty cluster.
//!
//! A cluster in one process has the logs `n1`, `n2` and so on. A server has the log `journal`, beside other files.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use platform::fs;
use wal::Wal;

use crate::{InvalidConfig, Members, NodeId};

/// Checks that `members` can run in `directory` as a cluster in one process.
pub(super) fn check_for_threads(directory: &Path, members: &Members) -> Result<(), InvalidConfig> {
    let nodes = of_nodes(directory)?;
    for log in nodes.iter().map(|it| &*it.1).chain([directory]).map(|it| it.join("journal")) {
        if is_log(&log)? {
            return Err(other_method(directory, &log, "serve"));
        }
    }
    for (id, log) in nodes.iter().rev() {
        if !members.contains(*id) && is_log(log)? {
            let expected = format!(
                "at least {}, because {} has data; delete it if {id} was removed",
                id.get(),
                log.display()
            );
            return Err(InvalidConfig::new("count", members.count(), expected));
        }
    }
    Ok(())
}

/// Checks that a server can run in `directory`.
#[cfg(feature = "net")]
pub(super) fn check_for_server(directory: &Path) -> Result<(), InvalidConfig> {
    for log in of_nodes(directory)?.iter().map(|it| &*it.1).chain([directory]) {
        if is_log(log)? {
            return Err(other_method(directory, log, "start"));
        }
    }
    Ok(())
}

/// Returns the entries of `directory` that are named after a node, such as `n1` or `1`.
fn of_nodes(directory: &Path) -> Result<BTreeSet<(NodeId, PathBuf)>, InvalidConfig> {
    let entries = fs::if_present(fs::list(directory)).map_err(unreadable(directory))?;
    let names = entries.into_iter().flatten().map(|it| it.0);
    Ok(names.filter_map(|it| Some((it.to_str()?.parse().ok()?, directory.join(it)))).collect())
}

fn is_log(path: &Path) -> Result<bool, InvalidConfig> {
    Wal::exists(path).map_err(unreadable(path))
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> InvalidConfig {
    move |error| InvalidConfig::new("directory", path.display(), format!("a readable one: {error}"))
}

fn other_method(directory: &Path, log: &Path, method: &str) -> InvalidConfig {
    let expected = format!(
        "another directory, because only `{method}` can open the data in {}",
        log.display()
    );
    InvalidConfig::new("directory", directory.display(), expected)
}
