//! Tests with `redis-cli`, `redis-benchmark` and other Redis clients.

mod libraries;

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use testkit::program::has;

use crate::processes::{Nodes, Redis, answers, output, raft};

fn client(program: &str, port: u16, words: &[&str]) -> (bool, String) {
    let mut command = Command::new(program);
    command.args(["-p", &port.to_string()]).args(words);
    let (output, said) = output(command);
    (output.status.success(), said)
}

/// A value set through any node can be read through every node.
#[test]
fn redis_cli_sets_and_gets_through_every_node() {
    if !has("redis-cli") {
        return;
    }
    let nodes = Nodes::start().seeded();
    for (setting, front) in nodes.fronts.iter().enumerate() {
        let (key, value) = (format!("key{setting}"), format!("value{setting}"));
        assert_eq!(
            client("redis-cli", front.port(), &["set", &key, &value]),
            (true, "OK\n".into())
        );
        for front in &nodes.fronts {
            let got = client("redis-cli", front.port(), &["get", &key]);
            assert_eq!(got, (true, format!("{value}\n")));
        }
    }
    let (_, refused) = client("redis-cli", nodes.fronts[0].port(), &["incr", "key0"]);
    assert_eq!(refused.trim(), "ERR value is not an integer or out of range");
}

/// Otherwise a command that mistakes the Redis port for a peer port would wait for a handshake until it times out.
#[test]
fn redis_port_identifies_itself_to_non_redis_clients() {
    let nodes = Nodes::start().seeded();
    let asked = Instant::now();
    let named = format!("1={}", nodes.fronts[0]);
    let words = ["status", "--cluster", "tests", "--timeout", "1m", "--nodes", &named];
    let (_, said) = output(raft(words));
    assert!(said.contains("this port is for Redis clients"), "{said}");
    assert!(asked.elapsed() < Duration::from_secs(30), "it took {:?}", asked.elapsed());
}

#[test]
fn redis_benchmark_runs_through_every_node() {
    if !has("redis-benchmark") {
        return;
    }
    let nodes = Nodes::start().seeded();
    for front in &nodes.fronts {
        answers(*front, &["SET", "first", "1"], "+OK");
        let words = ["-t", "set,get,incr", "-n", "500", "-c", "20", "-P", "4", "-q"];
        let (ended_well, said) = client("redis-benchmark", front.port(), &words);
        assert!(ended_well, "{said}");
        let results = said.matches("requests per second").count();
        assert_eq!(results, 3, "{said}");
    }
}

/// Every node rejects an `MGET` that repeats a large value, before it builds the reply. The limit does not affect
/// commands that only count keys, or pipelined commands with separate replies.
#[test]
fn oversized_reply_is_rejected() {
    let nodes = Nodes::start().seeded();
    let long = "x".repeat(400 << 10);
    answers(nodes.fronts[0], &["SET", "long", &long], "+OK");
    for &front in &nodes.fronts {
        let mut redis = Redis::connect(front).expect("connect");
        let words =
            |name| std::iter::once(name).chain([["long"; 500]].concat()).collect::<Vec<_>>();
        let refused = redis.ask(&words("MGET")).expect("an answer");
        assert!(refused.starts_with("-ERR reply is too long"), "{refused}");
        assert_eq!(redis.ask(&words("EXISTS")).as_deref(), Some(":500"));
        let gets = redis.ask_all(&[&["GET", "long"][..]; 50]).expect("answers");
        assert!(gets.len() == 50 && gets.iter().all(|got| *got == long), "wrong replies");
    }
}

/// A short pipeline can request large replies, and the client can be slow to read them. The node must not buffer all
/// the replies, whether they come from reads or from writes that return the old value.
#[cfg(target_os = "linux")] // reads /proc
#[test]
fn pipeline_replies_use_bounded_memory() {
    use testkit::{Process, ProcessExt};

    const COUNT: usize = 500;
    let mut nodes = Nodes::start().seeded();
    for place in 0..3 {
        nodes.kill(place);
        // By default, the allocator keeps freed replies resident for a while, so the peak depends on the speed.
        let process = Process::start(nodes.command(place).env("MIMALLOC_PURGE_DELAY", "0"));
        nodes.running[place] = Some(process);
    }
    let long = "x".repeat(400 << 10);
    answers(nodes.fronts[0], &["SET", "long", &long], "+OK");
    for place in 0..3 {
        answers(nodes.fronts[place], &["GET", "long"], &long);
        let before = nodes.peak_memory(place);
        for asked in [&["GET", "long"][..], &["SET", "long", "", "NX", "GET"]] {
            let mut deaf = nodes.connect(place);
            deaf.send_all(&[asked; COUNT]).expect("send");
            answers(nodes.fronts[place], &["GET", "nothing"], "nil");
            for _ in 0..COUNT {
                let reply = deaf.reply().expect("a reply");
                assert!(reply == long, "{asked:?}: {reply:.200}");
            }
        }
        let more = nodes.peak_memory(place).saturating_sub(before);
        assert!(more < 100 << 20, "grew by {more} bytes for {} requested", 2 * COUNT * long.len());
    }
}

/// Starts as many pipelines as the node executes concurrently. Their writes run in small batches, either because reads
/// separate them or because they return the old value.
#[test]
fn long_pipelines_do_not_block_other_clients() {
    let nodes = Nodes::start().seeded();
    for (sky, asked) in [("dawn", "SET KEY dawn\r\nGET KEY\r\n"), ("dusk", "SET KEY dusk GET\r\n")]
    {
        let pipelines = ["a", "b", "c"].map(|key| {
            let mut stream = TcpStream::connect(nodes.fronts[0]).expect("connect");
            let asked = asked.replace("KEY", key).repeat(30_000) + &format!("SET {sky} over\r\n");
            stream.write_all(asked.as_bytes()).expect("send");
            answers(nodes.fronts[1], &["GET", key], sky);
            stream
        });
        let mut redis = nodes.connect(0);
        assert_eq!(redis.ask(&["GET", sky]).as_deref(), Some("nil"), "a pipeline finished first");
        drop(pipelines);
    }
}
