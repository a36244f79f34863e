//! Tests of Redis with replicas, Sentinels and a cluster.

use std::time::Duration;

use dlock::backend::Write;
use dlock::client::ErrorKind::{Denied, Invalid, Unavailable};
use dlock::client::suite;
use engines::{Redis, or_skip};

use crate::faults::Faulty;
use crate::processes;
use crate::redis::volatile;
use crate::support::{await_waiters, connect, fails, ok, open, reports};

/// Checks that a hold survives `fail_over`, and that a waiter that never polls then gets the lock from `successor`.
fn lock_survives(url: &str, successor: &Redis, fail_over: impl FnOnce()) {
    // The prefix separates these subscribers from those of earlier clients.
    let prefix = successor.server.port();
    let url = &format!("{url}&prefix={prefix}:");
    let (holder, (_, other)) = (connect(url), Faulty::connect(url));
    let (guard, waiter) = (ok(holder.lock("a")), other.lock("a"));
    await_waiters(&holder, "a", 1);
    // The replica has all earlier writes once it acknowledges this one.
    ok(ok(connect(&format!("{url}&replicas=1")).lock("b")).release());
    fail_over();
    successor.await_reply("ROLE", "master").unwrap();
    let direct = connect(&format!("{}?prefix={prefix}:", successor.url()));
    assert!(ok(direct.try_lock("a")).is_none());
    let topics = successor.run(&format!("PUBSUB CHANNELS *{prefix}*topics")).unwrap();
    testkit::eventually("the clients do not follow", || {
        [&holder, &other].into_iter().for_each(|client| drop(ok(client.inspect("a"))));
        successor
            .run(&format!("PUBSUB NUMSUB {topics}"))
            .ok()
            .filter(|reply| reply.ends_with("\n3\n"))
    });
    let token = guard.token();
    ok(guard.release());
    let next = ok(waiter);
    assert!(next.token() > token);
    assert_eq!(ok(direct.inspect("a")).holders[0].token, next.token());
    ok(next.release());
}

#[test]
fn clients_follow_the_sentinels() {
    for is_planned in [true, false] {
        let Some(mut primary) = volatile("") else { return };
        let replica = primary.replica().unwrap();
        let mut sentinels = [(); 3].map(|()| primary.sentinel().unwrap());
        let hosts = sentinels.each_ref().map(|it| it.server.address().to_string()).join(",");
        let url = format!("redis+sentinel://:secret%40@{hosts}/main?sentinel_password=secret%40");
        for (right, wrong, kind, text) in [
            ("/main", "/other", Invalid, "other"),
            ("/main", "", Invalid, "NAME"),
            ("?sentinel_password=secret%40", "", Denied, "sentinel_password"),
            ("+sentinel", "", Invalid, "redis+sentinel"),
        ] {
            fails(dlock::connect(&url.replace(right, wrong)), kind, text);
        }
        fails(dlock::connect(&sentinels[0].url()), Invalid, "redis+sentinel");
        sentinels.iter().for_each(|it| it.await_reply("INFO", "slaves=1,sentinels=3").unwrap());
        sentinels[0].server.pause();
        lock_survives(&url, &replica, || match is_planned {
            true => sentinels[1].await_reply("SENTINEL FAILOVER main", "OK").unwrap(),
            false => primary.server.crash(),
        });
    }
}

#[test]
fn clients_follow_the_slot_in_a_cluster() {
    let Some([first, mut second, third, _fourth]) = or_skip(Redis::cluster("--appendonly no"))
    else {
        return;
    };
    suite::run(|| open(&third.url()));
    processes::killed_waiter_leaves_the_queue(&second.url());
    let url = second.url().replace("redis:", "redis+cluster:") + "?db=0";
    lock_survives(&url, &second, || drop(second.run("CLUSTER FAILOVER").unwrap()));
    first.await_reply("INFO replication", "link_status:up").unwrap();
    // The only host in the URL fails.
    lock_survives(&url, &first, || second.server.crash());
}

/// A conflict writes nothing, so the replica would not refuse it.
#[test]
fn conflicting_grant_abandons_a_connection_to_a_replica() {
    let Some(redis) = volatile("") else { return };
    let (backend, closed) = (open(&redis.url()), engines::Port::reserve().unwrap());
    let mut write = Write::new("a".into(), 0, vec![1]);
    assert!(ok(backend.write(vec![write.clone()], Vec::new())).is_some());
    redis.run(&format!("REPLICAOF 127.0.0.1 {}", closed.address().port())).unwrap();
    // The subscription leaves this server, as it does after a switchover.
    redis.run("ACL SETUSER default resetchannels").unwrap();
    write.holders.push(1);
    fails(backend.write(vec![write], Vec::new()), Unavailable, "replica");
}

#[test]
fn grant_waits_for_the_replicas() {
    let Some(primary) = volatile("") else { return };
    let mut replica = primary.replica().unwrap();
    reports("doctor", &primary.url(), 0, &["add replicas=1"]);
    let client = connect(&format!("{}?replicas=1", primary.url()));
    let guard = ok(client.with_ttl(Duration::from_secs(3)).lock("a"));
    replica.server.pause();
    fails(
        client.with_timeout(Duration::from_secs(3)).try_lock("b"),
        Unavailable,
        "0 of 1 replicas",
    );
    assert!(guard.lost().wait_for(testkit::LONG).is_some());
    replica.server.resume();
    ok(ok(client.lock("b")).release());
}
