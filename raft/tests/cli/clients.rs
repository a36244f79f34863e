//! Redis's own clients.

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::processes::{Nodes, Redis, answers, output, raft};
use crate::program::has;

fn client(program: &str, port: u16, words: &[&str]) -> (bool, String) {
    let mut command = Command::new(program);
    command.args(["-p", &port.to_string()]).args(words);
    let (output, said) = output(command);
    (output.status.success(), said)
}

/// Whichever node is asked, the answer is that of all.
#[test]
fn redis_cli_sets_and_gets_through_every_node() {
    if !has("redis-cli") {
        return;
    }
    let nodes = Nodes::start();
    answers(nodes.fronts[0], &["SET", "first", "1"], "+OK");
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

/// A command that took it for a node's would wait for the greeting of a node.
#[test]
fn the_port_for_redis_clients_says_so_to_others() {
    let nodes = Nodes::start();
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
    let nodes = Nodes::start();
    for front in &nodes.fronts {
        answers(*front, &["SET", "first", "1"], "+OK");
        let words = ["-t", "set,get,incr", "-n", "500", "-c", "20", "-P", "4", "-q"];
        let (ended_well, said) = client("redis-benchmark", front.port(), &words);
        assert!(ended_well, "{said}");
        let results = said.matches("requests per second").count();
        assert_eq!(results, 3, "{said}");
    }
}

/// What names a long value often is refused before it is in any memory, whichever node is asked; what only
/// counts is not, nor are many commands that are answered one by one.
#[test]
fn a_reply_has_an_end() {
    let nodes = Nodes::start();
    let long = "x".repeat(400 << 10);
    answers(nodes.fronts[0], &["SET", "long", &long], "+OK");
    for &front in &nodes.fronts {
        let mut redis = Redis::connect(front).expect("it listens");
        let words =
            |name| std::iter::once(name).chain([["long"; 500]].concat()).collect::<Vec<_>>();
        let refused = redis.ask(&words("MGET")).expect("an answer");
        assert!(refused.starts_with("-ERR too long a reply"), "{refused}");
        assert_eq!(redis.ask(&words("EXISTS")).as_deref(), Some(":500"));
        let gets = redis.ask_all(&[&["GET", "long"][..]; 50]).expect("answers");
        assert!(gets.len() == 50 && gets.iter().all(|got| *got == long), "some differ");
    }
}

/// What is asked at once in few bytes, and is read late, is not all in memory before it is: neither what is
/// read, nor what a write finds.
#[cfg(target_os = "linux")] // it reads /proc
#[test]
fn what_answers_a_pipeline_is_held_in_little_memory() {
    const COUNT: usize = 500;
    let mut nodes = Nodes::start();
    let long = "x".repeat(400 << 10);
    answers(nodes.fronts[0], &["SET", "long", &long], "+OK");
    for place in 0..3 {
        answers(nodes.fronts[place], &["GET", "long"], &long);
        let before = nodes.process(place).most_memory();
        for asked in [&["GET", "long"][..], &["SET", "long", "", "NX", "GET"]] {
            let mut deaf = Redis::connect(nodes.fronts[place]).expect("it listens");
            deaf.send_all(&[asked; COUNT]).expect("it is sent");
            answers(nodes.fronts[place], &["GET", "nothing"], "nil");
            (0..COUNT).for_each(|_| assert_eq!(deaf.reply().as_ref(), Some(&long), "{asked:?}"));
        }
        let more = nodes.process(place).most_memory() - before;
        assert!(more < 100 << 20, "{more} bytes more, of {} asked for", 2 * COUNT * long.len());
    }
}

/// Though there are as many pipelines as the node has its map at work at the same time, and whether their writes go by
/// few because there are reads between them, or because they ask what was there before.
#[test]
fn who_asks_little_does_not_wait_for_who_asks_much() {
    let nodes = Nodes::start();
    answers(nodes.fronts[0], &["SET", "sea", "green"], "+OK");
    for (sky, asked) in [("dawn", "SET KEY dawn\r\nGET KEY\r\n"), ("dusk", "SET KEY dusk GET\r\n")]
    {
        let pipelines = ["a", "b", "c"].map(|key| {
            let mut stream = TcpStream::connect(nodes.fronts[0]).expect("it listens");
            let asked = asked.replace("KEY", key).repeat(30_000) + &format!("SET {sky} over\r\n");
            stream.write_all(asked.as_bytes()).expect("it is sent");
            answers(nodes.fronts[1], &["GET", key], sky);
            stream
        });
        let mut redis = Redis::connect(nodes.fronts[0]).expect("it listens");
        assert_eq!(redis.ask(&["GET", sky]).as_deref(), Some("nil"), "one has ended");
        drop(pipelines);
    }
}
