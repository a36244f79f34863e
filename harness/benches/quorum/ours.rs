//! Runs three nodes of the `quorum` binary, each with a port for Redis clients.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use crate::cgroup::Cgroup;
use crate::servers::clients::{self, RespWire};
use crate::servers::nodes::{Leaderless, start_ours};
use crate::servers::process::{ServerProcess, binary, wait_for};

static PROGRAM: LazyLock<anyhow::Result<PathBuf>> =
    LazyLock::new(|| binary("quorum", "QUORUM_PROGRAM"));

/// Returns the data directory of the node with index `index`.
pub(crate) fn data(directory: &Path, index: usize) -> PathBuf {
    directory.join((index + 1).to_string())
}

/// Starts three nodes with the additional arguments `more`, and waits until they serve requests. If `cgroups` is not
/// empty, each node runs in the cgroup with its index.
pub(crate) fn start(
    directory: &Path,
    more: &[&str],
    cgroups: &[Cgroup],
) -> anyhow::Result<Leaderless<RespWire>> {
    let program = PROGRAM.as_ref().map_err(|error| anyhow::anyhow!("{error:#}"))?;
    start_program(program, directory, more, cgroups)
}

/// Like [`start`], but runs another build of `quorum`.
pub(crate) fn start_program(
    program: &Path,
    directory: &Path,
    more: &[&str],
    cgroups: &[Cgroup],
) -> anyhow::Result<Leaderless<RespWire>> {
    let (processes, addrs) =
        start_ours(directory, more, |index, args, log| match cgroups.get(index) {
            Some(cgroup) => cgroup.start(program, args, log),
            None => ServerProcess::start(program, args, log),
        })?;
    for addr in addrs {
        let set = || clients::probe(addr, b"SET up yes\r\n", |reply| reply.ends_with("\r\n"));
        wait_for("a node of quorum", || set().filter(|reply| reply == "+OK\r\n"))?;
    }
    Ok(Leaderless { processes, addrs: addrs.into(), wire: RespWire })
}
