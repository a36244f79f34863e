//! Checks that commands accept values as people type them, and refuse invalid ones by name.

use anyhow::ensure;

use super::{Outcome, Tester, judge, row};
use crate::certificates::{self, ADMIN};
use crate::program::{Program, REDIS_PORT};
use crate::site::{CLUSTER, DATA, SECOND, wait};

/// The number of invalid command lines that a test tries.
const DRAWN: usize = 6;
const NODES: &str = "--nodes 1=db-91:7001,2=db-92:7001,3=db-93:7001";

/// Invalid options of `run` for all programs, each with a text that the refusal must contain.
const INVALID: &[(&str, &str)] = &[
    ("--buffer-max 1MB", "expected 128 to 65536 MiB"),
    ("--buffer-max 32kB", "expected 128 to 65536 MiB"),
    ("--buffer-max 1000b", "expected 128 to 65536 MiB"),
    ("--buffer-max 65GiB", "expected 128 to 65536 MiB"),
    ("--buffer-max 1T", "expected 128 to 65536 MiB"),
    ("--buffer-max lots", "such as 512MiB"),
    ("--clients-max 0", "--clients-max"),
    ("--clients-max 1,5", "--clients-max"),
    ("--listen 7001", "HOST:PORT"),
    ("--listen nowhere:7001", "cannot resolve"),
    ("--log wran", "expected off, error"),
    ("--log raft=loud", "expected off, error"),
    ("--advertise db-91:7001", "--join"),
    ("--tls-ca /missing --tls-cert /missing --tls-key /missing", "/missing"),
];

fn invalid_options(program: Program) -> &'static [(&'static str, &'static str)] {
    match program {
        Program::Bully => &[
            ("--timeout 0s", "a positive duration"),
            ("--timeout 1M", "minutes or months"),
            ("--timeout 100ms --heartbeat 1s", "heartbeat"),
            ("--timeout 2days", "timeout"),
            ("--priorities 1=high", "ID=PRIORITY"),
            ("--priorities 1=1,1=2", "listed twice"),
            ("--priorities 9=1", "only the members"),
        ],
        Program::Raft => &[
            ("--election-timeout soon", "such as 150ms"),
            ("--election-timeout 1ns", "heartbeat"),
            ("--snapshot-every 0", "snapshot_every"),
            ("--voters 1,9", "n9"),
            ("--witnesses 9", "n9"),
            ("--witnesses 1,2", "witnesses"),
            ("--value-max 1GiB", "expected 1 to 14 MiB"),
        ],
        Program::Dlock => &[
            ("--election-timeout 1ns", "heartbeat"),
            ("--ttl-default 1ms", "ttl_default"),
            ("--ttl-default 2h", "ttl_default"),
        ],
        Program::Quorum => &[
            ("--replication 0", "replication"),
            ("--replication 4", "replication"),
            ("--read-quorum 4", "read_quorum"),
            ("--write-quorum 0", "write_quorum"),
            ("--write-quorum most", "--write-quorum"),
            ("--datacentre east", "tokyo=1,2,3"),
            ("--datacentre east=1,2", "east"),
            ("--datacentre east=1,2,3 --datacentre west=1,2,3", "one datacentre"),
            ("--disk-storage 1", "expected 16 to"),
            ("--redis-keyspace siblings", "--redis-keyspace"),
        ],
    }
}

/// Command lines of `run` whose nodes or directory are invalid.
fn invalid_lines() -> Vec<(String, &'static str)> {
    let data = format!("--data {DATA} --insecurely");
    vec![
        (format!("--id 1 {NODES} --data {DATA} --listen 0.0.0.0:7001"), "insecurely"),
        (
            format!("--id 1 {NODES} --data /missing --insecurely"),
            "create it before the first start",
        ),
        (format!("--id 9 {NODES} {data}"), "n9"),
        (format!("--id one {NODES} {data}"), "--id"),
        (format!("--id 1 {NODES},1=db-94:7001 {data}"), "each node once"),
        (format!("--id 1 {NODES},4=db-93:7001 {data}"), "a distinct address"),
        (format!("--id 1 {NODES},db-94:7001 {data}"), "ID=HOST:PORT"),
        (format!("--id 1 {NODES},4=db-94 {data}"), "db-94"),
    ]
}

pub(super) fn check(tester: &mut Tester) -> Outcome {
    check_invalid(tester)?;
    check_open_redis_port(tester)?;
    check_spellings(tester)?;
    check_other_cluster(tester)?;
    check_manual(tester)?;
    check_stop_while_joining(tester)?;
    check_routes(tester)
}

fn check_stop_while_joining(tester: &Tester) -> Outcome {
    let (site, host) = (&tester.site, tester.site.new_host());
    let line = format!("--id 90 --join 10.0.0.91:7001 --advertise {}", site.address(host));
    site.typed(host, format_args!("{} run {line} & sleep 1; kill %1", site.program));
    let process = site.spawn_node(&site.machine(host), &line);
    process.wait(SECOND);
    process.terminate();
    let (exit, output) = (process.wait(SECOND), process.output());
    process.kill();
    ensure!(
        exit.is_some() && output.contains("stopped by a signal"),
        "a node that waits to join ends with {exit:?}: {output}"
    );
    tester.expect_log(host, Default::default(), "contacting the cluster to join", 1)
}

fn check_manual(tester: &mut Tester) -> Outcome {
    let (_, host) = tester.any_member();
    let variants = [
        ("man", 0, "Exit codes"),
        ("man members", 0, "forget"),
        ("man walk", 2, "run, "),
        ("completions bash", 0, "--advertise"),
    ];
    let (command, code, text) = variants[tester.rng.index(variants.len())];
    judge(command, tester.site.run(host, command), code, &[text]).map(drop)
}

fn check_invalid(tester: &mut Tester) -> Outcome {
    let site = tester.site.clone();
    let start = format!("--id 1 {NODES} --data {DATA} --insecurely");
    let options = INVALID.iter().chain(invalid_options(site.program));
    let mut lines =
        Vec::from_iter(options.map(|(option, text)| (format!("{start} {option}"), *text)));
    lines.extend(invalid_lines());
    tester.rng.shuffle(&mut lines);
    for (line, text) in &lines[..DRAWN] {
        let (host, listen) =
            (site.new_host(), if line.contains("--listen") { "" } else { "--listen 0.0.0.0:7001" });
        let command = format!("run --cluster {CLUSTER} {line} {listen}");
        judge(&command, site.run(host, &command), 2, &[text])?;
    }
    Ok(())
}

/// Checks that a public Redis port is refused without a password, even if it has TLS.
fn check_open_redis_port(tester: &mut Tester) -> Outcome {
    let (site, host) = (tester.site.clone(), tester.site.new_host());
    if !matches!(site.program, Program::Raft | Program::Quorum) {
        return Ok(());
    }
    let [_, certificate, key] = certificates::provide(&site.machine(host), "cache");
    let tls = [String::new(), format!("--redis-tls-cert {certificate} --redis-tls-key {key}")];
    let command = format!(
        "run --cluster {CLUSTER} --id 1 {NODES} --data {DATA} --listen 127.0.0.1:7001 --redis 0.0.0.0:{REDIS_PORT} {}",
        tls[tester.rng.index(2)]
    );
    judge(&command, site.run(host, &command), 2, &["--redis-password-file"]).map(drop)
}

/// Types `status` with other separators, cases and line endings.
fn check_spellings(tester: &mut Tester) -> Outcome {
    let site = tester.site.clone();
    let ([separator, prefix, end], timeout) = (
        [&[",", ";", ",,", ", "][..], &["", "n", "N"], &["", ",", "\r"]]
            .map(|all| all[tester.rng.index(all.len())]),
        [
            "--timeout 2S",
            "--timeout=1s500ms\r",
            "--timeout \"2s\"",
            "--log WARNING",
            "--log info,raft=debug \r",
        ][tester.rng.index(5)],
    );
    let entries =
        site.wanted_roster().into_iter().map(|(id, address)| format!("{prefix}{id}={address}"));
    let (contacts, command) =
        (Vec::from_iter(entries).join(separator) + end, format!("status {timeout}"));
    let code = tester.status_code();
    let typed = format!("{command:?} with {contacts:?}");
    let table = judge(&typed, wait(&site.spawn_client(&command, &contacts)), code, &[])?;
    site.members().keys().try_for_each(|id| row(&table, &format!("n{id}")).map(drop))
}

/// Checks that the nodes refuse a client of another cluster, and that this client does not wait for its timeout.
fn check_other_cluster(tester: &mut Tester) -> Outcome {
    let site = tester.site.clone();
    let nodes =
        Vec::from_iter(site.wanted_roster().iter().map(|(id, at)| format!("{id}={at}"))).join(",");
    let own = match site.program {
        Program::Bully => "leader",
        Program::Raft => "transfer",
        Program::Dlock => "locks",
        Program::Quorum => "get sky",
    };
    for name in ["status", own] {
        let tls = site.tls_options(&site.machine(0), ADMIN);
        let command = format!("{name} --cluster other --nodes {nodes} --timeout 20s {tls}");
        site.typed(0, format_args!("{} {command}", site.program));
        let (start, ended) = (site.world.elapsed(), wait(&site.spawn(&site.machine(0), &command)));
        judge(&command, ended, 77, &[if site.has_tls { "certificate" } else { CLUSTER }])?;
        let elapsed = site.world.elapsed() - start;
        ensure!(elapsed.as_secs() < 5, "`{command}` is refused only after {elapsed:?}");
    }
    Ok(())
}

fn check_routes(tester: &mut Tester) -> Outcome {
    let (_, host) = tester.any_member();
    for (request, status, end) in [
        ("GET /live", "200", "\r\n\r\nyes\n"),
        ("GET /ready?verbose", "200", "\r\n\r\nyes\n"),
        ("HEAD /ready", "200", "Content-Length: 4\r\nConnection: close\r\n\r\n"),
        ("OPTIONS /", "200", "Content-Length: 0\r\nConnection: close\r\n\r\n"),
        ("GET /", "404", "/metrics\n"),
        ("POST /live", "405", "OPTIONS\n"),
    ] {
        let response = tester.site.http(host, request).unwrap_or_default();
        let is_right =
            response.starts_with(&format!("HTTP/1.1 {status} ")) && response.ends_with(end);
        ensure!(is_right, "`{request}` returns {response:?}");
    }
    Ok(())
}
