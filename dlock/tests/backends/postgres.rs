//! Tests of the `postgres://` backend.

use std::net::TcpListener;

use dlock::backend::postgres::fence;
use dlock::client::{Durability, ErrorKind, suite};
use dlock_client::internal::tokio_postgres;
use engines::{Postgres, or_skip};
use testkit::LONG;

use crate::support::{HOUR, connect, fails, ok, open};
use crate::{mixed, processes, scheduler, server};

/// The backend must override `synchronous_commit` and `client_min_messages`.
/// The tests crash only processes, so they need no `fsync`.
pub(crate) fn start() -> Option<Postgres> {
    or_skip(Postgres::start(
        "--shared_buffers=8MB --fsync=off --synchronous_commit=off --wal_writer_delay=10s --client_min_messages=error",
    ))
}

/// Returns a URL that lists `port` before `postgres`.
fn behind(port: u16, postgres: &Postgres) -> String {
    postgres.url().replace('@', &format!("@127.0.0.1:{port}, "))
}

#[test]
fn passes_the_suite() {
    let Some(mut postgres) = start() else { return };
    let url = postgres.url();
    suite::run(|| open(&url));
    processes::killed_waiter_leaves_the_queue(&url);
    processes::client_clocks_do_not_affect_leases(&url);
    server::notifications_survive_a_crash(&url, || postgres.server.restart().unwrap());
}

#[test]
fn passes_the_suite_through_pgbouncer() {
    let Some(postgres) = start() else { return };
    let Some((_pgbouncer, url)) = or_skip(postgres.pgbouncer()) else { return };
    suite::run(|| open(&format!("{url}?pgbouncer=true")));
}

#[test]
fn excludes_clients_of_the_previous_release() {
    let Some(program) = mixed::program() else { return };
    let Some(postgres) = start() else { return };
    mixed::clients_exclude_each_other(&program, &postgres.url());
}

#[test]
fn jobs_run_exactly_once() {
    let Some(mut postgres) = start() else { return };
    scheduler::jobs_run_exactly_once(&postgres.url(), || postgres.server.restart().unwrap());
}

#[test]
fn locks_survive_a_failover_to_a_synchronous_standby() {
    let Some(primary) = start() else { return };
    let mut standby = primary.standby().unwrap();
    primary.make_synchronous().unwrap();
    let url = behind(standby.server.port(), &primary);
    let (client, backend) = (connect(&url), open(&url));
    let guard = ok(client.lock("a"));

    // A commit that the standby lacks is not acknowledged, even if an administrator cancels its wait.
    standby.server.crash();
    let unreplicated = backend.open_session(HOUR);
    primary.await_row(
        "SELECT 1 WHERE (SELECT count(*) FROM dlock_sessions) > 1 \
        OR (SELECT bool_or(pg_cancel_backend(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep')",
    ).unwrap();
    fails(unreplicated, ErrorKind::Unavailable, "PostgreSQL");

    drop(primary);
    standby.server.restart().unwrap();
    standby.promote().unwrap();
    assert!(ok(connect(&url).try_lock("a")).is_none());
    let token = guard.token();
    ok(guard.release());
    assert!(ok(client.lock("a")).token() > token);
}

#[test]
fn failover_to_an_asynchronous_standby_can_repeat_a_token() {
    let Some(primary) = start() else { return };
    assert_eq!(connect(&primary.url()).durability(), Durability::Primary);
    let mut standby = primary.standby().unwrap();
    standby.server.crash();
    let first = ok(connect(&behind(primary.server.port(), &standby)).lock("a"));
    drop(primary);
    standby.server.restart().unwrap();
    standby.promote().unwrap();
    assert_eq!(ok(connect(&standby.url()).lock("a")).token(), first.token());
    assert!(first.lost().wait_for(LONG).is_some());
}

#[test]
fn fence_aborts_the_transaction_of_a_stale_holder() {
    let Some(postgres) = start() else { return };
    let locks = connect(&postgres.url());
    postgres.query("CREATE TABLE reports (number integer)").unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let (mut database, socket) =
            tokio_postgres::connect(&postgres.url(), tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(socket);
        let old = locks.lock("reports").await.unwrap().token();
        let new = locks.lock("reports").await.unwrap().token();
        for (token, expected) in
            [(old, Ok(())), (new, Ok(())), (old, Err(ErrorKind::Lost)), (new, Ok(()))]
        {
            let transaction = database.transaction().await.unwrap();
            transaction.batch_execute("INSERT INTO reports VALUES (1)").await.unwrap();
            assert_eq!(
                fence(&transaction, "reports", token).await.map_err(|it| it.kind()),
                expected
            );
            transaction.commit().await.unwrap();
        }
        assert_eq!(database.query("TABLE reports", &[]).await.unwrap().len(), 3);
    });
}

#[test]
fn hosts_passwords_and_certificates_are_checked() {
    let Some(postgres) = start() else { return };
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let _guard = ok(connect(&behind(hung.local_addr().unwrap().port(), &postgres)).lock("a"));
    let by_address =
        format!("{}?sslrootcert={}/ca.crt", postgres.url(), postgres.server.home().display());
    let url = by_address.replace("127.0.0.1", "localhost");
    let by_query = format!(
        "postgres:///postgres?host=127.0.0.1&port={}&user=app&password=secret@",
        postgres.server.port()
    );
    for url in [&url, &by_query, &format!("{by_address}&sslmode=verify-ca")] {
        assert!(ok(connect(url).try_lock("a")).is_none());
    }
    for (right, wrong, kind, text) in [
        ("%40", "", ErrorKind::Denied, "password"),
        (":secret%40", "", ErrorKind::Denied, "password"),
        ("ca.crt", "other.crt", ErrorKind::Denied, "certificate"),
        ("localhost", "127.0.0.1", ErrorKind::Denied, "certificate"),
        ("/postgres?", "/missing?", ErrorKind::Engine, "missing"),
        ("?", "?sslmode=maybe&", ErrorKind::Invalid, "maybe"),
        ("?", "?colour=red&", ErrorKind::Invalid, "colour"),
    ] {
        fails(dlock::connect(&url.replace(right, wrong)), kind, text);
    }
}
