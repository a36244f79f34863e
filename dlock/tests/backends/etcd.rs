//! Tests of the `etcd://` backend.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use dlock::LockRequest;
use dlock::client::ErrorKind::{Denied, Invalid, Unavailable};
use dlock::client::{Durability, suite};
use dlock_client::internal::etcd_client::{self, Permission, PermissionType};
use engines::{Etcd, Port, or_skip};
use testkit::{LONG, eventually};

use crate::support::{HOUR, connect, fails, ok, open, reports};
use crate::{mixed, processes, scheduler, server};

/// The tests crash only processes, so they need no `fsync`.
fn start(size: usize, options: &str) -> Option<Etcd> {
    or_skip(Etcd::start(size, &format!("--unsafe-no-fsync {options}")))
}

fn administer(etcd: &Etcd, requests: impl AsyncFnOnce(&mut etcd_client::Client)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let address = etcd.members[0].address().to_string();
    runtime.block_on(async {
        requests(&mut etcd_client::Client::connect([address], None).await.unwrap()).await;
    });
}

#[test]
fn passes_the_suite() {
    let Some(mut etcd) = start(1, "") else { return };
    let url = etcd.url();
    assert_eq!(connect(&url).durability(), Durability::Majority);
    suite::run(|| open(&url));
    processes::client_clocks_do_not_affect_leases(&url);
    server::notifications_survive_a_crash(&url, || etcd.members[0].restart().unwrap());
}

#[test]
fn excludes_clients_of_the_previous_release() {
    let Some(program) = mixed::program() else { return };
    let Some(etcd) = start(1, "") else { return };
    mixed::clients_exclude_each_other(&program, &etcd.url());
}

#[test]
fn jobs_run_exactly_once() {
    let Some(mut etcd) = start(3, "") else { return };
    scheduler::jobs_run_exactly_once(&etcd.url(), || {
        let leader = etcd.leader().unwrap();
        etcd.members[leader].crash();
    });
}

#[test]
fn requests_stay_within_the_limit_of_a_transaction() {
    let Some(etcd) = start(1, "") else { return };
    let client = connect(&etcd.url());
    let request =
        |group| LockRequest::all((0..64).map(|it| format!("{group}/{it}"))).with_value("v");
    let _guards: Vec<_> = (0..10).map(|group| ok(client.acquire(request(group)))).collect();
    assert_eq!(ok(client.list()).len(), 640);
}

/// A stalled leader revokes the leases that it knew before it stalled.
#[test]
fn renewed_session_survives_the_revocation_of_its_earlier_lease() {
    let Some(etcd) = start(1, "") else { return };
    let backend = open(&etcd.url());
    let session = ok(backend.open_session(HOUR));
    administer(&etcd, async |admin| {
        let earlier = admin.leases().await.unwrap().leases()[0].id();
        assert!(ok(backend.renew_session(session, HOUR)));
        admin.lease_revoke(earlier).await.unwrap();
    });
    assert!(ok(backend.sessions(vec![session]))[0].is_some(), "the session has ended");
}

#[test]
fn stalled_leader_neither_ends_a_renewed_session_nor_keeps_an_expired_one() {
    const TTL: Duration = Duration::from_secs(3);
    let Some(mut etcd) = start(3, "") else { return };
    let backend = open(&etcd.url());
    let open_session = || {
        let sent = Instant::now();
        backend.open_session(TTL).wait().ok().map(|id| (id, sent))
    };
    let (mut session, mut renewed) = eventually("no session opens", open_session);
    let mut renew_beyond_a_ttl = || {
        let (timer, _) = eventually("no session opens", open_session);
        eventually("the timer does not expire", || {
            let sent = Instant::now();
            if backend.renew_session(session, TTL).wait().ok()? {
                renewed = sent;
            } else {
                assert!(renewed.elapsed() >= TTL, "the session ended before its TTL");
                (session, renewed) = eventually("no session opens", open_session);
            }
            backend.sessions(vec![timer]).wait().ok()?[0].is_none().then_some(())
        });
    };
    let leader = etcd.leader().unwrap();
    etcd.members[leader].pause();
    renew_beyond_a_ttl();
    etcd.members[leader].resume();
    renew_beyond_a_ttl();
}

#[test]
fn paused_engine_ends_leases_and_calls() {
    let Some(mut etcd) = start(1, "") else { return };
    let client = connect(&etcd.url()).with_ttl(Duration::from_secs(2));
    let guard = ok(client.lock("a"));
    etcd.members[0].pause();
    assert!(guard.lost().wait_for(LONG).is_some());
    let waiter = client.lock("a");
    fails(dlock::connect(&etcd.url()), Unavailable, "etcd at");
    etcd.members[0].resume();
    assert!(ok(waiter).token() > guard.token());
}

#[test]
fn hosts_and_certificates_are_checked() {
    let tls =
        "--cert-file server.crt --key-file server.key --trusted-ca-file ca.crt --client-cert-auth";
    let Some(etcd) = start(1, tls) else { return };
    let (home, port) = (etcd.members[0].home().display(), etcd.members[0].port());
    let identity = format!("&sslcert={home}/server.crt&sslkey={home}/server.key");
    let url = format!("etcds://localhost:{port}?sslrootcert={home}/ca.crt{identity}");
    let (hung, closed) = (TcpListener::bind("127.0.0.1:0").unwrap(), Port::reserve().unwrap());
    let failed = format!("//{}, {},", hung.local_addr().unwrap(), closed.address());
    let _guard = ok(connect(&url.replace("//", &failed)).lock("a"));
    assert!(ok(connect(&url).try_lock("a")).is_none());
    assert!(ok(connect(&format!("{url}&prefix=other/")).try_lock("a")).is_some());
    for (right, wrong, kind, text) in [
        ("ca.crt", "other.crt", Denied, "certificate"),
        ("localhost", "127.0.0.1", Denied, "certificate"),
        ("etcds:", "etcd:", Invalid, "sslrootcert"),
        ("//", "//app:secret,", Invalid, "port"),
        ("//", "//,", Invalid, "empty"),
        ("?", "/locks?", Invalid, "prefix="),
        ("//", "//http://", Invalid, "HOST:PORT"),
    ] {
        fails(dlock::connect(&url.replace(right, wrong)), kind, text);
    }
}

#[test]
fn user_needs_a_password_and_only_its_prefix() {
    let Some(mut etcd) = start(1, "--bcrypt-cost 4") else { return };
    administer(&etcd, async |admin| {
        for name in ["root", "app", "reader"] {
            admin.user_add(name, "secret@", None).await.unwrap();
            admin.role_add(name).await.unwrap();
            admin.user_grant_role(name, name).await.unwrap();
        }
        let prefix = Permission::new(PermissionType::Readwrite, "dlock/").with_prefix();
        admin.role_grant_permission("app", prefix).await.unwrap();
        admin
            .role_grant_permission("reader", Permission::read("dlock/").with_prefix())
            .await
            .unwrap();
        admin.auth_enable().await.unwrap();
    });
    let url = etcd.url().replace("//", "//app:secret%40@");
    let client = connect(&url);
    let guard = ok(client.lock("a"));
    // A restart invalidates the client's authentication token.
    etcd.members[0].restart().unwrap();
    assert_eq!(ok(client.list())[0].holders[0].token, guard.token());
    ok(guard.release());
    reports("doctor", &url, 0, &["ok       permissions", "run three members", "--auto-compaction"]);
    let reader = url.replace("app:", "reader:");
    fails(connect(&reader).lock("a"), Denied, "grant-permission");
    let options = dlock::client::ConnectOptions::new()
        .with_password(|| async { Ok::<_, String>("secret@".into()) });
    assert_eq!(ok(ok(options.connect(&url.replace(":secret%40", ""))).list()), []);
    fails(dlock::connect(&url.replace("%40", "")), Denied, "password");
    fails(dlock::connect(&etcd.url()), Denied, "user name");
    fails(dlock::connect(&format!("{url}?prefix=other/")), Denied, "permission");
}
