//! What Redis clients ask of the map, and are answered as by Redis 7.0.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::processes::{Nodes, Redis, answers};
use crate::wait::LONG;

/// One node by itself.
pub(crate) fn alone() -> Nodes {
    let nodes = Nodes::start_each(1, |_| Vec::new());
    answers(nodes.fronts[0], &["PING"], "+PONG");
    answers(nodes.fronts[0], &["FLUSHALL"], "+OK");
    nodes
}

/// All replies to these lines, on one connection, without the lengths of strings.
pub(crate) fn said(front: SocketAddr, lines: &str) -> String {
    let mut stream = TcpStream::connect(front).expect("it listens");
    stream.set_read_timeout(Some(LONG)).expect("a timeout");
    stream
        .write_all(format!("{}\r\nquit\r\n", lines.replace(" | ", "\r\n")).as_bytes())
        .expect("it is sent");
    let mut replies = String::new();
    stream.read_to_string(&mut replies).expect("it is answered");
    let is_length = |line: &str| line.starts_with('$') && line != "$-1";
    let lines: Vec<_> = replies.lines().filter(|line| !is_length(line)).collect();
    lines[..lines.len() - 1].join(" ")
}

/// Whether `replies` hold an error that a busy machine can cause.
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
fn values_are_written_and_read_in_parts() {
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
fn keys_expire_when_they_are_told_to() {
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

/// Reads among writes, at one moment, as one entry of the log.
#[test]
fn a_transaction_is_carried_out_whole_or_not_at_all() {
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
fn a_transaction_is_not_carried_out_once_what_it_watches_was_touched() {
    let nodes = alone();
    let mut watcher = Redis::connect(nodes.fronts[0]).expect("it listens");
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
    // It was set to last for a moment before, and is gone without anybody's doing.
    said(nodes.fronts[0], "set a 1 px 300");
    assert_eq!(watcher.ask(&["WATCH", "a"]).as_deref(), Some("+OK"));
    answers(nodes.fronts[0], &["GET", "a"], "nil");
    assert_eq!(watcher.ask_all(&[&["MULTI"], &["EXEC"]]).expect("an answer")[1], "*-1");
}

#[test]
fn a_key_that_expired_before_watch_does_not_stop_the_transaction() {
    let nodes = alone();
    check(&nodes, "set a 1 px 1", "+OK");
    // Asking the node whether the key is gone would remove it.
    let set = std::time::Instant::now();
    crate::wait::eventually("time stands still", || (set.elapsed().as_millis() > 5).then_some(()));
    check(&nodes, "watch a | multi | ping | exec", "+OK +OK +QUEUED *1 +PONG");
}

/// Whatever else comes and goes.
#[test]
fn scan_returns_what_is_there_all_the_time() {
    let nodes = alone();
    let front = nodes.fronts[0];
    let mut client = Redis::connect(front).expect("it listens");
    for number in 0..300 {
        client.ask(&["SET", &format!("here:{number}"), "1"]).expect("it is set");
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

/// Load balancers wait for a second; clients, at their least patient, for two.
#[test]
fn a_node_that_is_alone_answers_before_clients_give_up() {
    let mut nodes = Nodes::start();
    answers(nodes.fronts[0], &["SET", "sky", "blue"], "+OK");
    [1, 2].into_iter().for_each(|place| nodes.process(place).signal("STOP"));
    let mut client = Redis::connect(nodes.fronts[0]).expect("it listens");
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

/// For clients that are given all addresses, and look for the one master among them; others may write anywhere.
#[test]
fn all_nodes_are_masters_unless_only_the_leader_is_to_be() {
    let masters = |nodes: &Nodes| {
        answers(nodes.fronts[0], &["SET", "sky", "blue"], "+OK");
        nodes.leader();
        let role = |front: &&SocketAddr| said(**front, "role").contains("*3 master ");
        nodes.fronts.iter().filter(role).count()
    };
    assert_eq!(masters(&Nodes::start()), 3);
    assert_eq!(masters(&Nodes::start_with(&["--redis-masters", "leader"])), 1);
}
