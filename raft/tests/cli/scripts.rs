//! Tests of Lua scripts, which Redis clients use to implement locks.

use std::time::Instant;

use crate::commands::{alone, check_ttl, said};
use crate::processes::{Nodes, Redis, answers};

/// The scripts with which the Python client releases and extends a lock.
const RELEASE: &str = "local token = redis.call('get', KEYS[1]) \
    if not token or token ~= ARGV[1] then return 0 end redis.call('del', KEYS[1]) return 1";
const EXTEND: &str = "local token = redis.call('get', KEYS[1]) \
    if not token or token ~= ARGV[1] then return 0 end \
    local expiration = redis.call('pttl', KEYS[1]) if not expiration then expiration = 0 end \
    if expiration < 0 then return 0 end local newttl = ARGV[2] \
    if ARGV[3] == '0' then newttl = ARGV[2] + expiration end \
    redis.call('pexpire', KEYS[1], newttl) return 1";

#[test]
fn only_the_holder_can_release_or_extend_a_lock() {
    let nodes = alone();
    let mut client = nodes.connect(0);
    let mut ask = |words: &[&str]| client.ask(words).expect("an answer");
    let since = Instant::now();
    assert_eq!(ask(&["SET", "lock", "me", "NX", "PX", "20000"]), "+OK");
    let digest = ask(&["SCRIPT", "LOAD", RELEASE]);
    assert_eq!(ask(&["EVALSHA", &digest, "1", "lock", "you"]), ":0");
    assert_eq!(ask(&["EVAL", EXTEND, "1", "lock", "you", "60000", "0"]), ":0");
    assert_eq!(ask(&["EVAL", EXTEND, "1", "lock", "me", "60000", "0"]), ":1");
    check_ttl(&ask(&["TTL", "lock"]), 80, since);
    assert_eq!(ask(&["EVALSHA", &digest, "1", "lock", "me"]), ":1");
    assert_eq!(ask(&["EXISTS", "lock"]), ":0");
    assert_eq!(ask(&["SCRIPT", "FLUSH"]), "+OK");
    assert!(ask(&["EVALSHA", &digest, "1", "lock", "me"]).starts_with("-NOSCRIPT "));
}

#[test]
fn script_replies_match_redis() {
    let nodes = alone();
    nodes.check(
        "eval 'return {1, 2.9, true, false, \"a\", {2}, nil, 3}' 0",
        "*6 :1 :2 :1 $-1 a *1 :2",
    );
    nodes.check("eval 'return redis.call(\"set\", KEYS[1], ARGV[1])' 1 a 5 | get a", "+OK 5");
    nodes.check(
        "eval 'redis.call(\"incr\", \"a\") return redis.call(\"incr\", \"a\")' 0 | get a",
        ":7 7",
    );
    nodes.check(
        "eval 'return redis.error_reply(\"MY way\")' 0 | eval 'return redis.sha1hex(\"\")' 0",
        "-MY way da39a3ee5e6b4b0d3255bfef95601890afd80709",
    );
    nodes.check(
        "eval 'return redis.pcall(\"incr\").err' 0",
        "ERR Wrong number of args calling Redis command from script",
    );
    nodes.check(
        "eval 'return 1' 2 a | eval 'return 1' x",
        "-ERR Number of keys can't be greater than number of args -ERR value is not an integer or out of range",
    );
}

/// Covers errors, endless loops and unbounded allocation. None of them may leave a partial write.
#[test]
fn a_script_that_fails_writes_nothing() {
    let nodes = alone();
    for script in [
        "redis.call('set', 'a', 1) error('over')",
        "redis.call('set', 'a', 1) redis.call('incr', 'a', 'b')",
        "redis.call('set', 'a', 1) while true do end",
        "redis.call('set', 'a', 1) while true do pcall(function() while true do end end) end",
        "redis.call('set', 'a', 1) local t = 'x' while true do t = t .. t end",
        "redis.call('set', 'a', 1) return os.time()",
        "redis.call('set', 'a', 1) return redis.call('flushall')",
        "redis.call('set', 'a', 1) return load('return 1')",
        "redis.call('set', 'a'",
    ] {
        let answer = said(nodes.fronts[0], &format!("eval \"{script}\" 0 | exists a"));
        assert!(answer.starts_with("-ERR ") && answer.ends_with(" :0"), "{script}: {answer}");
    }
}

/// Each script is atomic, although the scripts run on different nodes.
#[test]
fn concurrent_scripts_on_one_key_lose_no_update() {
    const EACH: usize = 50;
    let nodes = Nodes::start().seeded();
    answers(nodes.fronts[0], &["SET", "count", "0"], "+OK");
    let add = "return redis.call('set', 'count', redis.call('get', 'count') + 1)";
    std::thread::scope(|scope| {
        for &front in &nodes.fronts {
            scope.spawn(move || {
                let mut client = Redis::connect(front).expect("connect");
                let mut done = 0;
                while done < EACH {
                    match client.ask(&["EVAL", add, "0"]).expect("an answer").as_str() {
                        "+OK" => done += 1,
                        busy => assert!(busy.starts_with("-TRYAGAIN "), "{busy}"),
                    }
                }
            });
        }
    });
    answers(nodes.fronts[0], &["GET", "count"], &(3 * EACH).to_string());
}
