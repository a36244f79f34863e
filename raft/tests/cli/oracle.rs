//! Compares the replies of `raft` with those of Redis 7.0, byte for byte.

use std::net::SocketAddr;
use std::process::{Command, Stdio};

use testkit::program::has;
use testkit::{Port, Process, ProcessExt, eventually};

use crate::commands::{alone, exchange, is_timeout};
use crate::processes::{Redis, answers};

/// Returns the replies to the commands of `line`, using the given RESP version.
fn replies(server: SocketAddr, version: u8, line: &str) -> String {
    let replies = exchange(server, &format!("hello {version} | flushall | echo START | {line}"));
    replies.split_once("START\r\n").expect("the marker").1.to_owned()
}

#[test]
fn replies_match_a_real_redis_server() {
    if !has("redis-server") {
        return;
    }
    let port = Port::reserve().expect("a free port");
    let (nodes, oracle) = (alone(), port.address());
    let mut command = Command::new("redis-server");
    command.args(["--bind", "127.0.0.1", "--save", "", "--port", &oracle.port().to_string()]);
    command.current_dir(nodes.directory.path()).stdout(Stdio::null());
    let _server = Process::start(&mut command);
    answers(oracle, &["PING"], "+PONG");
    let info = Redis::connect(oracle).and_then(|mut it| it.ask(&["INFO", "server"]));
    if !info.expect("an answer").contains("redis_version:7.0.") {
        return println!("skipped: the error texts are those of Redis 7.0, which is not installed");
    }
    let lines = include_str!("conversations.txt").lines();
    let mut differences = Vec::new();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        for version in [2, 3] {
            let found = eventually(line, || {
                Some(replies(nodes.fronts[0], version, line)).filter(|it| !is_timeout(it))
            });
            let expected = replies(oracle, version, line);
            if found != expected {
                differences.push(format!("{line}\n   raft: {found:?}\n  Redis: {expected:?}"));
                break;
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
