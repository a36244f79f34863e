//! Runs the package `windows-client` under Wine. The step `windows` of CI builds it, and sets `WINDOWS_CLIENT`.

use std::process::Command;

use engines::{Postgres, Redis};

/// That build has no provider of `rustls`, so it also runs the fallback against OpenSSL.
#[test]
fn windows_client_passes_the_suite() {
    let Some(program) = std::env::var_os("WINDOWS_CLIENT") else {
        return println!("skipped: WINDOWS_CLIENT is not set");
    };
    let (postgres, redis) = (Postgres::start("--fsync=off").unwrap(), Redis::start("").unwrap());
    let verified = postgres.url().replace("127.0.0.1", "localhost") + "?sslrootcert=ca.crt";
    let (home, mut wine) = (postgres.server.home(), Command::new("wine"));
    wine.arg(program).current_dir(home).env("WINEDEBUG", "-all");
    // Without this setting, Wine offers to download .NET and a browser engine.
    wine.env("WINEDLLOVERRIDES", "mscoree,mshtml=");
    wine.args(["memory:", &format!("file:///Z:{}/locks", home.display()), &redis.url()]);
    wine.args([format!("{verified}&ssl_max_protocol_version=TLSv1.2"), verified]);
    assert!(wine.status().unwrap().success());
}
