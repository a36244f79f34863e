//! Tests of the TLS command-line options.

use std::path::PathBuf;
use std::sync::Arc;

use testkit::{Authority, Process, ProcessExt, eventually};

use crate::processes::Nodes;

/// Returns the TLS options that present the certificate `name` and trust the CA certificate `ca`.
fn shown(authority: &Authority, name: &str, ca: PathBuf) -> Vec<String> {
    let file = |kind| authority.path(&format!("{name}.{kind}"));
    let files = [("--tls-cert", file("pem")), ("--tls-key", file("key")), ("--tls-ca", ca)];
    let words = files.map(|(option, path)| [option.into(), path.to_str().expect("text").into()]);
    words.concat()
}

/// A client without a valid certificate logs the reason for its rejection, and is served once its certificate is
/// replaced. A running node also reloads its own files when they change.
#[test]
fn invalid_certificates_are_rejected_with_a_reason() {
    let (authority, other) = (Arc::new(Authority::new()), Authority::new());
    for (name, host, year) in [
        ("n1", "n1.tests", 4000),
        ("n2", "n2.tests", 4000),
        ("n3", "n3.tests", 4000),
        ("ann", "ann", 4000),
        ("late", "late", 2020),
    ] {
        authority.sign(name, host, year);
    }
    other.sign("eve", "eve", 4000);
    let own = Arc::clone(&authority);
    let nodes = Nodes::start_each(3, move |place| {
        shown(&own, &format!("n{}", place + 1), own.path("ca.pem"))
    })
    .seeded();
    let status = |certificate: Vec<String>| {
        let words = ["--log", "warn", "status", "--timeout", "1s"].map(String::from);
        let words = [&words[2..3], &words[3..], &words[..2], &certificate[..]].concat();
        nodes.ask(&words.iter().map(String::as_str).collect::<Vec<_>>())
    };
    let ca = || authority.path("ca.pem");
    let (served, said) = status(shown(&authority, "ann", ca()));
    assert!(served && said.contains(" leader "), "{said}");
    let refused = |certificate, why: &str| {
        let (served, said) = status(certificate);
        assert!(!served && said.contains("no node leads"), "{said}");
        let told =
            said.lines().filter(|line| line.contains("a node was refused")).collect::<Vec<_>>();
        // Each of the three nodes rejects the client.
        assert!(told.len() >= 3 && told.iter().all(|line| line.contains(why)), "{why:?}: {said}");
    };
    // A plaintext client receives TLS bytes, which it cannot parse.
    refused(
        Vec::new(),
        "reason=foreign detail=\"the data is not in this protocol: the other side requires TLS",
    );
    // The nodes reject a certificate from a different CA with the same name, and then an expired certificate.
    refused(
        shown(&other, "eve", ca()),
        "reason=certificate detail=\"received fatal alert: DecryptError (use a certificate that",
    );
    refused(
        shown(&authority, "late", ca()),
        "reason=certificate detail=\"received fatal alert: CertificateExpired\"",
    );
    // The client also verifies the certificates of the nodes.
    let trusts_other = shown(&authority, "ann", other.path("ca.pem"));
    refused(trusts_other, "reason=certificate detail=\"invalid peer certificate: BadSignature\"");
    authority.sign("late", "late", 4000);
    eventually("still rejected", || status(shown(&authority, "late", ca())).0.then_some(()));
    // A node does not replace a valid certificate with an expired one.
    authority.sign("n3", "n3.tests", 2020);
    let (served, said) = status(shown(&authority, "ann", ca()));
    assert!(served && !said.contains("certificate"), "{said}");
    authority.sign("n3", "n3.tests", 4000);
    std::fs::write(ca(), authority.pem() + &other.pem()).expect("a disk");
    eventually("a node did not reload the authorities", || {
        let (served, said) = status(shown(&other, "eve", ca()));
        (served && !said.contains("certificate")).then_some(())
    });
}

#[test]
fn node_warns_at_its_start_about_the_certificate_of_another_node() {
    let authority = Authority::new();
    authority.sign("n2", "n2.tests", 4000);
    let options = shown(&authority, "n2", authority.path("ca.pem"));
    let mut nodes = Nodes::start_each(1, move |_| options.clone());
    nodes.kill(0);
    let log = authority.path("log");
    let _node = Process::start(nodes.command(0).stderr(std::fs::File::create(&log).unwrap()));
    eventually("the node logs no warning", || {
        std::fs::read_to_string(&log).unwrap().contains("may refuse this certificate").then_some(())
    });
}
