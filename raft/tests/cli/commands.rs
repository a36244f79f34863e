//! Tests that Redis commands behave as in Redis 7.0.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::processes::{Nodes, Redis, answers};
use crate::wait::LONG;

/// Starts a single-node cluster with an empty map.
pub(crate) fn alone() -> Nodes {
    let nodes = Nodes::start_each(1, |_| Vec::new());
    answers(nodes.fronts[0], &["PING"], "+PONG");
    answers(nodes.fronts[0], &["FLUSHALL"], "+OK");
    nodes
}

/// Sends the commands in `lines` on one connection, and returns all replies without their bulk-string length lines.
pub(crate) fn said(front: SocketAddr, lines: &str) -> String {
    let mut stream = TcpStream::connect(front).expect("connect");
    stream.set_read_timeout(Some(LONG)).expect("a timeout");
    stream
        .write_all(format!("{}\r\nquit\r\n", lines.replace(" | ", "\r\n")).as_bytes())
        .expect("send");
    let mut replies = String::new();
    stream.read_to_string(&mut replies).expect("read replies");
    let is_length = |line: &str| line.starts_with('$') && line != "$-1";
    let lines: Vec<_> = replies.lines().filter(|line| !is_length(line)).collect();
    lines[..lines.len() - 1].join(" ")
}

/// Returns `true` if `replies` contains an error that a busy machine can cause.
pub(crate) fn is_timeout(replies: &str) -> bool {
    ["-UNKNOWN ", "-TRYAGAIN ", "-CLUSTERDOWN ", "took too long"]
        .iter()
        .any(|it| replies.contains(it))
}

#[track_caller]
pub(crate) fn check(nodes: &Nodes, lines: &str, replies: &str) {
    assert_eq!(said(nodes.fronts[0], lines), replies, "{lines}");
}

#[test]
fn string_commands_read_and_modify_values() {
    let nodes = alone();
    check(&nodes, "set a 1 | getset a 2 | getdel a | get a", "+OK 1 2 $-1");
    check(
        &nodes,
        "setnx a 1 | setnx a 2 | msetnx b 1 a 2 | exists b | msetnx b 1 c 2",
        ":1 :0 :0 :0 :1",
    );
    check(
        &nodes,
        "append d hello | append d world | strlen d | getrange d -5 -1",
        ":5 :10 :10 world",
    );
    check(&nodes, "setrange d 5 W | get d | strlen none | getrange d 3 1", ":10 helloWorld :0 ");
    check(&nodes, "incrbyfloat f 0.1 | incrbyfloat f 0.2 | incrbyfloat f -0.3", "0.1 0.3 0");
    check(
        &nodes,
        "set n 007 | incr n | set n 5 | incrby n +1 | incr n",
        "+OK -ERR value is not an integer or out of range +OK -ERR value is not an integer or out of range :6",
    );
    check(&nodes, "rename n m | get m | renamenx m a | type m | type n", "+OK 6 :0 +string +none");
}

#[test]
fn expiry_commands_set_and_clear_the_ttl() {
    let nodes = alone();
    check(
        &nodes,
        "set a 1 ex 100 | set a 2 keepttl | ttl a | set a 3 | ttl a | ttl b",
        "+OK +OK :100 +OK :-1 :-2",
    );
    check(
        &nodes,
        "expire a 100 nx | expire a 50 gt | expire a 200 lt | expire a 50 lt | ttl a",
        ":1 :0 :0 :1 :50",
    );
    check(
        &nodes,
        "persist a | persist a | expire a 9 xx | getex a ex 70 | ttl a",
        ":1 :0 :0 3 :70",
    );
    check(
        &nodes,
        "set a 1 exat 99999999999 | expiretime a | expire a -1 | exists a",
        "+OK :99999999999 :1 :0",
    );
    check(&nodes, "psetex a 1 1 | setex b 100 1", "+OK +OK");
    answers(nodes.fronts[0], &["EXISTS", "a", "b"], ":1");
    answers(nodes.fronts[0], &["DBSIZE"], ":1");
}

/// The reads and writes of a transaction execute together, as one log entry.
#[test]
fn transaction_executes_atomically() {
    let nodes = alone();
    check(
        &nodes,
        "multi | set a 1 | incr a | get a | ping | exec",
        "+OK +QUEUED +QUEUED +QUEUED +QUEUED *4 +OK :2 2 +PONG",
    );
    check(&nodes, "multi | set a 9 | discard | get a", "+OK +QUEUED +OK 2");
    let abort = "-EXECABORT Transaction discarded because of previous errors.";
    check(
        &nodes,
        "multi | set a 9 | frob | exec | get a",
        &format!("+OK +QUEUED -ERR unknown command 'frob', with args beginning with:  {abort} 2"),
    );
    check(
        &nodes,
        "multi | set a 9 | select 1 | exec | get a",
        &format!("+OK +QUEUED -ERR DB index is out of range {abort} 2"),
    );
    let no_number = "-ERR value is not an integer or out of range";
    check(
        &nodes,
        "multi | incrby a x | incr a | exec",
        &format!("+OK +QUEUED +QUEUED *2 {no_number} :3"),
    );
}

#[test]
fn transaction_aborts_if_a_watched_key_was_modified() {
    let nodes = alone();
    let mut watcher = Redis::connect(nodes.fronts[0]).expect("connect");
    let mut exec = |meanwhile: &str| {
        assert_eq!(watcher.ask(&["WATCH", "a", "b"]).as_deref(), Some("+OK"));
        said(nodes.fronts[0], meanwhile);
        let transaction = [&["MULTI"][..], &["INCR", "count"], &["EXEC"]];
        let replies = watcher.ask_all(&transaction).expect("an answer");
        if replies[2] == "*1" {
            assert!(watcher.reply().is_some_and(|count| count.starts_with(':')));
        }
        replies[2].clone()
    };
    assert_eq!(exec("set c 1"), "*1");
    for touched in
        ["set a 1", "set a 1", "expire a 100", "del a", "set b 1 px 1", "set b 1", "flushall"]
    {
        assert_eq!(exec(touched), "*-1", "{touched}");
    }
    // A watched key that expires also aborts the transaction, although no client modified it.
    said(nodes.fronts[0], "set a 1 px 300");
    assert_eq!(watcher.ask(&["WATCH", "a"]).as_deref(), Some("+OK"));
    answers(nodes.fronts[0], &["GET", "a"], "nil");
    assert_eq!(watcher.ask_all(&[&["MULTI"], &["EXEC"]]).expect("an answer")[1], "*-1");
}

#[test]
fn a_key_that_expired_before_watch_does_not_stop_the_transaction() {
    let nodes = alone();
    check(&nodes, "set a 1 px 1", "+OK");
    // Wait by the clock, because querying the expired key would remove it.
    let set = std::time::Instant::now();
    crate::wait::eventually("the clock is stuck", || (set.elapsed().as_millis() > 5).then_some(()));
    check(&nodes, "watch a | multi | ping | exec", "+OK +OK +QUEUED *1 +PONG");
}

/// Other keys are added and removed during the scan.
#[test]
fn scan_returns_every_key_that_exists_throughout() {
    let nodes = alone();
    let front = nodes.fronts[0];
    let mut client = Redis::connect(front).expect("connect");
    for number in 0..300 {
        client.ask(&["SET", &format!("here:{number}"), "1"]).expect("SET reply");
    }
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    for turn in 0.. {
        assert_eq!(
            client.ask(&["SCAN", &cursor, "MATCH", "here:*", "COUNT", "20"]).as_deref(),
            Some("*2")
        );
        cursor = client.reply().expect("a cursor");
        let count =
            client.reply().expect("keys").trim_start_matches('*').parse().expect("a number");
        found.extend((0..count).map(|_| client.reply().expect("a key")));
        if cursor == "0" {
            assert!(turn > 3, "{turn} pages");
            break;
        }
        let other = format!("other:{turn}");
        let _ = client.ask_all(&[&["SET", &other, "1"], &["DEL", &format!("other:{}", turn - 1)]]);
    }
    found.sort_unstable();
    found.dedup();
    assert_eq!(found.len(), 300);
    assert_eq!(client.ask(&["KEYS", "here:*"]).as_deref(), Some("*300"));
}

/// Load balancers time out after one second, and the least tolerant clients after two.
#[test]
fn isolated_node_replies_before_clients_time_out() {
    let mut nodes = Nodes::start();
    answers(nodes.fronts[0], &["SET", "sky", "blue"], "+OK");
    [1, 2].into_iter().for_each(|place| nodes.process(place).signal("STOP"));
    let mut client = Redis::connect(nodes.fronts[0]).expect("connect");
    for (words, patience) in
        [(&["INFO", "replication"][..], 1), (&["INCR", "n"], 2), (&["GET", "n"], 2)]
    {
        let asked = std::time::Instant::now();
        let answer = client.ask(words).expect("an answer");
        assert!(asked.elapsed().as_secs() < patience, "{words:?} took {:?}", asked.elapsed());
        let expected = ["# Replication\r\nrole:master", "-CLUSTERDOWN ", "-UNKNOWN "];
        assert!(expected.iter().any(|it| answer.starts_with(it)), "{answer}");
    }
    [1, 2].into_iter().for_each(|place| nodes.process(place).signal("CONT"));
}

/// Some clients take a list of addresses and search it for the single master. Other clients can write to any node.
#[test]
fn redis_masters_option_selects_which_nodes_report_master() {
    let masters = |nodes: &Nodes| {
        answers(nodes.fronts[0], &["SET", "sky", "blue"], "+OK");
        nodes.leader();
        let role = |front: &&SocketAddr| said(**front, "role").contains("*3 master ");
        nodes.fronts.iter().filter(role).count()
    };
    assert_eq!(masters(&Nodes::start()), 3);
    assert_eq!(masters(&Nodes::start_with(&["--redis-masters", "leader"])), 1);
}

/// A cursor is a partition number, so nodes of different builds must assign each key to the same partition.
#[test]
fn scan_cursors_are_stable_across_builds() {
    let nodes = alone();
    for (key, partition) in
        [("", 7749), ("sky", 11973), ("a key that is longer than one block", 10876)]
    {
        let lines = format!("flushall | set \"{key}\" 1 | scan 0 count 1");
        check(&nodes, &lines, &format!("+OK +OK *2 {} *1 {key}", partition + 1));
    }
}
