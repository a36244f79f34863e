//! Tests of the options of the Redis port: TLS, passwords and lease reads.

use std::fs;
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use testkit::program::has;
use testkit::{Authority, Port, Process, ProcessExt, Signal, eventually};

use crate::commands::exchange;
use crate::processes::{Nodes, Redis, answers, output, raft};

const VARIABLE: &str = "COORD_REDIS_PASSWORD";

/// Starts a node that gets the password `sesame` from its environment.
fn with_password() -> Nodes {
    let mut nodes = Nodes::start_each(1, |_| Vec::new());
    nodes.kill(0);
    let mut command = nodes.command(0);
    command.env(VARIABLE, "sesame");
    nodes.running[0] = Some(Process::start(&mut command));
    answers(nodes.fronts[0], &["AUTH", "sesame"], "+OK");
    nodes
}

/// Creates a certificate and a password file, and returns the options for the certificate, its key and the password.
fn options(authority: &Authority) -> [String; 3] {
    authority.sign("redis", "localhost", 4000);
    fs::write(authority.path("password"), "\u{feff}sesame\r\n").expect("write");
    [("tls-cert", "redis.pem"), ("tls-key", "redis.key"), ("password-file", "password")]
        .map(|(option, file)| format!("--redis-{option}={}", authority.path(file).display()))
}

/// Replaces the certificate with one that OpenSSL accepts until `year`.
fn renew(authority: &Authority, year: i32) {
    authority.sign_for_openssl("redis", "localhost", year);
}

/// Runs `redis-cli` over TLS with the arguments in `line`, and returns its output.
fn redis_cli(authority: &Authority, front: SocketAddr, line: &str) -> String {
    let mut client = Command::new("redis-cli");
    client.args(["-h", "127.0.0.1", "-p", &front.port().to_string(), "--tls", "--no-auth-warning"]);
    client.arg("--cacert").arg(authority.path("ca.pem")).args(line.split(' '));
    output(client).1
}

#[test]
fn authentication_matches_a_real_redis_server() {
    if !has("redis-server") {
        return;
    }
    let port = Port::reserve().expect("a free port");
    let (nodes, oracle) = (with_password(), port.address());
    let mut command = Command::new("redis-server");
    command.args(["--bind", "127.0.0.1", "--save", "", "--port", &oracle.port().to_string()]);
    command.args(["--requirepass", "sesame"]);
    command.current_dir(nodes.directory.path()).stdout(Stdio::null());
    let _server = Process::start(&mut command);
    answers(oracle, &["AUTH", "sesame"], "+OK");
    if !exchange(oracle, "auth sesame | info server").contains("redis_version:7.0.") {
        return println!("skipped: the error texts are those of Redis 7.0, which is not installed");
    }
    for line in [
        "ping | get a | get | frob | info | multi | exec | watch a | eval 'return 1' 0 | reset x",
        "auth | auth '' | auth SESAME | auth ann sesame | auth default sesame x | ping",
        "auth default sesame | auth wrong | ping | multi | reset | ping | auth sesame | ping",
        "hello | hello 3 | hello 4 | hello 3 auth default wrong | hello 3 auth sesame | ping",
        "hello 3 auth default sesame | client getname | reset | client getname",
    ] {
        // The reply to `HELLO` ends with the modules, and its earlier fields differ between servers.
        let replies = |server| exchange(server, line).rsplit("modules").next().map(str::to_owned);
        assert_eq!(replies(nodes.fronts[0]), replies(oracle), "{line}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn the_password_is_hidden_from_help_and_script_workers() {
    let mut help = raft(["run", "--help"]);
    help.env(VARIABLE, "sesame");
    let (_, help) = output(help);
    assert!(help.contains(VARIABLE) && !help.contains("sesame"), "{help}");
    let mut nodes = with_password();
    eventually("no script ran", || {
        exchange(nodes.fronts[0], "auth sesame | eval 'return 7' 0").contains(":7").then_some(())
    });
    let mut children = Command::new("ps");
    children.args(["-o", "pid=", "--ppid", &nodes.process(0).id().to_string()]);
    let environment = fs::read(format!("/proc/{}/environ", output(children).1.trim()));
    assert!(!String::from_utf8_lossy(&environment.expect("one worker")).contains("sesame"));
}

#[test]
fn redis_cli_connects_with_tls_and_sees_a_renewed_certificate() {
    if !has("redis-cli") {
        return;
    }
    let authority = Authority::new();
    let options = options(&authority);
    let nodes = Nodes::start_each(1, move |_| options.to_vec());
    let ping = |password: &str, expected: &str| {
        eventually(expected, || {
            let line = format!("-a {password} ping");
            redis_cli(&authority, nodes.fronts[0], &line).contains(expected).then_some(())
        });
    };
    ping("sesame", "certificate verify failed");
    renew(&authority, 4000);
    ping("sesame", "PONG");
    ping("wrong", "NOAUTH");
    fs::write(authority.path("redis.pem"), "truncated").expect("write");
    ping("sesame", "PONG");
    // An expired certificate does not replace a valid one either.
    renew(&authority, 2020);
    ping("sesame", "PONG");
}

#[test]
fn tls_and_the_password_are_required_across_a_leader_kill_and_restart() {
    if !has("redis-cli") {
        return;
    }
    let authority = Authority::new();
    let options = options(&authority);
    renew(&authority, 4000);
    let mut nodes = Nodes::start_each(3, move |_| options.to_vec());
    let fronts = nodes.fronts.clone();
    let ask = |place: usize, line: &str| redis_cli(&authority, fronts[place], line);
    let await_reply = |place, line: &str, expected: &str| {
        eventually(&format!("{line} is not {expected}"), || {
            (ask(place, &format!("-a sesame {line}")).trim() == expected).then_some(())
        });
    };
    let check = |place, key: &str| {
        await_reply(place, &format!("set {key} blue"), "OK");
        for line in ["set refused 1", "-a wrong set refused 1"] {
            let said = ask(place, line);
            assert!(said.contains("NOAUTH"), "{line}: {said}");
        }
        let mut plain = Redis::connect(fronts[place]).expect("connect");
        let replies = plain.ask_all(&[&["AUTH", "sesame"], &["SET", "refused", "1"]]);
        assert_eq!(replies, None, "the node serves a client without TLS");
        await_reply(place, "exists refused", "0");
    };
    (0..3).for_each(|place| check(place, "before"));
    let leads = |&place: &usize| {
        ask(place, "-a sesame info").contains(&format!("n{}:role=Leader", place + 1))
    };
    let leader = eventually("no leader", || (0..3).find(leads));
    nodes.kill(leader);
    (1..3).for_each(|offset| check((leader + offset) % 3, "during"));
    nodes.boot(leader);
    (0..3).for_each(|place| check(place, "after"));
    await_reply(leader, "exists before during after", "3");
}

#[test]
fn a_public_address_requires_tls_and_a_valid_password() {
    let authority = Authority::new();
    let options = options(&authority);
    // The data directory is missing, so a node that accepts the address exits before it serves clients.
    let check = |options: &[String], expected: &str| {
        let mut run = raft("run --id 1 --cluster tests --nodes 1=127.0.0.1:1".split(' '));
        run.args(["--redis", "0.0.0.0:0", "--data"]).arg(authority.path("absent")).args(options);
        let (_, said) = output(run);
        assert!(said.contains(expected) && !said.contains("sesame"), "{said}");
    };
    check(&options[..2], "--insecurely");
    check(&options[2..], "--insecurely");
    check(&options, "absent");
    let long = "sesame".repeat(1000);
    for (password, why) in [("\n", "is empty"), ("sesame\nx", "single line"), (&long, "longer")] {
        fs::write(authority.path("password"), password).expect("write");
        check(&options, why);
    }
}

#[test]
fn lease_reads_need_no_followers_until_the_lease_ends() {
    let mut nodes = Nodes::start_with(&["--lease-reads", "--election-timeout", "500ms"]).seeded();
    let mut client = eventually("no read was served from a lease", || {
        (0..3).for_each(|place| nodes.process(place).signal(Signal::CONT));
        let leader = nodes.leader();
        let mut client = nodes.connect(leader);
        client.ask(&["GET", "sky"])?;
        (1..3).for_each(|offset| nodes.process((leader + offset) % 3).signal(Signal::STOP));
        (client.ask(&["GET", "sky"])? == "blue").then_some(client)
    });
    eventually("the lease does not end", || {
        client.ask(&["GET", "sky"]).filter(|it| it.starts_with('-'))
    });
}
