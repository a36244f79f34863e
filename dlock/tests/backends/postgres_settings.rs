//! Tests of PostgreSQL's URLs, variables, passwords and certificates.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use dlock::client::ConnectOptions;
use dlock::client::ErrorKind::{Denied, Unavailable, Unsupported};
use engines::{Postgres, or_skip};
use testkit::LONG;

use crate::postgres::start;
use crate::processes::connecting_says;
use crate::support::{connect, cycle, fails, ok};

#[test]
fn urls_of_other_drivers_name_the_same_locks() {
    let Some(postgres) = start() else { return };
    let (url, port) = (postgres.url(), postgres.server.port());
    let _guard = ok(connect(&url).lock("a"));
    let authority = postgres.server.home().join("ca.crt");
    for url in [
        format!("{url}?schema=public&pgbouncer=true&connection_limit=1&pool_timeout=0"),
        format!(
            "{}?sslaccept=strict&sslcert={}",
            url.replace("127.0.0.1", "localhost"),
            authority.display()
        ),
        format!("{url}?sslmode=require&supa=base-pooler.x"),
        format!(
            "{url}?client_encoding=utf8&gssencmode=disable&channel_binding=require&keepalives_count=3"
        ),
        format!("\"{url}?sslmode=no-verify\""),
        url.replace("postgres:", "postgresql+asyncpg:") + "?ssl=require",
        format!(
            "postgresql+psycopg2://app:secret%40@/postgres?host=127.0.0.1:1&host=127.0.0.1:{port}"
        ),
        format!(
            "jdbc:postgresql://127.0.0.1:{port}/postgres?user=app&password=secret%40&ApplicationName=it's"
        ),
    ] {
        assert!(ok(connect(&url).try_lock("a")).is_none(), "{url}");
    }
    for setting in ["gssencmode=require", "require_auth=md5", "sslcrl=revoked.pem"] {
        fails(dlock::connect(&format!("{url}?{setting}")), Unsupported, setting);
    }
    for setting in ["ssl=true", "sslmode=require&sslaccept=strict"] {
        fails(dlock::connect(&format!("{url}?{setting}")), Denied, "certificate");
    }
}

#[test]
fn variables_and_files_of_libpq_apply() {
    let Some(postgres) = or_skip(Postgres::start("--fsync=off --ssl=off")) else { return };
    let (url, port, home) =
        (postgres.url(), postgres.server.port().to_string(), postgres.server.home());
    let all = [
        ("PGHOST", "127.0.0.1"),
        ("PGPORT", &port),
        ("PGUSER", "app"),
        ("PGPASSWORD", "secret@"),
        ("PGDATABASE", "postgres"),
    ];
    connecting_says("postgres://", &all, "connected");
    connecting_says(
        &format!("{url}?sslmode=disable"),
        &[("PGPORT", "1"), ("PGUSER", "x"), ("PGSSLMODE", "require")],
        "connected",
    );
    for (variable, value, text) in [
        ("PGSSLMODE", "verify-full", "TLS"),
        ("PGREQUIRESSL", "1", "TLS"),
        ("PGSSLROOTCERT", "system", "TLS"),
        ("PGCHANNELBINDING", "require", "channel binding"),
        ("PGGSSENCMODE", "require", "PGGSSENCMODE=require"),
        ("PGSERVICE", "missing", "\"missing\""),
    ] {
        connecting_says(&url, &[(variable, value)], text);
    }
    let services = format!(
        "\u{feff}[plain]\r\nhost=127.0.0.1\r\nport={port}\r\n# note\r\nuser=app\r\ndbname=postgres\r\n[safe]\r\nsslmode=require"
    );
    fs::write(home.join(".pg_service.conf"), services).unwrap();
    fs::write(home.join(".pgpass"), format!("*:1:*:*:wrong\n127.0.0.1:{port}:*:app:secret\\@\n"))
        .unwrap();
    let variables = [("HOME", home.to_str().unwrap())];
    for (mode, text) in [(0o644, "password"), (0o600, "connected")] {
        fs::set_permissions(home.join(".pgpass"), fs::Permissions::from_mode(mode)).unwrap();
        connecting_says("postgres://?service=plain", &variables, text);
    }
    connecting_says(&format!("{url}?service=safe"), &variables, "TLS");
}

#[test]
fn first_connection_waits_for_a_database_that_wakes_up() {
    let Some(mut postgres) = start() else { return };
    postgres.server.pause();
    let mut patient = dlock::connect(&format!("{}?connect_timeout=600", postgres.url()));
    fails(dlock::connect(&postgres.url()), Unavailable, "in time");
    assert!(patient.wait_for(Duration::ZERO).is_none());
    postgres.server.resume();
    cycle(&ok(patient), "a");
    postgres.server.crash();
    let retried = ConnectOptions::new().with_timeout(LONG).connect(&postgres.url());
    postgres.server.restart().unwrap();
    cycle(&ok(retried), "a");
}

#[test]
fn reconnection_uses_the_current_password() {
    let Some(postgres) = start() else { return };
    let (file, url) =
        (postgres.server.home().join("rotated"), postgres.url().replace("app:", "rotating:"));
    let own = file.clone();
    let options =
        ConnectOptions::new().with_password(move || std::future::ready(fs::read_to_string(&own)));
    fails(options.connect(&url), Unavailable, "cannot obtain the password");
    postgres.query("CREATE ROLE rotating SUPERUSER LOGIN PASSWORD 'one'").unwrap();
    fs::write(&file, "one\n").unwrap();
    let guard = ok(ok(options.with_timeout(LONG).connect(&url)).lock("a"));
    fs::write(&file, "two").unwrap();
    postgres.query("ALTER ROLE rotating PASSWORD 'two'").unwrap();
    postgres.query("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'rotating'").unwrap();
    ok(guard.release());
}

/// Runs a shell script in the server's directory, and restarts the server with the resulting certificate.
fn reissue(postgres: &mut Postgres, script: &str) {
    let output = Command::new("sh")
        .args(["-ec", script])
        .current_dir(postgres.server.home())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    postgres.server.restart().unwrap();
}

#[test]
fn certificates_that_psql_accepts_are_verified_and_reloaded() {
    let Some(mut postgres) = start().filter(|_| testkit::program::has("openssl")) else { return };
    let url = format!(
        "{}?sslrootcert={}/ca.crt",
        postgres.url().replace("127.0.0.1", "localhost"),
        postgres.server.home().display()
    );
    let running = connect(&url);
    // The two authorities have the same name.
    let signed = "for name in ca other; do openssl req -x509 -newkey rsa:2048 -nodes -keyout $name.key -out $name.crt -subj /CN=root; done
        openssl req -new -key server.key -subj /CN=localhost | openssl x509 -req -CA ca.crt -CAkey ca.key -set_serial 1 -out server.crt";
    for script in [
        "openssl req -x509 -key server.key -subj /CN=localhost -out server.crt; cp server.crt ca.crt",
        signed,
        &format!("echo basicConstraints=CA:false >extensions; {signed} -extfile extensions"),
    ] {
        postgres.server.crash();
        reissue(&mut postgres, script);
        cycle(&running, "a");
        for url in [postgres.url(), format!("{url}&ssl_max_protocol_version=TLSv1.2")] {
            cycle(&connect(&url), "a");
        }
        for (right, wrong) in [("ca.crt", "other.crt"), ("localhost", "127.0.0.1")] {
            fails(dlock::connect(&url.replace(right, wrong)), Denied, "certificate");
        }
    }
    for script in [
        format!("{signed} -days -1"),
        format!("echo subjectAltName=DNS:elsewhere >extensions; {signed} -extfile extensions"),
    ] {
        reissue(&mut postgres, &script);
        fails(dlock::connect(&url), Denied, "certificate");
    }
}
