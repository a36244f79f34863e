//! Runs three nodes of the `quorum` binary, each with a port for Redis clients.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use crate::cgroup::Cgroup;
use crate::clients::{self, RespWire};
use crate::equals::Equals;
use crate::nodes::NODES;
use crate::process::{Process, addresses, built, wait_for};
use crate::rounds::Row;

pub(crate) fn row() -> Row {
    Row {
        name: "ours",
        sync: "a synced write to a journal once per batch, on two of three nodes before it is acknowledged",
        works: true,
        fails_over: false,
        start: |directory| Ok(Box::new(start(directory, &[], &[])?)),
    }
}

fn program() -> anyhow::Result<&'static Path> {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    built(&BUILT, "quorum", "QUORUM_PROGRAM")
}

/// Returns the data directory of the node with index `place`.
pub(crate) fn data(directory: &Path, place: usize) -> PathBuf {
    directory.join((place + 1).to_string())
}

/// Starts three nodes with the additional arguments `more`, and waits until they serve requests. If `cgroups` is not
/// empty, each node runs in the cgroup with its index.
pub(crate) fn start(
    directory: &Path,
    more: &[&str],
    cgroups: &[Cgroup],
) -> anyhow::Result<Equals<RespWire>> {
    let [nodes, doors] = addresses::<NODES, 2>()?;
    let list = (1..).zip(nodes).map(|(id, at)| format!("{id}={at}")).collect::<Vec<_>>().join(",");
    let start = |(place, door): (usize, &SocketAddr)| {
        let data = data(directory, place);
        std::fs::create_dir_all(&data)?;
        let (id, door) = ((place + 1).to_string(), door.to_string());
        let words = ["run", "--id", &id, "--cluster", "bench", "--nodes", &list, "--redis", &door];
        let mut args: Vec<OsString> = words.map(OsString::from).to_vec();
        args.extend(["--redis-clients-max", "4096", "--data"].map(OsString::from));
        args.push(data.into());
        args.extend(more.iter().map(OsString::from));
        let log = directory.join(format!("{id}.log"));
        match cgroups.get(place) {
            Some(cgroup) => cgroup.start(program()?, &args, &log),
            None => Process::start(program()?, &args, &log),
        }
    };
    let processes = (0..).zip(&doors).map(start).collect::<anyhow::Result<_>>()?;
    for door in doors {
        wait_until_served(door)?;
    }
    Ok(Equals { processes, doors, wire: RespWire })
}

/// Waits until the node at `door` acknowledges a write.
pub(crate) fn wait_until_served(door: SocketAddr) -> anyhow::Result<()> {
    let said = |said: &str| said.ends_with("\r\n");
    let set = || clients::say(door, b"SET up yes\r\n", said).filter(|said| said == "+OK\r\n");
    wait_for("a node of quorum", set).map(drop)
}
