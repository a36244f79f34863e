//! Tests of TLS and the password on the Redis port.

use std::fs;
use std::process::Command;

use testkit::eventually;
use testkit::program::has;

use crate::nodes::Nodes;
use crate::{PATIENT, said};

#[test]
fn tls_and_the_password_are_required_across_a_restart() {
    if !has("redis-cli") || !has("openssl") {
        return;
    }
    let directory = tempfile::tempdir().expect("a directory");
    let run = |program: &str, line: &str| {
        let output = Command::new(program).args(line.split(' ')).current_dir(&directory).output();
        output.expect("the program starts")
    };
    let issued = run(
        "openssl",
        "req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout tls-key -out tls-cert",
    );
    assert!(issued.status.success(), "{issued:?}");
    fs::write(directory.path().join("password-file"), "sesame\n").expect("the write succeeds");
    let options = ["tls-cert", "tls-key", "password-file"]
        .map(|name| format!("--redis-{name}={}", directory.path().join(name).display()));
    let mut nodes = Nodes::new(3, &format!("{PATIENT} {}", options.join(" ")));
    (1..=3).for_each(|node| nodes.start(node));

    let front = nodes.front(1);
    let ask = |line: &str| {
        let line = format!("-h 127.0.0.1 -p {} --tls --cacert tls-cert {line}", front.port());
        String::from_utf8_lossy(&run("redis-cli", &line).stdout).trim().to_owned()
    };
    let await_reply = |line: &str, expected: &str| {
        eventually(&format!("{line} is not {expected}"), || {
            (ask(&format!("-a sesame {line}")) == expected).then_some(())
        });
    };
    let check_refusals = || {
        for line in ["set sky grey", "-a wrong set sky grey"] {
            let reply = ask(line);
            assert!(reply.contains("NOAUTH"), "{line}: {reply}");
        }
        let replies = said(front, &["AUTH sesame", "SET sky grey"]);
        assert_eq!(replies, None, "the node serves a client without TLS");
        await_reply("get sky", "blue");
    };
    await_reply("set sky blue", "OK");
    check_refusals();
    nodes.kill(1);
    nodes.start(1);
    await_reply("set sea green", "OK");
    check_refusals();
}
