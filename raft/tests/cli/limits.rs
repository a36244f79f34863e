//! Tests of the limits on the resources that one Redis client can use on a node.

use testkit::eventually;

use crate::commands::{alone, is_timeout};
use crate::processes::{Nodes, Redis, answers};

/// Sends a command, and retries it after timeouts caused by a busy machine.
#[track_caller]
pub(crate) fn ask_in_time(client: &mut Redis, words: &[&str]) -> String {
    eventually("it times out", || client.ask(words).filter(|reply| !is_timeout(reply)))
}

#[track_caller]
fn check_refused(client: &mut Redis, words: &[&str], why: &str) {
    let reply = ask_in_time(client, words);
    assert!(reply.starts_with("-ERR ") && reply.contains(why), "{:.200}: {reply:.200}", words[1]);
}

#[test]
fn runaway_scripts_are_aborted_and_the_node_keeps_serving() {
    let nodes = alone();
    let mut client = nodes.connect(0);
    for script in [
        "coroutine.wrap(function() while true do end end)()",
        "while true do xpcall(error, function() while true do end end) end",
        "return string.rep('a:', 50000):match('(.-):(.-):(.-);')",
        "local t, s = {}, string.rep('x', 2^22) for i = 1, 2^17 do t[i] = s end table.sort(t)",
    ] {
        let reply = client.ask(&["EVAL", script, "0"]).expect("an answer");
        assert!(reply.starts_with("-ERR the script took too long"), "{script}: {reply}");
    }
    let deep = "return string.rep('a', 2^20):match(string.rep('a?', 2^20))";
    check_refused(&mut client, &["EVAL", deep, "0"], "overflowed its stack");
    answers(nodes.fronts[0], &["EVAL", "return redis.call('incr', 'n')", "0"], ":1");
}

#[test]
fn scripts_are_stopped_at_their_memory_limits() {
    let nodes = alone();
    let mut client = nodes.connect(0);
    for (script, why) in [
        ("local s = 'x' while true do s = s .. s end", "not enough memory"),
        (
            "local v = ('x'):rep(2^20) while true do redis.call('set', 'k', v) end",
            "writes too much",
        ),
        ("for i = 1, 999 do redis.call('setrange', i, 2^22, 'x') end", "too much data"),
        (
            "local t, v = {}, ('x'):rep(2^20) for i = 1, 999 do t[i] = v end return t",
            "reply is too long",
        ),
        (
            "local t = {} for i = 1, 999 do t[i] = 'k' end redis.call('setrange', 'k', 2^20, 'x') \
          redis.call('mget', unpack(t))",
            "reply is too long",
        ),
    ] {
        check_refused(&mut client, &["EVAL", script, "0"], why);
        assert_eq!(client.ask(&["DBSIZE"]).as_deref(), Some(":0"), "{script}");
    }
    for key in ["1", "2", "3", "4", "5"] {
        answers(nodes.fronts[0], &["SETRANGE", key, "7999999", "x"], ":8000000");
    }
    let count = "return redis.call('exists', unpack(ARGV))";
    answers(nodes.fronts[0], &["EVAL", count, "0", "1", "2"], ":2");
    check_refused(&mut client, &["EVAL", count, "0", "1", "2", "3", "4", "5"], "too much data");
}

#[test]
fn the_script_cache_evicts_the_oldest_script() {
    let nodes = alone();
    let mut client = nodes.connect(0);
    let load = |number| {
        let source = format!("return {number} --{}", "x".repeat(1 << 20));
        ask_in_time(&mut client, &["SCRIPT", "LOAD", &source])
    };
    let digests: Vec<_> = (0..32).map(load).collect();
    assert!(
        client.ask(&["EVALSHA", &digests[0], "0"]).is_some_and(|it| it.starts_with("-NOSCRIPT"))
    );
    assert_eq!(ask_in_time(&mut client, &["EVALSHA", &digests[1], "0"]), ":1");
}

#[cfg(target_os = "linux")]
#[test]
fn a_running_script_does_not_outlive_its_node() {
    use testkit::ProcessExt;

    let mut nodes = alone();
    let node = nodes.process(0).id().to_string();
    // Returns the state and the parent id of a process.
    let stat = |process: &std::path::Path| {
        let stat = std::fs::read_to_string(process.join("stat")).ok()?;
        let mut fields = stat.rsplit_once(") ")?.1.split(' ').map(str::to_owned);
        fields.next().zip(fields.next())
    };
    let mut client = nodes.connect(0);
    assert_eq!(ask_in_time(&mut client, &["EVAL", "return 1", "0"]), ":1");
    let mut processes = std::fs::read_dir("/proc").expect("Linux").flatten().map(|it| it.path());
    let worker = processes.find(|it| stat(it).is_some_and(|(_, parent)| parent == node));
    let worker = worker.expect("a child process");
    client.send_all(&[&["EVAL", "while true do end", "0"]]).expect("send");
    answers(nodes.fronts[0], &["GET", "k"], "nil");
    nodes.kill(0);
    eventually("the worker still runs", || {
        stat(&worker).is_none_or(|(state, _)| state == "Z").then_some(())
    });
}

#[test]
fn values_are_limited_to_8_mib() {
    let (nodes, value) = (alone(), "x".repeat(8 << 20));
    let mut client = nodes.connect(0);
    // On a busy machine the write may exceed the node's timeout.
    let reply = client.ask(&["SET", "k", &value]).expect("an answer");
    assert!(reply == "+OK" || reply.starts_with("-UNKNOWN "), "{reply}");
    answers(nodes.fronts[0], &["STRLEN", "k"], ":8388608");
    check_refused(&mut client, &["SET", "k", &format!("{value}x")], "expected at most 8388608");
    check_refused(&mut client, &["APPEND", "k", "x"], "exceeds maximum allowed size");
}

#[test]
fn writes_that_return_large_values_take_effect_once_and_in_order() {
    let nodes = alone();
    answers(nodes.fronts[0], &["SETRANGE", "k", "1999999", "x"], ":2000000");
    let (old, count) = (&["SET", "k", "", "NX", "GET"][..], &["INCR", "n"][..]);
    let replies = nodes.connect(0).ask_all(&[count, old, old, count, old, count]);
    let brief = |reply: &String| if reply.len() == 2_000_000 { "k".into() } else { reply.clone() };
    let replies: Vec<_> = replies.expect("answers").iter().map(brief).collect();
    assert_eq!(replies, [":1", "k", "k", ":2", "k", ":3"]);
}

#[test]
fn the_value_limit_is_configurable() {
    let nodes = Nodes::start_each(1, |_| vec!["--value-max".into(), "1".into()]);
    answers(nodes.fronts[0], &["SET", "key", &"x".repeat(1 << 20)], "+OK");
    let (mut client, long) = (nodes.connect(0), "x".repeat((1 << 20) + 1));
    for words in [
        &["SET", "key", &long][..],
        &["MSET", "a", "1", "key", &long],
        &["APPEND", "key", "x"],
        &["SETRANGE", "key", "1048576", "x"],
        &["EVAL", "redis.call('set', 'key', ARGV[1])", "0", &long],
    ] {
        check_refused(&mut client, words, "--value-max");
    }
    assert_eq!(client.ask(&["STRLEN", "key"]).as_deref(), Some(":1048576"));
}

#[test]
fn old_values_returned_by_a_transaction_count_towards_the_reply_size_limit() {
    let nodes = alone();
    answers(nodes.fronts[0], &["SETRANGE", "k", "4999999", "x"], ":5000000");
    let (mut client, old) = (nodes.connect(0), &["SET", "k", "", "NX", "GET"][..]);
    let replies = client.ask_all(&[&["MULTI"], old, old, &["EXEC"]]).expect("answers");
    assert_eq!((&*replies[3], client.reply().map(|it| it.len())), ("*2", Some(5_000_000)));
    assert!(client.reply().is_some_and(|it| it.starts_with("-ERR reply is too long")));
}

#[test]
fn read_after_an_oversized_read_gets_its_own_value() {
    let nodes = alone();
    answers(nodes.fronts[0], &["SETRANGE", "big", "4999999", "x"], ":5000000");
    answers(nodes.fronts[0], &["MSET", "secret", "hunter2", "sky", "blue"], "+OK");
    let replies = nodes.connect(0).ask_all(&[&["MGET", "secret", "big", "big"], &["GET", "sky"]]);
    assert_eq!(replies.expect("answers")[1], "blue");
}
