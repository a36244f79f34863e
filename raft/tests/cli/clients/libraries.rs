//! Runs popular Redis client libraries, with default settings, against three nodes of the `raft` binary. Every reply
//! that a script expects is also the reply of a real Redis server.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use testkit::{Process, ProcessExt, eventually};

use crate::processes::{Nodes, answers};

/// Returns the directory for client libraries that are not installed system-wide.
fn installed() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/clients")
}

/// Returns a command that runs `program` with the locally installed libraries on its search path.
fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env("PYTHONPATH", installed().join("python")).stdin(Stdio::null());
    // Node.js searches for packages in the current directory and its ancestors.
    if installed().exists() {
        command.current_dir(installed());
    }
    command
}

/// Returns `true` if the client library is installed, that is, if `program` succeeds with the arguments `words`.
///
/// Otherwise prints installation instructions, so that the test can be skipped. Panics instead if `CI_REQUIRE_ENGINES`
/// is set.
#[track_caller]
fn has(client: &str, program: &str, words: [&str; 2], install: &str) -> bool {
    let there = command(program).args(words).output().is_ok_and(|output| output.status.success());
    if !there {
        let required = std::env::var_os("CI_REQUIRE_ENGINES").is_some();
        assert!(!required, "{client} not found, and CI_REQUIRE_ENGINES is set: {install}");
        // Avoid `println!`, whose output is hidden when the test passes.
        let _ =
            writeln!(std::io::stderr(), "skipped: {client} not found; to install it: {install}");
    }
    there
}

fn has_python(client: &str, module: &str, package: &str) -> bool {
    let install = format!("pip install --target target/clients/python {package}");
    has(client, "python3", ["-c", &format!("import {module}")], &install)
}

fn has_node(client: &str, package: &str) -> bool {
    let install = format!("npm install --prefix target/clients {package}");
    has(client, "node", ["-e", &format!("require('{package}')")], &install)
}

/// Runs `script` against a follower, and kills the leader when the script prints `kill`.
#[track_caller]
fn run(program: &str, script: &str) {
    let mut nodes = Nodes::start();
    for &front in &nodes.fronts {
        answers(front, &["SET", "first", "1"], "+OK");
    }
    let place = (nodes.leader() + 1) % nodes.fronts.len();
    let mut command = command(program);
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cli/clients").join(script));
    command.arg(nodes.fronts[place].to_string()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = Process::start(&mut command);
    let mut steps = Vec::new();
    let out = process.child().stdout.take().expect("piped");
    for step in BufReader::new(out).lines().map_while(Result::ok) {
        if step == "kill" {
            let leader = eventually("the client's own node is still the leader", || {
                let leader = nodes.leader();
                if leader == place {
                    nodes.ask(&["transfer"]);
                    return None;
                }
                Some(leader)
            });
            nodes.process(leader).kill();
            nodes.running[leader] = None;
            let is_asking = process.is_alive();
            assert!(is_asking, "{script} ended before the leader was killed");
        }
        steps.push(step);
    }
    let mut error = String::new();
    let _ = process.child().stderr.take().expect("piped").read_to_string(&mut error);
    let ended = process.wait();
    assert!(ended.success(), "{script} ended ({ended}) after {steps:?}:\n{error}");
    assert_eq!(steps.last().map(String::as_str), Some("failover"), "{steps:?}");
}

#[test]
fn redis_py_client_works() {
    if has_python("redis-py", "redis", "redis") {
        run("python3", "redis_py.py");
    }
}

#[test]
fn valkey_glide_client_works() {
    if has_python("valkey-glide", "glide", "valkey-glide") {
        run("python3", "valkey_glide.py");
    }
}

#[test]
fn node_redis_client_works() {
    if has_node("node-redis", "redis") {
        run("node", "node_redis.mjs");
    }
}

#[test]
fn ioredis_client_works() {
    if has_node("ioredis", "ioredis") {
        run("node", "ioredis.mjs");
    }
}
