//! Runs three nodes of the `raft` binary, each with a port for Redis clients.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use crate::Row;
use crate::nodes::{NODES, Nodes, Resp};
use crate::process::{Process, addresses, built};
use crate::served::Served;

const SYNC: &str =
    "a synced write to a journal once per batch, on two of three nodes before it is acknowledged";

pub(crate) fn rows() -> anyhow::Result<Vec<Row>> {
    program()?;
    let long = Row {
        name: "ours, 1 s",
        sync: SYNC,
        works: true,
        fails_over: true,
        start: |directory| start(directory, "1s"),
    };
    let short = Row {
        name: "ours, 100 ms",
        works: false,
        start: |directory| start(directory, "100ms"),
        ..long
    };
    Ok(vec![long, short])
}

fn program() -> anyhow::Result<&'static Path> {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    built(&BUILT, "raft", "RAFT_PROGRAM")
}

fn start(directory: &Path, election_timeout: &str) -> anyhow::Result<Box<dyn Served>> {
    let [nodes, doors] = addresses::<NODES, 2>()?;
    let list = (1..).zip(nodes).map(|(id, at)| format!("{id}={at}")).collect::<Vec<_>>().join(",");
    let start = |(id, door): (usize, &SocketAddr)| {
        let data = directory.join(id.to_string());
        std::fs::create_dir_all(&data)?;
        let (id, door) = (id.to_string(), door.to_string());
        let words = [
            "run",
            "--id",
            &id,
            "--cluster",
            "bench",
            "--nodes",
            &list,
            "--redis",
            &door,
            "--redis-clients-max",
            "4096",
            "--election-timeout",
            election_timeout,
            "--data",
        ];
        let mut args: Vec<OsString> = words.map(OsString::from).to_vec();
        args.push(data.into());
        Process::start(program()?, &args, &directory.join(format!("{id}.log")))
    };
    let processes = (1..).zip(&doors).map(start).collect::<anyhow::Result<_>>()?;
    Ok(Box::new(Nodes::settled(processes, doors, Resp)?))
}
