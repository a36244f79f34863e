//! Tests of the `redis://` backend.

use std::time::Duration;

use dlock::client::{Durability, ErrorKind, suite};
use engines::{Port, Redis, or_skip};
use testkit::LONG;

use crate::support::{connect, fails, ok, open, reports};
use crate::{mixed, processes, scheduler, server};

/// Starts a server that keeps its data only in memory.
pub(crate) fn volatile(options: &str) -> Option<Redis> {
    or_skip(Redis::start(&format!("--appendonly no {options}")))
}

#[test]
fn passes_the_suite() {
    let Some(mut redis) = or_skip(Redis::start("")) else { return };
    let url = redis.url();
    suite::run(|| open(&url));
    processes::killed_waiter_leaves_the_queue(&url);
    processes::client_clocks_do_not_affect_leases(&url);
    server::notifications_survive_a_crash(&url, || redis.server.restart().unwrap());
}

#[test]
fn excludes_clients_of_the_previous_release() {
    let Some(program) = mixed::program() else { return };
    let Some(redis) = volatile("") else { return };
    mixed::clients_exclude_each_other(&program, &redis.url());
}

#[test]
fn client_recovers_from_a_lack_of_file_descriptors() {
    let Some(redis) = volatile("") else { return };
    let limited = ["sh", "-c", r#"ulimit -n 64; exec "$@""#, "sh"];
    let output = processes::child(&limited, "processes::exhausted_process", &redis.url()).output();
    assert_eq!(String::from_utf8(output.unwrap().stderr).unwrap(), "recovered\n");
}

#[test]
fn jobs_run_exactly_once() {
    let Some(mut redis) = or_skip(Redis::start("")) else { return };
    scheduler::jobs_run_exactly_once(&redis.url(), || redis.server.restart().unwrap());
}

#[test]
fn failover_can_grant_a_lock_twice() {
    let Some(primary) = volatile("") else { return };
    let replica = primary.replica().unwrap();
    fails(dlock::connect(&replica.url()), ErrorKind::Unavailable, "read only");
    // Cut the replication link.
    let closed = Port::reserve().unwrap();
    replica.run(&format!("REPLICAOF 127.0.0.1 {closed}")).unwrap();
    let client = connect(&primary.url());
    let first = ok(client.lock("a"));
    drop(primary);
    replica.promote().unwrap();
    let second = ok(connect(&replica.url()).lock("a"));
    assert!(first.check().is_ok() && second.check().is_ok());
    assert_eq!(client.durability(), Durability::BestEffort);
}

#[test]
fn holder_learns_that_a_restart_lost_its_lock() {
    let Some(mut redis) = volatile("") else { return };
    let client = connect(&redis.url());
    let guard = ok(client.lock("a"));
    redis.server.restart().unwrap();
    assert!(guard.lost().wait_for(LONG).is_some());
    assert!(ok(client.lock("a")).token() > guard.token());
}

#[test]
fn release_that_the_engine_lost_is_repeated() {
    let Some(mut redis) = volatile("") else { return };
    let client = connect(&redis.url());
    let [released, unrelated] = ["a", "b"].map(|name| ok(client.lock(name)));
    redis.run("SAVE").unwrap();
    ok(released.release());
    redis.server.restart().unwrap();
    ok(ok(connect(&redis.url()).lock("a")).release());
    ok(unrelated.release());
}

#[test]
fn tokens_increase_across_deletions_when_the_server_clock_is_behind() {
    let Some(redis) = volatile("") else { return };
    let client = connect(&redis.url()).with_history(0);
    // A version from the year 2223.
    let mut previous = 8_000_000_000_000_000;
    redis.run(&format!("SET dlock:version {previous}")).unwrap();
    for name in ["a", "a", "b", "a"] {
        let guard = ok(client.lock(name));
        assert!(guard.token().get() > previous);
        previous = guard.token().get();
        ok(guard.release());
    }
}

#[test]
fn eviction_needs_consent() {
    let Some(redis) = volatile("--maxmemory 100mb --maxmemory-policy volatile-lru") else {
        return;
    };
    fails(dlock::connect(&redis.url()), ErrorKind::Unsupported, "noeviction");
    reports("doctor", &redis.url(), 77, &["error    eviction", "appendfsync always"]);
    let _guard = ok(connect(&format!("{}?allow_eviction=true", redis.url())).lock("a"));
}

#[test]
fn calls_ignore_the_budget_of_the_calling_tokio_task() {
    let Some(redis) = volatile("") else { return };
    let client = connect(&redis.url());
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        while tokio::task::coop::has_budget_remaining() {
            tokio::task::coop::consume_budget().await;
        }
        ok(ok(client.lock("a")).release());
    });
}

#[test]
fn paused_engine_ends_leases_and_calls() {
    let Some(mut redis) = volatile("") else { return };
    let client = connect(&redis.url()).with_ttl(Duration::from_secs(2));
    let guard = ok(client.lock("a"));
    redis.server.pause();
    assert!(guard.lost().wait_for(LONG).is_some());
    let waiter = client.lock("a");
    fails(dlock::connect(&redis.url()), ErrorKind::Unavailable, "in time");
    redis.server.resume();
    assert!(ok(waiter).token() > guard.token());
}

#[test]
fn passwords_and_certificates_are_checked() {
    let port = Port::reserve().unwrap();
    let files = "--tls-cert-file server.crt --tls-key-file server.key --tls-ca-cert-file ca.crt";
    let Some(redis) = volatile(&format!("--tls-port {port} {files}")) else { return };
    let home = redis.server.home().display();
    let files =
        format!("sslrootcert={home}/ca.crt&sslcert={home}/server.crt&sslkey={home}/server.key");
    let url = format!("rediss://:secret%40@localhost:{port}?{files}");
    let _guard = ok(connect(&url).lock("a"));
    assert!(ok(connect(&redis.url()).try_lock("a")).is_none());
    let unverified = url.replace(&format!("sslrootcert={home}/ca.crt"), "ssl_cert_reqs=CERT_NONE");
    assert!(ok(connect(&unverified.replace("rediss:", "valkeys:")).try_lock("a")).is_none());
    assert!(ok(connect(&format!("{url}&prefix=other:")).try_lock("a")).is_some());
    for (right, wrong, kind, text) in [
        ("%40", "", ErrorKind::Denied, "WRONGPASS"),
        (":secret%40@", "", ErrorKind::Denied, "uthentication"),
        ("ca.crt", "other.crt", ErrorKind::Denied, "certificate"),
        ("localhost", "127.0.0.1", ErrorKind::Denied, "certificate"),
        ("ca.crt", "server.key", ErrorKind::Invalid, "sslrootcert"),
        ("rediss:", "redis:", ErrorKind::Invalid, "sslrootcert"),
    ] {
        fails(dlock::connect(&url.replace(right, wrong)), kind, text);
    }
}

#[test]
fn eviction_that_is_enabled_later_frees_no_lock() {
    let Some(redis) = volatile("") else { return };
    let client = connect(&redis.url());
    let _guard = ok(client.lock("a"));
    assert!(ok(client.try_lock("a")).is_none());
    redis.run("CONFIG SET maxmemory 100mb maxmemory-policy volatile-lru").unwrap();
    redis.run(&format!("DEL {}", redis.run("KEYS dlock:session:*").unwrap())).unwrap();
    fails(client.try_lock("a"), ErrorKind::Unsupported, "noeviction");
    redis.run("CLIENT KILL TYPE normal").unwrap();
    fails(client.lock("b"), ErrorKind::Unsupported, "noeviction");
}

#[test]
fn missing_permission_is_named_before_the_first_grant() {
    let Some(redis) = volatile("") else { return };
    let url = redis.url().replace("//:", "//app:");
    let permit =
        |rules: &str| redis.run(&format!("ACL SETUSER app reset on >secret@ {rules}")).unwrap();
    permit("~* &* +@all -@dangerous");
    fails(dlock::connect(&url), ErrorKind::Denied, "allow_eviction=true");
    let rules = "~dlock:* resetchannels &dlock:* +@all -@dangerous +info";
    for missing in ["-pexpire", "-del", "-publish", "-pttl", "resetchannels", "resetkeys"] {
        permit(&format!("{rules} {missing}"));
        let connected = dlock::connect(&url);
        fails(
            dlock::client::Call::run(async { connected.await?.lock("a").await }),
            ErrorKind::Denied,
            rules,
        );
    }
    assert_eq!(redis.run("DBSIZE").unwrap().trim(), "0");
    permit(rules);
    ok(ok(connect(&url).lock("a")).release());
    redis.run("CONFIG SET maxmemory 1").unwrap();
    reports("doctor", &url, 77, &["raise maxmemory"]);
    redis.run("ACL SETUSER default nopass").unwrap();
    fails(dlock::connect(&url.replace(":secret%40", "")), ErrorKind::Denied, "WRONGPASS");
}
