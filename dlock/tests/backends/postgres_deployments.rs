//! Tests of PostgreSQL with several roles, poolers, crowds and moved data.

use std::net::TcpListener;
use std::time::Duration;

use dlock::backend::postgres::SCHEMA;
use dlock::client::ErrorKind::{Denied, Invalid};
use dlock_client::internal::tokio_postgres;
use engines::{Postgres, or_skip};
use testkit::eventually;

use crate::postgres::start;
use crate::support::{await_waiters, connect, cycle, fails, ok, reports};

const CLIENTS: &str = "FROM pg_stat_activity WHERE application_name = 'dlock'";

/// Creates a role with a schema of its own name, and returns its URL.
fn add_role(postgres: &Postgres, name: &str) -> String {
    postgres
        .query(&format!(
            "CREATE ROLE {name} LOGIN PASSWORD 'secret@'; CREATE SCHEMA AUTHORIZATION {name}"
        ))
        .unwrap();
    postgres.url().replace("app:", &format!("{name}:"))
}

#[test]
fn roles_share_one_set_of_tables_or_are_refused() {
    let Some(postgres) = start() else { return };
    let [first, second] = ["first", "second"].map(|name| add_role(&postgres, name));
    reports("locks", &postgres.url(), 0, &[]);
    reports("doctor", &postgres.url(), 0, &["will create them", "set fsync = on", "verify-full"]);
    fails(dlock::connect(&format!("{first}?schema=second")), Denied, "grant CREATE");
    let guard = ok(connect(&first).lock("a"));
    for query in ["?options=-c%20search_path%3Dpublic", "?schema=public"] {
        assert!(ok(connect(&format!("{first}{query}")).try_lock("a")).is_none());
    }

    // The remedies in the errors work as printed.
    fails(dlock::connect(&second), Invalid, "add schema=first");
    let sharing = format!("{second}?schema=first");
    reports("doctor", &sharing, 77, &["GRANT USAGE ON SCHEMA first TO second"]);
    let client = connect(&sharing).with_history(0);
    let refusal = client.lock("a").wait().unwrap_err().to_string();
    postgres.query(refusal.split_once("; run ").unwrap().1).unwrap();
    assert!(ok(client.try_lock("a")).is_none());
    ok(guard.release());
    cycle(&client, "a");

    postgres.query("SELECT first.dlock_fence('a', 1)").unwrap();
    postgres.query(SCHEMA).unwrap();
    reports("doctor", &sharing, 0, &["2 schemas have", "UPDATE on \"first\".dlock_fences"]);
    fails(dlock::connect(&first), Invalid, r#"["first", "public"]"#);
    let _guard = ok(connect(&sharing).lock("a"));
    assert!(
        ok(connect(&format!("{}?options=-csearch_path%3Dpublic", postgres.url())).try_lock("a"))
            .is_some()
    );
}

#[test]
fn simultaneous_first_clients_create_one_set_of_tables() {
    let Some(postgres) = start() else { return };
    postgres
        .query(r#"CREATE SCHEMA "it's ""1"; CREATE SCHEMA "it's ""2"; CREATE SCHEMA "it's ""3""#)
        .unwrap();
    let calls =
        [1, 2, 3].map(|it| dlock::connect(&format!("{}?schema=it's \"{it}", postgres.url())));
    let guards = calls.map(|call| ok(ok(call).try_lock("a")));
    assert_eq!(guards.iter().flatten().count(), 1);
}

#[test]
fn state_that_a_pooled_connection_inherits_changes_nothing() {
    let Some(postgres) = start() else { return };
    let Some((_pooler, url)) = or_skip(postgres.pgbouncer()) else { return };
    let (direct, pooled) = (connect(&postgres.url()), connect(&format!("{url}?pgbouncer=true")));
    reports("doctor", &url, 0, &["add pgbouncer=true"]);
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let (other, socket) = tokio_postgres::connect(&url, tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(socket);
        let leak = format!(
            "CREATE SCHEMA other; SET search_path = other; {SCHEMA} CREATE TEMP TABLE dlock_records (LIKE dlock_records);
            SET default_transaction_isolation = serializable"
        );
        other.batch_execute(&leak).await.unwrap();
    });
    for (name, holder, rival) in [("a", &direct, &pooled), ("b", &pooled, &direct)] {
        let guard = ok(holder.lock(name));
        assert!(ok(rival.try_lock(name)).is_none());
        ok(guard.release());
    }
}

#[test]
fn tokens_increase_after_the_sequence_is_lost() {
    let Some(postgres) = start() else { return };
    let (url, limited) = (postgres.url(), add_role(&postgres, "limited"));
    let running = connect(&url);
    postgres.query("GRANT ALL ON ALL TABLES IN SCHEMA public TO limited; GRANT USAGE ON dlock_versions TO limited").unwrap();
    for (history, next) in
        [(10, connect(&url)), (0, connect(&url)), (0, running.clone()), (0, connect(&limited))]
    {
        let before = (0..5).map(|_| cycle(&running.with_history(history), "a")).max();
        postgres.query("ALTER SEQUENCE dlock_versions RESTART").unwrap();
        assert!(Some(cycle(&next, "a")) > before, "with a history of {history}");
    }
}

#[test]
fn waiter_needs_one_connection() {
    let Some(postgres) = start() else { return };
    let holder = connect(&postgres.url());
    let guards = Vec::from_iter((0..20).map(|name| holder.lock(name.to_string())));
    let _guards = Vec::from_iter(guards.into_iter().map(ok));
    let _waiters =
        [(); 5].map(|()| connect(&postgres.url()).with_ttl(Duration::from_secs(3)).lock("0"));
    await_waiters(&holder, "0", 5);
    postgres.await_row(&format!("SELECT 1 {CLIENTS} HAVING count(*) = 6")).unwrap();
}

#[test]
fn silent_hosts_do_not_delay_a_reconnection() {
    let Some(postgres) = start() else { return };
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = Postgres::url_of(&[postgres.server.address(), silent.local_addr().unwrap()]);
    let guard = ok(connect(&format!("{url}?connect_timeout=3600")).lock("a"));
    let before = guard.check().unwrap();
    postgres.query(&format!("SELECT pg_terminate_backend(pid) {CLIENTS}")).unwrap();
    eventually("the lease is not renewed", || (guard.check().unwrap() > before).then_some(()));
}

#[test]
fn failed_command_leaves_no_statement_behind_and_the_doctor_names_the_cause() {
    let Some(mut postgres) = start() else { return };
    let url = postgres.url();
    drop(connect(&url));
    postgres.query("DROP SEQUENCE dlock_versions").unwrap();
    reports("doctor", &url, 77, &["lacks dlock_versions", "schema.sql"]);
    postgres.query(SCHEMA).unwrap();
    postgres.query("ALTER SYSTEM SET synchronous_standby_names = 'absent'").unwrap();
    postgres.query("CHECKPOINT").and_then(|_| postgres.server.restart()).unwrap();
    reports("doctor", &url, 77, &["no synchronous standby"]);
    reports("lock --wait 0s --timeout 1s a -- true", &url, 69, &[]);
    postgres.await_row(&format!("SELECT 1 {CLIENTS} HAVING count(*) = 0")).unwrap();
}
