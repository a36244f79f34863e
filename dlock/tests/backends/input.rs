//! Tests of URLs and limits.

use std::time::Duration;

use dlock::LockRequest;
use dlock::client::ErrorKind::{Invalid, Unsupported};

use crate::support::{connect, directory, fails, ok};

#[test]
fn invalid_urls_are_refused_without_quoting_a_password() {
    for (url, kind, text) in [
        ("", Invalid, "scheme"),
        ("host=db password=secret:1", Invalid, "scheme"),
        ("mysql://app:secret@127.0.0.1", Unsupported, "`mysql`"),
        ("postgres://app:my@secret@127.0.0.1/db", Invalid, "%40"),
        ("redis://:my?secret@127.0.0.1", Invalid, "%3F"),
        ("postgres://127.0.0.1:1/db?user=app;password=secret", Invalid, "&"),
        ("redis://127.0.0.1:1/0&password=secret", Invalid, "ambiguous"),
        ("redis:///:secret@127.0.0.1", Invalid, "ambiguous"),
        ("postgres://127.0.0.1;password=secret", Invalid, "ambiguous"),
        ("file://server/locks", Invalid, "no host"),
        ("file:locks?password=secret", Invalid, "`password`"),
        ("file:%ff", Invalid, "UTF-8"),
    ] {
        fails(dlock::connect(url), kind, text);
    }
}

#[test]
fn spellings_of_a_directory_share_their_locks() {
    let (directory, url) = directory();
    let _guard = ok(connect(&format!("{url}/new/100% sure")).lock("a"));
    let path = directory.path().display();
    for url in [
        format!(" FILE://{path}/new/100%25%20sure\r\n"),
        format!("file://localhost{path}/new/100% sure/"),
    ] {
        assert!(ok(connect(&url).try_lock("a")).is_none(), "{url}");
    }
}

#[test]
fn requests_beyond_the_limits_are_refused() {
    let (_directory, url) = directory();
    let (client, long) = (connect(&url), "x".repeat(1_025));
    for (request, text) in [
        (LockRequest::exclusive(""), "empty"),
        (LockRequest::exclusive("a\0"), "NUL"),
        (LockRequest::exclusive(&long), "1025 bytes"),
        (LockRequest::all([""; 0]), "not 0"),
        (LockRequest::all((0..65).map(|it| it.to_string())), "not 65"),
        (LockRequest::semaphore("a", 0), "permit"),
        (LockRequest::exclusive("a").with_value(&long), "value"),
        (LockRequest::exclusive("a").with_min_hold(Duration::MAX), "minimum hold"),
        (LockRequest::exclusive("a").with_lock_delay(Duration::MAX), "lock delay"),
    ] {
        fails(client.acquire(request), Invalid, text);
    }
    fails(client.with_ttl(Duration::ZERO).lock("a"), Invalid, "TTL");
    fails(client.with_ttl(Duration::MAX).lock("a"), Invalid, "TTL");
    fails(client.with_owner(&long).lock("a"), Invalid, "owner");
}

/// A second provider would make `rustls` panic in a program that has chosen its own.
#[cfg(all(feature = "etcd", feature = "kubernetes", feature = "postgres", feature = "redis"))]
#[test]
fn backends_enable_no_provider_of_rustls() {
    let line = "tree --offline -p dlock --features etcd,kubernetes,net,postgres,redis -e normal -i rustls --depth 0 --format {f}";
    let output = std::process::Command::new(env!("CARGO")).args(line.split(' ')).output().unwrap();
    let features = String::from_utf8_lossy(&output.stdout);
    assert!(
        features.contains("tls12") && !features.contains("ring") && !features.contains("aws"),
        "{output:?}"
    );
}
