//! Runs a single Redis process.

use std::ffi::OsString;
use std::path::Path;

use harness::processes::find;
use harness::rivals::Absent;

use crate::servers::clients::{self, RespWire};
use crate::servers::nodes::Leaderless;
use crate::servers::process::{ServerProcess, addresses, wait_for};
use crate::servers::rounds::Row;

const SYNC: &str =
    "appendonly yes, appendfsync always: fdatasync once per event loop iteration, one disk";

pub(crate) fn rows() -> Result<Vec<Row>, Absent> {
    let absent = Absent { program: "redis-server", package: "redis-server" };
    let program = find(absent.program).ok_or(absent)?;
    Ok(vec![Row::new("redis, one node", SYNC, move |directory| start(&program, directory))])
}

fn start(program: &Path, directory: &Path) -> anyhow::Result<Leaderless<RespWire>> {
    let (ports, [[addr]]) = addresses::<1, 1>()?;
    let words = ["--bind", "127.0.0.1", "--appendonly", "yes", "--appendfsync", "always"];
    let mut args: Vec<OsString> = words.map(Into::into).to_vec();
    // Disable RDB snapshots, which are not part of the workload.
    args.extend(["--save", "", "--port", &addr.port().to_string(), "--dir"].map(Into::into));
    args.push(directory.into());
    let process = ServerProcess::start(program, &args, &directory.join("log"))?.holding(&ports);
    wait_for("redis", || clients::probe(addr, b"PING\r\n", |reply| reply.contains("PONG")))?;
    Ok(Leaderless { processes: vec![process], addrs: vec![addr], wire: RespWire })
}
