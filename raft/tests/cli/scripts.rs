//! Tests of Lua scripts, which Redis clients use to implement locks.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use testkit::{LONG, Process, ProcessExt, eventually, previous_release};

use crate::commands::{alone, check_ttl, is_timeout, said};
use crate::limits::ask_in_time;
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

#[test]
fn garbage_does_not_exhaust_the_memory_of_a_script() {
    let script = "local s, n = ('x'):rep(2^22), 0 for i = 10, 29 do n = n + #(s .. i) end return n";
    let nodes = alone();
    let reply = ask_in_time(&mut nodes.connect(0), &["EVAL", script, "0"]);
    assert_eq!(reply, format!(":{}", 20 * ((1 << 22) + 2)));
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

/// Adds one to a counter with a separate read and write, and returns the sum.
const ADD: &str =
    "local n = (redis.call('get', KEYS[1]) or 0) + 1 redis.call('set', KEYS[1], n) return n";

/// Sends `scripts` as one pipeline on a new key, and returns the replies. Repeats this after a timeout.
fn run_together(client: &mut Redis, scripts: &[&str]) -> Vec<String> {
    eventually("the scripts time out", || {
        // Start a worker first. A slow start would make the node run the scripts separately.
        client.ask(&["EVAL", "return", "0"])?;
        let key = format!("{:?}", Instant::now());
        let commands: Vec<_> = scripts.iter().map(|script| ["EVAL", script, "1", &key]).collect();
        let commands: Vec<_> = commands.iter().map(|words| &words[..]).collect();
        client.ask_all(&commands).filter(|replies| !is_timeout(&replies.concat()))
    })
}

#[test]
fn scripts_that_arrive_together_share_log_entries() {
    let nodes = alone();
    let commit = || {
        let info = nodes.connect(0).ask(&["INFO"])?;
        info.lines().find_map(|line| line.strip_prefix("commit:")?.parse::<u64>().ok())
    };
    let sums: Vec<_> = (1..=100).map(|sum| format!(":{sum}")).collect();
    eventually("each script has its own entry", || {
        let before = commit()?;
        assert_eq!(run_together(&mut nodes.connect(0), &[ADD; 100]), sums);
        (commit()? - before < 25).then_some(())
    });
}

#[test]
fn a_failing_script_does_not_affect_the_rest_of_its_batch() {
    let nodes = alone();
    for failure in ["error('x')", "return +", "string.rep('a', 2^20):match(string.rep('a?', 2^20))"]
    {
        let failing = format!("redis.call('set', KEYS[1], 70) {failure}");
        let replies = run_together(&mut nodes.connect(0), &[ADD, &failing, ADD]);
        assert_eq!([&replies[0], &replies[1][..4], &replies[2]], [":1", "-ERR", ":2"], "{failure}");
    }
}

#[test]
fn a_script_cannot_change_the_environment_of_later_scripts() {
    let nodes = alone();
    for (change, check) in [
        ("string.x = 1", "string.x == nil"),
        ("math.floor = nil", "math.floor ~= nil"),
        ("table.concat = type", "table.concat ~= type"),
        ("setmetatable(coroutine, {__index = math})", "coroutine.pi == nil"),
        ("getmetatable('').__index = {}", "('a'):len() == 1"),
        (
            "local m = {__eq = function() setmetatable(string, nil) return true end} setmetatable(string, m) \
                getmetatable('').__index = setmetatable({len = type}, m)",
            "('a'):len() == 1",
        ),
        ("rawset(_G, 'KEYS', {})", "#KEYS == 1"),
        ("rawset(cjson, 'x', 1)", "cjson.x == nil"),
        ("rawset(getmetatable(_G), 'x', 1)", "getmetatable(_G).x == nil"),
        ("table.insert(redis, 1)", "redis[1] == nil"),
        ("collectgarbage('setpause', 999)", "collectgarbage('setpause', 200) ~= 999"),
        ("redis.setresp(3)", "redis.call('get', 'none') == false"),
    ] {
        let replies = run_together(&mut nodes.connect(0), &[change, &format!("return {check}")]);
        assert_eq!(replies, ["nil", ":1"], "{change}");
    }
}

/// The script runs for much longer than a plain write, so it can commit only if the other nodes wait for it.
#[test]
fn plain_writes_on_other_nodes_do_not_starve_a_script() {
    let nodes = Nodes::start_with(&["--election-timeout", "500ms"]).seeded();
    let slow = format!("for i = 1, 3e6 do end {ADD}");
    let (is_done, begun) = (AtomicBool::new(false), Instant::now());
    let increment = |mut client: Redis| {
        let mut replies = Vec::new();
        while !is_done.load(Ordering::Relaxed) && begun.elapsed() < 2 * LONG {
            replies.push(client.ask(&["INCR", "n"]).expect("an answer"));
        }
        replies
    };
    let mut replies = Vec::new();
    std::thread::scope(|scope| {
        let writers =
            [1, 2].map(|place| nodes.connect(place)).map(|it| scope.spawn(|| increment(it)));
        let mut client = nodes.connect(0);
        eventually("the script starves", || {
            let succeeds = |_| {
                replies.push(client.ask(&["EVAL", &slow, "1", "n"]).expect("an answer"));
                replies.last().is_some_and(|reply| reply.starts_with(':'))
            };
            (0..5).all(succeeds).then_some(())
        });
        is_done.store(true, Ordering::Relaxed);
        replies.extend(writers.into_iter().flat_map(|writer| writer.join().expect("no panic")));
    });
    replies.retain(|reply| !is_timeout(reply));
    replies.sort();
    assert_eq!(replies.windows(2).find(|pair| pair[0] == pair[1]), None, "an update was lost");
}

/// With several clients per node, a thread also executes the batches of other threads.
#[test]
fn contending_clients_each_get_the_reply_to_their_own_script() {
    let nodes = Nodes::start_with(&["--election-timeout", "500ms"]).seeded();
    let script = format!("{ADD} .. ' ' .. ARGV[1]");
    let add = |client: &mut Redis, tag: String| {
        let reply = ask_in_time(client, &["EVAL", &script, "1", "n", &tag]);
        reply.strip_suffix(&format!(" {tag}")).expect(&reply).to_owned()
    };
    let sums: BTreeSet<_> = std::thread::scope(|scope| {
        let start = |id: usize| {
            let mut client = nodes.connect(id % 3);
            scope.spawn(move || {
                Vec::from_iter((0..10).map(|n| add(&mut client, format!("{id}-{n}"))))
            })
        };
        let clients: Vec<_> = (0..18).map(start).collect();
        clients.into_iter().flat_map(|client| client.join().expect("no panic")).collect()
    });
    assert_eq!(sums.len(), 180, "an update was lost");
}

#[test]
fn the_previous_release_applies_the_writes_of_an_upgraded_node() {
    let Some(old) = previous_release("raft") else { return };
    // With two nodes, no entry commits unless both can decode it.
    let mut nodes = Nodes::start_each(2, |_| vec!["--election-timeout=500ms".into()]);
    (0..2).for_each(|place| nodes.kill(place));
    for (place, program) in [env!("CARGO_BIN_EXE_raft").into(), old].into_iter().enumerate() {
        std::fs::remove_dir_all(nodes.data(place)).expect("remove");
        let mut command = Command::new(program);
        command.args(nodes.command(place).get_args()).stderr(Stdio::null());
        nodes.running[place] = Some(Process::start(&mut command));
    }
    let nodes = nodes.seeded();
    let lines = "flushall | append k 1 | incrbyfloat k 0.5 | getset k 2 | getset k 3 \
        | eval \"return redis.call('append', 'k', 4)\" 0";
    let replies = eventually("the writes time out", || {
        Some(said(nodes.fronts[0], lines)).filter(|it| !is_timeout(it))
    });
    assert_eq!(replies, "+OK :1 1.5 1.5 2 :2");
    answers(nodes.fronts[1], &["GET", "k"], "34");
}
