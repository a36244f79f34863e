//! Tests that Redis commands behave as in Redis 7.0.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use testkit::{LONG, ProcessExt, Signal, eventually};

use crate::processes::{Nodes, answers};

/// Starts a single-node cluster with an empty map.
pub(crate) fn alone() -> Nodes {
    let nodes = Nodes::start_each(1, |_| Vec::new());
    answers(nodes.fronts[0], &["PING"], "+PONG");
    answers(nodes.fronts[0], &["FLUSHALL"], "+OK");
    nodes
}

/// Sends the commands in `lines` and `QUIT` on one connection, and returns all replies.
pub(crate) fn exchange(front: SocketAddr, lines: &str) -> String {
    let mut stream = TcpStream::connect(front).expect("connect");
    stream.set_read_timeout(Some(LONG)).expect("a timeout");
    stream.write_all(format!("{lines} | quit | ").replace(" | ", "\r\n").as_bytes()).expect("send");
    std::io::read_to_string(stream).expect("read replies")
}

/// Returns the replies to the commands in `lines`, without their bulk-string length lines.
pub(crate) fn said(front: SocketAddr, lines: &str) -> String {
    let replies = exchange(front, lines);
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

/// Asserts that `reply` is the `TTL` of a key that was given `seconds` to live after the instant `since`.
#[track_caller]
pub(crate) fn check_ttl(reply: &str, seconds: i64, since: Instant) {
    let left = reply.strip_prefix(':').and_then(|left| left.parse().ok());
    // Expiry times are in whole milliseconds, and the reply is rounded to the nearest second.
    let least = seconds - (since.elapsed().as_millis() as i64 + 501) / 1000;
    assert!(left.is_some_and(|left| (least..=seconds).contains(&left)), "{reply} of {seconds} s");
}

impl Nodes {
    /// Asserts that the first node answers `lines` with `replies`, in which `~n` stands for the remainder of a time to
    /// live of `n` seconds.
    #[track_caller]
    pub(crate) fn check(&self, lines: &str, replies: &str) {
        let since = Instant::now();
        let said = said(self.fronts[0], lines);
        assert_eq!(said.split(' ').count(), replies.split(' ').count(), "{lines}: {said}");
        for (word, expected) in said.split(' ').zip(replies.split(' ')) {
            match expected.strip_prefix('~') {
                Some(ttl) => check_ttl(word, ttl.parse().expect("a number"), since),
                None => assert_eq!(word, expected, "{lines}: {said}"),
            }
        }
    }
}

#[test]
fn string_commands_read_and_modify_values() {
    let nodes = alone();
    nodes.check("set a 1 | getset a 2 | getdel a | get a", "+OK 1 2 $-1");
    nodes.check(
        "setnx a 1 | setnx a 2 | msetnx b 1 a 2 | exists b | msetnx b 1 c 2",
        ":1 :0 :0 :0 :1",
    );
    nodes
        .check("append d hello | append d world | strlen d | getrange d -5 -1", ":5 :10 :10 world");
    nodes.check("setrange d 5 W | get d | strlen none | getrange d 3 1", ":10 helloWorld :0 ");
    nodes.check("incrbyfloat f 0.1 | incrbyfloat f 0.2 | incrbyfloat f -0.3", "0.1 0.3 0");
    nodes.check(
        "set n 007 | incr n | set n 5 | incrby n +1 | incr n",
        "+OK -ERR value is not an integer or out of range +OK -ERR value is not an integer or out of range :6",
    );
    nodes.check("rename n m | get m | renamenx m a | type m | type n", "+OK 6 :0 +string +none");
}

#[test]
fn expiry_commands_set_and_clear_the_ttl() {
    let nodes = alone();
    nodes.check(
        "set a 1 ex 100 | set a 2 keepttl | ttl a | set a 3 | ttl a | ttl b",
        "+OK +OK ~100 +OK :-1 :-2",
    );
    nodes.check(
        "expire a 100 nx | expire a 50 gt | expire a 200 lt | expire a 50 lt | ttl a",
        ":1 :0 :0 :1 ~50",
    );
    nodes.check("persist a | persist a | expire a 9 xx | getex a ex 70 | ttl a", ":1 :0 :0 3 ~70");
    nodes.check(
        "set a 1 exat 99999999999 | expiretime a | expire a -1 | exists a",
        "+OK :99999999999 :1 :0",
    );
    nodes.check("psetex a 1 1 | setex b 100 1", "+OK +OK");
    answers(nodes.fronts[0], &["EXISTS", "a", "b"], ":1");
    answers(nodes.fronts[0], &["DBSIZE"], ":1");
}

/// The reads and writes of a transaction execute together, as one log entry.
#[test]
fn transaction_executes_atomically() {
    let nodes = alone();
    nodes.check(
        "multi | set a 1 | incr a | get a | ping | exec",
        "+OK +QUEUED +QUEUED +QUEUED +QUEUED *4 +OK :2 2 +PONG",
    );
    nodes.check("multi | set a 9 | discard | get a", "+OK +QUEUED +OK 2");
    let abort = "-EXECABORT Transaction discarded because of previous errors.";
    nodes.check(
        "multi | set a 9 | frob | exec | get a",
        &format!("+OK +QUEUED -ERR unknown command 'frob', with args beginning with:  {abort} 2"),
    );
    nodes.check(
        "multi | set a 9 | select 1 | exec | select 0 | get a",
        &format!("+OK +QUEUED -ERR DB index is out of range {abort} +OK 2"),
    );
    let no_number = "-ERR value is not an integer or out of range";
    nodes.check(
        "multi | incrby a x | incr a | exec",
        &format!("+OK +QUEUED +QUEUED *2 {no_number} :3"),
    );
}

#[test]
fn transaction_aborts_if_a_watched_key_was_modified() {
    let nodes = alone();
    let mut watcher = nodes.connect(0);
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
    eventually("the key expires before it is watched", || {
        let set = ["SET", "a", "1", "PX", "300"];
        let replies = watcher.ask_all(&[&["UNWATCH"], &set, &["WATCH", "a"]])?;
        assert_eq!(replies[2], "+OK");
        watcher.ask(&["EXISTS", "a"]).filter(|count| count == ":1")
    });
    answers(nodes.fronts[0], &["GET", "a"], "nil");
    assert_eq!(watcher.ask_all(&[&["MULTI"], &["EXEC"]]).expect("an answer")[1], "*-1");
}

#[test]
fn a_key_that_expired_before_watch_does_not_stop_the_transaction() {
    let nodes = alone();
    nodes.check("set a 1 px 1", "+OK");
    // Wait by the clock, because querying the expired key would remove it.
    let set = Instant::now();
    eventually("the clock is stuck", || (set.elapsed().as_millis() > 5).then_some(()));
    nodes.check("watch a | multi | ping | exec", "+OK +OK +QUEUED *1 +PONG");
}

/// Other keys are added and removed during the scan.
#[test]
fn scan_returns_every_key_that_exists_throughout() {
    let nodes = alone();
    let mut client = nodes.connect(0);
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
    let mut nodes = Nodes::start().seeded();
    [1, 2].into_iter().for_each(|place| nodes.process(place).signal(Signal::STOP));
    let mut client = nodes.connect(0);
    for (words, patience) in
        [(&["INFO", "replication"][..], 1), (&["INCR", "n"], 2), (&["GET", "n"], 2)]
    {
        let asked = Instant::now();
        let answer = client.ask(words).expect("an answer");
        assert!(asked.elapsed().as_secs() < patience, "{words:?} took {:?}", asked.elapsed());
        let expected = ["# Replication\r\nrole:master", "-CLUSTERDOWN ", "-UNKNOWN "];
        assert!(expected.iter().any(|it| answer.starts_with(it)), "{answer}");
    }
    [1, 2].into_iter().for_each(|place| nodes.process(place).signal(Signal::CONT));
}

/// Some clients take a list of addresses and search it for the single master. Other clients can write to any node.
#[test]
fn redis_masters_option_selects_which_nodes_report_master() {
    let masters = |nodes: &Nodes| {
        nodes.leader();
        let role = |front: &&SocketAddr| said(**front, "role").contains("*3 master ");
        nodes.fronts.iter().filter(role).count()
    };
    assert_eq!(masters(&Nodes::start().seeded()), 3);
    assert_eq!(masters(&Nodes::start_with(&["--redis-masters", "leader"]).seeded()), 1);
}

/// A cursor is a partition number, so nodes of different builds must assign each key to the same partition.
#[test]
fn scan_cursors_are_stable_across_builds() {
    let nodes = alone();
    for (key, partition) in
        [("", 7749), ("sky", 11973), ("a key that is longer than one block", 10876)]
    {
        let lines = format!("flushall | set \"{key}\" 1 | scan 0 count 1");
        nodes.check(&lines, &format!("+OK +OK *2 {} *1 {key}", partition + 1));
    }
}

#[test]
fn pipeline_uses_as_few_log_entries_as_its_replies_allow() {
    let nodes = alone();
    let commit = || {
        let info = exchange(nodes.fronts[0], "info");
        assert!(info.matches("n1:role=").count() <= 1, "{info}");
        info.lines().find_map(|line| line.strip_prefix("commit:")?.parse::<u64>().ok())
    };
    for (command, count, entries) in [
        ("set k v", 20, 1),
        ("set k v get", 8, 1),
        ("set k v get", 9, 2),
        ("get k", 20, 0),
        ("eval \"return redis.call('get', KEYS[1])\" 1 k", 1, 0),
        ("eval \"return {redis.call('get', KEYS[1]), redis.call('get', KEYS[2])}\" 2 a b", 1, 0),
        // Keys that were read at different times must be validated.
        ("eval \"return {redis.call('get', 'a'), redis.call('get', 'b')}\" 0", 1, 1),
        ("eval \"return redis.call('incr', KEYS[1])\" 1 n", 5, 1),
    ] {
        // A busy node may split a pipeline or repeat a write.
        eventually(&format!("{count} of `{command}` do not take {entries} entries"), || {
            let before = commit()?;
            let replies = exchange(nodes.fronts[0], &vec![command; count].join(" | "));
            (!is_timeout(&replies) && commit()? - before == entries).then_some(())
        });
    }
}

#[test]
fn script_with_a_syntax_error_is_not_cached() {
    let nodes = alone();
    let digest = sha1_smol::Sha1::from("return +").digest();
    let replies = said(nodes.fronts[0], &format!("eval 'return +' 0 | script exists {digest}"));
    assert!(replies.ends_with("*1 :0"), "{replies}");
}
