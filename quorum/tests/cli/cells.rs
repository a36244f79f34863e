//! Read-modify-write Redis commands on CAS registers.

use std::sync::atomic::{AtomicI64, Ordering};
use std::thread;
use std::time::Instant;

use testkit::eventually;

use super::{answers, asked, check_ttl, start};

/// A cell records twelve earlier versions, and a write that is overtaken more often has an unknown outcome. The clients
/// therefore wait for each other after this many increments.
const PER_ROUND: i64 = 5;
const ADDED: i64 = 50;

/// The clients use all three nodes concurrently. There is no leader.
#[test]
fn redis_counter_and_lock_commands_work_on_cas_registers() {
    let dev = start(&["--redis-cells"]);
    let said = |place, line: &str| asked(&dev, place, line).expect("an answer");
    let added = AtomicI64::new(0);
    for _ in 0..ADDED / PER_ROUND {
        thread::scope(|scope| {
            for place in 0..3 {
                let (said, added) = (&said, &added);
                scope.spawn(move || {
                    for _ in 0..PER_ROUND {
                        let reply = said(place, "INCR visits");
                        assert!(
                            reply.starts_with(':') || reply.starts_with("-TRYAGAIN"),
                            "{reply}"
                        );
                        added.fetch_add(i64::from(reply.starts_with(':')), Ordering::Relaxed);
                    }
                });
            }
        });
    }
    let added = added.into_inner();
    assert!(added > ADDED, "{added} of {}", 3 * ADDED);
    assert_eq!(said(0, "GET visits"), added.to_string());

    // `~n` stands for the remainder of a time to live of `n` seconds.
    let since = Instant::now();
    for (place, line, expected) in [
        (0, "SET lock one NX PX 100000", "+OK"),
        (1, "SET lock two NX PX 100000", "$-1"),
        (2, "SETNX lock three", ":0"),
        (2, "GET lock", "one"),
        (1, "TTL lock", "~100"),
        (0, "SET lock four XX GET", "one"),
        (1, "TTL lock", ":-1"),
        (1, "EXPIRE lock 50", ":1"),
        (2, "TTL lock", "~50"),
        (0, "PERSIST lock", ":1"),
        (0, "PERSIST lock", ":0"),
        (2, "GETDEL lock", "four"),
        (0, "EXPIRE lock 50", ":0"),
        (1, "DEL lock visits", ":1"),
        (0, "SET word sky", "+OK"),
        (1, "INCR word", "-ERR value is not an integer or out of range"),
        (2, "PEXPIRE word -1", ":1"),
        (0, "EXISTS word", ":0"),
        (0, "EXPIRE word 9223372036854775807", "-ERR invalid expire time in 'expire' command"),
        (0, "PEXPIRE word 9223372036854775807", "-ERR invalid expire time in 'pexpire' command"),
        (0, "SET word 1 PX 9223372036854775807", "-ERR invalid expire time in 'set' command"),
        (1, "EXPIRE word 1 NX", "-ERR options of this command are not supported"),
        (1, "DBSIZE", ":0"),
    ] {
        match expected.strip_prefix('~') {
            Some(ttl) => check_ttl(&said(place, line), ttl.parse().expect("a number"), since),
            None => assert_eq!(said(place, line), expected, "{line}"),
        }
    }
    // `INCR` keeps the expiry time, unless the key has already expired.
    assert_eq!(said(0, "SET hits 0 EX 100000"), "+OK");
    let until = said(0, "PEXPIRETIME hits");
    (1..=20).for_each(|count| assert_eq!(said(0, "INCR hits"), format!(":{count}")));
    assert_eq!(said(0, "PEXPIRETIME hits"), until);
    let replies = ["PEXPIRE hits -1", "INCR hits", "TTL hits", "DEL hits"].map(|it| said(0, it));
    assert_eq!(replies, [":1", ":1", ":-1", ":1"]);

    // The CLI can address both plain keys and CAS registers.
    assert_eq!(dev.said("put", &["--if-absent", "once", "yes"]).0, Some(0));
    let (code, refused) = dev.said("put", &["--if-absent", "once", "no"]);
    assert!(code == Some(1) && refused.contains("the key already has a value"), "{refused}");
    eventually("GET does not return the value", || (said(1, "GET once") == "yes").then_some(()));
    assert!(dev.said("get", &["--cell", "once"]).1.starts_with("yes\n"));
    assert_eq!(dev.said("get", &["once"]).0, Some(1));
    assert_eq!(dev.said("keys", &["--cells"]), (Some(0), "once\n".to_owned()));
}

#[test]
fn last_write_wins_keyspace_reports_regular_consistency() {
    let dev = start(&["--redis-keyspace", "latest"]);
    answers(&dev, 0, "SET sky blue", "+OK");
    answers(&dev, 1, "CONSISTENCY", "n=3 r=2 regular w=2 regular");
    assert!(dev.said("get", &["--keyspace", "latest", "sky"]).1.starts_with("blue\n"));
    assert_eq!(dev.said("get", &["sky"]).0, Some(1));
}
